"""Calls to one client: body, attempts and result. The transports do the waiting and the sending.

A call has no idempotency key. It is sent again only if it had no connection to a process, or if
the process has answered `"applied":"no"` for a cause that another process may not have.
"""

import math
import time
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

import httpx

from ._encoding import Json, encode, non_empty, present, segment
from ._errors import HandlerError, SwitchboardError
from ._failover import DEADLINE, Call, Cluster, Round, backoff
from ._options import ConnectionCallOptions, UserCallOptions, check
from ._reading import UNREADABLE
from ._users import UserId, user_segment

TIMEOUT = 30.0
"""Default of `timeout`, as in the API."""

SECONDS_MAX = 300.0
"""Maximum of `timeout` and `wait`, as in the API."""

GRACE = 5.0
"""Time for a process to read the directory and to respond, beyond the wait and the timeout."""

REFUSALS = (301, 302, 307, 308, 400, 401, 403, 404, 405, 407, 411, 413, 414, 415, 421, 431)
"""Statuses with which a process or a proxy refuses a request before it passes anything on."""

RetryScope = Literal["none", "elsewhere", "later"]
"""Further attempts that can mend a failure. `elsewhere`: one at each other process. `later`: also
further rounds, until the deadline."""


@dataclass(frozen=True)
class _Answer:
    id: str
    """ID of the call, as the client saw it."""
    connection: str
    gateway: str
    granted: int
    """Revision at which the connection was granted."""


@dataclass(frozen=True)
class CallReply(_Answer):
    """Result of the client's handler."""

    reply: Any
    outcome: Literal["reply"] = "reply"


@dataclass(frozen=True)
class CallError(_Answer):
    """The handler of the client has failed, or the client has none for the event."""

    error: HandlerError
    outcome: Literal["error"] = "error"


@dataclass(frozen=True)
class Candidate:
    """One of several connections that match a call."""

    connection: str
    device: str


@dataclass(frozen=True)
class CallNotSent:
    """No client has got the call, and none will."""

    reason: Literal[
        "offline",
        "several_connections",
        "no_calls",
        "too_many_calls",
        "closing",
        "fenced",
        "unreachable",
        "stalled",
        "no_majority",
        "stopping",
        "rate_limited",
        "unavailable",
    ]
    error: SwitchboardError
    connections: list[Candidate] = field(default_factory=list)
    """With `several_connections`: up to 16 of them."""
    outcome: Literal["not_sent"] = "not_sent"


@dataclass(frozen=True)
class CallUnknown:
    """The client may have carried out the call."""

    reason: Literal["timeout", "disconnected", "gateway_lost", "no_response"]
    error: SwitchboardError
    outcome: Literal["unknown"] = "unknown"


CallResult = CallReply | CallError | CallNotSent | CallUnknown


class _UnsentAttempt(NamedTuple):
    result: CallNotSent
    retry: RetryScope


class ClientCall:
    """Attempts of one call: each process in turn, then a pause, until the deadline."""

    def __init__(self, cluster: Cluster, path: str, event: str, data: object, options: UserCallOptions) -> None:
        self._cluster = cluster
        self._path = path
        self._wait = _seconds("wait", options.get("wait"), default=0, least=0)
        self._timeout = _seconds("timeout", options.get("timeout"), default=TIMEOUT, least=0.001)

        devices = non_empty("devices", options.get("devices"))
        option_fields = present({"devices": devices, "timeout_ms": round(self._timeout * 1000)})
        # The application may change `data` between two attempts.
        self._fields = encode({"event": event, "data": data, **option_fields}, cluster.encoder).removeprefix(b"{")

        self._wait_end = time.monotonic() + self._wait
        deadlines = options.get("deadline"), cluster.deadline, DEADLINE
        self._end = self._wait_end + next(deadline for deadline in deadlines if deadline is not None)

        self._round = Round(cluster)
        self._rounds = 0
        self._latest: dict[str, _UnsentAttempt] = {}
        """Latest attempt at each process. None of them has reached a client."""

    def request(self) -> httpx.Request:
        """Request of the next attempt, with the rest of the wait."""
        rest = min(self._wait, max(0, self._wait_end - time.monotonic()))
        body = b'{"wait_ms":%d,%s' % (math.ceil(rest * 1000), self._fields)
        call = Call("POST", self._path, lambda answer, _: answer, body=body)
        return self._round.request(call, self._cluster.attempt, response=rest + self._timeout + GRACE)

    def settle(self, answer: object) -> CallResult | float:
        """Takes the answer or the `SwitchboardError` of an attempt. Returns the result of the call,
        or the pause before the next attempt. Raises the error if the request itself is refused."""
        target = self._round.target
        if isinstance(answer, SwitchboardError):
            result, retry = _of_failure(answer)
        else:
            result = _of_answer(answer)
            retry = "none"

        if retry != "none" or (isinstance(result, CallUnknown) and result.reason == "no_response"):
            self._round.fail()
        if retry == "none" or not isinstance(result, CallNotSent):
            return result

        self._latest[target] = _UnsentAttempt(result, retry)
        pause = self._pause() if self._round.is_over else 0.0
        if not time.monotonic() + pause < self._end:
            return self._summary()

        if self._round.is_over:
            self._round = Round(self._cluster)
            self._rounds = self._rounds + 1
        return pause

    def _pause(self) -> float:
        """Pause before the next round; infinite if that round would be of no use."""
        results = [attempt.result for attempt in self._latest.values()]
        may_succeed_later = any(attempt.retry == "later" for attempt in self._latest.values())

        # The wait for an unreachable gateway is that of `wait`, which is over.
        if not may_succeed_later or any(result.reason == "unreachable" for result in results):
            return math.inf
        return float(max(backoff(self._rounds), *(result.error.retry_after or 0 for result in results)))

    def _summary(self) -> CallNotSent:
        """Result with the reason of a process that has responded, and the messages of all."""
        results = [attempt.result for attempt in self._latest.values()]
        responded = [result for result in results if result.error.status]
        chosen = (responded or results)[-1]

        message = "; ".join(f"{url}: {attempt.result.error}" for url, attempt in self._latest.items())
        return CallNotSent(chosen.reason, _restated(chosen.error, chosen.error.code, message))


