"""Middleware that registers the user of each WebSocket in the directory."""

import asyncio
import contextlib
import enum
import inspect
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from channels import DEFAULT_CHANNEL_LAYER
from channels.layers import get_channel_layer

from .._registrations import Registration
from .._relay import Identity, identity_of
from ._exchange import Exchange
from ._inbox import Inbox
from ._layer import SCOPE_KEY, SwitchboardChannelLayer

Scope = Mapping[str, Any]
Frame = Mapping[str, Any]
Receive = Callable[[], Awaitable[Frame]]
Send = Callable[[Frame], Awaitable[None]]
Application = Callable[[Scope, Receive, Send], Awaitable[None]]

TRY_LATER = 4100
"""Close code of a temporary refusal. Daphne can't send the registry's 1013."""


def authenticated_user(scope: Scope) -> str | None:
    """Primary key of the user that `AuthMiddlewareStack` has found."""
    if "user" not in scope:
        raise ValueError("SwitchboardMiddleware needs AuthMiddlewareStack above it, or a function as `user`")
    return str(scope["user"].pk) if getattr(scope["user"], "is_authenticated", False) else None


class SwitchboardMiddleware:
    """It does nothing for other protocols, for sockets without a user, and with another layer."""

    def __init__(
        self,
        inner: Application,
        user: Callable[[Scope], object] = authenticated_user,
        alias: str = DEFAULT_CHANNEL_LAYER,
    ) -> None:
        """`user`, a function or a coroutine function, returns a string, an integer, None, or a
        mapping with `user` and the options of `Registry.register`. `alias` names the layer."""
        self.inner = inner
        self._user = user
        self._alias = alias

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        layer = get_channel_layer(self._alias)
        identity = None
        if scope["type"] == "websocket" and isinstance(layer, SwitchboardChannelLayer):
            user = self._user(scope)
            identity = identity_of(await user if inspect.isawaitable(user) else user)

        if identity is None:
            await self.inner(scope, receive, send)
        else:
            await UserSocket(layer, scope, receive, send).serve(identity, self.inner)


class State(enum.Enum):
    HANDSHAKE = enum.auto()
    OPEN = enum.auto()
    CLOSED = enum.auto()
    """The application or the client has closed the socket."""
    EVICTED = enum.auto()
    """The cluster has closed the socket. No frame passes, and the application gets no errors."""


class UserSocket:
    """WebSocket of a user, between the server and the application."""

    def __init__(self, layer: SwitchboardChannelLayer, scope: Scope, receive: Receive, send: Send) -> None:
        self._layer = layer
        self._scope = scope
        self._receive = receive
        self._send = send
        self._loop = asyncio.get_running_loop()
        self._exchange = layer._thread.get()
        self._inbox = layer._open_for_consumer(self._exchange)

        self._is_claimed = False
        self._is_released = False
        self._state = State.HANDSHAKE
        self._registration: Registration | None = None
        self._early: list[asyncio.Future[Frame]] = []
        """Reads that began before the application."""
        self._eviction: asyncio.Task[None] | None = None

    @property
    def connection(self) -> str | None:
        """ID in the directory. It is None until the grant, and changes with the session."""
        return self._registration.connection if self._registration else None

    def claim(self, exchange: Exchange) -> Inbox | None:
        """Gives the channel of the user to the first consumer of the socket."""
        if self._is_claimed or exchange is not self._exchange:
            return None

        self._is_claimed = True
        return self._inbox

    async def serve(self, identity: Identity, application: Application) -> None:
        try:
            if await self._admit(identity):
                await application({**self._scope, SCOPE_KEY: self}, self._next_frame, self._write)
            if self._eviction:
                await self._eviction
        finally:
            self._exchange.remove(self._inbox)
            for read in self._early:
                read.cancel()

    async def _admit(self, identity: Identity) -> bool:
        """Waits for the registration, which can take a whole outage, unless the client leaves."""
        connect = asyncio.ensure_future(self._receive())
        if (await connect)["type"] != "websocket.connect":
            return False

        self._registration = await self._layer._run(self._exchange.register(self._inbox, identity, self._on_close))
        following = asyncio.ensure_future(self._receive())
        verdict = asyncio.create_task(self._may_serve())
        self._early = [connect, following]

        try:
            await asyncio.wait([following, verdict], return_when=asyncio.FIRST_COMPLETED)
            has_left = following.done() and following.result()["type"] == "websocket.disconnect"
            return not has_left and await verdict
        finally:
            verdict.cancel()

    async def _next_frame(self) -> Frame:
        while True:
            if self._early:
                frame = await asyncio.shield(self._early[0])
            else:
                frame = await self._receive()
            del self._early[:1]

            if frame["type"] == "websocket.disconnect":
                self._end()
            if frame["type"] != "websocket.receive" or self._serves() or await self._may_serve():
                return frame

    async def _write(self, frame: Frame) -> None:
        if frame["type"] == "websocket.send" and self._state is State.OPEN and not self._serves():
            await self._may_serve()
        if self._state is State.EVICTED:
            return

        if frame["type"] == "websocket.accept" and self._state is State.HANDSHAKE:
            self._state = State.OPEN
        elif frame["type"] in ("websocket.close", "websocket.http.response.start"):
            self._end()
        await self._send(frame)

    def _serves(self) -> bool:
        """Whether a frame can pass without a wait."""
        relay = self._exchange.relay
        registration = self._registration
        if self._state in (State.CLOSED, State.EVICTED):
            return self._state is State.CLOSED
        return bool(not self._is_released and relay and registration and relay.serves(registration))

    async def _may_serve(self) -> bool:
        """Waits while another server may have the user. A closed layer serves nobody."""
        registration = self._registration if self._exchange is self._layer._thread.current else None
        may_serve = registration is not None and await self._layer._run(self._exchange.may_serve(registration))
        if not may_serve:
            self._evict(TRY_LATER, "unavailable")
        return self._state in (State.HANDSHAKE, State.OPEN)

    def _end(self) -> None:
        """Takes the user offline before the application has finished."""
        if self._state is not State.EVICTED:
            self._state = State.CLOSED
        self._exchange.unregister(self._inbox)

    def _on_close(self, code: int, reason: str) -> None:
        """Runs in the thread of the layer. The loop of the socket may be blocked."""
        self._is_released = True
        with contextlib.suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._evict, code if 4000 <= code <= 4999 else TRY_LATER, reason)

    def _evict(self, code: int, reason: str) -> None:
        if self._state in (State.HANDSHAKE, State.OPEN):
            self._eviction = asyncio.create_task(self._close(self._state, code, reason))
            self._state = State.EVICTED
            self._end()

    async def _close(self, state: State, code: int, reason: str) -> None:
        # Servers raise these errors if the client has left.
        with contextlib.suppress(OSError, RuntimeError):
            if state is State.HANDSHAKE:
                # A refused handshake has no close code. A browser needs one of its subprotocols.
                offered = self._scope.get("subprotocols") or [None]
                await self._send({"type": "websocket.accept", "subprotocol": offered[0]})
            await self._send({"type": "websocket.close", "code": code, "reason": reason})
