"""Calls and results that read and delete stored messages."""

import base64
import sys
from dataclasses import dataclass, field
from typing import Literal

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
    """`since` of the next read."""
    more: bool
    """Whether messages follow after `position`."""
    recovered: bool
    """False if messages before `position` are missing."""


class Reader:
    """Pages of one read."""

    def __init__(self, kind: Kind, name: str, options: RangeOptions) -> None:
        check(options, RangeOptions)
        since = options.get("since")
        limit = options.get("limit")
        last = None if since else options.get("last")

        self._path = _path(kind, name)
        self._deadline = options.get("deadline")
        self._start: Json = {"since": since, "last": last}
        self._wanted = min(sys.maxsize if limit is None else limit, last or sys.maxsize)
        self._messages: list[StoredMessage] = []
        self._recovered = True

    def next_page(self) -> Call[Messages | None]:
        """Call whose result is `None` while pages remain."""
        path = self._path + query(self._start | {"limit": min(PAGE, self._wanted - len(self._messages))})
        return Call("GET", path, lambda page, _: self._add(page), deadline=self._deadline)

    def _add(self, page: Json) -> Messages | None:
        self._messages.extend(map(_message, page["messages"]))
        self._recovered &= page["recovered"]
        self._start = {"since": page["position"]}

        if page["more"] and len(self._messages) < self._wanted:
            return None
        return Messages(self._messages, page["position"], page["more"], self._recovered)


def delete(kind: Kind, name: str, options: CallOptions) -> Call[int]:
    check(options, CallOptions)
    deadline = options.get("deadline")
    return Call("DELETE", _path(kind, name), lambda answer, _: answer["deleted"], changes=True, deadline=deadline)


def _path(kind: Kind, name: str) -> str:
    return f"/v1/{kind}/{segment(name)}/messages"


def _message(body: Json) -> StoredMessage:
    return decode(StoredMessage, body, data=base64.b64decode(body["data_b64"]) if "data_b64" in body else body["data"])
