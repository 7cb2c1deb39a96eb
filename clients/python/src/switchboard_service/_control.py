"""Calls and results that change the connections of a user."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from ._encoding import Json, decode, encode, listed, milliseconds, non_empty, present
from ._errors import SwitchboardError
from ._failover import Call
from ._options import CallOptions, DisconnectOptions, check
from ._users import UserId, user_segment

T = TypeVar("T")


@dataclass(frozen=True)
class SubscriptionRefusal:
    connection: str
    code: str
    message: str
    temporary: bool


@dataclass(frozen=True)
class Subscription:
    """Result of `subscribe` and `unsubscribe`."""

    connections: int
    """Connections that were changed."""
    revision: int
    refused: list[SubscriptionRefusal]
    unanswered: list[str] = field(default_factory=list)
    """Gateways that may or may not have made the change."""


@dataclass(frozen=True)
class Disconnection:
    disconnected: int
    pending: list[str]
    """Connections that were not gone in time."""
    revision: int


def subscription(
    user: UserId, verb: Literal["subscribe", "unsubscribe"], topics: Iterable[str], options: CallOptions
) -> Call[Subscription]:
    check(options, CallOptions)

    def read(answer: Json) -> Subscription:
        refused = [decode(SubscriptionRefusal, one) for one in answer.get("refused", [])]
        return decode(Subscription, answer, refused=refused)

    return change("POST", f"/v1/users/{user_segment(user)}/{verb}", {"topics": listed(topics)}, read, options)


def disconnect(user: UserId, options: DisconnectOptions) -> Call[Disconnection]:
    check(options, DisconnectOptions)

    body = {
        "code": options.get("code"),
        "reason": options.get("reason"),
        "devices": non_empty("devices", options.get("devices")),
        "except": listed(options.get("exclude")),
        "timeout_ms": milliseconds(options.get("timeout")),
    }
    path = f"/v1/users/{user_segment(user)}/disconnect"
    return change("POST", path, present(body), lambda answer: decode(Disconnection, answer), options)


def removal(path: str, options: CallOptions) -> Call[bool]:
    """Deletion whose result says whether the object existed."""
    check(options, CallOptions)

    def recover(error: SwitchboardError) -> bool:
        # An unknown route or app, and a proxy, answer 404 without `applied`.
        if error.status != 404 or "applied" not in error.body["error"]:
            raise error
        return False

    return Call("DELETE", path, lambda _, lost: True, recover, changes=True, deadline=options.get("deadline"))


def change(method: str, path: str, body: Json, read: Callable[[Json], T], options: CallOptions) -> Call[T]:
    return Call(
        method,
        path,
        lambda answer, _: read(answer),
        body=encode(body),
        changes=True,
        wait=body.get("timeout_ms", 0) / 1000,
        deadline=options.get("deadline"),
    )
