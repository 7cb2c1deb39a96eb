"""Cutoff of a broadcast: the time after which a new subscriber does not get it.

A frame can wait for seconds in a buffer, and would then overwrite what a later client has loaded.
Processes share no clock, so each receiver converts the cutoff to its own monotonic clock. Every
estimate errs towards a later time, which costs nobody a message.
"""

import math
import time
from typing import NamedTuple

RATE_RATIO = 1.25
"""Largest ratio between the rates of two clocks, as for leases."""

EARLIEST = -math.inf
"""Time of a subscription that precedes every cutoff."""

_ORIGIN = time.monotonic()
"""Zero of the clock in frames. Python allows its own clock to be negative."""


class _Reading(NamedTuple):
    remote_ms: int
    arrived: float


class RemoteClock:
    """Clock of the carrier of one stream, as its frames show it."""

    def __init__(self) -> None:
        self._best: _Reading | None = None
        """Reading that has arrived with the least delay."""

    def observe(self, remote_ms: int, arrived: float) -> None:
        bound = self.local(remote_ms)
        if bound is None or arrived <= bound:
            self._best = _Reading(remote_ms, arrived)

    def local(self, remote_ms: int) -> float | None:
        """Latest local time at which the clock shows a value; `None` before the first reading."""
        if self._best is None:
            return None

        distance = (remote_ms - self._best.remote_ms) / 1000
        return self._best.arrived + (distance * RATE_RATIO if distance > 0 else distance)


def clock_ms(moment: float) -> int:
    """Value in a frame for a time of `time.monotonic`."""
    return int((moment - _ORIGIN) * 1000)


def if_past(cutoff: float | None) -> float | None:
    """Cutoff, if a subscription can have begun after it. Usually none can."""
    return cutoff if cutoff is not None and cutoff < time.monotonic() else None


def remote_join_time(cutoff: float | None) -> float:
    """Time of a subscription that a message of another process asks for, at its arrival.

    The broadcasts behind a late message may be as late, and are meant for the new subscriber. The
    cutoff is only an upper bound of the time of the request, so it can't stand for that time."""
    now = time.monotonic()
    return now if cutoff is not None and now <= cutoff else EARLIEST
