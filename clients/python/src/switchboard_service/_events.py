"""Events of watches and webhooks."""

from dataclasses import dataclass
from typing import Literal, get_args

from ._encoding import Json, decode

ChangeType = Literal[
    "user.online",
    "user.offline",
    "connection.opened",
    "connection.closed",
    "meta.changed",
    "gateway.up",
    "gateway.down",
    "gateway.draining",
    "gateway.undrained",
    "topic.joined",
    "topic.left",
]

MemberChangeType = Literal["member.joined", "member.left"]

OccupancyChangeType = Literal["topic.occupied", "topic.vacated"]

InboxChangeType = Literal["inbox.unconfirmed"]


@dataclass(frozen=True)
class Change:
    """Change in the directory. Its type determines which of the optional fields it has."""

    type: ChangeType
    revision: int
    n: int
    """Position in the revision."""
    at: str
    """Time in RFC 3339."""
    mark: str
    """Position from which a watch continues after this event."""
    user: str | None = None
    connection: str | None = None
    gateway: str | None = None
    epoch: int | None = None
    granted: int | None = None
    device: str | None = None
    reason: str | None = None
    topic: str | None = None
    meta: Json | None = None
    meta_version: int | None = None
    cause: str | None = None
    """In the `gateway.down` of a server: `closed`, `crashed`, `cut_off` or `key_revoked`."""
    position: str | None = None
    count: int | None = None


@dataclass(frozen=True, kw_only=True)
class InboxChange(Change):
    """Messages of an inbox that no client has confirmed in time. Select it with `isinstance`."""

    # Only a reader that names this type gets it, so exhaustive matches of `ChangeType` lack it.
    type: InboxChangeType  # type: ignore[assignment]
    user: str
    position: str
    """Position of the newest overdue message."""
    count: int
    """Number of unconfirmed messages up to `position`."""


@dataclass(frozen=True)
class _TopicEvent:
    revision: int
    n: int
    """Position in the revision."""
    at: str
    """Time in RFC 3339."""
    mark: str
    """Position from which a watch continues after this event."""
    topic: str


@dataclass(frozen=True)
class MemberChange(_TopicEvent):
    """Arrival or departure of a user in a topic of a member rule."""

    type: MemberChangeType
    user: str


@dataclass(frozen=True)
class OccupancyChange(_TopicEvent):
    """Arrival of the first member of a topic, or departure of its last one."""

    type: OccupancyChangeType


AnyChange = Change | MemberChange | OccupancyChange
"""Change for a reader whose `types` name events of member rules."""

_CLASSES: dict[str, type[AnyChange]] = {
    **dict.fromkeys(get_args(MemberChangeType), MemberChange),
    **dict.fromkeys(get_args(OccupancyChangeType), OccupancyChange),
    **dict.fromkeys(get_args(InboxChangeType), InboxChange),
}


@dataclass(frozen=True)
class Compacted:
    """Gap: changes up to `oldest_revision` are no longer retained, so read the current state."""

    oldest_revision: int
    type: Literal["compacted"] = "compacted"

    @property
    def mark(self) -> str:
        """Position from which a watch continues after this event."""
        return str(self.oldest_revision)


def event_of(body: Json) -> AnyChange | Compacted:
    if body["type"] == "compacted":
        return Compacted(body["oldest_revision"])

    kind = _CLASSES.get(body["type"], Change)
    return decode(kind, body, mark=body.get("mark") or f"{body['revision']}.{body['n']}")