def to_user(cluster: Cluster, user: UserId, event: str, data: object, options: UserCallOptions) -> ClientCall:
    check(options, UserCallOptions)
    return ClientCall(cluster, f"/v1/users/{user_segment(user)}/call", event, data, options)


def to_connection(cluster: Cluster, name: str, event: str, data: object, options: ConnectionCallOptions) -> ClientCall:
    check(options, ConnectionCallOptions)
    return ClientCall(cluster, f"/v1/connections/{segment(name)}/call", event, data, {"wait": 0, **options})


def _of_answer(answer: Any) -> CallResult:
    try:
        origin = {name: answer[name] for name in ("id", "connection", "gateway", "granted")}
        if error := answer.get("error"):
            return CallError(**origin, error=HandlerError(error["code"], error["message"], error.get("data")))
        if code := answer.get("reply_error"):
            return CallError(**origin, error=HandlerError(code, UNREADABLE))
        return CallReply(**origin, reply=answer.get("reply"))
    except (LookupError, TypeError):
        return CallUnknown("no_response", SwitchboardError("unknown", "a response that is not from Switchboard"))


def _of_failure(error: SwitchboardError) -> tuple[CallResult, RetryScope]:
    code = error.code
    body = error.body
    reason = error.body.get("reason")
    applied = body.get("error", {}).get("applied")
    unknown = _restated(error, "unknown", str(error))

    if error.status is None:
        # Without a response, only a request that had no connection is `unavailable`.
        if code == "unavailable":
            return CallNotSent("unavailable", error), "later"
    elif applied == "unknown":
        return CallUnknown(reason or "no_response", unknown), "none"
    elif code == "offline":
        return CallNotSent("offline", error), "none"
    elif applied == "no" and (reason or code == "unavailable"):
        found = [Candidate(one["connection"], one["device"]) for one in body.get("connections", [])]
        named: Any = reason or ("rate_limited" if error.status == 429 else "unavailable")
        return CallNotSent(named, error, found), _retry_scope_of(body)
    elif error.status == 429:
        return CallNotSent("rate_limited", error), "none"
    elif error.status in REFUSALS:
        raise error

    return CallUnknown("no_response", unknown), "none"


def _retry_scope_of(refusal: Json) -> RetryScope:
    """Further attempts after a response with `"applied":"no"`."""
    match refusal.get("reason"):
        case "unreachable":
            return "elsewhere"
        # The limit of a connection is the same for every process.
        case "too_many_calls" if "connection" not in refusal:
            return "later"
        case None | "stopping" | "no_majority":
            return "later"
    return "none"


def _restated(error: SwitchboardError, code: str, message: str) -> SwitchboardError:
    return SwitchboardError(code, message, error.status, error.retry_after, error.body)


def _seconds(name: str, seconds: float | None, default: float, least: float) -> float:
    if seconds is not None and not least <= seconds <= SECONDS_MAX:
        raise ValueError(f"{name}: not within {least:g} and {SECONDS_MAX:g} seconds")
    return default if seconds is None else seconds
