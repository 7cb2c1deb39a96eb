"""Application whose consumers perform the operations of their clients, under Uvicorn or Daphne."""

import asyncio
import json
import os
import time
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from asgiref.sync import async_to_sync
from channels.generic.websocket import AsyncJsonWebsocketConsumer, JsonWebsocketConsumer
from operations import configure, perform, shown

from switchboard_service.channels import SwitchboardMiddleware

Json = dict[str, Any]

running: set[str] = set()
"""Names of the clients whose consumers have not ended."""


def options_of(scope: Any) -> Json:
    options: Json = json.loads(parse_qs(scope["query_string"].decode())["options"][0])
    return options


class Consumer(AsyncJsonWebsocketConsumer):  # type: ignore[misc]
    """Consumer that knows nothing of Switchboard."""

    worker: asyncio.Task[None] | None = None

    async def connect(self) -> None:
        for group in options_of(self.scope).get("groups", []):
            await self.channel_layer.group_add(group, self.channel_name)
        await self.accept()
        await self.send_json({"welcome": self.channel_name})

    async def disconnect(self, code: int) -> None:
        if self.worker:
            self.worker.cancel()
            await asyncio.wait([self.worker])

    async def receive_json(self, content: Json) -> None:
        result = None
        match content["step"]:
            case ["crash"]:
                raise RuntimeError("the script has asked for a crash")
            case ["block", path]:
                block(Path(path))
            case ["work", channel]:
                self.worker = asyncio.create_task(self.work(channel))
            case step:
                result = await perform(*step)
        await self.send_json({"re": content["id"], "result": result})

    async def work(self, channel: str) -> None:
        while True:
            await self.test_value(await self.channel_layer.receive(channel))

    async def test_value(self, event: Json) -> None:
        await self.send_json({"message": shown(event["value"])})

    async def test_text(self, event: Json) -> None:
        await self.send_json({"text": event["text"]})

    async def test_barrier(self, event: Json) -> None:
        await self.send_json({"barrier": event["name"]})


class AwareConsumer(Consumer):
    async def switchboard_push(self, event: Json) -> None:
        await self.send_json({"message": [event["event"], event["topic"], shown(event["data"])]})

    async def switchboard_call(self, event: Json) -> None:
        event["reply"]([os.environ["SERVER_NAME"], event["event"], event["data"]])

    async def switchboard_missed(self, event: Json) -> None:
        await self.send_json({"missed": True})


class BlockingConsumer(JsonWebsocketConsumer):  # type: ignore[misc]
    def connect(self) -> None:
        for group in options_of(self.scope).get("groups", []):
            async_to_sync(self.channel_layer.group_add)(group, self.channel_name)
        self.accept()
        self.send_json({"welcome": self.channel_name})

    def receive_json(self, content: Json) -> None:
        self.send_json({"re": content["id"], "result": async_to_sync(perform)(*content["step"])})

    def test_value(self, event: Json) -> None:
        self.send_json({"message": shown(event["value"])})

    def test_barrier(self, event: Json) -> None:
        self.send_json({"barrier": event["name"]})


def block(path: Path) -> None:
    path.touch()
    while path.exists():
        time.sleep(0.02)


async def consume(scope: Any, receive: Any, send: Any) -> None:
    options = options_of(scope)
    kinds: Json = {"plain": Consumer, "aware": AwareConsumer, "blocking": BlockingConsumer}
    running.add(options["name"])
    try:
        await kinds[options.get("kind", "plain")].as_asgi()(scope, receive, send)
    finally:
        running.discard(options["name"])


sockets = SwitchboardMiddleware(consume, user=lambda scope: options_of(scope).get("user"))


async def application(scope: Any, receive: Any, send: Any) -> None:
    if scope["type"] == "websocket":
        await sockets(scope, receive, send)
    else:
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": json.dumps(list(running)).encode()})


def main() -> None:
    configure()
    host, port = os.environ["LISTEN"].split(":")
    if os.environ.get("SERVER") == "daphne":
        from daphne.server import Server

        endpoints = [f"tcp:port={port}:interface={host}"]
        Server(application, endpoints, ping_interval=3600, ping_timeout=3600, websocket_handshake_timeout=3600).run()
    else:
        import uvicorn

        uvicorn.run(application, host=host, port=int(port), lifespan="off", log_level="warning", ws_ping_interval=None)


main()
