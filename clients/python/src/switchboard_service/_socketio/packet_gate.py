"""Outgoing packets of one Engine.IO connection, which wait while its client must not get them.

They wait while the lease of an exclusive user has lapsed. They also wait for a join that nobody
awaits, because a client may act on any packet by asking another server to emit to the room. If
that wait is cut short, a socket whose packets overtake the join learns of a possible loss.
"""

import contextlib
import threading
from collections import deque
from collections.abc import Iterator
from concurrent.futures import Future
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from .._relay.outbox import promise
from .._writes import BACKLOG_BYTES_MAX
from .backlog import AwaitedPacket, Backlog, cost_of, settle
from .modes import settled

if TYPE_CHECKING:
    from .peers import Peer
    from .server_state import ServerState

_is_awaited = ContextVar("is_awaited", default=False)


@contextlib.contextmanager
def awaited_joins(is_awaited: bool = True) -> Iterator[None]:
    """Marks the joins within as awaited by their caller, so that no packet waits for them."""
    token = _is_awaited.set(is_awaited)
    try:
        yield
    finally:
        _is_awaited.reset(token)


class PacketGate:
    def __init__(self, state: "ServerState", eio_sid: str) -> None:
        self.eio_sid = eio_sid
        self.backlog = Backlog(state, eio_sid)
        """Packets that have left, and that Engine.IO has not written yet."""
        self.peers: dict[str, Peer] = {}
        """Sockets by namespace."""
        self.joins: set[Future[None]] = set()
        """Joins without a confirmation."""
        self.passed = 0
        """Number of the packets that have left."""
        self._unawaited: dict[Future[None], Future[None]] = {}
        """Joins that hold packets, each with the end of that hold."""
        self._passed_at_expiry: dict[Future[None], int] = {}
        self._state = state
        self._lock = threading.RLock()
        self._held: deque[Any] | None = None
        self._size = 0

    @property
    def is_idle(self) -> bool:
        return not self.peers and self._held is None

    def holds(self, packet: Any) -> bool:
        """Keeps a packet for later, if it has to wait."""
        if self._held is None and not self._unawaited and not self._fenced():
            self._count(packet)
            return False

        with self._lock:
            is_first = self._held is None
            size_before = self._size
            if self._held is None:
                self._held = deque()
            if size_before < BACKLOG_BYTES_MAX:
                self._held.append(packet)
                self._size += cost_of(packet)
            overflows = size_before < BACKLOG_BYTES_MAX <= self._size

        if is_first:
            self._state.mode.spawn(self._release())
        if overflows:
            self._state.mode.spawn(self.backlog.disconnect())
        return True

    def begin_join(self, join: Future[None]) -> None:
        self.joins.add(join)
        if not _is_awaited.get():
            self._unawaited[join] = promise()

    def waits_for(self, join: Future[None]) -> bool:
        return join in self._unawaited

    def stop_waiting(self, join: Future[None]) -> None:
        if join in self._unawaited:
            self._passed_at_expiry[join] = self.passed
            self._unawaited.pop(join).set_result(None)

    def is_overtaken(self, join: Future[None]) -> bool:
        return join in self._passed_at_expiry and self.passed != self._passed_at_expiry[join]

    def end_join(self, join: Future[None]) -> None:
        self.joins.discard(join)
        self.stop_waiting(join)
        self._passed_at_expiry.pop(join, None)
        join.set_result(None)

    async def joined(self) -> None:
        """Waits for the joins so far."""
        for join in self.joins.copy():
            await self._state.mode.wait(join)

    async def flush(self) -> None:
        """Sends the packets that wait only for joins, because the connection closes."""
        while self._size < BACKLOG_BYTES_MAX and (packet := self._next()) is not None:
            await settled(self._state.send_packet(self.eio_sid, packet))

    def discard(self) -> None:
        """Drops the packets that have waited for an exclusive user who has lost the place."""
        with self._lock:
            if not self._held:
                return

            for packet in self._held:
                if isinstance(packet, AwaitedPacket):
                    settle(packet.written, False)
            self._held.clear()
            self._size = 0

        for peer in list(self.peers.values()):
            if not peer.is_fenced:
                self._state.relay.soon(peer.tell_missed)

    def _fenced(self) -> list["Peer"]:
        if not self._state.has_exclusives:
            return []
        return [peer for peer in list(self.peers.values()) if peer.is_fenced]

    async def _release(self) -> None:
        while count := self._count_or_open():
            for hold in self._unawaited.copy().values():
                await self._state.mode.wait(hold)
            for peer in self._fenced():
                if not await peer.may_serve() and peer.is_fenced:
                    self.discard()

            while count and (packet := self._next()) is not None:
                await settled(self._state.send_packet(self.eio_sid, packet))
                count -= 1

        self._state.forget_gate(self)

    def _count_or_open(self) -> int:
        """Returns the number of held packets. Without any, later packets pass at once."""
        with self._lock:
            if self._held:
                return len(self._held)

            self._held = None
            return 0

    def _next(self) -> Any:
        with self._lock:
            if not self._held or self._fenced():
                return None

            if self._size < BACKLOG_BYTES_MAX:
                self._size -= cost_of(self._held[0])
            self._count(self._held[0])
            return self._held.popleft()

    def _count(self, packet: Any) -> None:
        self.passed += 1
        self.backlog.add(packet)
