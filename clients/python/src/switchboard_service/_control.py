"""Calls and results that change the connections of a user."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from ._encoding import Json, decode, encode, listed, milliseconds, present, segment
from ._failover import Call
from ._options import CallOptions, DisconnectOptions, check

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
    user: str, verb: Literal["subscribe", "unsubscribe"], topics: Iterable[str], options: CallOptions
) -> Call[Subscription]:
    check(options, CallOptions)

    def read(answer: Json) -> Subscription:
        return decode(
            Subscription, answer, refused=[decode(SubscriptionRefusal, one) for one in answer.get("refused", [])]
        )

    return _change(user, verb, {"topics": listed(topics)}, read, options)


def disconnect(user: str, options: DisconnectOptions) -> Call[Disconnection]:
    check(options, DisconnectOptions)
    body = {
        "code": options.get("code"),
        "reason": options.get("reason"),
        "devices": listed(options.get("devices")),
        "except": listed(options.get("exclude")),
        "timeout_ms": milliseconds(options.get("timeout")),
    }
    return _change(user, "disconnect", present(body), lambda answer: decode(Disconnection, answer), options)


def _change(user: str, verb: str, body: Json, read: Callable[[Json], T], options: CallOptions) -> Call[T]:
    return Call(
        "POST",
        f"/v1/users/{segment(user)}/{verb}",
        lambda answer, _: read(answer),
        body=encode(body),
        changes=True,
        wait=body.get("timeout_ms", 0) / 1000,
        deadline=options.get("deadline"),
    )
