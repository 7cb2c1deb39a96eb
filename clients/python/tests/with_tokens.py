"""Tests in a cluster with client tokens: the guide for Python, and clients that publish."""

import asyncio
import json
import os
import re
import secrets
import signal
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import httpx
from channels_kit import ChannelsTest, Socket
from kit import PATIENCE, PATIENT, ClusterTest, Recorder, eventually, unique
from socketio_kit import ManagerTest
from websockets.asyncio.client import ClientConnection, connect

from switchboard_service import AsyncService, TokenSigner

SECRET = secrets.token_hex(32)

folder = tempfile.TemporaryDirectory()

gateway: dict[str, str] = {}
"""Addresses `api` and `clients` of the only gateway."""


def setUpModule() -> None:
    unittest.addModuleCleanup(folder.cleanup)
    Path(folder.name, "secret").write_text(SECRET + "\n")
    flags = "dev --ports=auto --directories=1 --gateways=1 --lease=60s --client-token-hmac-secret-file=secret"
    command = [os.environ["SWITCHBOARD_PROGRAM"], *flags.split()]
    cluster = subprocess.Popen(
        command, cwd=folder.name, env={"TMPDIR": folder.name}, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
    )
    unittest.addModuleCleanup(cluster.communicate)
    unittest.addModuleCleanup(cluster.terminate)
    gateway.update(json.loads(next(line for line in cluster.stdout or () if line.startswith(b"{")))["gateways"][0])


async def frame(client: ClientConnection, kind: str) -> Any:
    found = json.loads(await asyncio.wait_for(client.recv(), PATIENCE))
    assert found["type"] == kind, found
    return found


class TokenTest(ClusterTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.api = f"http://{gateway['api']}"
        self.service = AsyncService(self.api, deadline=PATIENCE, attempt=PATIENCE)
        self.addAsyncCleanup(self.service.close)

    async def client(self, token: str) -> ClientConnection:
        client = await connect(f"ws://{gateway['clients']}/ws", open_timeout=PATIENCE)
        self.addCleanup(client.transport.abort)
        await frame(client, "hello")
        await client.send(json.dumps({"type": "connect", "token": token}))
        await frame(client, "welcome")
        return client

    async def publish(self, topic: str) -> None:
        """Publishes to a topic as a client, and then pushes `genuine` to it as a service."""
        await self.becomes(lambda: self.service.topic(topic), 1, lambda found: len(found.gateways))
        client = await self.client(TokenSigner(secret=SECRET).connection("mallory", publish=["*"]))
        await client.send(json.dumps({"type": "publish", "id": 1, "topic": topic, "event": "news", "data": "forged"}))
        await frame(client, "ok")
        await self.service.push_to_topic(topic, "genuine", event="news", **PATIENT)


class OwnServer(TokenTest):
    async def test_a_socket_without_the_method_published_gets_no_published_message(self) -> None:
        client = Recorder()
        room = unique("room")
        await self.connect(self.registry(self.api), client, room)
        await self.publish(room)
        await eventually(lambda: "genuine" in client.data)
        self.assertEqual(client.data, ["genuine"])


class SocketIo(TokenTest, ManagerTest):
    async def test_a_published_message_is_dropped_and_reported(self) -> None:
        app = self.app(self.api)
        room = unique("t:room")
        browser = await self.browser(app.port)
        await app.enter(browser, room)
        await self.publish(room)
        await browser.gets("news", "genuine")
        await eventually(lambda: any("clients publish" in str(error) for error in app.errors))
        self.assertEqual(browser.events, [["news", "genuine"]])


class Channels(TokenTest, ChannelsTest):
    async def test_a_published_message_is_dropped_and_reported(self) -> None:
        group = unique("group")
        consumer = await Socket(self.layer(self.api), None, ("switchboard.push",)).connect(group)
        await self.publish(group)
        await eventually(lambda: consumer.events and self.lost("forbidden"))
        self.assertEqual([event["data"] for event in consumer.events], ["genuine"])


class Guide(TokenTest):
    def start(self) -> int:
        """Starts the code of the guide with its command, and returns the port."""
        page = Path(os.environ["MANUAL"], "guides/python.md").read_text()
        Path(folder.name, "app.py").write_text("\n".join(re.findall(r"^```python\n(.*?)^```", page, re.M | re.S)))
        (arguments,) = re.findall(r"^uvicorn (.*)", page, re.M)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            # A worker of uvicorn that starts slowly would count as hung.
            settings = {"FD": listener.fileno(), "LOG_LEVEL": "warning", "TIMEOUT_WORKER_HEALTHCHECK": 600}
            environment = os.environ | {f"UVICORN_{name}": str(value) for name, value in settings.items()}
            server = subprocess.Popen(
                [Path(os.environ["EXAMPLE"], ".venv/bin/uvicorn"), *arguments.split()],
                cwd=folder.name,
                env=environment | {"SWITCHBOARD_APIS": self.api},
                pass_fds=[listener.fileno()],
                process_group=0,
            )
            self.addCleanup(server.wait)
            self.addCleanup(os.killpg, server.pid, signal.SIGKILL)
            return int(listener.getsockname()[1])

    async def test_a_page_connects_gets_a_model_and_is_logged_out(self) -> None:
        url = f"http://127.0.0.1:{self.start()}"
        async with httpx.AsyncClient(base_url=url, timeout=PATIENCE, trust_env=False) as page:
            self.assertEqual((await page.get("/switchboard-token")).status_code, 401)
            page.cookies.set("user", "7")
            self.assertEqual((await page.post("/orders", json={"total": "1"})).json(), {"outcome": "offline"})
            client = await self.client((await page.get("/switchboard-token")).text)
            self.assertEqual((await page.post("/orders", json={"total": "9.90"})).status_code, 200)
            push = await frame(client, "push")
            self.assertEqual([push["event"], push["data"]["total"]], ["order.created", "9.90"])
            await page.post("/logout")
            self.assertEqual((await frame(client, "goodbye"))["code"], 4001)
