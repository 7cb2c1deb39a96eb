"""Vocabulary of the tests of the managers for python-socketio: servers of both kinds, a client."""

import asyncio
import itertools
import json
import logging
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from unittest import mock

import socketio
import uvicorn
from kit import APIS, PATIENCE, ClusterTest, eventually, unique
from websockets import ConnectionClosed
from websockets.asyncio.client import ClientConnection, connect
from werkzeug.serving import make_server

from switchboard_service import SwitchboardError
from switchboard_service._socketio import peers
from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager

OPTIONS = {"ping_interval": 3600, "ping_timeout": 3600, "namespaces": "*"}

# A manager for Redis can't be stopped, and logs the end of its server.
for name in "werkzeug", "socketio.server":
    logging.getLogger(name).setLevel(logging.CRITICAL)


class Browser:
    """Client of the namespace `/` that shows each packet. The conformance suite has real ones."""

    def __init__(self, connection: ClientConnection) -> None:
        self.sid: str | None = None
        self.refusal: Any = None
        self.is_disconnected = False
        self.events: list[list[Any]] = []
        self.questions: list[tuple[int, list[Any]]] = []
        """Events that ask for an acknowledgement, each with its ID."""
        self._connection = connection
        self._replies: dict[int, list[Any]] = {}
        self._numbers = itertools.count()
        self._reader = asyncio.create_task(self._read())

    @staticmethod
    async def open(port: int, auth: object = None, headers: dict[str, str] | None = None) -> "Browser":
        url = f"ws://127.0.0.1:{port}/socket.io/?EIO=4&transport=websocket"
        options: Any = {"ping_interval": None, "max_size": None, "compression": None, "close_timeout": 0}
        browser = Browser(await connect(url, additional_headers=headers, open_timeout=PATIENCE, **options))
        await browser.send("40" + (json.dumps(auth) if auth else ""))
        await eventually(lambda: browser.sid or browser.refusal)
        return browser

    async def send(self, packet: str) -> None:
        await self._connection.send(packet)

    async def ask(self, *event: object) -> Any:
        number = next(self._numbers)
        await self.send(f"42{number}{json.dumps(event)}")
        await eventually(lambda: number in self._replies)
        return next(iter(self._replies.pop(number)), None)

    async def gets(self, *event: object) -> None:
        await eventually(lambda: list(event) in self.events)

    async def close(self) -> None:
        await self._connection.close()
        await self._reader

    async def _read(self) -> None:
        with suppress(ConnectionClosed):
            async for packet in self._connection:
                if isinstance(packet, bytes):
                    self.events[-1][-1] = packet
                elif packet.startswith("4") and packet[2:3] != "/":
                    self._take(packet[1], packet[2:].removeprefix("1-"))

    def _take(self, kind: str, text: str) -> None:
        body = text.lstrip("0123456789")
        number = text.removesuffix(body)
        data = json.loads(body or "null")
        if kind == "0":
            self.sid = data["sid"]
        elif kind == "1":
            self.is_disconnected = True
        elif kind == "3":
            self._replies[int(number)] = data
        elif kind == "4":
            self.refusal = data
        elif number:
            self.questions.append((int(number), data))
        else:
            self.events.append(data)


class App:
    """Server in this process, whose clients name their users in `auth`."""

    def __init__(self, is_async: bool, apis: Any, manager: Any = None, **options: Any) -> None:
        self.is_async = is_async
        self.errors: list[SwitchboardError] = []
        self.missed: list[str] = []
        self.handled: list[tuple[Any, ...]] = []
        """Calls of the handlers: the event, the sid, and further arguments."""
        defaults: dict[str, Any] = {
            "lease": 60,
            "deadline": PATIENCE,
            "targeted": ["t:*"],
            "user": lambda socket: socket.session["user"],
            "on_error": self.errors.append,
            "on_missed": lambda socket: self.missed.append(socket.sid),
        }
        self.manager: Any = manager or (AsyncSwitchboardManager if is_async else SwitchboardManager)(
            apis, **defaults | options
        )
        kind, mode = (socketio.AsyncServer, "asgi") if is_async else (socketio.Server, "threading")
        self.sio = kind(async_mode=mode, client_manager=self.manager, **OPTIONS)
        self.sio.on("connect", self._connect)
        self.sio.on("disconnect", lambda sid, reason: self.handled.append(("disconnect", sid)))
        self.sio.on("note", lambda sid, text: self.handled.append(("note", sid, text)))
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self._listener.getsockname()[1]
        if is_async:
            config = uvicorn.Config(
                socketio.ASGIApp(self.sio), log_level="error", lifespan="off", ws_ping_interval=None
            )
            self._uvicorn = uvicorn.Server(config)
            self._serving = asyncio.create_task(self._uvicorn._serve([self._listener]))
        else:
            application = socketio.WSGIApp(self.sio)
            self._werkzeug = make_server("127.0.0.1", 0, application, threaded=True, fd=self._listener.fileno())
            threading.Thread(target=self._werkzeug.serve_forever, args=(0.02,), daemon=True).start()

    async def run(self, method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Calls a method of the server or of its manager."""
        if self.is_async:
            return await method(*arguments, **options)
        return await asyncio.to_thread(method, *arguments, **options)

    async def emit(self, *arguments: Any, **options: Any) -> None:
        await self.run(self.sio.emit, *arguments, **options)

    async def enter(self, browser: Browser, room: str) -> None:
        await self.run(self.sio.enter_room, browser.sid, room)

    async def close(self) -> None:
        await self.run(self.manager.close)
        await self.stop()

    async def stop(self) -> None:
        if self.is_async:
            self._uvicorn.should_exit = True
            self._uvicorn.force_exit = True
            await self._serving
        else:
            await asyncio.to_thread(self._werkzeug.shutdown)
        self._listener.close()

    def _connect(self, sid: str, _: object, auth: Any) -> bool:
        self.handled.append(("connect", sid))
        self.sio.eio.sockets[self.manager.eio_sid_from_sid(sid, "/")].session["/"] = {"user": auth}
        return bool(auth != {"user": "intruder"})


class ManagerTest(ClusterTest):
    is_async = True

    def setUp(self) -> None:
        self.channel = unique("test")
        # On a busy machine, packets would overtake their joins.
        self.enterContext(mock.patch.object(peers, "JOIN_WAIT", 3600))

    def app(self, apis: Any = APIS, **options: Any) -> App:
        app = App(self.is_async, apis, **{"channel": self.channel, **options})
        self.addAsyncCleanup(app.close)
        return app

    async def browser(self, port: int, auth: object = None, **options: Any) -> Browser:
        browser = await Browser.open(port, auth, **options)
        self.addAsyncCleanup(browser.close)
        return browser

    async def user(self, app: App, name: str, **options: Any) -> Browser:
        """Connects a user, and waits for the registration even if the cluster is slow."""
        browser = await self.browser(app.port, {"user": name, **options})
        await self.becomes(lambda: self.service.user(name), True, lambda user: user.online)
        return browser

    async def warm_up(self, app: App) -> None:
        """Waits for the session. A server that is still starting may register a socket too late to
        displace another one."""
        await self.user(app, unique("user"))
