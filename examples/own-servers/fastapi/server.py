"""Chat rooms in FastAPI. Every push finds its user or room, whichever worker has the socket."""

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field

import uvicorn
from fastapi import FastAPI, WebSocket, WebSocketDisconnect
from switchboard_service import Message, Registry, SwitchboardError

APIS = os.environ.get("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102")
PING = int(os.environ.get("PING_MS", "20000")) / 1000
WRITE = int(os.environ.get("WRITE_MS", "10000")) / 1000

registry = Registry(APIS, key=os.environ.get("SWITCHBOARD_KEY"))


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    registry.start()
    yield
    # At SIGTERM, uvicorn has closed all sockets with 1012 by now.
    await registry.close()


app = FastAPI(lifespan=lifespan)


@dataclass
class Client:
    """Socket of one user, with the methods that the registry calls."""

    socket: WebSocket
    stuck: asyncio.Event = field(default_factory=asyncio.Event)
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def push(self, message: Message) -> bool:
        data = message.get("data")
        if isinstance(data, bytes):
            return await self.write(lambda: self.socket.send_bytes(data))
        return await self.write(lambda: self.socket.send_json(message))

    async def close(self, code: int, reason: str) -> None:
        await self.write(lambda: self.socket.close(code, reason))

    async def missed(self) -> None:
        """The client then loads its state again."""
        await self.push({"event": "missed"})

    async def write(self, send: Callable[[], Awaitable[None]]) -> bool:
        try:
            # At the first room in the socket, uvicorn would let all waiting writes pass.
            async with asyncio.timeout(WRITE), self.turn:
                await send()
        except TimeoutError:
            self.stuck.set()
            return False
        except (WebSocketDisconnect, RuntimeError):
            return False
        return True


@app.websocket("/ws")
async def chat(socket: WebSocket, user: str, room: str = "lobby") -> None:
    # Check a token or a cookie here, and take the user from it.
    await socket.accept()
    client = Client(socket)
    if registry.draining.is_set():
        await client.close(1012, "draining")
        return

    try:
        await race(serve(client, user, f"room:{room}"), client.stuck.wait(), registry.draining.wait())
    except ValueError:
        await client.close(1008, "invalid user or room")

    if registry.draining.is_set():
        await client.close(1012, "draining")


async def serve(client: Client, user: str, topic: str) -> None:
    registration = registry.register(user, client)
    try:
        if await registry.join(registration, topic):
            await client.push({"event": "welcome", "data": {"worker": os.getpid()}})
            async for text in client.socket.iter_text():
                if not await registry.may_serve(registration):
                    break
                with suppress(SwitchboardError):  # The registry logs a refused push.
                    await registry.push_to_topic(topic, {"from": user, "text": text}, event="chat")
    finally:
        registry.unregister(registration)


async def race(*jobs: Awaitable[object]) -> None:
    """Waits for the first job, and cancels the others."""
    tasks = [asyncio.ensure_future(job) for job in jobs]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.gather(*done)
    finally:
        for task in tasks:
            task.cancel()


if __name__ == "__main__":
    uvicorn.run(
        "server:app",
        host=os.environ.get("HOST", "127.0.0.1"),
        port=int(os.environ.get("PORT", "8000")),
        workers=int(os.environ.get("WORKERS", "4")),
        ws_ping_interval=PING,
        ws_ping_timeout=PING,
        # Otherwise one stuck socket would keep the session from ending.
        timeout_graceful_shutdown=5,
    )
