"""Client managers for `socketio.AsyncServer`, and for `socketio.Server` and Flask-SocketIO."""

import asyncio
import weakref
from collections.abc import Iterable
from typing import Any, Unpack

from socketio.async_pubsub_manager import AsyncPubSubManager
from socketio.pubsub_manager import PubSubManager

from .._encoding import Json
from .._processes import abandon
from .._relay import LoopThread
from .hooks import MEMBERS_TIMEOUT, Hooks, Options
from .members import Member
from .modes import AsyncMode, BlockingMode, check_patches, run
from .server_state import ServerState

_started: weakref.WeakSet["AsyncSwitchboardManager"] = weakref.WeakSet()


class AsyncSwitchboardManager(Hooks, AsyncPubSubManager):  # type: ignore[misc]
    """Replacement of `socketio.AsyncRedisManager`. Its session runs in the loop of the server."""

    _state: ServerState | None = None

    def __init__(self, apis: str | Iterable[str], **options: Unpack[Options]) -> None:
        """`apis` are URLs of some gateways. Nothing is opened before the first use."""
        super().__init__(AsyncMode(), apis, **options)

    def __del__(self) -> None:
        if state := self._current():
            state.relay.loop.call_soon_threadsafe(lambda: state.mode.spawn(state.close()))

    async def ready(self) -> None:
        """Opens the session before the first client does. Raises `SwitchboardError` if the cluster
        refuses the key. In an outage it returns after 3 s."""
        await self._ready_with_key()

    async def members(
        self,
        room: Any = None,
        namespace: str | None = None,
        timeout: float = MEMBERS_TIMEOUT,  # noqa: ASYNC109
    ) -> list[Member]:
        """Sockets on all servers: of a room, a list of rooms, or the namespace. Raises the
        `TimeoutError` of socketio or a `SwitchboardError` rather than return a part of them."""
        return await self._members(room, namespace, timeout)

    async def close(self) -> None:
        """Sends the waiting messages, and ends the session."""
        self._was_closed = True
        if state := self._current():
            self._state = None
            await state.in_relay(state.close())
        if self._publisher.sender.current:
            await asyncio.to_thread(self._publisher.sender.close)

    async def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        return await self._pre_connect(eio_sid, namespace)

    async def connect(self, sid: str, namespace: str) -> Any:
        return await self._connect(sid, namespace)

    async def enter_room(self, sid: str, namespace: str, room: Any, eio_sid: str | None = None) -> None:
        await self._enter_room(sid, namespace, room, eio_sid)

    async def _publish(self, data: Json) -> None:
        await self._send(data)

    def _current(self) -> ServerState | None:
        state = self._state
        return state if state and not state.relay.has_ended and state.relay.loop.is_running() else None

    def _start(self) -> ServerState:
        if state := self._current():
            return state

        if self._state and self._state.relay.is_inherited:
            abandon(self._state)
        self._state = self._make_state()

        _started.add(self)
        self._state.web_server.call_after_shutdown(_close_started)
        return self._state


async def _close_started() -> None:
    """Ends the sessions of this loop. The cluster would take the end of Uvicorn for a crash."""
    for manager in list(_started):
        state = manager._current()
        if state and state.relay.loop is asyncio.get_running_loop() and state.relay.is_attached:
            await manager.close()


class SwitchboardManager(Hooks, PubSubManager):  # type: ignore[misc]
    """Replacement of `socketio.RedisManager`. Its session runs in a thread or a greenlet."""

    def __init__(self, apis: str | Iterable[str], **options: Unpack[Options]) -> None:
        """`apis` are URLs of some gateways. Nothing is opened before the first use."""
        super().__init__(BlockingMode(), apis, **options)
        self._state_thread = LoopThread(self._make_state)

    def ready(self) -> None:
        """Opens the session before the first client does. Raises `SwitchboardError` if the cluster
        refuses the key. In an outage it returns after 3 s."""
        run(self._ready_with_key())

    def members(self, room: Any = None, namespace: str | None = None, timeout: float = MEMBERS_TIMEOUT) -> list[Member]:
        """Sockets on all servers: of a room, a list of rooms, or the namespace. Raises the
        `TimeoutError` of socketio or a `SwitchboardError` rather than return a part of them."""
        return run(self._members(room, namespace, timeout))

    def close(self) -> None:
        """Sends the waiting messages, and ends the session. This also happens at exit."""
        self._was_closed = True
        self._state_thread.close()
        self._publisher.sender.close()

    def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        return run(self._pre_connect(eio_sid, namespace))

    def connect(self, sid: str, namespace: str) -> Any:
        return run(self._connect(sid, namespace))

    def enter_room(self, sid: str, namespace: str, room: Any, eio_sid: str | None = None) -> None:
        run(self._enter_room(sid, namespace, room, eio_sid))

    def _publish(self, data: Json) -> None:
        run(self._send(data))

    def _current(self) -> ServerState | None:
        return self._state_thread.current

    def _start(self) -> ServerState:
        if self.server and not self._state_thread.current:
            check_patches(self.server.async_mode)
        return self._state_thread.get()
