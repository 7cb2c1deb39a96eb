"""State of the streams of a service. The subclasses do the I/O and the waiting."""

import logging
import math
import threading
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Any, Generic, Protocol, TypeVar

from websockets.frames import CloseCode

from .._addresses import Attempt
from .._encoding import Json
from .._errors import SwitchboardError, error_of
from .._failover import Attempts, Call, Cluster, Endpoint
from .._frames import SESSIONLESS_PATH, SILENT_HEARTBEATS, Limits, limits_of
from .._reading import read_json
from .._reporting import log
from .._websocket import BaseWebSocket

RECENT = 5.0
"""Time after an attempt in which a further one opens a stream, in seconds."""

OPENING = 1.0
"""Time for the WebSocket with its `hello`, in seconds."""

REFUSAL = 5.0
"""Time for which attempts use their routes after a stream without a `hello`, in seconds."""

IDLE = 10.0
"""Time without a request after which a stream takes no further one, in seconds."""

TICK = 0.25
"""Longest time between two checks of a stream that is in use, in seconds."""

ARRAY_BYTES_MAX = 65_536
"""Maximum size of a message with several frames."""

RETRY_AFTER = 1.0
"""`Retry-After` that the API sends with 429 and 503. A frame has no headers."""

Outcome = Json | SwitchboardError
"""Body of a success, or the error that the route would give."""


class Waiter(Protocol):
    """Caller of an operation. A caller that has given up is done."""

    def done(self) -> bool: ...

    def set_result(self, outcome: Outcome, /) -> None: ...


@dataclass(slots=True)
class _Operation:
    call: Call[Any]
    ends_at: float
    waiter: Waiter

    def settle(self, outcome: Outcome) -> None:
        if not self.waiter.done():
            self.waiter.set_result(outcome)

    def fail(self, reason: str, may_have_arrived: bool) -> None:
        self.settle(SwitchboardError("unknown" if may_have_arrived and self.call.changes else "unavailable", reason))


class State(Enum):
    OPENING = 1
    READY = 2
    RETIRED = 3
    """The stream takes no further frames, and closes after its last response."""
    CLOSED = 4


Socket = TypeVar("Socket", bound=BaseWebSocket)


