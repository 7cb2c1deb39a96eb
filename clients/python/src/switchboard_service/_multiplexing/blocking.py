"""Stream that threads or greenlets share. It has no thread of its own.

Each caller writes its frame. One caller at a time waits for the socket, and reads for all. No
caller waits while it has the lock.
"""

import contextlib
import ssl
import threading
import time
from collections.abc import Callable
from typing import Any

from .._blocking_websocket import BlockingWebSocket, dial
from .._failover import Attempts, Call, Cluster, Endpoint
from .core import TICK, Multiplexer, Outcome, State, opening_time


class _Caller:
    __slots__ = ("_signal", "outcome")

    def __init__(self) -> None:
        self.outcome: Outcome | None = None
        self._signal = threading.Lock()
        self._signal.acquire()

    def done(self) -> bool:
        return self.outcome is not None

    def set_result(self, outcome: Outcome) -> None:
        self.outcome = outcome
        self.wake()

    def wake(self) -> None:
        if self._signal.locked():
            self._signal.release()

    def sleep(self, seconds: float) -> None:
        self._signal.acquire(timeout=min(seconds, threading.TIMEOUT_MAX))


class BlockingStream(Multiplexer[BlockingWebSocket]):
    def __init__(self, tls: ssl.SSLContext, cluster: Cluster, endpoint: Endpoint) -> None:
        super().__init__(BlockingWebSocket, cluster, endpoint)
        self._tls = tls
        # A signal handler may close the service while its thread has the lock.
        self._lock = threading.RLock()
        self._opened = threading.Event()
        self._has_opener = False
        self._callers: dict[_Caller, None] = {}
        self._reader: _Caller | None = None

    def takes_frames(self) -> bool:
        with self._lock:
            if self.state is State.READY and not self._reader:
                self._step(self._catch_up)
            return super().takes_frames()

    def await_hello(self, attempts: Attempts) -> None:
        """Opens the stream, or waits for the caller that does."""
        seconds = opening_time(attempts)
        with self._lock:
            is_opener = not self._has_opener
            self._has_opener = True
        if not is_opener:
            self._opened.wait(seconds)
            return

        self._attempt.ends_at = time.monotonic() + seconds
        try:
            with contextlib.suppress(OSError, UnicodeError):
                self._open_socket()
        finally:
            self._step(self._give_up_opening)

    def exchange(self, call: Call[Any], attempts: Attempts) -> Outcome:
        caller = _Caller()
        try:
            with self._lock:
                self._callers[caller] = None
                self._add(call, attempts, caller)
            self._step(self._write)

            while caller.outcome is None:
                self._wait(caller, attempts.attempt_ends_at)
            return caller.outcome
        finally:
            self._leave(caller)

    def close(self) -> None:
        with self._lock:
            super().close()

    def _open_socket(self) -> None:
        connected = dial(self._endpoint, self._tls, self._attempt)
        self._step(lambda: self._socket.start(connected))
        while self.state is State.OPENING:
            self._socket.wait(self._attempt.left())
            self._step(self._socket.transfer)

    def _end_opening(self) -> None:
        self._opened.set()

    def _catch_up(self) -> None:
        """Reads what has come since the last caller, such as the end of the stream."""
        now = time.monotonic()
        while self._socket.receive():
            pass
        self._check_life(read_at=now)

    def _wait(self, caller: _Caller, ends_at: float) -> None:
        now = time.monotonic()
        if now >= ends_at:
            self._step(lambda: self._expire(now))
            return

        with self._lock:
            self._reader = self._reader or caller
        if self._reader is not caller:
            caller.sleep(ends_at - now)
        elif caller.outcome is None:
            self._socket.wait(min(ends_at - now, TICK))
            self._step(self._transfer)

    def _transfer(self) -> None:
        now = time.monotonic()
        self._socket.transfer()
        self._check_life(read_at=now)
        self._write()

    def _leave(self, caller: _Caller) -> None:
        with self._lock:
            # The frame of an interrupted caller is not written later.
            caller.outcome = {}
            self._callers.pop(caller, None)
            if self._reader is caller:
                self._reader = None
            if self._reader:
                return

            if successor := next((other for other in self._callers if not other.done()), None):
                successor.wake()
            elif self.state is State.RETIRED:
                self._socket.close("the stream has no caller")

    def _step(self, change: Callable[[], object]) -> None:
        """Makes a change under the lock. The exception of a signal handler can leave half a message
        behind, so it ends the stream."""
        with self._lock:
            try:
                change()
            except BaseException:
                self._socket.close("a caller was interrupted")
                raise
