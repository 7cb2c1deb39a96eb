"""Messages between managers: one byte for the kind, and then JSON."""

import uuid
from typing import Any

from .._encoding import Json
from .compatibility import LISTS_ARGUMENTS, emit_to_wire, extract_bytes, insert_bytes

PLAIN = b"M"
"""Message of `PubSubManager`."""

ROOMS = b"R"
"""Such a message that changes the members of a room."""

JOIN = b"J"
"""Such a message that adds a member to a targeted room."""

SHARED = b"S"
"""Notice that a socket enters the room of another one. The name of that room follows, not JSON."""

# Messages of `Questions`.
QUESTION = b"Q"
ANSWER = b"A"


def encode(kind: bytes, message: Json, json: Any) -> bytes:
    """`json` is the module of the server, which may know further types."""
    method = message.get("method")
    if method == "emit" and not LISTS_ARGUMENTS:
        message = emit_to_wire(message)
    elif method == "callback":
        attachments: list[str] = []
        arguments = extract_bytes(list(message["args"]), attachments)
        if attachments:
            message = message | {"args": arguments, "attachments": attachments}

    if isinstance(message.get("room"), (uuid.UUID, list, tuple)):
        message = message | {"room": _encode_room(message["room"])}

    text = json.dumps(message)
    return kind + (text if isinstance(text, bytes) else text.encode(errors="surrogatepass"))


def decode(data: bytes, json: Any) -> Json:
    message: Json = json.loads(data[1:].decode(errors="surrogatepass"))
    if "attachments" in message:
        message["args"] = insert_bytes(message["args"], message["attachments"])
    if isinstance(message.get("room"), (dict, list)):
        message["room"] = _decode_room(message["room"])
    return message


def _encode_room(room: object) -> object:
    """Before 5.14, the managers for Redis use pickle, so a UUID can name a room."""
    if isinstance(room, list | tuple):
        return list(map(_encode_room, room))
    return {"uuid": room.hex} if isinstance(room, uuid.UUID) else room


def _decode_room(room: object) -> object:
    if isinstance(room, list):
        return list(map(_decode_room, room))
    return uuid.UUID(room["uuid"]) if isinstance(room, dict) else room
