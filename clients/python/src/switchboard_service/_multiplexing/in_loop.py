"""Stream of an event loop. The frames of one turn share a write, and all deadlines one timer."""

import asyncio
import contextvars
import math
import ssl
import time
from typing import Any

from .._failover import Attempts, Call, Cluster, Endpoint
from .._waiting import in_time, pause
from .._websocket import WebSocket
from .core import OPENING, TICK, Multiplexer, Outcome, State, opening_time

TIMER_STEP = 0.01
"""Shortest time between two searches for overdue operations, in seconds."""


class AsyncStream(Multiplexer[WebSocket]):
    def __init__(self, tls: ssl.SSLContext, cluster: Cluster, endpoint: Endpoint) -> None:
        super().__init__(WebSocket, cluster, endpoint)
        self._loop = asyncio.get_running_loop()
        # The request that happens to come first must not lend its context to the stream.
        self._context = contextvars.Context()
        self._opened = asyncio.Event()

        self._is_write_due = False
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self._checked_at = -math.inf

        self._opening = asyncio.create_task(self._open_socket(tls), context=contextvars.Context())
        self._opening.add_done_callback(lambda _: self._give_up_opening(), context=self._context)

    async def await_hello(self, attempts: Attempts) -> None:
        # A burst of calls can block the loop, and must not end as one of HTTP requests.
        if (seconds := opening_time(attempts)) < OPENING:
            await pause(seconds, unless=self._opened)
        else:
            await self._opened.wait()

    def submit(self, call: Call[Any], attempts: Attempts) -> asyncio.Future[Outcome]:
        outcome: asyncio.Future[Outcome] = self._loop.create_future()
        self._add(call, attempts, outcome)

        if not self._is_write_due:
            self._is_write_due = True
            self._loop.call_soon(self._write_turn, context=self._context)
        if attempts.attempt_ends_at < self._timer_at:
            self._check_at(attempts.attempt_ends_at)
        return outcome

    async def _open_socket(self, tls: ssl.SSLContext) -> None:
        self._attempt.ends_at = time.monotonic() + OPENING
        connecting = asyncio.create_task(self._socket.connect(tls, {}, self._attempt))
        opened = asyncio.create_task(self._opened.wait())
        try:
            await in_time(opened, OPENING)
        finally:
            connecting.cancel()
            opened.cancel()

    def _end_opening(self) -> None:
        self._opened.set()
        self._check_at(time.monotonic() + TICK)

    def _write_turn(self) -> None:
        self._is_write_due = False
        self._write()

    def _check_at(self, moment: float) -> None:
        if self._timer:
            self._timer.cancel()
        if self.state is not State.CLOSED:
            self._timer_at = moment
            self._timer = self._loop.call_later(moment - time.monotonic(), self._check, context=self._context)

    def _check(self) -> None:
        now = time.monotonic()
        # A loop that wakes from a block may run its timers before it reads.
        self._check_life(read_at=self._checked_at)
        self._checked_at = now

        next_end = self._expire(now)
        self._check_at(min(max(next_end, now + TIMER_STEP), now + TICK))