class Multiplexer(Generic[Socket]):
    """One stream, and the operations on it."""

    def __init__(self, socket: Callable[..., Socket], cluster: Cluster, endpoint: Endpoint) -> None:
        self.state = State.OPENING
        self.refused_until = -math.inf
        """End of the time in which the address gets no further stream."""
        self._cluster = cluster
        self._endpoint = endpoint
        self._socket = socket(endpoint, SESSIONLESS_PATH, self._read, self._closed)
        self._attempt = Attempt(endpoint.shared_host(), set(), OPENING)
        self._limits = Limits(0, 0, 0, 0)
        self._opened_at = time.monotonic()
        self._used_at = self._opened_at

        self._last_id = 0
        self._waiting: deque[_Operation] = deque()
        self._open: dict[int, _Operation] = {}

    def takes_frames(self) -> bool:
        address = self._attempt.address
        if self.state is State.READY and address and self._attempt.host.is_avoided(address, self._opened_at):
            self._retire("the address has failed")
        return self.state is State.READY or self.state is State.OPENING

    def close(self) -> None:
        self._socket.close("the service is closed")

    def _end_opening(self) -> None:
        """Wakes the callers that wait for the `hello`."""
        raise NotImplementedError

    def _give_up_opening(self) -> None:
        if self.state is State.OPENING:
            self._attempt.fail()
            self._socket.close("no hello in time")

    def _add(self, call: Call[Any], attempts: Attempts, waiter: Waiter) -> None:
        attempts.stream_address = self._attempt.address
        operation = _Operation(call, attempts.attempt_ends_at, waiter)
        if self.state is State.READY:
            self._waiting.append(operation)
        else:
            operation.fail("the stream takes no further requests", may_have_arrived=False)

    def _write(self) -> None:
        """Sends the waiting operations for which the stream has room."""
        if not self._waiting or not self._socket.is_writable:
            return

        now = time.monotonic()
        self._used_at = now
        frames = []
        while self._waiting and len(self._open) < self._limits.pushes_max:
            operation = self._waiting.popleft()
            if operation.ends_at <= now:
                operation.fail("no room on the stream in time", may_have_arrived=False)
            elif not operation.waiter.done():
                self._last_id += 1
                self._open[self._last_id] = operation
                frames.append(b"%s%d}" % (operation.call.frame, self._last_id))

        self._socket.send_now(frames if len(frames) < 2 else _arrays(frames))

    def _expire(self, now: float) -> float:
        """Ends the operations whose time is over. Returns the next end."""
        for operation in self._waiting:
            if operation.ends_at <= now:
                operation.fail("no room on the stream in time", may_have_arrived=False)
        self._waiting = deque(operation for operation in self._waiting if not operation.waiter.done())

        if overdue := [number for number, operation in self._open.items() if operation.ends_at <= now]:
            for number in overdue:
                self._open.pop(number).fail("no response on the stream in time", may_have_arrived=True)
            self._retire("an earlier request has no response")

        return min((operation.ends_at for operation in (*self._waiting, *self._open.values())), default=math.inf)

    def _check_life(self, read_at: float) -> None:
        """`read_at` is a time after which the socket has been read."""
        if read_at - self._socket.heard > SILENT_HEARTBEATS * self._limits.heartbeat_ms / 1000:
            self._retire("the stream is silent")
        elif read_at - self._used_at > IDLE:
            self._retire("the stream is idle")

    def _retire(self, reason: str) -> None:
        if self.state is State.READY:
            self.state = State.RETIRED
            self._fail_waiting(reason)
        if self.state is State.RETIRED and not self._open:
            self._socket.close(reason)

    def _fail_waiting(self, reason: str) -> None:
        while self._waiting:
            self._waiting.popleft().fail(reason, may_have_arrived=False)

    def _read(self, message: bytes, _is_binary: bool) -> None:
        try:
            frames = read_json(message)
            for frame in frames if isinstance(frames, list) else (frames,):
                self._handle(frame)
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            self._socket.close(f"malformed frame: {type(error).__name__}: {error}", CloseCode.PROTOCOL_ERROR)

        if self.state is State.RETIRED:
            self._retire("the stream has all its responses")
        self._write()

    def _handle(self, frame: Json) -> None:
        match frame.get("type"):
            case "response":
                if operation := self._open.get(frame["re"]):
                    self._respond(operation, frame)
            case "hello" if self.state is State.OPENING:
                self._limits = limits_of(frame, has_session=False)
                self._opened_at = time.monotonic()
                self._used_at = self._opened_at
                self.state = State.READY
                self._end_opening()
            case "move":
                self._move()

    def _respond(self, operation: _Operation, frame: Json) -> None:
        call = operation.call
        status = frame["status"]
        if log.isEnabledFor(logging.DEBUG):
            log.debug("Switchboard: %s %s on a stream: %s", call.method, self._endpoint.url_of(call), status)

        if status < 300:
            operation.settle(frame["body"])
        else:
            operation.settle(
                error_of(frame["body"], call.changes, status, RETRY_AFTER if status in (429, 503) else None)
            )

        del self._open[frame["re"]]
        if status in (503, 504):
            self._retire(f"an earlier request has got {status}")

    def _move(self) -> None:
        self._cluster.avoid(self._endpoint)
        self._attempt.fail()
        self._retire("the process has asked for a move")

    def _closed(self, reason: SwitchboardError) -> None:
        if self.state is State.OPENING:
            self.refused_until = time.monotonic() + REFUSAL
            log.debug("Switchboard: no stream at %s: %s", self._endpoint.url, reason)
        self.state = State.CLOSED
        self._end_opening()

        self._fail_waiting(str(reason))
        for operation in self._open.values():
            operation.fail(str(reason), may_have_arrived=reason.status != CloseCode.GOING_AWAY)
        self._open = {}


def opening_time(attempts: Attempts) -> float:
    """Wait of an attempt for a `hello`. It leaves the route at least as much time."""
    return min((attempts.attempt_ends_at - time.monotonic()) / 2, OPENING)


def _arrays(frames: list[bytes]) -> list[bytes]:
    groups: list[list[bytes]] = [[]]
    size = 1
    for frame in frames:
        if size + len(frame) + 1 > ARRAY_BYTES_MAX:
            groups.append([])
            size = 1
        groups[-1].append(frame)
        size += len(frame) + 1
    return [b"[%s]" % b",".join(group) for group in groups]


Stream = TypeVar("Stream", bound=Multiplexer[Any])


class Streams(Generic[Stream]):
    """Streams of one process or event loop. A child makes its own, so no fork copies a taken lock
    into use."""

    def __init__(self, make: Callable[[Cluster, Endpoint], Stream]) -> None:
        self._make = make
        self._lock = threading.RLock()
        self._latest: dict[Endpoint, Stream] = {}
        self._began: dict[Endpoint, float] = {}
        """Start of the latest attempt at each address."""
        self._unclosed: list[Stream] = []
        self._is_closed = False

    def choose(self, attempts: Attempts) -> Stream | None:
        """Stream for an attempt, which may still be opening, or `None` for the route."""
        endpoint = attempts.endpoint
        now = attempts.attempt_began
        is_repeated = now - self._began.get(endpoint, -math.inf) < RECENT
        self._began[endpoint] = now

        stream = self._latest.get(endpoint)
        if stream and stream.takes_frames():
            return stream
        if not is_repeated or (stream and now < stream.refused_until):
            return None

        with self._lock:
            if self._is_closed:
                return None
            if self._latest.get(endpoint) is stream:
                self._latest[endpoint] = self._make(attempts.cluster, endpoint)
                self._unclosed = [one for one in self._unclosed if one.state is not State.CLOSED]
                self._unclosed.append(self._latest[endpoint])
            return self._latest[endpoint]

    def close(self) -> None:
        """Leaves all further attempts to their routes."""
        with self._lock:
            self._is_closed = True
        for stream in self._unclosed:
            stream.close()
