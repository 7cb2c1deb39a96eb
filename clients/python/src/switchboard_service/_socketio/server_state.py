"""State of a manager in a process that serves clients: its relay, its sockets, and its inbox."""

import asyncio
import contextlib
import threading
import weakref
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

from .._clients import Client
from .._cutoffs import if_past, remote_join_time
from .._memberships import Scan
from .._relay import Relay, RelaySettings
from .._relay.outbox import REPORT_INTERVAL, promise
from .._relay.web_server import WebServer
from .._reporting import log
from . import messages
from .agreement import Agreement
from .compatibility import LISTS_ARGUMENTS, emit_from_wire
from .fanout import Fanout
from .inbox import Inbox
from .members import Members
from .modes import Mode, Work, settled
from .newcomers import SkipList, joins_asked_at
from .packet_gate import PacketGate, awaited_joins
from .peers import Peer
from .questions import Questions
from .routes import Routes, topic_name
from .sockets import Socket
from .unlisted import UnlistedRooms

METHODS = frozenset(("emit", "callback", "disconnect", "enter_room", "leave_room", "close_room"))
"""Methods of the messages of `PubSubManager`."""

T = TypeVar("T")


@dataclass(frozen=True)
class Setup:
    """Parts of a manager that all of its processes share."""

    settings: RelaySettings
    routes: Routes
    mode: Mode
    on_missed: Callable[[Socket], object] | None


