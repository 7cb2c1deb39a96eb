"""Calls and results of pushes."""

import base64
import secrets
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from ._encoding import Encoder, Json, decode, encode, listed, milliseconds, non_empty, present, segment
from ._errors import SwitchboardError, error_of, is_transient
from ._failover import Call, header_value
from ._lookups import freshness_query
from ._multiplexing import frames
from ._options import BatchItem, BatchOptions, MessageOptions, PushOptions, check
from ._users import AnyUser, optional_user_name, user_name

BINARY = (bytes, bytearray, memoryview)
"""Types of a binary payload."""

Receiver = tuple[Literal["user", "connection", "topic", "session"], str]

T = TypeVar("T")


@dataclass(frozen=True)
class Receipt:
    """Result for one connection."""

    connection: str
    gateway: str
    epoch: int
    status: Literal["acked", "written", "queued", "gone", "fenced", "slow", "refused", "unreachable", "timeout"]
    reply: object = None
    """Answer of the client, with `ack` `client`."""
    reply_error: Literal["missing", "listener_failed", "too_large", "invalid", "dropped"] | None = None
    """With the status `acked`: reason why the answer is lacking."""


@dataclass(frozen=True)
class Sent:
    """Message that went out."""

    outcome: Literal["delivered", "partial", "failed", "accepted", "stale"]
    """`delivered`, `partial`, `failed`: it reached all, some or none of the connections.
    `accepted`: it waits for sockets or disconnected clients, or is stored. `stale`: nothing failed,
    but the cluster had no majority, so the message may have missed new clients."""
    id: str
    revision: int
    delivered: int = 0
    failed: int = 0
    queued: int = 0
    """Disconnected clients that get the message if they resume."""
    results: list[Receipt] = field(default_factory=list)
    """Empty for a user of a list."""
    unanswered: list[str] = field(default_factory=list)
    position: str | None = None
    """Place of a stored message in its stream."""
    offline: bool | None = None
    """Whether a stored message found nobody; `None` if unknown."""
    reply_errors: int = 0
    """Connections that acknowledged the message, and whose reply is lacking."""


@dataclass(frozen=True)
class Offline:
    """Nobody was connected. This is exact."""

    as_of_revision: int
    queued: int = 0
    """Disconnected clients that still get the message if they resume."""
    outcome: Literal["offline"] = "offline"
    offline: Literal[True] = True
    position: None = None


@dataclass(frozen=True)
class Unsettled:
    """No result before the deadline. This says nothing about who is connected."""

    outcome: Literal["unavailable", "unknown"]
    """`unavailable`: nothing was sent. `unknown`: the message may have arrived."""
    error: SwitchboardError
    idempotency_key: str
    """Key with which the call can be repeated."""
    offline: None = None
    position: None = None


@dataclass(frozen=True)
class Refused:
    """Part of a request that the cluster refused."""

    error: SwitchboardError
    outcome: Literal["refused"] = "refused"
    offline: None = None
    position: None = None


PushResult = Sent | Offline | Unsettled


def to_one(receiver: Receiver, data: object, options: PushOptions, encoder: Encoder | None) -> Call[PushResult]:
    kind, name = receiver
    return _single(lambda: f"/v1/{kind}s/{segment(name)}/push", frames.field(kind, name), data, options, encoder)


def to_topics(topics: Iterable[str], data: object, options: PushOptions, encoder: Encoder | None) -> Call[PushResult]:
    _refuse_rate(options)
    return _single(lambda: "/v1/topics:push", b"", data, options, encoder, names={"topics": listed(topics)})


def to_session(session: str, data: object, options: PushOptions, encoder: Encoder | None) -> Call[PushResult]:
    return to_one(("session", session), data, options, encoder)


def to_everybody(data: object, options: PushOptions, encoder: Encoder | None) -> Call[PushResult]:
    return _single(lambda: "/v1/broadcast", b'"all":true', data, options, encoder)


def to_users(
    users: Iterable[AnyUser], data: object, options: PushOptions, encoder: Encoder | None
) -> Call[dict[AnyUser, PushResult | Refused]]:
    check(options, PushOptions)
    _refuse_rate(options)
    ids = listed(users) or []
    push = Push(options, encoder)
    names = [user_name(one) for one in ids]

    def result(entry: Json, answer: Json, lost: bool) -> PushResult | Refused:
        code = entry["outcome"]
        if code in ("delivered", "partial", "failed", "accepted"):
            return push.sent({**answer, "results": [], **entry}, lost)

        error = {"code": code, "message": f"the result for this user is {code}"}
        return push.not_sent(error_of({**entry, "error": error}, changes=True), lost)

    def read(answer: Json, lost: bool) -> dict[AnyUser, PushResult | Refused]:
        entries = {entry["user"]: entry for entry in answer["results"]}
        return {one: result(entries[name], answer, lost) for one, name in zip(ids, names, strict=True)}

    return push.call(
        lambda: "/v1/users:push",
        {"users": names, **_message(data, options)},
        options.get("timeout") or 0,
        read,
        lambda result: dict.fromkeys(ids, result),
    )


