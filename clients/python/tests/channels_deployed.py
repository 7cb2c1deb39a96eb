"""Django Channels in real processes: workers behind one port, `runworker`, and forks."""

import asyncio
import contextlib
import json
import os
import signal
import socket
import sys
from typing import Any

from channels_kit import ChannelsTest, note
from kit import PATIENCE, eventually, unique
from websockets.asyncio.client import ClientConnection, connect


class Deployed(ChannelsTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.group = unique("group")

    async def python(self, *arguments: str, **options: Any) -> asyncio.subprocess.Process:
        variables = {**os.environ, "GROUP": self.group, "DJANGO_SETTINGS_MODULE": "channels_site"}
        process = await asyncio.create_subprocess_exec(
            sys.executable, *arguments, env=variables, start_new_session=True, **options
        )

        async def end() -> None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await process.wait()

        self.addAsyncCleanup(end)
        return process

    async def test_workers_behind_one_port_and_runworker(self) -> None:
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        options = "--workers", "2", "--timeout-worker-healthcheck", "600", "--log-level", "warning"
        shared = "--fd", str(listener.fileno())
        await self.python("-m", "uvicorn", "channels_site:application", *options, *shared, pass_fds=[listener.fileno()])
        await self.python("-m", "django", "runworker", self.group)
        clients: dict[int, ClientConnection] = {}

        async def has_both_workers() -> bool:
            url = f"ws://127.0.0.1:{listener.getsockname()[1]}"
            client = await connect(url, open_timeout=PATIENCE, ping_interval=None)
            self.addCleanup(client.transport.abort)
            if clients.setdefault(int(await client.recv()), client) is not client:
                await client.close()
            return len(clients) == 2

        await eventually(has_both_workers)
        await self.becomes(lambda: self.service.topic(self.group), 2, of=lambda topic: len(topic.gateways))
        (victim, first), (_, second) = clients.items()
        async with asyncio.timeout(PATIENCE):
            await self.layer().group_send(self.group, note("of a service"))
            await first.send(json.dumps("of a worker"))
            for client in (first, second):
                self.assertEqual([json.loads(await client.recv()) for _ in range(2)], ["of a service", "of a worker"])
        os.kill(victim, signal.SIGKILL)
        await self.becomes(lambda: self.service.members(self.group), 1, of=lambda found: len(found.members))

    async def test_the_message_of_a_disconnect_handler_outlasts_uvicorn(self) -> None:
        layer = self.layer()
        channel = await layer.new_channel()
        await self.add(layer, self.group, channel)

        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        options = "--log-level", "warning", "--fd", str(listener.fileno())
        server = await self.python("-m", "uvicorn", "channels_site:application", *options, pass_fds=[listener.fileno()])
        url = f"ws://127.0.0.1:{listener.getsockname()[1]}/farewell"
        client = await connect(url, open_timeout=PATIENCE, ping_interval=None)
        self.addCleanup(client.transport.abort)
        await self.becomes(lambda: self.service.topic(self.group), 2, of=lambda topic: len(topic.gateways))

        server.terminate()
        self.assertEqual(await self.take(layer, channel), ["left"])

    async def test_children_of_a_fork_have_their_own_channels(self) -> None:
        process = await self.python("-c", "import channels_site; channels_site.fork()", stdout=asyncio.subprocess.PIPE)
        output, _ = await asyncio.wait_for(process.communicate(), 2 * PATIENCE)
        self.assertEqual(output.decode().splitlines(), ["parent 0", "child 1", "parent 1", "child 2", "parent 2"])
        self.assertEqual(process.returncode, 0)
