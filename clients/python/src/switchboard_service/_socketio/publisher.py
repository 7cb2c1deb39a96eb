"""Messages of a manager to other servers: their receivers, and what the caller waits for."""

import itertools
from typing import Any

from .._encoding import Json
from .._relay import LoopThread, Sender
from .._relay.outbox import JOIN_TIMEOUT_MS, Outbox
from .._waiting import running_loop
from . import messages
from .modes import BlockingMode
from .station import Setup, Station

CHANGE_WAIT = JOIN_TIMEOUT_MS / 1000 + 1
"""Longest wait of a server until the others have taken a change of a socket, in seconds."""

EMITS_PER_TURN = 64
"""Emits after which the caller lets other tasks run, as it would while it waits for Redis."""


class Publisher:
    def __init__(self, setup: Setup, write_only: bool) -> None:
        self.sender = LoopThread(lambda: Sender(setup.settings))
        """Outbox of a process without a session."""
        self._setup = setup
        # Without a session, a process can't learn the patterns of the servers.
        self._routes_alone = setup.routes if write_only else setup.routes.only([])
        self._emits = itertools.count(1)

    async def publish(self, message: Json, station: Station | None, json: Any) -> None:
        method, mode = message["method"], self._setup.mode
        if station and method != "callback" and _is_local(message, station):
            return
        outbox: Outbox = station.relay if station else self.sender.get()
        try:
            kind, topics, joins = self._route(message, station)
            data = messages.encode(kind, message, json)
        except (TypeError, ValueError, RecursionError) as error:
            outbox.lose("invalid", f"a message ({method}) has no JSON form: {error}")
            return

        # The reply of a client is only for the server that has asked.
        is_reply = method == "callback"
        if isinstance(mode, BlockingMode) and running_loop() is outbox.loop:
            # This is `on_error`, whose wait would stop the relay.
            outbox.send(data, topics, falls_back=not is_reply)
        elif is_reply or (station and method == "emit"):
            outbox.send(data, topics, falls_back=not is_reply)
            if relief := outbox.congestion():
                await mode.wait(relief)
            elif next(self._emits) % EMITS_PER_TURN == 0:
                await mode.give_way()
        elif station is None:
            # Such a process may end without a warning, as a worker of Celery does.
            await mode.wait(outbox.request(data, topics, joins))
        else:
            # As with Redis, the change then precedes any later message of any server.
            await mode.wait(outbox.request(data, topics, joins), CHANGE_WAIT if station.relay.is_attached else 0)

    def _route(self, message: Json, station: Station | None) -> tuple[bytes, list[str], str | None]:
        """Kind of a message, its topics, and the topic that it makes a receiver join."""
        routes, namespace = self._setup.routes, message["namespace"]
        match message["method"]:
            case "emit":
                agreed = station.agreement.routes if station else self._routes_alone
                return messages.PLAIN, agreed.of_rooms(namespace, message["room"]), None
            case "callback":
                return messages.PLAIN, [self._setup.settings.address(message["host_id"])], None
            case "enter_room" if topic := routes.of_room(namespace, message["room"]):
                return messages.JOIN, [routes.of_namespace(namespace)], topic
            case "enter_room" | "leave_room" | "close_room":
                return messages.ROOMS, [routes.of_namespace(namespace)], None
        return messages.PLAIN, [routes.of_namespace(namespace)], None


def _is_local(message: Json, station: Station) -> bool:
    """Whether a message is for one socket of this process, so that no other one needs it."""
    sid = message["room"] if message["method"] == "emit" else message.get("sid")
    return station.find(sid, message["namespace"]) is not None
