"""Registered socket, and the check of its fields."""

import asyncio
import time
from collections.abc import Collection
from dataclasses import dataclass, field

from ._clients import Client
from ._encoding import Encoder, Json, encode, plain_payload, present
from ._users import user_name

NAME_BYTES_MAX = 255
"""Maximum size of a user, device or address."""

META_BYTES_MAX = 4096
"""Maximum size of metadata."""


@dataclass(frozen=True)
class Owner:
    """Connection that has the place of a refused socket."""

    connection: str
    gateway: str
    granted: int
    live: bool
    """False if its session has ended, or if it waits for the place itself."""
    device: str | None = None
    url: str | None = None
    """`url` of its server, if that has one."""


@dataclass(eq=False)
class Registration:
    """Registered socket."""

    serial: int
    _client: Client = field(repr=False)
    _fields: Json
    since: int | None = None
    """Revision of the latest grant. Each new owner of a user has a higher one."""
    connection: str | None = None
    """ID in the directory. It is `None` until the grant, and changes with the session."""
    owner: Owner | None = None
    """After a refusal with `conflict`: the connection that has the place."""
    _arrived: float = field(default_factory=time.monotonic, repr=False)
    _is_guest: bool = field(default=False, repr=False)
    """Whether it has no user. The directory knows only the topics of a guest."""
    _is_hidden: bool = field(default=False, repr=False)
    """Whether it is a guest that stands for no socket: it gets no pushes, and is not counted."""
    _served: bool = False
    """Whether the application may have confirmed the connection to its client."""
    _topics: dict[str, float] = field(default_factory=dict, repr=False)
    """Topics, each with the time of the request for the subscription."""
    _rooms: Collection[str] = field(default=(), repr=False)
    """Rooms of an adapter that member rules count although they are no topics, by topic name."""
    _internal_topics: Collection[str | None] = field(default=(), repr=False)
    """Topics by which an adapter finds the socket. No member rule covers them."""
    _overdue_writes: int = field(default=0, repr=False)
    _backlog_bytes: int = field(default=0, repr=False)
    """Size of the unfinished writes."""
    _limits_backlog: bool = field(default=False, repr=False)
    """Whether its client drops messages beyond a limit of its own, and so is never too slow."""
    _closing: asyncio.Task[None] | None = field(default=None, repr=False)
    """Call of `close`, if the registry has ended the registration."""

    @property
    def _is_found(self) -> bool:
        """Whether pushes to its confirmed topics reach it."""
        return self._is_guest or self.connection is not None

    def _topics_and_rooms(self) -> list[str]:
        return [*self._topics, *self._rooms]

    def _has_user_in(self, topic: str) -> bool:
        is_inside = topic in self._topics or topic in self._rooms
        return is_inside and not self._is_guest and topic not in self._internal_topics

    def _operation(self) -> Json:
        # With `since`, a later session does not take the user from a newer socket.
        return present({"op": "register", "serial": self.serial, "since": self.since, **self._fields})


def checked(fields: Json, encoder: Encoder | None = None) -> Json:
    """Fields of a registration. The cluster refuses a whole request for one malformed operation,
    which would hold up all other users."""
    if "user" in fields:
        fields = fields | {"user": _name_of(fields["user"])}

    names = {
        name: str(fields[name]).encode(errors="replace") for name in ("user", "device", "remote") if name in fields
    }
    meta = plain_payload(dict(fields.get("meta", {})), encoder)
    most = fields.get("max", 1)

    validity = {name: len(text) <= NAME_BYTES_MAX for name, text in names.items()} | {
        "user": 0 < len(names.get("user", b"")) <= NAME_BYTES_MAX,
        "meta": len(encode(meta)) <= META_BYTES_MAX,
        "policy": fields.get("policy") in ("multi", "newest_wins", "oldest_wins"),
        "per": fields.get("per") in ("user", "device"),
        "max": type(most) is int and 0 < most < 1 << 32,
    }
    for name, is_valid in validity.items():
        if not is_valid:
            raise ValueError(f"{name}: invalid or too long")

    return fields | {name: text.decode() for name, text in names.items()} | {"meta": meta or None}


def _name_of(user: object) -> str:
    """Text of an ID, or of an object that defines a text of its own, such as an ObjectId."""
    try:
        return user_name(user)
    except TypeError:
        if type(user).__str__ is object.__str__:
            raise
        return str(user)
