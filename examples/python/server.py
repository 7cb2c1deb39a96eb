"""WebSocket server whose users Switchboard finds, whichever server they are connected to."""

import asyncio
import json
import os
import signal
import socket

from aiohttp import WSCloseCode, web
from switchboard_service import Registry

NAME = os.environ.get("NAME", "chat-1")
HOST = os.environ.get("HOST", "127.0.0.1")
PORT = int(os.environ.get("PORT", "8000"))
LEASE_MS = int(os.environ.get("LEASE_MS", "10000"))
PING_MS = int(os.environ.get("PING_MS", "30000"))
WRITE_MS = int(os.environ.get("WRITE_MS", "10000"))
APIS = os.environ.get("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102")
KEY = os.environ.get("SWITCHBOARD_KEY")

USER_BYTES_MAX = 255
"""Longest user ID that Switchboard accepts."""

DRAIN = 2.0
"""Time over which a stopping server sends its clients away, so that they reconnect in turn."""


class Client:
    """Socket of one user, with the methods that the registry calls."""

    def __init__(self, websocket: web.WebSocketResponse, transport: asyncio.Transport | None) -> None:
        self.websocket = websocket
        self.transport = transport
        self.turn = asyncio.Lock()

    async def push(self, message: object) -> bool:
        deadline = asyncio.get_running_loop().call_later(WRITE_MS / 1000, self.drop)
        try:
            # Of concurrent writes to a full socket, aiohttp would hold up only some.
            async with self.turn:
                await self.websocket.send_json(message)
        except ConnectionError:
            return False
        finally:
            deadline.cancel()
        return self.transport is not None

    def drop(self) -> None:
        """Ends the connection of a client that has stopped reading, and with it all writes."""
        if self.transport:
            self.transport.abort()
        self.transport = None

    async def close(self, code: int, reason: str) -> None:
        await self.websocket.close(code=code, message=reason.encode())

    async def missed(self) -> None:
        """The client then loads its state again."""
        await self.push({"from": NAME, "missed": True})


class Server:
    """Clients of this server."""

    def __init__(self, registry: Registry) -> None:
        self.registry = registry
        self.clients: set[Client] = set()
        self.stopping = False

    async def chat(self, request: web.Request) -> web.StreamResponse:
        """Serves one client."""
        if self.stopping or self.registry.draining.is_set():
            raise web.HTTPServiceUnavailable

        # Check a token or a cookie here, and take the user from it.
        user = request.query.get("user", "")
        if not 1 <= len(user.encode(errors="replace")) <= USER_BYTES_MAX:
            raise web.HTTPBadRequest(text="user: missing or too long")

        # A client that does not answer a ping is gone.
        websocket = web.WebSocketResponse(heartbeat=PING_MS / 1000)
        await websocket.prepare(request)

        client = Client(websocket, request.transport)
        registration = self.registry.register(user, client, policy="newest_wins")
        self.clients.add(client)
        try:
            # This waits for the registration, so every push after the welcome finds the user.
            if await self.registry.may_serve(registration):
                await client.push({"from": NAME, "welcome": user})
            async for message in websocket:
                if await self.registry.may_serve(registration):
                    await client.push({"from": NAME, "echo": message.data})
        finally:
            self.clients.discard(client)
            self.registry.unregister(registration)
        return websocket

    async def send_away(self) -> None:
        """Closes all sockets, a few at a time. Their clients connect to other servers."""
        clients = list(self.clients)
        closing = set()
        for index, client in enumerate(clients):
            closing.add(asyncio.create_task(client.close(WSCloseCode.SERVICE_RESTART, "restart")))
            if index % (len(clients) // 100 + 1) == 0:
                await asyncio.sleep(DRAIN / 100)

        if closing:
            await asyncio.wait(closing, timeout=DRAIN)

    async def send_away_when_drained(self) -> None:
        """Sends the clients away whenever an operator drains this server."""
        while True:
            await self.registry.draining.wait()
            await self.send_away()
            await asyncio.sleep(1)


async def main() -> None:
    """Serves until SIGTERM or Ctrl-C."""
    listener = socket.create_server((HOST, PORT), backlog=1024)
    base = f"{HOST}:{listener.getsockname()[1]}"
    registry = Registry(APIS, key=KEY, gateway=NAME, lease=LEASE_MS / 1000)
    registry.start()
    server = Server(registry)

    application = web.Application()
    application.add_routes([web.get("/ws", server.chat)])
    runner = web.AppRunner(application, shutdown_timeout=DRAIN)
    await runner.setup()
    await web.SockSite(runner, listener).start()
    print(json.dumps({"url": f"ws://{base}/ws"}), flush=True)

    drained = asyncio.create_task(server.send_away_when_drained())
    stopped = asyncio.Event()
    for number in signal.SIGTERM, signal.SIGINT:
        asyncio.get_running_loop().add_signal_handler(number, stopped.set)
    await stopped.wait()

    server.stopping = True
    drained.cancel()
    await server.send_away()
    await registry.close()
    await runner.cleanup()


if __name__ == "__main__":
    asyncio.run(main())
