"""Reports of lost messages: all are counted, and at most one report goes out in a second."""

import asyncio
import inspect
from collections.abc import Callable

from .._errors import SwitchboardError
from .._reporting import log

INTERVAL = 1.0
"""Minimum time between two reports, in seconds."""


class LossReporter:
    def __init__(self, on_error: Callable[[SwitchboardError], object] | None) -> None:
        self.total = 0
        self._on_error = on_error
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
            self._timer = asyncio.get_running_loop().call_later(INTERVAL, self._tick)
        else:
            self._timer = None
        self.report()
