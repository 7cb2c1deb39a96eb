"""Shutdown of the web server around an adapter."""

import signal
from collections.abc import Awaitable, Callable
from typing import Any


class WebServer:
    """Uvicorn, if it runs this process. It ends by a signal, without any handler of `atexit`, so a
    message of its last moments must leave before its sender goes on."""

    def __init__(self) -> None:
        # ASGI announces no shutdown before the sockets close. Only this method leads to the server.
        self._server: Any = getattr(signal.getsignal(signal.SIGTERM), "__self__", None)

    @property
    def is_ending(self) -> bool:
        return getattr(self._server, "should_exit", False) is True

    def call_after_shutdown(self, work: Callable[[], Awaitable[None]]) -> None:
        """Awaits a function when the sockets are closed, and the lifespan has ended. A repeated
        call with the same function adds nothing."""
        server = self._server
        if not hasattr(server, "_captured_signals"):
            return

        known = vars(server).setdefault("_switchboard_last_work", set())
        if work in known:
            return

        known.add(work)
        shutdown = server.shutdown

        async def shut_down_and_work(*arguments: Any, **options: Any) -> None:
            await shutdown(*arguments, **options)
            await work()

        server.shutdown = shut_down_and_work

    def call_before_termination(self, work: Callable[[], None]) -> None:
        """Runs a blocking function after the shutdown, before Uvicorn raises SIGTERM again."""

        async def work_if_terminated() -> None:
            if signal.SIGTERM in self._server._captured_signals:
                # Stuck calls of the application may occupy all threads of the executor.
                work()

        self.call_after_shutdown(work_if_terminated)
