"""Keyword arguments of the services. Times are seconds."""

from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any, Literal, Required, TypedDict

from ._events import ChangeType, InboxChangeType, MemberChangeType, OccupancyChangeType
from ._users import UserId


class CallOptions(TypedDict, total=False):
    deadline: float
    """Time for all attempts of this call."""


class ReadOptions(CallOptions, total=False):
    consistency: Literal["linearizable", "cached"]
    min_revision: int
    """Waits for at least this revision."""
    max_stale: float
    """Refuses a cached view that may be older."""


class MessageOptions(TypedDict, total=False):
    event: str
    """Name of the message."""
    ack: Literal["none", "written", "client"]
    """Condition for `delivered`; default `written`."""
    timeout: float
    """Maximum wait for `ack`; default 2."""
    ttl: float
    """How long the message waits for disconnected clients."""
    store: bool
    """True stores a push to a user; False skips the rule of a topic."""
    devices: Iterable[str]
    """Only these devices, at least one."""
    exclude: Iterable[str]
    """Not these connections."""
    rate_per_s: int
    """Connections per second, for a topic or everybody with `ack` `none`."""


class KeyOptions(CallOptions, total=False):
    idempotency_key: str
    """Key with which the application can repeat the call; default: random."""


class BatchOptions(ReadOptions, KeyOptions):
    """Options of a whole batch."""


class RegistryPushOptions(MessageOptions, KeyOptions):
    """Options of a push of a `Registry`."""


class PushOptions(MessageOptions, BatchOptions):
    """Options of a push."""


class BatchItem(MessageOptions, total=False):
    """Message of a batch, for exactly one of `user`, `connection` and `topic`."""

    data: Required[object]
    user: UserId
    connection: str
    topic: str


class ConnectionCallOptions(CallOptions, total=False):
    devices: Iterable[str]
    """Only a connection of these devices, at least one."""
    timeout: float
    """Maximum wait for the answer, up to 300; default 30."""


class UserCallOptions(ConnectionCallOptions, total=False):
    wait: float
    """Maximum wait for a connection of the user, up to 300; default 0."""


class RangeOptions(CallOptions, total=False):
    """Stored messages to read. Without `since`, `before` and `last` a read starts at the oldest."""

    since: str | None
    """Only messages after this position, or in an inbox after `"confirmed"`; wins over `last`."""
    before: str | None
    """Only the newest messages before the one with this position or ID; excludes `since`."""
    last: int | None
    """Only this many newest messages; 0 gives the current position."""
    limit: int | None
    """Maximum number of messages; default: all."""


class DisconnectOptions(CallOptions, total=False):
    code: int
    """Close code, 4000 to 4999; default 4003."""
    reason: str
    devices: Iterable[str]
    """Only these devices, at least one."""
    exclude: Iterable[str]
    """Not these connections."""
    timeout: float
    """Maximum wait until the connections are gone; default 2."""


class LogoutOptions(CallOptions, total=False):
    issued_before: datetime | str
    """Refuses the tokens from before this time; default: now."""
    until: datetime | str
    """Time when the last of these tokens has expired by itself; default: in 400 days."""


class BanOptions(CallOptions, total=False):
    until: datetime | str | None
    """End of the ban; default: never."""
    reason: str
    """Text for the client."""
    timeout: float
    """Maximum wait until the connections are gone; default 2."""


class BanListOptions(ReadOptions, total=False):
    user: UserId
    """Only the ban of this user."""


class MessageRuleOptions(CallOptions, total=False):
    """Patterns of a rule, at least one in all, and its limits for each topic or user."""

    topics: Iterable[str]
    users: Iterable[UserId]
    count: int
    """Maximum number of messages; default 1,000."""
    age: float
    """Maximum age of a message, rounded up to whole seconds; default 1 day."""
    bytes: int
    """Maximum size of the messages; default 1 MiB."""
    unconfirmed_after: float | None
    """Delay of `inbox.unconfirmed`, rounded up to whole seconds and below `age`; default 0: off."""


class MemberRuleOptions(CallOptions, total=False):
    topics: Required[Iterable[str]]
    """Patterns of the topics."""
    grace: float
    """How long a user without a subscribed connection stays a member, up to 300; default 1.5."""


class _WatchFilters(TypedDict, total=False):
    after: str | int | None
    """Mark or revision after which the watch starts; default: now."""
    user: UserId
    prefix: str
    """Only users whose ID starts with this text."""
    offline_after: float
    """Grace period for `user.offline`."""
    topic: str
    """Only events of this topic, or of the topics that this pattern matches."""


class WatchOptions(_WatchFilters, total=False):
    types: Iterable[ChangeType]


class AnyWatchOptions(_WatchFilters, total=False):
    types: Iterable[ChangeType | MemberChangeType | OccupancyChangeType | InboxChangeType]


def check(options: Mapping[str, object], kind: Any) -> None:
    """Refuses a misspelt option, as Python does for ordinary keyword arguments."""
    if not options:
        return
    if unknown := options.keys() - kind.__optional_keys__ - kind.__required_keys__:
        raise TypeError(f"unexpected options: {', '.join(sorted(unknown))}")
