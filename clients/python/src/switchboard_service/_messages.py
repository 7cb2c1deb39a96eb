"""Calls and results that read, confirm and delete stored messages."""

import base64
import sys
from dataclasses import dataclass, field
from typing import Literal

from ._control import change, removal
from ._encoding import Json, decode, query, segment
from ._failover import Call
from ._options import CallOptions, RangeOptions, check

PAGE = 1000
"""Messages in one request."""

Kind = Literal["users", "topics"]


@dataclass(frozen=True)
class StoredMessage:
    id: str
    position: str
    at: str
    """Time in RFC 3339."""
    data: object
    """Any JSON value, or bytes."""
    event: str | None = None
    devices: list[str] = field(default_factory=list)
    """Devices that get the message; empty: all."""


@dataclass(frozen=True)
class Messages:
    messages: list[StoredMessage]
    """Oldest first."""
    position: str
    """`since` of the next read, or its `before` if this read had one."""
    more: bool
    """Whether the stream goes on beyond `position`."""
    recovered: bool
    """False if messages between the start and `position` are missing."""
    confirmed: str | None = None
    """Of an inbox: position up to which all messages are confirmed."""
    unconfirmed: int = 0
    """Of an inbox: number of retained messages after `confirmed`."""


@dataclass(frozen=True)
class InboxState:
    confirmed: str
    """Position up to which all messages are confirmed."""
    unconfirmed: int
    """Number of retained messages after that position."""


class Reader:
    """Pages of one read."""

    def __init__(self, kind: Kind, name: str, options: RangeOptions) -> None:
        check(options, RangeOptions)
        since = options.get("since")
        before = options.get("before") or None
        limit = options.get("limit")
        last = None if since else options.get("last")

        self._path = _path(kind, name)
        self._deadline = options.get("deadline")
        self._start: Json = {"since": since, "before": before, "last": last}
        self._is_backwards = before is not None
        self._wanted = min(sys.maxsize if limit is None else limit, last or sys.maxsize)
        self._messages: list[StoredMessage] = []
        self._recovered = True

    def next_page(self) -> Call[Messages | None]:
        """Call whose result is `None` while pages remain."""
        path = self._path + query(self._start | {"limit": min(PAGE, self._wanted - len(self._messages))})
        return Call("GET", path, lambda page, _: self._add(page), deadline=self._deadline)

    def _add(self, page: Json) -> Messages | None:
        index = 0 if self._is_backwards else len(self._messages)
        self._messages[index:index] = map(_message, page["messages"])
        self._recovered &= page["recovered"]
        self._start = {"before" if self._is_backwards else "since": page["position"]}

        if page["more"] and len(self._messages) < self._wanted:
            return None
        return decode(Messages, page, messages=self._messages, recovered=self._recovered)


def confirm(user: str, position: str, options: CallOptions) -> Call[InboxState]:
    check(options, CallOptions)
    path = f"{_path('users', user)}/confirm"
    return change("POST", path, {"position": position}, lambda answer: decode(InboxState, answer), options)


def delete_one(kind: Kind, name: str, position: str, options: CallOptions) -> Call[bool]:
    return removal(f"{_path(kind, name)}/{segment(position)}", options)


def delete(kind: Kind, name: str, options: CallOptions) -> Call[int]:
    check(options, CallOptions)
    deadline = options.get("deadline")
    return Call("DELETE", _path(kind, name), lambda answer, _: answer["deleted"], changes=True, deadline=deadline)


def _path(kind: Kind, name: str) -> str:
    return f"/v1/{kind}/{segment(name)}/messages"


def _message(body: Json) -> StoredMessage:
    return decode(StoredMessage, body, data=base64.b64decode(body["data_b64"]) if "data_b64" in body else body["data"])
