"""Requests as frames. Each ends before the value of its `id`, which its stream adds."""

from json.encoder import encode_basestring

from .._traces import current_trace

FRAME_BYTES_MAX = 16 << 10
"""Size above which a request takes its route, where it delays no other one."""


def field(kind: str, name: object) -> bytes | None:
    """Field with a name, unless the name is one that only a route can refuse."""
    if not name or not isinstance(name, str):
        return None
    return f'"{kind}":{encode_basestring(name)}'.encode(errors="backslashreplace")


def lookup(body: bytes, query: str) -> bytes | None:
    return _frame(b'"type":"lookup"', body, query)


def push(receiver: bytes, key: bytes, body: bytes, query: str) -> bytes | None:
    """`receiver` is a field, or is empty if the body names the receiver."""
    head = b'"type":"push","independent":true'
    for name, value in current_trace().items():
        if trace := field(name, value):
            head += b"," + trace

    if not (key_field := field("idempotency_key", key.decode())):
        return None
    return _frame(head, b"{%s}" % b",".join(filter(None, (receiver, key_field, body[1:-1]))), query)


def _frame(head: bytes, body: bytes, query: str) -> bytes | None:
    if query:
        head += b',"query":"%s"' % query.removeprefix("?").encode()
    frame = b'{%s,"body":%s,"id":' % (head, body)

    # The escape of a lone surrogate could fail the parser of the carrier, and so the whole stream.
    return None if len(frame) > FRAME_BYTES_MAX or b"\\ud" in frame else frame
