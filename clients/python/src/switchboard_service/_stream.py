"""One session stream: its requests, results, acknowledgements and signs of life."""

import asyncio
import itertools
import ssl
import time
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, NamedTuple

from websockets.frames import CloseCode

from . import _frames
from ._addresses import Attempt
from ._cutoffs import RemoteClock
from ._encoding import Json
from ._errors import SwitchboardError, error_of
from ._failover import Endpoint
from ._frames import SILENT_HEARTBEATS, Limits
from ._reporting import log
from ._waiting import GRACE, in_time
from ._websocket import WebSocket

ACK_DELAY = 0.03
"""Time after which a frame without a result is acknowledged, in seconds."""

Response = Json | SwitchboardError | None
"""Body of a success, error of a failure, or `None` if the stream has closed first."""


class Listener(NamedTuple):
    start: Callable[[Json], Coroutine[Any, Any, Json] | Json]
    """Starts the work for a frame with a `seq`. Returns the body of its `result`, now or later. The
    `cutoff` of a delivery is a time of `time.monotonic`, or `None`."""
    changed: Callable[["Stream"], None]
    """Called when a stream closes, is asked to move, or begins or ends a silence."""
    cutover: Callable[["Stream"], None]
    """Called when the carrier of a stream wants all earlier streams closed."""
    member: Callable[[Json], None] = lambda _: None
    """Called with the body of each frame about watched rooms."""


