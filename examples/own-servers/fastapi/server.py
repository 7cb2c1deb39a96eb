"""Chat rooms in FastAPI. Every push finds its user or room, whichever worker has the socket."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass

from fastapi import FastAPI, WebSocket, WebSocketDisconnect
from switchboard_service import Message, Registry, SwitchboardError

APIS = os.environ.get("SWITCHBOARD_APIS", "http://127.0.0.1:8101,http://127.0.0.1:8102")

registry = Registry(APIS, key=os.environ.get("SWITCHBOARD_KEY"))


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    yield
    await registry.close()


app = FastAPI(lifespan=lifespan)


@dataclass
class Client:
    """Socket of one user, with the methods that the registry calls."""

    socket: WebSocket

    async def push(self, message: Message) -> bool:
        data = message.get("data")
        with suppress(WebSocketDisconnect, RuntimeError):
            if isinstance(data, bytes):
                await self.socket.send_bytes(data)
            else:
                await self.socket.send_json(message)
            return True
        return False

    async def close(self, code: int, reason: str) -> None:
        with suppress(WebSocketDisconnect, RuntimeError):
            await self.socket.close(code, reason)

    async def missed(self) -> None:
        """The client then loads its state again."""
        await self.push({"event": "missed"})


@app.websocket("/ws")
async def chat(socket: WebSocket, user: str, room: str = "lobby") -> None:
    # Check a token or a cookie here, and take the user from it.
    await socket.accept()
    client = Client(socket)
    try:
        await serve(client, user, f"room:{room}")
    except ValueError:
        await client.close(1008, "invalid user or room")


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