class ServerState:
    """Created in the loop of its relay."""

    def __init__(self, setup: Setup, manager: Any) -> None:
        # The loop holds this state, and must not keep a dropped manager alive.
        self.manager = weakref.proxy(manager)
        self.server = weakref.proxy(manager.server)
        self.mode = setup.mode
        self.routes = setup.routes
        self.peers: dict[str, Peer] = {}
        self.gates: dict[str, PacketGate] = {}
        self.unlisted = UnlistedRooms(self.manager, self.routes)
        self.has_exclusives = False
        self.web_server = WebServer()

        self.relay = Relay(setup.settings, self._receive, name=manager.host_id)
        if manager._user:
            self.relay.memberships.scan_rooms = self._scan_rooms
        if not self.routes.targets_all:
            self.relay.declare_unlisted(self._unlisted_peers)

        # The first socket of a namespace would otherwise wait for the directory.
        for namespace in _declared_namespaces(manager.server):
            self.relay.hold(self.routes.of_namespace(namespace))

        self._questions = Questions(self.relay)
        self.members = Members(self._questions, self._sockets_in)
        self.agreement = Agreement(self.relay, self._questions, setup.routes)
        self.inbox = Inbox(setup.mode)
        self._fanout = Fanout(self.manager, self.server) if self.server.is_asyncio_based() else None

        self._on_missed = setup.on_missed
        self._lock = threading.RLock()
        """Guard of the changes of `gates`."""
        self._has_overflowed = False
        self._unreported: set[str] = set()
        """Sockets that may have missed messages, for the next line of the log."""

    async def close(self) -> None:
        await self.members.finish()
        await self.relay.close()
        self.agreement.close()
        self.inbox.close()

    async def in_relay(self, work: Work[T]) -> T:
        """Runs a coroutine in the loop of the relay."""
        future = asyncio.run_coroutine_threadsafe(work, self.relay.loop)
        return await self.mode.result(future)

    # Sockets

    def add(self, socket: Socket, eio_sid: str) -> Peer:
        with self._lock:
            gate = self.gates.get(eio_sid) or self.gates.setdefault(eio_sid, PacketGate(self, eio_sid))
            peer = Peer(self, socket, gate)
            self.peers[socket.sid] = peer
            gate.peers[socket.namespace] = peer

        with awaited_joins():
            peer.follow(None, self.routes.of_namespace(socket.namespace), enters=True)
            if topic := self.routes.of_room(socket.namespace, socket.sid):
                peer.follow(socket.sid, topic, enters=True)
        return peer

    def find(self, sid: object, namespace: str) -> Peer | None:
        peer = self.peers.get(sid) if isinstance(sid, str) else None
        return peer if peer and peer.socket.namespace == namespace else None

    def remove(self, peer: Peer) -> None:
        peer.release()
        with self._lock:
            if self.peers.pop(peer.socket.sid, None):
                del peer.gate.peers[peer.socket.namespace]
        self.forget_gate(peer.gate)

    def send_packet(self, eio_sid: str, packet: Any) -> object:
        """Method of Engine.IO, without the wait of a `PacketGate`."""
        return self.manager._send_packet(eio_sid, packet)

    def forget_gate(self, gate: PacketGate) -> None:
        with self._lock:
            if gate.is_idle and self.gates.get(gate.eio_sid) is gate:
                del self.gates[gate.eio_sid]

    # Methods in the loop of the relay

    def tell_missed(self, socket: Socket) -> None:
        if self._on_missed:
            self.inbox.put(partial(self._on_missed, socket))
            return

        if not self._unreported:
            self.relay.loop.call_later(REPORT_INTERVAL, self._log_missed)
        self._unreported.add(socket.sid)

    def has_room(self) -> bool:
        """Whether the inbox takes a message. If not, the message counts as lost."""
        if not self.inbox.is_full:
            return True

        self.relay.lose("unavailable", "the inbox is full, because a handler or a callback does not return")
        if not self._has_overflowed:
            self._has_overflowed = True
            self.inbox.put(partial(self.relay.soon, self._end_overflow))
        return False

    def _end_overflow(self) -> None:
        self._has_overflowed = False
        for peer in list(self.peers.values()):
            peer.tell_missed()

    def _log_missed(self) -> None:
        log.warning("Switchboard: %d sockets may have missed messages; on_missed names them", len(self._unreported))
        self._unreported.clear()

    def _receive(self, data: bytes, cutoff: float | None) -> Awaitable[object] | None:
        kind = data[:1]
        if kind in (messages.QUESTION, messages.ANSWER):
            self._questions.take(data)
        elif kind == messages.PLAIN and self.has_room():
            self.inbox.put(partial(self._handle, data, cutoff), len(data))
        elif kind == messages.SHARED and (peer := self.peers.get(data[1:].decode())):
            peer.shares_room = True
        elif kind in (messages.ROOMS, messages.JOIN) and self.has_room():
            change: Future[None] = promise()
            self.members.latest_change = change
            joins: list[Future[None]] = []
            self.inbox.put(partial(self._change_rooms, data, remote_join_time(cutoff), joins, change), len(data))
            return _joined(change, joins) if kind == messages.JOIN else None
        return None

    def _sockets_in(self, namespace: str, room: Any) -> list[Socket]:
        return [peer.socket for peer in self._peers_in(namespace, room)]

    def _peers_in(self, namespace: str, room: Any) -> list[Peer]:
        if not self.peers:
            return []

        peers = (self.peers.get(sid) for sid, _ in self.manager.get_participants(namespace, room))
        return [peer for peer in peers if peer and not peer.is_released]

    def _unlisted_peers(self, topic: str) -> set[Client]:
        peers: set[Client] = set()
        for namespace, room in self.unlisted.of_topic(topic):
            # The last member may leave in another thread while the framework reads the room.
            with contextlib.suppress(KeyError):
                peers.update(self._peers_in(namespace, room))
        return peers

    def _scan_rooms(self) -> Scan:
        """Finds the sockets in the untargeted rooms that new member rules cover."""
        # The application may drop the manager between two steps.
        with contextlib.suppress(ReferenceError):
            for namespace, rooms in self.manager.rooms.copy().items():
                for room in rooms.copy():
                    yield None
                    yield from self._scan_room(namespace, room)

    def _scan_room(self, namespace: str, room: object) -> Scan:
        topic = topic_name(namespace, room)
        if not (topic and self.relay.memberships.rules.covers(topic)) or self.routes.of_room(namespace, room):
            return

        for sid, _ in self.manager.get_participants(namespace, room):
            peer = self.find(sid, namespace)
            registration = peer.follow_untargeted(room, topic) if peer and sid != room else None
            yield (registration, topic) if registration else None

    # Jobs of the inbox

    def _handle(self, data: bytes, cutoff: float | None) -> object:
        message = messages.decode(data, self.manager.json)
        if message["method"] == "emit":
            if not self._may_have_members(message["namespace"], message["room"]):
                return None

            # The message may have become late in the inbox.
            if (cutoff := if_past(cutoff)) is not None:
                newcomers = self._newcomers(message["namespace"], message["room"], cutoff)
                message["skip_sid"] = SkipList(message["skip_sid"], newcomers)

            if self._fanout and self._fanout.takes(message):
                return self._fanout.emit(message)
            if not LISTS_ARGUMENTS:
                message = emit_from_wire(message)
        return self._dispatch(message)

    def _may_have_members(self, namespace: str, room: object) -> bool:
        return not isinstance(room, str) or room in self.manager.rooms.get(namespace, ())

    def _newcomers(self, namespace: str, room: object, cutoff: float) -> list[str]:
        rooms = room if isinstance(room, list) else [room]
        return [peer.socket.sid for peer in self._peers_in(namespace, room) if peer.join_times.earliest(rooms) > cutoff]

    def _dispatch(self, message: dict[str, Any]) -> object:
        if message["method"] not in METHODS:
            return None

        handler = getattr(self.manager, f"_handle_{message['method']}")
        return handler(message)

    async def _change_rooms(
        self, data: bytes, asked_at: float, joins: list[Future[None]], change: Future[None]
    ) -> None:
        try:
            message = messages.decode(data, self.manager.json)
            with awaited_joins(), joins_asked_at(asked_at):
                await settled(self._dispatch(message))
            if peer := self.find(message.get("sid"), message["namespace"]):
                joins += peer.gate.joins.copy()
        finally:
            change.set_result(None)


def _declared_namespaces(server: Any) -> set[str]:
    listed = [server.namespaces] if isinstance(server.namespaces, str) else server.namespaces
    return {*server.handlers, *server.namespace_handlers, *listed} - {"*"}


async def _joined(change: Future[None], joins: list[Future[None]]) -> None:
    await asyncio.wrap_future(change)
    for join in joins:
        await asyncio.wrap_future(join)
