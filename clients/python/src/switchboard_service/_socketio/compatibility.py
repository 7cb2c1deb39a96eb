"""Differences between the releases of python-socketio.

Between servers, an emit always has the form of the newest release, so that a fleet can mix them.
"""

import base64
from importlib import metadata
from typing import Any

import socketio

from .._encoding import Json
from .._versions import require


def _version() -> str | None:
    try:
        return metadata.version("python-socketio")
    except metadata.PackageNotFoundError:
        # A bundle has no metadata, and the package does not tell its version.
        return None if hasattr(socketio.Server, "reason") else "5.11 or older"


require("python-socketio", _version(), "5.12")

HAS_PRE_CONNECT = hasattr(socketio.Manager, "pre_connect")
"""Before 5.18, `connect` precedes the `connect` handler, and no call follows that handler."""


def _lists_arguments() -> bool:
    published: list[Json] = []
    manager = socketio.PubSubManager()
    manager._publish = published.append
    manager.emit("event", 0)
    return isinstance(published[0]["data"], list)


LISTS_ARGUMENTS = _lists_arguments()
"""Whether the `data` of an emit is the list of its arguments. Older releases leave it as it is."""


def emit_to_wire(message: Json) -> Json:
    data = _with_bytes(message)
    attachments: list[str] = []
    arguments = extract_bytes(list(data) if isinstance(data, tuple) else [data], attachments)
    return message | {"data": [arguments, *attachments] if attachments else arguments, "binary": bool(attachments)}


def emit_from_wire(message: Json) -> Json:
    arguments = _with_bytes(message)
    return message | {"data": arguments[0] if len(arguments) == 1 else tuple(arguments), "binary": False}


def extract_bytes(value: Any, attachments: list[str]) -> Any:
    """Replaces bytes by the placeholders of Socket.IO, and appends them in base64. The framework
    offers this only since 5.15."""
    if isinstance(value, bytes | bytearray):
        attachments.append(base64.b64encode(value).decode())
        return {"_placeholder": True, "num": len(attachments) - 1}
    if isinstance(value, list):
        return [extract_bytes(item, attachments) for item in value]
    if isinstance(value, dict):
        return {key: extract_bytes(item, attachments) for key, item in value.items()}
    return value


def insert_bytes(value: Any, attachments: list[str]) -> Any:
    if isinstance(value, list):
        return [insert_bytes(item, attachments) for item in value]
    if not isinstance(value, dict):
        return value
    if value.get("_placeholder") and "num" in value:
        return base64.b64decode(attachments[value["num"]])
    return {key: insert_bytes(item, attachments) for key, item in value.items()}


def _with_bytes(message: Json) -> Any:
    data = message["data"]
    return insert_bytes(data[0], data[1:]) if message.get("binary") else data
