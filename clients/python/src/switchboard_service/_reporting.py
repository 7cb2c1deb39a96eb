"""Log lines of a registry: one for each cause of a failure, and one for the recovery."""

import logging
import time

from ._errors import SwitchboardError, is_transient

REMINDER = 60.0
"""Minimum time between two lines about the same kind of refused input, in seconds."""

log = logging.getLogger("switchboard_service")


class ErrorReporter:
    """Failures that are in the log. All lines are warnings, which Python prints without setup."""

    def __init__(self) -> None:
        self._causes: set[str] = set()
        self._quiet_until: dict[str, float] = {}

    def report(self, cause: str, text: str) -> None:
        """Logs a lasting failure, unless its cause is in the log since the last recovery."""
        if cause not in self._causes:
            self._causes.add(cause)
            log.warning("Switchboard: %s", text)

    def recover(self, text: str) -> None:
        if self._causes:
            self._causes.clear()
            log.warning("Switchboard: %s", text)

    def note(self, kind: str, text: str) -> None:
        """Logs a failure that has no recovery, such as a payload that is too large."""
        if (now := time.monotonic()) >= self._quiet_until.get(kind, 0):
            self._quiet_until[kind] = now + REMINDER
            log.warning("Switchboard: %s", text)


def cause_of(error: Exception) -> str:
    """Cause for `ErrorReporter.report`. The many errors of one outage have the same."""
    if not isinstance(error, SwitchboardError):
        return type(error).__name__
    return "unavailable" if is_transient(error) else error.code
