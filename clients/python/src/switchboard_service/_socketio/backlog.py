"""Packets that wait for one client.

The writer of Engine.IO takes all queued packets at once, and writes them one after the other.
Behind a client that does not read, the queue has no limit of its own.
"""

import contextlib
from concurrent.futures import Future, InvalidStateError
from typing import TYPE_CHECKING, Any

from engineio.packet import MESSAGE, Packet

from .._daphne import FlowControl, flow_control
from .._writes import BACKLOG_BYTES_MAX
from .modes import settled

if TYPE_CHECKING:
    from .server_state import ServerState

STALL = 2.0
"""Seconds for which the queue may exceed its limit. A client that reads takes a burst sooner."""

PACKET_COST = 64
"""Bytes that a packet counts beside its data."""


class AwaitedPacket(Packet):  # type: ignore[misc]
    """Message that reports its turn. The writer encodes it after the earlier writes."""

    def __init__(self, data: str | bytes, written: Future[bool]) -> None:
        super().__init__(MESSAGE, data)
        self.written = written

    def encode(self, b64: bool = False) -> Any:
        settle(self.written, True)
        return super().encode(b64)


class Backlog:
    def __init__(self, state: "ServerState", eio_sid: str) -> None:
        self.has_overflowed = False
        self._state = state
        self._eio_sid = eio_sid
        self._queue = getattr(state.server.eio.sockets.get(eio_sid), "queue", None)
        self._size = 0
        self._batches = 0
        """Number of the times that the queue was found empty."""
        self._is_watched = False

    def add(self, packet: Any) -> None:
        """Counts a packet that enters the queue next."""
        if self._queue is None or self._queue.empty():
            self._size = 0
            self._batches += 1

        self._size += cost_of(packet)
        if self._size >= BACKLOG_BYTES_MAX and not self._is_watched:
            self._is_watched = True
            self._state.mode.spawn(self._watch(self._queue, self._batches))

    async def disconnect(self) -> None:
        """Drops the queue, and closes the connection without a wait for its client."""
        eio = self._state.server.eio
        socket = eio.sockets.get(self._eio_sid)
        if socket is None or self.has_overflowed:
            return

        self.has_overflowed = True
        self._state.relay.lose("slow", "a client is disconnected, because too much waits for it")
        _empty(socket.queue, eio.get_queue_empty_exception())
        await settled(socket.close(wait=False, reason=eio.reason.SERVER_DISCONNECT))

    async def _watch(self, queue: Any, batches: int) -> None:
        # With two halves, the writer gets its turn in a loop that was blocked.
        for _ in range(2):
            await self._state.mode.sleep(STALL / 2)

        self._is_watched = False
        if batches == self._batches and not queue.empty():
            await self.disconnect()


def cost_of(packet: Any) -> int:
    return len(packet.data or "") + PACKET_COST


def settle(written: Future[bool], is_written: bool) -> None:
    """The first result counts."""
    with contextlib.suppress(InvalidStateError):
        written.set_result(is_written)


def pace_writers(eio: Any) -> None:
    """Makes the writers of a server wait for their clients under Daphne, too."""
    if eio.async_mode != "asgi":
        return

    driver: Any = eio._async["websocket"]

    class PacedWebSocket(driver):  # type: ignore[misc]
        flow: FlowControl | None = None

        async def __call__(self, environ: object) -> object:
            self.flow = flow_control()
            return await super().__call__(environ)

        async def send(self, message: str | bytes) -> None:
            await super().send(message)
            if self.flow:
                await self.flow.wait_for_room()

    eio._async = eio._async | {"websocket": PacedWebSocket}


def _empty(queue: Any, is_empty: type[Exception]) -> None:
    """Removes all packets. `None` stays, because it ends the writer."""
    with contextlib.suppress(is_empty):
        while queue.get_nowait() is not None:
            queue.task_done()

        queue.task_done()
        queue.put_nowait(None)
