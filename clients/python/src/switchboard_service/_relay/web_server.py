"""Shutdown of the web server around an adapter."""

import signal


class WebServer:
    """Uvicorn, if it runs this process. It ends by a signal, without any handler of `atexit`, so a
    message of its last moments must leave before its sender goes on."""

    def __init__(self) -> None:
        # ASGI announces no shutdown before the sockets close. Only this method leads to the server.
        self._server = getattr(signal.getsignal(signal.SIGTERM), "__self__", None)

    @property
    def is_ending(self) -> bool:
        return getattr(self._server, "should_exit", False) is True
