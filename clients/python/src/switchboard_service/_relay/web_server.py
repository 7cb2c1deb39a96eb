"""Shutdown of the web server around an adapter."""

import signal
from collections.abc import Callable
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

    def call_before_termination(self, work: Callable[[], None]) -> None:
        """Runs a blocking function after the shutdown, before Uvicorn raises SIGTERM again."""
        server = self._server
        if not hasattr(server, "_captured_signals"):
            return

        shutdown = server.shutdown

        async def shut_down_and_work(*arguments: Any, **options: Any) -> None:
            await shutdown(*arguments, **options)
            if signal.SIGTERM in server._captured_signals:
                # Stuck calls of the application may occupy all threads of the executor.
                work()

        server.shutdown = shut_down_and_work
