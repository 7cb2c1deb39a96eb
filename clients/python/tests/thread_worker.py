"""Process in which the thread of the adapters has not started yet. The argument names a case."""

import multiprocessing
import sys
import threading
from unittest.mock import patch

from switchboard_service._relay import LoopThread


class Resource:
    async def close(self) -> None:
        print("closed", flush=True)


thread = LoopThread(Resource)


class Reporter:
    """Stands for an adapter whose last `on_error` emits by another one."""

    async def close(self) -> None:
        thread.get()
        print("reported", end=", ")


def fail_starts() -> None:
    faults = {
        "socket.socketpair": OSError("too many open files"),
        "threading.Thread.start": RuntimeError("can't start new thread"),
        "asyncio.BaseEventLoop.run_forever": SystemExit(),
        "__main__.Resource.__init__": ValueError("invalid"),
    }
    raised = 0
    for target, fault in faults.items():
        with patch(target, side_effect=fault):
            try:
                thread.get()
            except (OSError, RuntimeError, ValueError):
                raised += 1

    thread.get()
    print(f"raised {raised} times")


def serve_after_main() -> None:
    threading.main_thread().join()
    print("served" if thread.current else "too late", end=", ")


def in_child() -> None:
    thread.get()
    threading.Thread(target=serve_after_main).start()


if sys.argv[1] == "failures":
    fail_starts()
elif sys.argv[1] == "exit":
    reporter = LoopThread(Reporter)
    reporter.get()
else:
    child = multiprocessing.get_context("fork").Process(target=in_child)
    child.start()
    child.join()
