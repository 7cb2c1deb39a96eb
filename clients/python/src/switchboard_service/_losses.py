"""Pushes that their sender gives up: the report in its log, and the notice for their receivers."""

import asyncio
import inspect
from collections.abc import Callable, Hashable, Iterable
from typing import Generic, TypeVar

from ._errors import SwitchboardError
from ._reporting import log

NOTICE_INTERVAL = 1.0
"""Pause before a notice, in which further losses join it, and between two attempts, in seconds."""

OWED_MAX = 10_000
"""Maximum number of receivers that wait for a notice. Beyond them, everybody gets one."""

T = TypeVar("T", bound=Hashable)


class LossReporter:
    """Counter of losses, with at most one report in an interval."""

    def __init__(self, on_error: Callable[[SwitchboardError], object] | None, interval: float) -> None:
        self.total = 0
        self._on_error = on_error
        self._interval = interval
        self._count = 0
        self._cause: SwitchboardError | None = None
        """Cause of the first loss since the latest report."""
        self._timer: asyncio.TimerHandle | None = None
        self._handlers: set[asyncio.Future[object]] = set()

    def add(self, cause: SwitchboardError, messages: int) -> None:
        self.total += messages
        self._count += messages
        self._cause = self._cause or cause
        if not self._timer:
            self._tick()

    def report(self) -> None:
        """Reports the losses so far."""
        cause = self._cause
        count = self._count
        self._cause = None
        self._count = 0
        if cause is None:
            return

        # The end of a session loses an unknown number.
        amount = {0: "messages", 1: "1 message"}.get(count, f"{count} messages")
        text = f"{amount} may be lost: {cause}"
        if self._on_error is None:
            log.warning("Switchboard: %s", text)
            return

        try:
            result = self._on_error(SwitchboardError(cause.code, text, cause.status, body={"messages": count}))
        except Exception:
            log.exception("Switchboard: on_error has failed for: %s", text)
            return

        if inspect.isawaitable(result):
            handler = asyncio.ensure_future(result)
            self._handlers.add(handler)
            handler.add_done_callback(self._handlers.discard)

    def _tick(self) -> None:
        if self._cause:
            self._timer = asyncio.get_running_loop().call_later(self._interval, self._tick)
        else:
            self._timer = None
        self.report()


class MissedNotices(Generic[T]):
    """Receivers that have to learn of a loss. Their notices are repeated through any outage."""

    def __init__(
        self,
        start: Callable[[tuple[T, ...]], None],
        receivers_max: int,
        everybody: T,
        is_up: Callable[[], bool] = lambda: True,
    ) -> None:
        """`start` sends one notice to at most `receivers_max`, and later calls `conclude`. `is_up`
        says whether the cluster is in reach."""
        self._start = start
        self._receivers_max = receivers_max
        self._everybody = everybody
        self._is_up = is_up

        self._owed: set[T] = set()
        self._open = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_stopped = False

    @property
    def is_settled(self) -> bool:
        return not self._owed and not self._open

    def add(self, receivers: Iterable[T]) -> None:
        self._owed.update(receivers)
        if len(self._owed) > OWED_MAX or self._everybody in self._owed:
            self._owed = {self._everybody}
        self._schedule()

    def send(self) -> None:
        """Sends the notices that are not on their way."""
        while self._owed:
            count = min(len(self._owed), self._receivers_max)
            self._open += 1
            self._start(tuple(self._owed.pop() for _ in range(count)))

    def conclude(self, receivers: tuple[T, ...], *, repeats: bool) -> None:
        self._open -= 1
        if repeats:
            self.add(receivers)

    def stop(self) -> None:
        """Ends the repetitions."""
        self._is_stopped = True
        if self._timer:
            self._timer.cancel()

    def _schedule(self) -> None:
        if self._owed and not self._timer and not self._is_stopped:
            self._timer = asyncio.get_running_loop().call_later(NOTICE_INTERVAL, self._tick)

    def _tick(self) -> None:
        self._timer = None
        if not self._open and self._is_up():
            self.send()
        self._schedule()
