"""Messages between managers: one byte for the kind, and then JSON."""

import base64
from typing import Any

from socketio.packet import Packet

from .._encoding import Json

PLAIN = b"M"
"""Message of `PubSubManager`."""

ROOMS = b"R"
"""Such a message that changes the members of a room."""

JOIN = b"J"
"""Such a message that adds a member to a targeted room."""

# Messages of `Questions`.
QUESTION = b"Q"
ANSWER = b"A"


def encode(kind: bytes, message: Json, json: Any) -> bytes:
    """`json` is the module of the server, which may know further types."""
    if message.get("method") == "callback" and Packet.data_is_binary(list(message["args"])):
        arguments, attachments = Packet.deconstruct_binary(list(message["args"]))
        message = message | {"args": arguments, "attachments": [base64.b64encode(one).decode() for one in attachments]}

    text = json.dumps(message)
    return kind + (text if isinstance(text, bytes) else text.encode(errors="surrogatepass"))


def decode(data: bytes, json: Any) -> Json:
    message: Json = json.loads(data[1:].decode(errors="surrogatepass"))
    if "attachments" in message:
        attachments = [base64.b64decode(one) for one in message["attachments"]]
        message["args"] = Packet.reconstruct_binary(message["args"], attachments)
    return message
