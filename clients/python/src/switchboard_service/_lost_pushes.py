"""Pushes that a registry gives up. The log counts them, and the cluster tells their receivers."""

import asyncio
import contextvars
import re

from ._encoding import Json, encode
from ._errors import SwitchboardError, is_transient
from ._failover import Call
from ._losses import LossReporter, MissedNotices
from ._reporting import ErrorReporter
from ._transport import AsyncTransport

REPORT_INTERVAL = 10.0
"""Minimum time between two lines in the log, in seconds."""

CLOSING = 1.0
"""Time for the last notices at the close, in seconds."""

NAMES_MAX = 1000
"""Maximum names of a request."""

SENDABLE = re.compile("[^\ud800-\udfff]{1,255}")
"""Name for which the cluster does not refuse the whole request."""

_Receiver = tuple[str, str]
"""Field of the request, and a name in it."""

EVERYBODY: _Receiver = ("all", "")


class LostPushes:
    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport
        self._reporter = LossReporter(None, REPORT_INTERVAL)
        self._refusals = ErrorReporter()
        self._notices = MissedNotices(self._start, NAMES_MAX, EVERYBODY)
        self._requests: set[asyncio.Task[None]] = set()

    def add(self, receiver: Json, cause: SwitchboardError) -> None:
        self._notices.add(_receivers_of(receiver))
        self._reporter.add(cause, 1)

    async def close(self) -> None:
        self._reporter.report()
        self._notices.stop()
        await self._cancel_requests()

        self._notices.send()
        try:
            if self._requests:
                await asyncio.wait(self._requests, timeout=CLOSING)
        finally:
            await self._cancel_requests()

        if not self._notices.is_settled:
            self._log_untold("the registry is closed")

    async def _cancel_requests(self) -> None:
        for request in self._requests:
            request.cancel()
        if self._requests:
            await asyncio.wait(self._requests)

    def _start(self, receivers: tuple[_Receiver, ...]) -> None:
        def conclude(request: asyncio.Task[None]) -> None:
            self._requests.discard(request)
            self._notices.conclude(receivers, repeats=request.cancelled() or request.exception() is not None)

        request = asyncio.create_task(self._post(receivers), context=contextvars.Context())
        self._requests.add(request)
        request.add_done_callback(conclude)

    async def _post(self, receivers: tuple[_Receiver, ...]) -> None:
        try:
            body = encode(_body_of(receivers))
            await self._transport.run(Call("POST", "/v1/push:missed", lambda *_: None, body=body))
        except SwitchboardError as error:
            if is_transient(error):
                raise
            self._log_untold(str(error))

    def _log_untold(self, cause: str) -> None:
        self._refusals.note("notice", f"the receivers of lost pushes get no notice: {cause}")


def _receivers_of(receiver: Json) -> list[_Receiver]:
    """A push to a session reaches no client."""
    match next(iter(receiver.items())):
        case "user" | "connection" | "topic" as kind, name:
            return _named(f"{kind}s", [name])
        case "topics", names:
            return _named("topics", names)
        case "all", _:
            return [EVERYBODY]
    return []


def _named(field: str, names: list[object]) -> list[_Receiver]:
    return [(field, name) for name in names if isinstance(name, str) and SENDABLE.fullmatch(name)]


def _body_of(receivers: tuple[_Receiver, ...]) -> Json:
    if EVERYBODY in receivers:
        return {"all": True}

    body: Json = {}
    for field, name in receivers:
        body.setdefault(field, []).append(name)
    return body
