"""Messages of a manager to other servers: their receivers, and what the caller waits for."""

import itertools
from concurrent.futures import Future
from typing import Any, NamedTuple

from .._encoding import Json
from .._relay import LoopThread, Receipt, Sender
from .._relay.keys import raise_refusal
from .._relay.outbox import JOIN_TIMEOUT_MS, Outbox
from .._waiting import running_loop
from . import messages
from .modes import BlockingMode
from .server_state import ServerState, Setup

CHANGE_WAIT = JOIN_TIMEOUT_MS / 1000 + 1
"""Longest wait of a server until the others have taken a change of a socket, in seconds."""

EMITS_PER_TURN = 64
"""Emits after which the caller lets other tasks run, as it would while it waits for Redis."""


class _Route(NamedTuple):
    kind: bytes
    topics: list[str]
    joins: str | None = None
    """Topic that the message makes a receiver join."""


class Publisher:
    def __init__(self, setup: Setup, write_only: bool) -> None:
        self.sender = LoopThread(lambda: Sender(setup.settings))
        """Outbox of a process without a session."""
        self._setup = setup
        self._is_write_only = write_only
        # Without a session, a process can't learn the patterns of the servers.
        self._routes_alone = setup.routes if write_only else setup.routes.only([])
        self._emits = itertools.count(1)

    async def publish(self, message: Json, state: ServerState | None, json: Any) -> None:
        method = message["method"]
        mode = self._setup.mode
        if state and method != "callback" and _is_local(message, state):
            return

        outbox: Outbox = state.relay if state else self.sender.get()
        try:
            kind, topics, joins = self._route(message, state)
            data = messages.encode(kind, message, json)
        except (TypeError, ValueError, RecursionError) as error:
            outbox.lose("invalid", f"a message ({method}) has no JSON form: {error}")
            return

        # The reply of a client is only for the server that has asked.
        is_reply = method == "callback"
        if isinstance(mode, BlockingMode) and running_loop() is outbox.loop:
            # This is `on_error`, whose wait would stop the relay.
            outbox.send(data, topics, falls_back=not is_reply)
        elif state and state.web_server.is_ending and not is_reply and state.relay.registry.status().healthy:
            await mode.wait(outbox.request(data, topics, joins))
        elif is_reply or (state and method == "emit"):
            outbox.send(data, topics, falls_back=not is_reply)
            if congestion_end := outbox.congestion():
                await mode.wait(congestion_end)
            elif next(self._emits) % EMITS_PER_TURN == 0:
                await mode.sleep(0)
        else:
            await self._await_receipt(outbox.request(data, topics, joins), state)

    async def announce_shared(self, room: str, namespace: str, state: ServerState | None) -> None:
        """Tells the server of a socket that the emits to its room concern other servers, too."""
        outbox: Outbox = state.relay if state else self.sender.get()
        topic = self._setup.routes.of_namespace(namespace)
        await self._await_receipt(outbox.request(messages.SHARED + room.encode(), [topic]), state)

    async def _await_receipt(self, receipt: Future[Receipt], state: ServerState | None) -> None:
        if state:
            # As with Redis, a change then precedes any later message of any server.
            await self._setup.mode.wait(receipt, CHANGE_WAIT if state.relay.is_attached else 0)
            return

        # Such a process may end without a warning, as a worker of Celery does.
        await self._setup.mode.wait(receipt)
        if self._is_write_only:
            raise_refusal(receipt.result().error)

    def _route(self, message: Json, state: ServerState | None) -> _Route:
        routes = self._setup.routes
        namespace = message["namespace"]
        match message["method"]:
            case "emit":
                agreed = state.agreement.routes if state else self._routes_alone
                return _Route(messages.PLAIN, agreed.of_rooms(namespace, message["room"]))
            case "callback":
                return _Route(messages.PLAIN, [self._setup.settings.address(message["host_id"])])
            case "enter_room" if topic := routes.of_room(namespace, message["room"]):
                return _Route(messages.JOIN, [routes.of_namespace(namespace)], joins=topic)
            case "enter_room" | "leave_room" | "close_room":
                return _Route(messages.ROOMS, [routes.of_namespace(namespace)])
        return _Route(messages.PLAIN, [routes.of_namespace(namespace)])


def _is_local(message: Json, state: ServerState) -> bool:
    """Whether a message is for one socket of this process, so that no other one needs it."""
    if message["method"] != "emit":
        return state.find(message.get("sid"), message["namespace"]) is not None

    peer = state.find(message["room"], message["namespace"])
    return peer is not None and not peer.shares_room
