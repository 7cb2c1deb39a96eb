"""Calls that a custom gateway has passed to its sockets, and that wait for their answers."""

import asyncio
import contextlib
from dataclasses import dataclass, field
from typing import Any, Protocol

from ._clients import Client
from ._encoding import Encoder, Json, plain_payload, present
from ._errors import HandlerError
from ._reporting import log
from ._traces import Trace

PER_SOCKET_MAX = 512
"""Maximum open calls of one socket, as in the gateways of Switchboard."""


@dataclass(frozen=True)
class IncomingCall:
    """Call for a socket of your server."""

    id: str
    event: str
    data: Any
    timeout: float
    """Time for the answer, in seconds."""
    granted: int
    """Revision at which the connection was granted."""
    trace: Trace = field(default_factory=dict, compare=False)
    """W3C trace context: `traceparent`, and maybe `tracestate`. Empty if the caller has none."""


class AnsweringClient(Client, Protocol):
    """Socket whose client answers calls. Calls to a plain `Client` are refused."""

    async def answer_call(self, call: IncomingCall, /) -> object:
        """Writes a call, and returns the reply of the client, or raises its `HandlerError`. It is
        cancelled at the timeout, when the caller gives up, and when the socket is unregistered."""


class _OpenCall:
    def __init__(self, timeout: float) -> None:
        self.loop = asyncio.get_running_loop()
        self.limit = asyncio.timeout(timeout)
        self.interruption = "timeout"
        self.is_open = True

    def disconnect(self) -> None:
        if self.is_open and not self.limit.expired():
            self.interruption = "disconnected"
            self.limit.reschedule(self.loop.time())


class OpenCalls:
    """Open calls of one server."""

    def __init__(self, most: int, encoder: Encoder | None) -> None:
        self._most = most
        self._encoder = encoder
        self._all: set[_OpenCall] = set()
        self._by_serial: dict[int, set[_OpenCall]] = {}

    async def pass_on(self, fields: Json, serial: int, client: Client) -> Json:
        """Passes a call to a client, and waits for the answer. `unsupported` and `busy` promise
        that nothing was written, so neither follows the start of `answer_call`."""
        if getattr(client, "answer_call", None) is None:
            return {"status": "unsupported"}
        if len(self._all) >= self._most or len(self._by_serial.get(serial, ())) >= PER_SOCKET_MAX:
            return {"status": "busy"}

        call = IncomingCall(
            fields["id"],
            fields["event"],
            fields["data"],
            fields["timeout_ms"] / 1000,
            fields["granted"],
            fields.get("trace", {}),
        )
        entry = _OpenCall(call.timeout)
        of_socket = self._by_serial.setdefault(serial, set())
        self._all.add(entry)
        of_socket.add(entry)

        try:
            with contextlib.suppress(TimeoutError):
                async with entry.limit:
                    status = await _answer(client, call, self._encoder)
            # The result of a handler that has caught its cancellation is no answer of the client.
            return {"status": entry.interruption} if entry.limit.expired() else status
        finally:
            entry.is_open = False
            self._all.discard(entry)
            of_socket.discard(entry)
            if not of_socket:
                self._by_serial.pop(serial, None)

    def disconnect(self, serial: int | None = None) -> None:
        """Ends the calls of one socket or of all, from any thread."""
        entries = self._all if serial is None else self._by_serial.get(serial, set())
        for entry in entries.copy():
            if not entry.loop.is_closed():
                entry.loop.call_soon_threadsafe(entry.disconnect)


async def _answer(client: Any, call: IncomingCall, encoder: Encoder | None) -> Json:
    try:
        return _answered({"reply": await client.answer_call(call)}, encoder)
    except HandlerError as error:
        fields = present({"code": error.code, "message": error.message, "data": error.data})
        return _answered({"error": fields}, encoder)
    except asyncio.CancelledError:
        # Only a future that the application has cancelled leaves this task running.
        if (task := asyncio.current_task()) is None or task.cancelling():
            raise
    except Exception:
        log.exception("a client failed")
    return {"status": "disconnected"}


def _answered(answer: Json, encoder: Encoder | None) -> Json:
    try:
        answer = plain_payload(answer, encoder)
    except (TypeError, ValueError) as error:
        answer = {"error": {"code": "invalid", "message": f"the answer has no JSON form: {error}"}}
    return {"status": "answered", **answer}
