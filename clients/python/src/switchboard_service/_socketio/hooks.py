"""Behaviour of both managers: the hooks by which they follow the sockets and rooms of a server."""

import json
import uuid
from collections.abc import Callable, Iterable
from typing import Any, TypedDict, Unpack

from .._encoding import Json
from .._errors import SwitchboardError
from .._options import check
from .._pools import Authorities
from .._processes import Process, this_process
from .._registry import Registry
from .._relay import AdapterStatus, RelaySettings, status_of
from .._relay.keys import check_key
from .admission import UserFunction, admit
from .backlog import pace_writers
from .compatibility import HAS_PRE_CONNECT
from .flask_channel import warn_if_ignored
from .members import Member
from .modes import Mode, settled
from .packet_gate import awaited_joins
from .peers import Peer
from .publisher import Publisher
from .routes import Routes
from .server_state import ServerState, Setup
from .sockets import SID, Socket

CHANNEL = "socketio"
"""Default channel."""

BASE = "$python-socketio"
"""Topic of all servers of the default channel."""

CHANNEL_LENGTH_MAX = 64
"""Maximum characters of a channel, which is part of a topic and of an event."""

MEMBERS_TIMEOUT = 5.0
"""Default time for a list of members, in seconds."""

RELAY_OPTIONS = (
    "key",
    "app",
    "ca",
    "lease",
    "reattach",
    "application",
    "gateway",
    "deadline",
    "on_error",
    "on_cluster_lost",
    "on_cluster_regained",
)


class Options(TypedDict, total=False):
    key: str | None
    app: str | None
    ca: Authorities
    lease: float | None
    reattach: float | None
    application: str | None
    gateway: str | None
    channel: str
    write_only: bool
    logger: Any
    json: Any
    user: UserFunction | None
    """Names the user of a socket that the `connect` handler has accepted."""
    targeted: Iterable[str]
    """Patterns of the rooms whose messages go only to servers with members."""
    on_missed: Callable[[Socket], object] | None
    """Called for each socket that may have missed a message."""
    on_error: Callable[[SwitchboardError], object] | None
    """Called at most once a second for messages that may be lost."""
    on_cluster_lost: Callable[[SwitchboardError], object] | None
    on_cluster_regained: Callable[[], object] | None
    deadline: float | None
    """Seconds for the attempts of an emit without a session."""


