"""Frames of a session stream as WebSocket messages."""

import base64
import time
from typing import NamedTuple

from ._cutoffs import clock_ms
from ._encoding import Json, encode
from ._reading import read_json
from ._traces import read_trace

PATH = "/v1/sessions:stream"

SESSIONLESS_PATH = f"{PATH}?session=false"

SILENT_HEARTBEATS = 2.5
"""Heartbeats without a frame after which a carrier counts as lost."""

ENVELOPE_BYTES = 128
"""Upper bound of the size of a frame without its body and payload."""


class Limits(NamedTuple):
    """Limits that a carrier names in its `hello`."""

    heartbeat_ms: int
    frame_bytes_max: int
    pushes_max: int
    push_bytes_max: int


def limits_of(hello: Json, has_session: bool) -> Limits:
    if not has_session and hello.get("session") is not False:
        raise ValueError("the carrier has no stream without a session")
    return Limits(*(int(hello[name]) for name in Limits._fields))


def request(kind: str, number: int, body: bytes, payload: bytes | None, began: float | None) -> bytes:
    """Each request has the clock, because the pushes of a new stream precede its first `sync`."""
    times = b'"clock":%d' % clock_ms(time.monotonic())
    if began is not None:
        times += b',"began":%d' % clock_ms(began)

    head = b'{"type":"%s","id":%d,%s,"body":%s}' % (kind.encode(), number, times, body)
    return head if payload is None else len(head).to_bytes(4) + head + payload


def result(seq: int, body: Json, bytes_max: int) -> bytes:
    """Result that the carrier can read, whatever the clients have replied."""
    try:
        text = encode(body)
    except (TypeError, ValueError, RecursionError):
        text = encode(_without_invalid_replies(body))

    if len(text) + ENVELOPE_BYTES > bytes_max:
        text = encode(_without_replies(read_json(text), f"the answer has {len(text)} bytes; at most {bytes_max}"))

    if len(text) + ENVELOPE_BYTES > bytes_max:
        text = b"{}"
    return b'{"type":"result","re":%d,"body":%s}' % (seq, text)


def parse(message: bytes, is_binary: bool) -> list[Json]:
    """Frames of a message, with a binary payload as bytes in `data`. The body of a delivery also
    gets the `size` of the message, and its `trace`."""
    end = 4 + int.from_bytes(message[:4]) if is_binary else len(message)
    text = message[4:end] if is_binary else message
    frame = read_json(text)
    # Only a stream without a session has arrays, and it has no deliveries.
    if isinstance(frame, list):
        return frame

    if frame.get("type") == "deliver":
        frame["body"]["size"] = len(message)
        if "traceparent" in frame:
            frame["body"]["trace"] = read_trace(frame)

        encoded = frame["body"].pop("data_b64", None)
        if is_binary:
            frame["body"]["data"] = message[end:]
        elif encoded is not None:
            frame["body"]["data"] = base64.b64decode(encoded)
    return [frame]


def _without_invalid_replies(body: Json) -> Json:
    def checked(receipt: Json) -> Json:
        try:
            # The two lists stand for the nesting of a receipt in its result.
            encode([[receipt]])
        except (TypeError, ValueError, RecursionError):
            return _without_reply(receipt, "invalid")
        return receipt

    if "call" in body:
        return {"call": {"status": "answered", "error": {"code": "invalid", "message": "the answer has no JSON form"}}}
    return {"results": [checked(receipt) for receipt in body.get("results", [])]}


def _without_replies(body: Json, reason: str) -> Json:
    if "call" in body:
        return {"call": {"status": "answered", "error": {"code": "too_large", "message": reason}}}
    return {"results": [_without_reply(one, "too_large") if "reply" in one else one for one in body.get("results", [])]}


def _without_reply(receipt: Json, reason: str) -> Json:
    return {"connection": receipt["connection"], "status": receipt["status"], "reply_error": reason}
