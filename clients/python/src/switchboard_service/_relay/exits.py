"""Work at the orderly end of a process, after its threads."""

import atexit
import contextlib
import multiprocessing
import multiprocessing.util
import threading
from collections.abc import Callable
from functools import cache

from .._processes import Process


@cache
def call_at_exit(work: Callable[[], None], _process: Process) -> None:
    """Registers a function once in each process. The function may be called more than once."""
    atexit.register(work)

    # In Python 3.11, a forked child of `multiprocessing` skips `atexit`.
    if multiprocessing.parent_process():
        multiprocessing.util.Finalize(None, _start_last_thread, [work], exitpriority=0)


def _start_last_thread(work: Callable[[], None]) -> None:
    """A child runs its finalizers first, and then waits for its threads, which may still serve."""

    def main() -> None:
        skipped = threading.current_thread(), threading.main_thread()
        for thread in threading.enumerate():
            if thread.is_alive() and not thread.daemon and thread not in skipped:
                thread.join()
        work()

    # An interpreter that refuses the thread is already in `atexit`.
    with contextlib.suppress(RuntimeError):
        threading.Thread(target=main, name="switchboard", daemon=False).start()