class Hooks:
    """Mixin that precedes a `PubSubManager` of the framework."""

    name = "switchboard"
    channel: str
    server: Any
    json: Any
    rooms: dict[str, dict[Any, Any]]
    write_only: bool

    def __init__(self, mode: Mode, apis: str | Iterable[str], **options: Unpack[Options]) -> None:
        check(options, Options)
        channel = options.get("channel", CHANNEL)
        self._framework.__init__(channel, options.get("write_only", False), options.get("logger"))
        self.json = options.get("json") or json

        cluster: Any = {name: options.get(name) for name in RELAY_OPTIONS}
        settings = RelaySettings(_base_of(channel), apis, **cluster)

        self._setup = Setup(settings, Routes(settings, options.get("targeted", ())), mode, options.get("on_missed"))
        self._publisher = Publisher(self._setup, self.write_only)
        self._user = options.get("user")
        self._host_ids: dict[Process, str] = {}
        self._was_closed = False

    @property
    def host_id(self) -> str:
        """ID of this process. The workers of `gunicorn --preload` must not share one."""
        process = this_process()
        return self._host_ids.get(process) or self._host_ids.setdefault(process, uuid.uuid4().hex)

    @host_id.setter
    def host_id(self, _: str) -> None:
        pass

    @property
    def registry(self) -> Registry:
        """Registry of this process. Reading it opens the session."""
        return self._start().relay.registry

    def status(self) -> AdapterStatus:
        """Snapshot for a health check. It opens nothing."""
        state = self._current()
        return status_of(state.relay if state else None, self._publisher.sender.current, self._was_closed)

    @property
    def _framework(self) -> Any:
        return super()

    def _current(self) -> ServerState | None:
        """State of this process, if it has a session."""
        raise NotImplementedError

    def _start(self) -> ServerState:
        raise NotImplementedError

    def _make_state(self) -> ServerState:
        if self.write_only or self.server is None:
            raise RuntimeError("this needs the manager of a server, without write_only")

        state = ServerState(self._setup, self)
        state.relay.follow(self._publisher.sender.current)
        return state

    # Methods that the server calls

    def set_server(self, server: Any) -> None:
        warn_if_ignored(self.channel)
        self._framework.set_server(server)
        self.json = server.packet_class.json
        self._send_packet = server.eio.send_packet
        if self.write_only:
            return

        expose = self._setup.mode.expose
        self._disconnect_sockets = server._handle_eio_disconnect
        server._handle_eio_disconnect = expose(self._end_connection)
        server.eio.on("disconnect", server._handle_eio_disconnect)
        server.eio.send_packet = self._send_or_hold
        pace_writers(server.eio)
        if not (self._user or self._setup.routes.patterns):
            return

        self._trigger = server._trigger_event
        server._trigger_event = expose(self._trigger_and_admit)

        if self._user:
            self._take_event = server._handle_event
            server._handle_event = expose(self._take_event_if_served)

    def initialize(self) -> None:
        if not self.write_only:
            self._start()

    def basic_enter_room(self, sid: str, namespace: str, room: Any, eio_sid: str | None = None) -> None:
        self._framework.basic_enter_room(sid, namespace, room, eio_sid=eio_sid)
        self._follow(sid, namespace, room, enters=True)

    def basic_leave_room(self, sid: str, namespace: str, room: Any) -> None:
        # The room `None` is the list of sockets. The server could never disconnect one outside it.
        if room is None and self._peer(sid, namespace):
            return

        self._framework.basic_leave_room(sid, namespace, room)
        self._follow(sid, namespace, room, enters=False)

    def pre_disconnect(self, sid: str, namespace: str) -> Any:
        # If the `disconnect` handler fails, the server never calls `basic_disconnect`.
        if peer := self._peer(sid, namespace):
            peer.release()
        return self._framework.pre_disconnect(sid, namespace)

    def basic_disconnect(self, sid: str, namespace: str, **options: Any) -> None:
        if (state := self._current()) and (peer := state.find(sid, namespace)):
            state.remove(peer)
        self._framework.basic_disconnect(sid, namespace, **options)

    def _handle_disconnect(self, message: Json) -> Any:
        # The framework would fail in a write-only manager, which has no server.
        if self.server is None:
            return self._setup.mode.expose(settled)(None)
        return self._framework._handle_disconnect(message)

    # Coroutines behind the methods of both managers

    async def _pre_connect(self, eio_sid: str, namespace: str) -> Any:
        add_socket = self._framework.pre_connect if HAS_PRE_CONNECT else self._framework.connect
        if self.write_only:
            return await settled(add_socket(eio_sid, namespace))

        state = await self._ready()
        try:
            environ = self.server.environ[eio_sid]
            sessions = await settled(self.server.eio.get_session(eio_sid))
        except KeyError:
            return None

        if (sid := await settled(add_socket(eio_sid, namespace))) is None:
            return None

        peer = state.add(Socket(sid, namespace, environ, sessions), eio_sid)
        await peer.gate.joined()
        if peer.is_released or eio_sid not in self.server.environ:
            self.basic_disconnect(sid, namespace)
            return None
        return sid

    async def _connect(self, sid: str, namespace: str) -> Any:
        if not HAS_PRE_CONNECT:
            return await self._pre_connect(eio_sid=sid, namespace=namespace)

        sid = await settled(self._framework.connect(sid, namespace))
        if peer := self._peer(sid, namespace):
            peer.kick_if_ended()
        return sid

    async def _enter_room(self, sid: str, namespace: str, room: Any, eio_sid: str | None) -> None:
        if room != sid and (owner := self._peer(room, namespace)):
            owner.shares_room = True
        may_be_foreign_sid = isinstance(room, str) and SID.fullmatch(room) and room not in self.rooms.get(namespace, ())

        with awaited_joins(not self._setup.mode.is_task_of("enter_room")):
            await settled(self._framework.enter_room(sid, namespace, room, eio_sid=eio_sid))

        if may_be_foreign_sid:
            await self._publisher.announce_shared(room, namespace, self._current())

        peer = self._peer(sid, namespace)
        if peer and (self._setup.routes.of_room(namespace, room) or (self._user and peer.member_topic(room))):
            await peer.gate.joined()

    async def _send(self, message: Json) -> None:
        state = self._current()
        if message.get("callback") and not self.write_only and not (state and state.relay.is_ready):
            # The answer has to find this process.
            state = await self._ready()

        await self._publisher.publish(message, state, self.json)

    async def _ready(self) -> ServerState:
        state = self._start()
        await state.mode.wait(state.agreement.started)
        return state

    async def _ready_with_key(self) -> None:
        state = await self._ready()
        await state.in_relay(check_key(state.relay))

    async def _members(self, room: Any, namespace: str | None, seconds: float) -> list[Member]:
        state = self._start()
        namespace = namespace or "/"
        if isinstance(room, list | tuple) and not room:
            return []

        topics = state.agreement.routes.of_rooms(namespace, room)
        return await state.in_relay(state.members.ask(namespace, room, topics, seconds))

    def _peer(self, sid: object, namespace: str) -> Peer | None:
        state = self._current()
        return state.find(sid, namespace) if state else None

    def _follow(self, sid: str, namespace: str, room: Any, enters: bool) -> None:
        if not (state := self._current()):
            return

        state.unlisted.follow(namespace, room)
        if not (peer := state.find(sid, namespace)):
            return

        if enters:
            peer.join_times.enter(room)
        else:
            peer.join_times.leave(room)

        if topic := self._setup.routes.of_room(namespace, room):
            peer.follow(room, topic, enters)
        if self._user:
            peer.follow_membership(room, enters)

    # Replacements of methods of the server

    async def _end_connection(self, eio_sid: str, reason: str) -> None:
        """Ends all sockets of a client. The server stops at the first handler that fails."""
        state = self._current()
        gate = state.gates.get(eio_sid) if state else None
        if gate:
            await gate.flush()

        peers = list(gate.peers.values()) if gate else []
        for peer in peers:
            peer.release()

        try:
            await settled(self._disconnect_sockets(eio_sid, reason))
        finally:
            if state:
                for peer in peers:
                    state.remove(peer)

    async def _trigger_and_admit(self, event: str, namespace: str, *arguments: Any) -> Any:
        result = await settled(self._trigger(event, namespace, *arguments))

        if event == "connect" and result is not False and self._user:
            peer = self._peer(arguments[0], namespace)
            # A client can send an event of this name.
            if peer and peer.is_new:
                peer.is_new = False
                peer.socket.auth = arguments[2] if len(arguments) > 2 else None
                await admit(self.server, peer, self._user)

        if self._setup.routes.patterns and event != "disconnect" and self.server.is_asyncio_based():
            # A task in which the handler enters a room begins before the acknowledgement leaves.
            await self._setup.mode.sleep(0)
        return result

    async def _take_event_if_served(self, eio_sid: str, namespace: str | None, *arguments: Any) -> None:
        state = self._current()
        gate = state.gates.get(eio_sid) if state and state.has_exclusives else None
        peer = gate.peers.get(namespace or "/") if gate else None

        if peer and peer.close_reason:
            return
        if not (peer and peer.is_fenced) or await peer.may_serve():
            await settled(self._take_event(eio_sid, namespace, *arguments))

    def _send_or_hold(self, eio_sid: str, packet: Any) -> Any:
        state = self._current()
        if state and (gate := state.gates.get(eio_sid)) and gate.holds(packet):
            return self._setup.mode.expose(settled)(None)
        return self._send_packet(eio_sid, packet)


def _base_of(channel: str) -> str:
    if not (0 < len(channel) <= CHANNEL_LENGTH_MAX and channel.isascii() and channel.isprintable()):
        raise ValueError(f"channel: expected 1 to {CHANNEL_LENGTH_MAX} printable ASCII characters")
    return BASE if channel == CHANNEL else f"{BASE}:{channel}"
