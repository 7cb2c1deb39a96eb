"""Flow control under Daphne, whose `send` returns at once however much waits for the client."""

import asyncio
import inspect
import sys
import weakref
from functools import partial
from typing import Any


class FlowControl:
    """Producer of a transport of Twisted, which pauses it while the write buffer is full."""

    def __init__(self) -> None:
        self._has_room = asyncio.Event()
        self._has_room.set()

    async def wait_for_room(self) -> None:
        """Also returns when the connection has ended."""
        await self._has_room.wait()

    def pauseProducing(self) -> None:  # noqa: N802
        self._has_room.clear()

    def resumeProducing(self) -> None:  # noqa: N802
        self._has_room.set()

    def stopProducing(self) -> None:  # noqa: N802
        self._has_room.set()


_by_protocol = weakref.WeakKeyDictionary[Any, FlowControl]()


def flow_control() -> FlowControl | None:
    """Flow control of the WebSocket that the calling task serves, if Daphne is its server."""
    protocol = _calling_protocol() if "daphne.server" in sys.modules else None
    if protocol is None or protocol.transport is None:
        return None

    if protocol not in _by_protocol:
        _by_protocol[protocol] = FlowControl()
        # The present producer is left over from the HTTP request of the handshake.
        protocol.transport.unregisterProducer()
        protocol.transport.registerProducer(_by_protocol[protocol], True)
    return _by_protocol[protocol]


def _calling_protocol() -> Any:
    """Daphne binds its `send` to the protocol. Middlewares wrap it, so only the stack has it."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        send = frame.f_locals.get("send") if "send" in frame.f_code.co_varnames else None
        if isinstance(send, partial) and send.args and type(send.args[0]).__module__ == "daphne.ws_protocol":
            return send.args[0]
    return None
