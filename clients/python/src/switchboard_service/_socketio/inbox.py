"""Ordered, bounded queue of the work that the relay passes to the server."""

from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from .._processes import this_process
from .._reporting import log
from .modes import Mode, settled

BYTES_MAX = 128 << 20
"""Size of the waiting messages at which further ones are dropped."""

JOB_COST = 256
"""Bytes that a job counts beside its message."""

Job = Callable[[], object]


class _QueuedJob(NamedTuple):
    job: Job
    size: int


class Inbox:
    """Only the loop of the relay adds jobs. One task or thread does them."""

    def __init__(self, mode: Mode) -> None:
        self._jobs: deque[_QueuedJob] = deque()
        # Bytes so far. Each number has one writer.
        self._added = 0
        self._removed = 0
        self._filled = mode.event()
        self._is_closed = False
        mode.spawn(self._work())

    @property
    def is_full(self) -> bool:
        return self._added - self._removed >= BYTES_MAX

    def put(self, job: Job, size: int = 0) -> None:
        self._added += size + JOB_COST
        self._jobs.append(_QueuedJob(job, size + JOB_COST))
        if not self._filled.is_set():
            self._filled.set()

    def close(self) -> None:
        """Ends the task or thread after the waiting jobs."""
        self._is_closed = True
        self._filled.set()

    async def _work(self) -> None:
        process = this_process()
        while self._jobs or not self._is_closed:
            if not self._jobs:
                await settled(self._filled.wait())
                self._filled.clear()
                continue

            # A greenlet outlives a fork.
            if process != this_process():
                return

            job, size = self._jobs.popleft()
            self._removed += size
            try:
                await settled(job())
            except ReferenceError:
                log.debug("Switchboard: a message has arrived for a dropped manager", exc_info=True)
            except Exception:
                log.exception("Switchboard: a handler has failed")
