"""Messages between the layers of two processes: a kind, a name, a space, and a body.

Processes of different releases share a cluster, so the receiver ignores an unknown kind.
"""

GROUP = b"g"
"""Message for a group. The name is its topic."""

SEND = b"s"
"""Message for a channel of the receiver."""

ADD, DISCARD = b"a", b"d"
"""Change of the groups of a channel of the receiver. The body is the topic."""

WORK = b"w"
"""Message for a named channel. The body begins with the chosen session and the remaining time."""

FLUSH = b"f"


def seal(kind: bytes, name: str = "", body: bytes = b"") -> bytes:
    return b"%s%s %s" % (kind, name.encode(), body)


def unseal(envelope: bytes) -> tuple[bytes, str, bytes]:
    head, _, body = envelope.partition(b" ")
    return head[:1], head[1:].decode(), body