def batch(
    items: Iterable[BatchItem], options: BatchOptions, encoder: Encoder | None
) -> Call[list[PushResult | Refused]]:
    check(options, BatchOptions)
    bodies = [_item(item) for item in items]
    push = Push(options, encoder)

    def result(answer: Json, lost: bool) -> PushResult | Refused:
        return push.not_sent(error_of(answer, changes=True), lost) if "error" in answer else push.sent(answer, lost)

    return push.call(
        lambda: "/v1/push:batch",
        {"items": bodies},
        max((body.get("timeout_ms", 0) for body in bodies), default=0) / 1000,
        lambda answer, lost: [result({"stale": answer.get("stale"), **item}, lost) for item in answer["results"]],
        lambda result: [result] * len(bodies),
    )


def _single(
    path: Callable[[], str],
    receiver: bytes | None,
    data: object,
    options: PushOptions,
    encoder: Encoder | None,
    names: Json | None = None,
) -> Call[PushResult]:
    check(options, PushOptions)
    push = Push(options, encoder, receiver)
    body = (names or {}) | _message(data, options)
    return push.call(path, body, options.get("timeout") or 0, push.sent, lambda result: result)


def _refuse_rate(options: MessageOptions) -> None:
    if options.get("rate_per_s") is not None:
        raise TypeError("rate_per_s: a push to a list of users or topics has no rate")


def _item(item: BatchItem) -> Json:
    check(item, BatchItem)
    user = optional_user_name(item.get("user"))
    receiver = present({"user": user, "connection": item.get("connection"), "topic": item.get("topic")})
    return receiver | _message(item["data"], item)


def _message(data: object, options: MessageOptions) -> Json:
    if isinstance(data, BINARY):
        return {"data_b64": base64.b64encode(data).decode(), **option_fields(options)}
    return {"data": data, **option_fields(options)}


def option_fields(options: MessageOptions) -> Json:
    """Fields of a push beside its receiver and its payload."""
    if not options:
        return {}

    fields = {
        "event": options.get("event"),
        "ack": options.get("ack"),
        "timeout_ms": milliseconds(options.get("timeout")),
        "ttl_ms": milliseconds(options.get("ttl")),
        "store": options.get("store"),
        "devices": non_empty("devices", options.get("devices")),
        "except": listed(options.get("exclude")),
        "rate_per_s": options.get("rate_per_s"),
    }
    return present(fields)


class Push:
    """All attempts of a push, with one key. `lost`: an earlier one may have been delivered."""

    def __init__(self, options: BatchOptions, encoder: Encoder | None = None, receiver: bytes | None = None) -> None:
        """A push with a `receiver`, as `frames.push` takes it, may travel on a stream."""
        key = options.get("idempotency_key")
        self.key = secrets.token_hex(16) if key is None else key
        self._options = options
        self._encoder = encoder
        self._receiver = receiver

    def call(
        self,
        path: Callable[[], str],
        body: Json,
        wait: float,
        read: Callable[[Json, bool], T],
        spread: Callable[[PushResult], T],
    ) -> Call[T]:
        """`spread` applies one result to all receivers."""
        key = header_value("idempotency_key", self.key)
        parameters = freshness_query(self._options)
        text = encode(body, self._encoder)

        return Call(
            "POST",
            lambda: path() + parameters,
            read,
            lambda error: spread(self.failed(error, lost=False)),
            text,
            {"Idempotency-Key": key},
            changes=True,
            wait=wait,
            deadline=self._options.get("deadline"),
            is_push=True,
            frame=None if self._receiver is None else frames.push(self._receiver, key, text, parameters),
        )

    def sent(self, answer: Json, lost: bool) -> PushResult:
        outcome = answer["outcome"]
        if lost and outcome == "failed" and "position" not in answer:
            return self._unknown("no connection was reached")

        if answer.get("stale") and outcome in ("delivered", "accepted"):
            outcome = "stale"
        results = [decode(Receipt, one) for one in answer["results"]]
        return decode(Sent, answer, outcome=outcome, results=results, unanswered=answer.get("unanswered", []))

    def not_sent(self, error: SwitchboardError, lost: bool) -> Offline | Unsettled | Refused:
        if lost:
            return self._unknown(str(error))
        if error.code == "offline":
            return Offline(error.body["as_of_revision"], error.body.get("queued", 0))
        if is_transient(error):
            return Unsettled("unknown" if error.code == "unknown" else "unavailable", error, self.key)
        return Refused(error)

    def failed(self, error: SwitchboardError, lost: bool) -> Offline | Unsettled:
        """Result of a whole push without an answer. Raises the error of a refused one."""
        result = self.not_sent(error, lost)
        if isinstance(result, Refused):
            raise error
        return result

    def _unknown(self, latest: str) -> Unsettled:
        error = SwitchboardError("unknown", f"{latest}; an earlier attempt may have delivered the message")
        return Unsettled("unknown", error, self.key)
