"""Socket as a client of the registry: its user, its topics, and what the cluster sends to it."""

import asyncio
import contextlib
import sys
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any

from socketio.packet import EVENT

from .._clients import Message
from .._open_calls import IncomingCall
from .._registrations import Registration
from .._relay import Identity
from .._relay.outbox import promise
from .lines import Line
from .modes import settled
from .sockets import Socket

if TYPE_CHECKING:
    from .station import Station

CLOSE_EVENT = "switchboard:close"
"""Event with the code and the reason of a kick."""

RESERVED_EVENTS = frozenset(("connect", "connect_error", "disconnect"))
"""Events that a client would take for a change of its connection."""


class Peer:
    def __init__(self, station: "Station", socket: Socket, line: Line) -> None:
        self.socket, self.line = socket, line
        self.is_new = True
        """Whether the `connect` handler has not accepted the socket yet."""
        self.is_admitted = self.is_released = self._is_kicked = False
        self.ending: tuple[int, str] | None = None
        """Code and reason with which the cluster has refused or closed the socket."""
        self._station, self._relay = station, station.relay
        self._is_exclusive = False
        self._registration: Registration
        """That of a guest, until a user may be served. Only the loop of the relay changes it."""
        self._candidate: Registration | None = None
        self._rooms: dict[str, set[object]] = {}
        """Rooms by topic. The number 1 and the text "1" share one; `None` is the namespace."""
        self._relay.soon(self._begin)

    # Methods for the server

    @property
    def is_fenced(self) -> bool:
        """Whether another server may have the place of this user."""
        return self._is_exclusive and not self._relay.serves(self._registration)

    async def may_serve(self) -> bool:
        return await self._station.in_relay(self._relay.registry.may_serve(self._registration))

    async def register(self, identity: Identity) -> None:
        """Waits until the user may be served, is refused, or has left."""
        await self._station.in_relay(self._register(identity))

    def follow(self, room: object, topic: str, enters: bool) -> None:
        """Passes a change of the rooms on to the directory."""
        join: Future[None] | None = promise() if enters else None
        if join:
            self.line.joins.add(join)
        self._relay.soon(partial(self._follow, room, topic, join))

    def release(self) -> None:
        """Takes the socket out of the directory. Can be repeated."""
        if not self.is_released:
            self.is_released = True
            self._lift_fence()
            self._relay.soon(self._end)

    def kick_if_ended(self) -> None:
        if self.ending and self.is_admitted:
            self._relay.soon(lambda: self._station.inbox.put(self._kick))

    def _lift_fence(self) -> None:
        """Lets the last packets of a socket pass."""
        if self.is_fenced:
            self.line.discard()
        self._is_exclusive = False

    async def _kick(self) -> None:
        socket, station = self.socket, self._station
        if self.ending and not self._is_kicked and station.manager.is_connected(socket.sid, socket.namespace):
            (code, reason), self._is_kicked = self.ending, True
            self._lift_fence()
            await self._emit(CLOSE_EVENT, {"code": code, "reason": reason})
            # A slow `disconnect` handler must not hold up the messages of all other sockets.
            station.mode.spawn(self._disconnect())
            await station.mode.give_way()

    async def _disconnect(self) -> None:
        await settled(self._station.server.disconnect(self.socket.sid, self.socket.namespace, ignore_queue=True))

    async def _emit(self, event: str, data: object, ack: int | None = None) -> None:
        server = self._station.server
        if not self.is_released:
            packet = server.packet_class(EVENT, namespace=self.socket.namespace, data=[event, data], id=ack)
            await settled(server._send_packet(self.line.eio_sid, packet))

    async def _emit_call(self, event: str, data: object, reply: Future[Any]) -> None:
        manager, sid = self._station.manager, self.socket.sid
        if reply.done() or self.is_released:
            return

        def answer(*values: object) -> None:
            if reply.set_running_or_notify_cancel():
                reply.set_result(list(values) if len(values) > 1 else values[0] if values else None)

        ack = manager._generate_ack_id(sid, answer)
        reply.add_done_callback(lambda _: manager.callbacks.get(sid, {}).pop(ack, None))
        await self._emit(event, data, ack)

    def _subscribe(self, rooms: list[object], begins: bool) -> None:
        manager = self._station.manager
        change: Callable[..., None] = manager.basic_enter_room if begins else manager.basic_leave_room
        for room in rooms:
            # The framework refuses the room of another socket, and a socket that has just left.
            with contextlib.suppress(ValueError, KeyError):
                change(self.socket.sid, self.socket.namespace, room)

    # Methods in the loop of the relay

    def _begin(self) -> None:
        self._registration = self._relay.guest(self)

    def _end(self) -> None:
        for registration in filter(None, (self._registration, self._candidate)):
            self._relay.unregister(registration)

    async def _register(self, identity: Identity) -> None:
        if self.is_released:
            return
        self._candidate = registration = self._relay.register(identity, self)
        if await self._relay.registry.may_serve(registration):
            self._relay.replace(self._registration, registration)
            self._registration, self.socket.user = registration, identity["user"]
            self._is_exclusive = identity["policy"] != "multi" and not self.is_released
            self._station.has_exclusives |= self._is_exclusive

    def _follow(self, room: object, topic: str, join: Future[None] | None) -> None:
        # Two threads may report their changes in another order than they have made them.
        is_member = self.socket.sid in self._station.manager.rooms.get(self.socket.namespace, {}).get(room, ())
        rooms = self._rooms.setdefault(topic, set())
        (rooms.add if is_member else rooms.discard)(room)
        confirmation = self._relay.enter(self._registration, topic) if rooms else None
        if not rooms:
            del self._rooms[topic]
            self._relay.leave(self._registration, topic)
        if join and confirmation:
            confirmation.add_done_callback(lambda _: self._confirm(join))
        elif join:
            self._confirm(join)

    def _confirm(self, join: Future[None]) -> None:
        self.line.joins.discard(join)
        join.set_result(None)

    def tell_missed(self) -> None:
        if not self.is_released:
            self._station.tell_missed(self.socket)

    # Methods of a `Client`

    async def push(self, message: Message) -> bool:
        event, data = message.get("event") or "message", message.get("data")
        if self._relay.drops_published(message) or not self._takes(event):
            return False
        self._station.inbox.put(partial(self._emit, event, data), _size_of(data))
        return True

    async def ask(self, message: Message) -> object:
        return await self._call(message.get("event") or "message", message.get("data"))

    async def answer_call(self, call: IncomingCall) -> object:
        return await self._call(call.event, call.data)

    async def close(self, code: int, reason: str) -> None:
        self.ending = code, reason
        self.kick_if_ended()

    async def missed(self) -> None:
        self.tell_missed()

    async def subscriptions_changed(self, topics: list[str], begins: bool) -> None:
        rooms: list[object] = []
        for topic in topics:
            if begins:
                rooms += filter(None, [self._station.routes.room_of(self.socket.namespace, topic)])
            elif None in self._rooms.get(topic, ()):
                self._follow(None, topic, None)
            else:
                rooms += self._rooms.get(topic, ())
        self._station.inbox.put(partial(self._subscribe, rooms, begins))

    def _takes(self, event: str) -> bool:
        if event in RESERVED_EVENTS:
            self._relay.lose("invalid", f"Socket.IO reserves the event {event}")
            return False
        return not self.is_released and self._station.has_room()

    async def _call(self, event: str, data: object) -> object:
        reply: Future[Any] = Future()
        if self._takes(event):
            self._station.inbox.put(partial(self._emit_call, event, data, reply), _size_of(data))
        else:
            reply.cancel()
        return await asyncio.wrap_future(reply)


def _size_of(data: object) -> int:
    """Estimate that takes no time: all sockets of a push share its data."""
    return sys.getsizeof(data)