class Stream:
    def __init__(self, endpoint: Endpoint, attempt: Attempt, listener: Listener, has_session: bool = True) -> None:
        self.endpoint = endpoint
        self.attempt = attempt
        self.limits = Limits(0, 0, 0, 0)
        self.carrier: str | None = None
        """Name of the gateway."""
        self.end: SwitchboardError | None = None
        """Reason why the stream is closed."""
        self.is_silent = False
        self.must_move = False
        """Whether no success of a `sync` can make this stream the right one again."""

        self._listener = listener
        self._loop = asyncio.get_running_loop()
        self._has_session = has_session
        path = _frames.PATH if has_session else _frames.SESSIONLESS_PATH
        self._socket = WebSocket(endpoint, path, self._read, self._closed)
        self._opened = self._loop.create_future()
        self._clock = RemoteClock()

        self._numbers = itertools.count(1)
        self._requests: dict[int, Callable[[Response], None]] = {}
        self._work: dict[int, asyncio.Task[Json]] = {}
        self._newest = 0
        self._acknowledged = 0
        self._is_ack_due = False
        self._silence_timer: asyncio.TimerHandle | None = None

    @property
    def local_address(self) -> str | None:
        return self._socket.local_address

    async def open(self, tls: ssl.SSLContext, headers: dict[str, bytes], seconds: float) -> None:
        """Waits for the `hello`. Raises the reason why there is none."""
        connecting = asyncio.create_task(self._socket.connect(tls, headers, self.attempt))
        try:
            if not await in_time(self._opened, seconds):
                self.close(f"no WebSocket within {seconds:g} s")
        finally:
            connecting.cancel()

        if self.end:
            raise self.end

    def request(
        self,
        kind: str,
        body: bytes,
        done: Callable[[Response], None],
        payload: bytes | None = None,
        began: float | None = None,
    ) -> None:
        """Sends a request. `done` runs before any later frame is handled."""
        if self.end:
            self._loop.call_soon(done, None)
            return

        number = next(self._numbers)
        self._requests[number] = done
        self._socket.send(_frames.request(kind, number, body, payload, began), is_binary=payload is not None)

    def unwatch(self, number: int) -> None:
        if not self.end:
            self._socket.send(b'{"type":"unwatch","watch":%d}' % number)

    def flush(self) -> None:
        self._socket.flush()

    def close(self, reason: str) -> None:
        self._socket.close(reason)

    def drop(self) -> None:
        """Gives up the socket while the event loop does not run."""
        self._socket.drop()

    def _read(self, message: bytes, is_binary: bool) -> None:
        try:
            for frame in _frames.parse(message, is_binary):
                if not self.end:
                    self._handle(frame)
        except (ValueError, LookupError, TypeError, AttributeError) as error:
            self._socket.close(f"malformed frame: {type(error).__name__}: {error}", CloseCode.PROTOCOL_ERROR)

        if self.is_silent and not self.end:
            self.is_silent = False
            self._listener.changed(self)

    def _handle(self, frame: Json) -> None:
        match frame.get("type"):
            case "hello" if not self._opened.done():
                self.limits = _frames.limits_of(frame, self._has_session)
                self.carrier = frame.get("gateway")
                self._read_clock(frame)
                self._opened.set_result(None)
                self._watch_silence()
            case "heartbeat":
                self._read_clock(frame)
            case "response":
                response = _response(frame)
                if done := self._requests.pop(frame["re"], None):
                    done(response)
            case "cancel":
                if task := self._work.pop(frame["re"], None):
                    task.cancel()
            case "move":
                self.must_move = True
                self._listener.changed(self)
            case "member":
                self._listener.member(frame["body"])
            case "cutover":
                self._listener.cutover(self)
            case _ if "seq" in frame:
                self._start(frame)

    def _read_clock(self, frame: Json) -> None:
        if (remote_ms := frame.get("clock")) is not None:
            self._clock.observe(remote_ms, self._socket.heard)

    def _start(self, frame: Json) -> None:
        if frame.get("type") == "deliver" and (cutoff_ms := frame["body"].get("cutoff")) is not None:
            frame["body"]["cutoff"] = self._clock.local(cutoff_ms)

        seq = self._newest = frame["seq"]
        answer = self._listener.start(frame)
        if isinstance(answer, dict):
            self._acknowledged = seq
            result = _frames.result(seq, answer, self.limits.frame_bytes_max)
            self._socket.send(result, can_wait=frame["body"].get("ack") == "none")
            return

        task = self._work[seq] = asyncio.create_task(answer)
        task.add_done_callback(partial(self._finish, seq))
        if not self._is_ack_due:
            self._is_ack_due = True
            self._loop.call_later(ACK_DELAY, self._acknowledge)

    def _finish(self, seq: int, task: asyncio.Task[Json]) -> None:
        failure = None if task.cancelled() else task.exception()
        if failure:
            log.error("Switchboard: a request of the cluster has failed", exc_info=failure)

        if self._work.pop(seq, None) and not task.cancelled():
            self._acknowledged = max(self._acknowledged, seq)
            self._socket.send(_frames.result(seq, {} if failure else task.result(), self.limits.frame_bytes_max))

    def _acknowledge(self) -> None:
        self._is_ack_due = False
        if self._acknowledged < self._newest:
            self._acknowledged = self._newest
            self._socket.send(b'{"type":"ack","seq":%d}' % self._newest)

    def _watch_silence(self, has_read: bool = False) -> None:
        """`has_read`: the loop has looked at the socket since the time ran out."""
        heartbeat = self.limits.heartbeat_ms / 1000
        left = self._socket.heard + SILENT_HEARTBEATS * heartbeat - time.monotonic()
        if left <= 0 and not has_read:
            self._silence_timer = self._loop.call_later(GRACE, self._watch_silence, True)
            return

        self._silence_timer = self._loop.call_later(left if left > 0 else heartbeat, self._watch_silence)
        if left <= 0 and not self.is_silent:
            self.is_silent = True
            self._listener.changed(self)

    def _closed(self, reason: SwitchboardError) -> None:
        self.end = reason
        if self._silence_timer:
            self._silence_timer.cancel()
        if not self._opened.done():
            self._opened.set_result(None)

        work = self._work
        requests = self._requests
        self._work = {}
        self._requests = {}
        for task in work.values():
            task.cancel()
        for done in requests.values():
            done(None)

        self._listener.changed(self)


def _response(frame: Json) -> Response:
    body: Json = frame.get("body") or {}
    return body if frame["status"] < 300 else error_of(body, changes=True, status=frame["status"])
