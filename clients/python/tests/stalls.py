"""Clients that do not read, behind both adapters."""

import asyncio
import json
import os
import signal
import socket
import sys
from typing import Any
from unittest import mock

from channels_kit import ChannelsTest, Socket, note
from kit import PATIENCE, PATIENT, ClusterTest, eventually, unique
from socketio_kit import Browser, ManagerTest
from websockets.asyncio.client import ClientConnection, connect

from switchboard_service._socketio import backlog

FILL = "x" * 1_000_000

BEYOND_SOCKET = 20
"""Number of those messages that exceeds the buffers of a socket."""

BEYOND_LIMIT = 56
"""Number that exceeds them together with the limit of a client."""


class StallTest(ClusterTest):
    async def flood(self, count: int, **receiver: str) -> None:
        item: Any = {"data": FILL, "ack": "none", **receiver}
        for _ in range(count):
            await self.service.push_batch([item])

    async def assert_is_full(self, **receiver: str) -> None:
        item: Any = {"data": 1, "timeout": 0.3, **receiver}
        (result,) = await self.service.push_batch([item])
        self.assertNotEqual(result.outcome, "delivered")

    async def is_online(self, user: str, expected: bool) -> None:
        await self.becomes(lambda: self.service.user(user), expected, lambda found: found.online)

    async def serve(self, server: str, application: str, **variables: str) -> int:
        """Starts Uvicorn or Daphne without pings, and returns its port."""
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        options = {
            "uvicorn": ["--log-level", "error", "--ws-ping-interval", "3600"],
            "daphne": ["--verbosity", "0", "--ping-interval", "3600", "--websocket_connect_timeout", "3600"],
        }
        command = sys.executable, "-m", server, *options[server], "--fd", str(listener.fileno()), application
        process = await asyncio.create_subprocess_exec(
            *command, env=os.environ | variables, pass_fds=[listener.fileno()]
        )

        self.addAsyncCleanup(process.wait)
        self.addCleanup(process.send_signal, signal.SIGKILL)
        return int(listener.getsockname()[1])

    def stall(self, connection: ClientConnection) -> None:
        connection.transport.pause_reading()
        self.addCleanup(connection.transport.abort)


class AsyncSocketIo(StallTest, ManagerTest):
    async def test_a_push_counts_as_written_only_when_the_client_has_room_for_it(self) -> None:
        name = unique("user")
        browser = await self.user(self.app(), name)
        self.stall(browser._connection)

        await self.flood(BEYOND_SOCKET, user=name)
        await self.assert_is_full(user=name)

        browser._connection.transport.resume_reading()
        self.assertEqual((await self.service.push_to_user(name, b"\0", **PATIENT)).outcome, "delivered")
        await browser.gets("message", b"\0")

    async def test_a_client_that_falls_behind_its_pushes_loses_its_connection(self) -> None:
        app = self.app()
        name = unique("user")
        browser = await self.user(app, name)
        self.stall(browser._connection)

        await self.flood(BEYOND_LIMIT, user=name)
        await self.is_online(name, False)
        await eventually(lambda: all(one.closed for one in app.sio.eio.sockets.values()))
        await eventually(lambda: app.manager.status().queued_writes == 0)

    async def test_a_client_that_falls_behind_the_emits_loses_its_connection(self) -> None:
        app = self.app(user=None, targeted=[])
        browser = await self.browser(app.port)
        self.stall(browser._connection)
        (connection,) = app.sio.eio.sockets.values()

        async def is_disconnected() -> bool:
            # The queue is filled again after each batch that the writer still takes.
            for _ in range(BEYOND_LIMIT - connection.queue.qsize()):
                await app.emit("fill", FILL, to=browser.sid, ignore_queue=True)
            return ("disconnect", browser.sid) in app.handled

        await eventually(is_disconnected)
        await eventually(lambda: any(error.code == "slow" for error in app.errors))

    async def test_a_client_that_reads_gets_a_burst_of_emits_beyond_the_limit(self) -> None:
        # On a busy machine, this client would be too slow.
        self.enterContext(mock.patch.object(backlog, "STALL", 3600))
        app = self.app()
        browser = await self.browser(app.port)

        for _ in range(BEYOND_LIMIT):
            await app.emit("fill", FILL, to=browser.sid, ignore_queue=True)
        await eventually(lambda: len(browser.events) == BEYOND_LIMIT)


class BlockingSocketIo(AsyncSocketIo):
    is_async = False


class SocketIoUnderDaphne(StallTest):
    async def test_a_client_that_does_not_read_gets_no_confirmation_and_goes_offline(self) -> None:
        name = unique("user")
        browser = await Browser.open(await self.serve("daphne", "stalls_site:socket_io"), {"user": name})
        await self.is_online(name, True)
        self.stall(browser._connection)

        await self.flood(BEYOND_SOCKET, user=name)
        await self.assert_is_full(user=name)
        await self.flood(BEYOND_LIMIT - BEYOND_SOCKET, user=name)
        await self.is_online(name, False)


class ChannelsUnderUvicorn(StallTest, ChannelsTest):
    """The consumer is that of the manual."""

    server = "uvicorn"

    async def test_clients_that_do_not_read_get_no_confirmation_and_a_limited_backlog(self) -> None:
        port = await self.serve(self.server, "stalls_site:channels")
        group = unique("group")
        user = unique("user")
        guest = await self.open(port, group)
        member = await self.open(port, f"{unique('group')}?{user}")
        await self.becomes(lambda: self.service.topic(group), 1, lambda topic: topic.connections)
        await self.is_online(user, True)

        await self.check(guest, topic=group)
        await self.check(member, user=user)

    async def check(self, client: ClientConnection, **receiver: str) -> None:
        self.stall(client)
        await self.flood(BEYOND_SOCKET, **receiver)
        await self.assert_is_full(**receiver)
        await self.flood(BEYOND_LIMIT - BEYOND_SOCKET, **receiver)
        await self.assert_is_full(**receiver)

        # The client learns of the dropped messages, and then gets further ones.
        client.transport.resume_reading()
        await self.read_until(client, "reload")
        later: Any = {"data": 1, "event": "later", **receiver}
        await self.service.push_batch([later])
        await self.read_until(client, "later")

    async def read_until(self, client: ClientConnection, event: str) -> None:
        async with asyncio.timeout(PATIENCE):
            while json.loads(await client.recv())["event"] != event:
                pass

    async def open(self, port: int, path: str) -> ClientConnection:
        options: Any = {"open_timeout": PATIENCE, "ping_interval": None, "compression": None, "max_queue": None}
        return await connect(f"ws://127.0.0.1:{port}/{path}", **options)


class ChannelsUnderDaphne(ChannelsUnderUvicorn):
    server = "daphne"


class Groups(ChannelsTest):
    async def test_the_channel_of_a_stuck_consumer_has_a_limit_in_bytes(self) -> None:
        layer = self.layer()
        group = unique("group")
        stuck = await Socket(layer, handles=("switchboard.missed",)).connect(group)
        stuck.gate.clear()

        for _ in range(BEYOND_LIMIT - BEYOND_SOCKET):
            await layer.send(stuck.channel, note(FILL))

        async def is_full() -> bool:
            await layer.group_send(group, note(1))
            return self.lost("channel_full") > 0

        await eventually(is_full)
        stuck.gate.set()
        await eventually(lambda: "switchboard.missed" in stuck.types)
