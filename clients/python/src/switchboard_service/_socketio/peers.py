"""Socket as a client of the registry: its user, its topics, and what the cluster sends to it."""

import asyncio
import contextlib
import sys
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from engineio.packet import MESSAGE, Packet
from socketio.packet import EVENT

from .._clients import Message, size_of
from .._open_calls import IncomingCall
from .._registrations import Registration
from .._relay import Identity
from .._relay.outbox import promise
from .._writes import TOO_SLOW
from .backlog import AwaitedPacket, settle
from .modes import settled
from .newcomers import JoinTimes, joins_asked_at
from .packet_gate import PacketGate, awaited_joins
from .routes import topic_name
from .sockets import SID, Socket

if TYPE_CHECKING:
    from .server_state import ServerState

CLOSE_EVENT = "switchboard:close"
"""Event with the code and the reason of a kick."""

RESERVED_EVENTS = frozenset(("connect", "connect_error", "disconnect"))
"""Events that a client would take for a change of its connection."""

JOIN_WAIT = 0.2
"""Seconds for which a join that nobody awaits holds the packets of a connected client."""


class CloseReason(NamedTuple):
    code: int
    reason: str


class Peer:
    def __init__(self, state: "ServerState", socket: Socket, gate: PacketGate) -> None:
        self.socket = socket
        self.gate = gate
        self.join_times = JoinTimes(socket.sid)
        self.is_new = True
        """Whether the `connect` handler has not accepted the socket yet."""
        self.is_admitted = False
        self.is_released = False
        self.shares_room = not SID.fullmatch(socket.sid)
        """Whether sockets of other servers may be in the room of this one. Those servers announce
        that, unless the application generates IDs that they can't recognize."""
        self._is_kicked = False
        self.close_reason: CloseReason | None = None
        """Code and reason with which the cluster has refused or closed the socket."""

        self._state = state
        self._relay = state.relay
        self._is_exclusive = False
        self._registration: Registration
        """That of a guest, until a user may be served. Only the loop of the relay changes it."""
        self._candidate: Registration | None = None
        self._rooms: dict[str, set[object]] = {}
        """Rooms by topic. The number 1 and the text "1" share one; `None` is the namespace."""
        self._untargeted: dict[str, set[object]] = {}
        """The same for the other rooms, from the time when a member rule covers them."""
        self._writes: set[Future[bool]] = set()
        """Pushes that wait for the client. Only the loop of the relay changes this set."""

        self._relay.soon(self._begin)

    # Methods for the server

    @property
    def is_fenced(self) -> bool:
        """Whether another server may have the place of this user."""
        return self._is_exclusive and not self._relay.serves(self._registration)

    async def may_serve(self) -> bool:
        return await self._state.in_relay(self._relay.registry.may_serve(self._registration))

    async def register(self, identity: Identity) -> None:
        """Waits until the user may be served, is refused, or has left."""
        await self._state.in_relay(self._register(identity))

    def follow(self, room: object, topic: str, enters: bool) -> None:
        """Passes a change of the rooms on to the directory."""
        join: Future[None] | None = promise() if enters else None
        if join:
            self.gate.begin_join(join)
        self._relay.soon(partial(self._follow, room, topic, join))

    def member_topic(self, room: object) -> str | None:
        """Topic name of a room that a member rule covers, or has covered with the socket in it."""
        rules = self._relay.memberships.rules
        if not (rules.pattern or self._untargeted) or room == self.socket.sid:
            return None

        topic = topic_name(self.socket.namespace, room)
        return topic if topic and (rules.covers(topic) or topic in self._untargeted) else None

    def follow_membership(self, room: object, enters: bool) -> None:
        """Passes a change of the rooms on to the lists of members. It comes after that change, so
        either this call sees a new rule, or the scan for that rule sees the change."""
        if not (topic := self.member_topic(room)):
            return

        join: Future[None] | None = promise() if enters else None
        if join:
            # No message depends on a membership, so no packet waits for one.
            with awaited_joins():
                self.gate.begin_join(join)
        self._relay.soon(partial(self._follow_membership, room, topic, join))

    def release(self) -> None:
        """Takes the socket out of the directory. Can be repeated."""
        if not self.is_released:
            self.is_released = True
            self._lift_fence()
            self._relay.soon(self._end)

    def kick_if_ended(self) -> None:
        if self.close_reason and self.is_admitted:
            self._relay.soon(lambda: self._state.inbox.put(self._kick))

    def _lift_fence(self) -> None:
        """Lets the last packets of a socket pass."""
        if self.is_fenced:
            self.gate.discard()
        self._is_exclusive = False

    async def _kick(self) -> None:
        socket = self.socket
        state = self._state
        if self.close_reason and not self._is_kicked and state.manager.is_connected(socket.sid, socket.namespace):
            code, reason = self.close_reason
            self._is_kicked = True
            self._lift_fence()
            await self._emit(CLOSE_EVENT, {"code": code, "reason": reason})

            # A slow `disconnect` handler must not hold up the messages of all other sockets.
            state.mode.spawn(self._disconnect())
            await state.mode.sleep(0)

    async def _disconnect(self) -> None:
        await settled(self._state.server.disconnect(self.socket.sid, self.socket.namespace, ignore_queue=True))

    async def _emit(self, event: str, data: object, ack: int | None = None) -> None:
        server = self._state.server
        if not self.is_released:
            packet = server.packet_class(EVENT, namespace=self.socket.namespace, data=[event, data], id=ack)
            await settled(server._send_packet(self.gate.eio_sid, packet))

    async def _emit_push(self, event: str, data: object, written: Future[bool]) -> None:
        server = self._state.server
        if self.is_released:
            return

        try:
            encoded = server.packet_class(EVENT, namespace=self.socket.namespace, data=[event, data]).encode()
            *parts, last = encoded if isinstance(encoded, list) else [encoded]
            for packet in *(Packet(MESSAGE, part) for part in parts), AwaitedPacket(last, written):
                await settled(server._send_eio_packet(self.gate.eio_sid, packet))
        except Exception:
            settle(written, False)
            raise

    async def _emit_call(self, event: str, data: object, reply: Future[Any]) -> None:
        manager = self._state.manager
        sid = self.socket.sid
        if reply.done() or self.is_released:
            return

        def answer(*values: object) -> None:
            if not reply.set_running_or_notify_cancel():
                return

            if len(values) > 1:
                reply.set_result(list(values))
            else:
                reply.set_result(values[0] if values else None)

        ack = manager._generate_ack_id(sid, answer)
        reply.add_done_callback(lambda _: manager.callbacks.get(sid, {}).pop(ack, None))
        await self._emit(event, data, ack)

    def _subscribe(self, rooms: dict[object, float], begins: bool) -> None:
        """Enters or leaves rooms, each with the time at which a service has asked for that."""
        manager = self._state.manager
        change: Callable[..., None] = manager.basic_enter_room if begins else manager.basic_leave_room
        for room, asked_at in rooms.items():
            # The framework refuses the room of another socket, and a socket that has just left.
            with contextlib.suppress(ValueError, KeyError), awaited_joins(), joins_asked_at(asked_at):
                change(self.socket.sid, self.socket.namespace, room)

    # Methods in the loop of the relay

    def _begin(self) -> None:
        self._registration = self._relay.guest(self)

    def _end(self) -> None:
        for registration in filter(None, (self._registration, self._candidate)):
            self._relay.unregister(registration, "slow_consumer" if self.gate.backlog.has_overflowed else None)
        for written in self._writes:
            settle(written, False)

    async def _register(self, identity: Identity) -> None:
        if self.is_released:
            return

        self._candidate = registration = self._relay.register(identity, self)
        routes = self._state.routes
        namespace = self.socket.namespace
        registration._internal_topics = routes.of_namespace(namespace), routes.of_room(namespace, self.socket.sid)

        if await self._relay.registry.may_serve(registration):
            self._relay.replace(self._registration, registration)
            self._registration = registration
            self.socket.user = identity["user"]
            self._is_exclusive = identity["policy"] != "multi" and not self.is_released
            self._state.has_exclusives |= self._is_exclusive
            await self._become_member()

    async def _become_member(self) -> None:
        """Lists the new user in the rooms that the `connect` handler has entered."""
        for topic in self._untargeted:
            self._relay.follow_room(self._registration, self._untargeted, topic)

        for topic in self._registration._topics_and_rooms():
            if listing := self._relay.listing(self._registration, topic):
                await listing

    def follow_untargeted(self, room: object, topic: str) -> Registration | None:
        """Notes whether the socket is in a room. Returns the registration of its user, if any."""
        self._note_room(self._untargeted, room, topic)
        if self.socket.user is None:
            return None

        self._relay.follow_room(self._registration, self._untargeted, topic)
        return self._registration

    def _follow_membership(self, room: object, topic: str, join: Future[None] | None) -> None:
        if not self._state.routes.of_room(self.socket.namespace, room):
            self.follow_untargeted(room, topic)

        if join and (listing := self._relay.listing(self._registration, topic)):
            listing.add_done_callback(lambda _: self.gate.end_join(join))
        elif join:
            self.gate.end_join(join)

    def _note_room(self, by_topic: dict[str, set[object]], room: object, topic: str) -> None:
        # The entry comes first, so that a thread that leaves meanwhile reports its change.
        rooms = by_topic.setdefault(topic, set())

        # Two threads may report their changes in another order than they have made them.
        is_member = self.socket.sid in self._state.manager.rooms.get(self.socket.namespace, {}).get(room, ())
        if is_member:
            rooms.add(room)
        else:
            rooms.discard(room)

        if not rooms:
            del by_topic[topic]

    def _follow(self, room: object, topic: str, join: Future[None] | None) -> None:
        self._note_room(self._rooms, room, topic)

        confirmation = None
        if topic in self._rooms:
            since = self.join_times.earliest(self._rooms[topic])
            confirmation = self._relay.enter(self._registration, topic, since, as_member=False)
        else:
            self._relay.leave(self._registration, topic)

        if join and confirmation:
            confirmation.add_done_callback(lambda _: self._end_join(topic, join))
            if self.gate.waits_for(join):
                self._limit_hold(join)
        elif join:
            self.gate.end_join(join)

    def _limit_hold(self, join: Future[None]) -> None:
        """A client without any packet is still connecting, and waits as for its user."""
        if not self._relay.is_connected:
            self.gate.stop_waiting(join)
        elif self.gate.passed:
            # With two halves, a loop that was blocked reads the confirmation first.
            call_later = self._relay.loop.call_later
            call_later(JOIN_WAIT / 2, lambda: call_later(JOIN_WAIT / 2, self.gate.stop_waiting, join))

    def _end_join(self, topic: str, join: Future[None]) -> None:
        if self.gate.is_overtaken(join):
            self._relay.tell_missed_after_join(self._registration, topic)
        self.gate.end_join(join)

    def tell_missed(self) -> None:
        if not self.is_released:
            self._state.tell_missed(self.socket)

    # Methods of a `Client`

    async def push(self, message: Message) -> bool:
        event = message.get("event") or "message"
        if not self._takes(event):
            return False

        written: Future[bool] = promise()
        self._writes.add(written)
        self._state.inbox.put(partial(self._emit_push, event, message.get("data"), written), size_of(message))
        try:
            return await asyncio.wrap_future(written)
        finally:
            self._writes.discard(written)

    async def published(self, message: Message) -> bool:
        return not self._relay.drops_published(message)

    async def ask(self, message: Message) -> object:
        return await self._call(message.get("event") or "message", message.get("data"))

    async def answer_call(self, call: IncomingCall) -> object:
        return await self._call(call.event, call.data)

    async def close(self, code: int, reason: str) -> None:
        self.close_reason = CloseReason(code, reason)
        if code == TOO_SLOW:
            # This client would not read a last event. It returns by itself after a lost connection.
            self._state.mode.spawn(self.gate.backlog.disconnect())
        else:
            self.kick_if_ended()

    async def missed(self) -> None:
        self.tell_missed()

    async def subscriptions_changed(self, topics: list[str], begins: bool) -> None:
        now = time.monotonic()
        rooms: dict[object, float] = {}
        for topic in topics:
            if begins:
                if room := self._state.routes.room_of(self.socket.namespace, topic):
                    rooms[room] = (self._candidate or self._registration)._topics.get(topic, now)
            elif None in self._rooms.get(topic, ()):
                self._follow(None, topic, None)
            else:
                ended = self._rooms.get(topic) or self._untargeted.get(topic, set())
                rooms |= dict.fromkeys(ended, now)

        self._state.inbox.put(partial(self._subscribe, rooms, begins))

    def _takes(self, event: str) -> bool:
        if event in RESERVED_EVENTS:
            self._relay.lose("invalid", f"Socket.IO reserves the event {event}")
            return False
        return not self.is_released and self._state.has_room()

    async def _call(self, event: str, data: object) -> object:
        reply: Future[Any] = Future()
        if self._takes(event):
            self._state.inbox.put(partial(self._emit_call, event, data, reply), _size_of(data))
        else:
            reply.cancel()
        return await asyncio.wrap_future(reply)


def _size_of(data: object) -> int:
    """Estimate that takes no time: all sockets of a push share its data."""
    return sys.getsizeof(data)
