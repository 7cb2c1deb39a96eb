"""Calls and results of lookups."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import TypeVar

from ._encoding import Json, decode, encode, listed, milliseconds, query, segment
from ._errors import SwitchboardError
from ._failover import Call
from ._multiplexing import frames
from ._options import ReadOptions, check
from ._users import AnyUser, UserId, user_name

PAGE = 1000
"""Members of a topic, or bans, in one request."""

FRESHNESS = frozenset(("consistency", "min_revision", "max_stale"))
"""Options that enter the query."""

T = TypeVar("T")


@dataclass(frozen=True)
class Connection:
    id: str
    user: str
    gateway: str
    epoch: int
    """Revision at which the gateway's session was granted."""
    granted: int
    """Revision at which the connection was granted."""
    device: str | None
    connected_at: str
    """Time in RFC 3339."""
    remote: str | None
    """IP address of the client."""
    meta: Json
    meta_version: int


@dataclass(frozen=True)
class User:
    user: str
    online: bool
    connections: list[Connection]
    last_seen: str | None
    """End of the last connection, while that event is retained."""
    revision: int


@dataclass(frozen=True)
class Topic:
    topic: str
    connections: int
    """Number of subscribers."""
    gateways: list[str]
    at_least: bool
    """Whether there may be more subscribers."""
    revision: int


@dataclass(frozen=True)
class Member:
    user: str
    connection: str


@dataclass(frozen=True)
class Members:
    members: list[Member] = field(default_factory=list)
    unknown: list[str] = field(default_factory=list)
    """Gateways that have subscribers and can't name them."""
    revision: int = field(default=0, compare=False)
    """Revision of the first page. Two reads of the same members are equal in spite of it."""


def user(name: UserId, options: ReadOptions) -> Call[User]:
    return _of_one("user", user_name(name), options, _user_of)


def users(ids: Iterable[AnyUser], options: ReadOptions) -> Call[dict[AnyUser, User]]:
    wanted = [(one, user_name(one)) for one in listed(ids) or []]

    def read(answer: Json, _lost: bool) -> dict[AnyUser, User]:
        return {one: _user_of({**answer["users"][name], "revision": answer["revision"]}) for one, name in wanted}

    body = encode({"users": [name for _, name in wanted]})
    check(options, ReadOptions)
    parameters = freshness_query(options)
    frame = frames.lookup(body, parameters)
    return Call("POST", f"/v1/users:lookup{parameters}", read, body=body, deadline=options.get("deadline"), frame=frame)


def connection(name: str, options: ReadOptions) -> Call[Connection | None]:
    def recover(error: SwitchboardError) -> None:
        if "as_of_revision" not in error.body:
            raise error

    call: Call[Connection | None] = _of_one("connection", name, options, lambda answer, _: decode(Connection, answer))
    call.recover = recover
    return call


def topic(name: str, options: ReadOptions) -> Call[Topic]:
    return _of_one("topic", name, options, lambda answer, _: decode(Topic, answer))


def members_page(name: str, cursor: str | None, pages: list[Json], options: ReadOptions) -> Call[str | None]:
    """Call that adds a page to `pages`, and returns the next cursor."""

    def read(page: Json) -> str | None:
        pages.append(page)
        return page.get("next_cursor")

    return lookup(f"/v1/topics/{segment(name)}/members", options, read, limit=PAGE, cursor=cursor)


def members_of(pages: list[Json]) -> Members:
    members = [decode(Member, member) for page in pages for member in page["members"]]
    unknown = dict.fromkeys(gateway for page in pages for gateway in page["unknown"])
    return decode(Members, pages[0], members=members, unknown=list(unknown))


def freshness(options: ReadOptions) -> Json:
    return {
        "consistency": options.get("consistency"),
        "min_revision": options.get("min_revision"),
        "max_stale_ms": milliseconds(options.get("max_stale")),
    }


def freshness_query(options: ReadOptions) -> str:
    return "" if FRESHNESS.isdisjoint(options) else query(freshness(options))


def lookup(path: str, options: ReadOptions, read: Callable[[Json], T], **parameters: object) -> Call[T]:
    check(options, ReadOptions)
    path += query(freshness(options) | parameters)
    return Call("GET", path, lambda answer, _: read(answer), deadline=options.get("deadline"))


def _of_one(kind: str, name: str, options: ReadOptions, read: Callable[[Json, bool], T]) -> Call[T]:
    check(options, ReadOptions)
    parameters = freshness_query(options)
    subject = frames.field(kind, name)
    frame = frames.lookup(b"{%s}" % subject, parameters) if subject else None

    def path() -> str:
        return f"/v1/{kind}s/{segment(name)}{parameters}"

    return Call("GET", path, read, deadline=options.get("deadline"), frame=frame)


def _user_of(body: Json, _lost: bool = False) -> User:
    return decode(User, body, connections=[decode(Connection, one, user=body["user"]) for one in body["connections"]])
