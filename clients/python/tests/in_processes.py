"""Registry across forks and event loops, and the example for FastAPI with its four workers."""

import asyncio
import json
import multiprocessing
import os
import re
import signal
import socket
import subprocess
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, confirmed, eventually, unique
from websockets.asyncio.client import ClientConnection, connect

from switchboard_service import Registration, Registry, Service

FORK = multiprocessing.get_context("fork")


async def hold(registry: Registry, client: Recorder) -> Registration:
    registration = registry.register(client.user, client)
    assert await asyncio.wait_for(registry.registered(registration), PATIENCE)
    return registration


class Starts(unittest.TestCase):
    def setUp(self) -> None:
        self.registry = Registry(APIS, lease=60)
        self.service = Service(APIS, deadline=PATIENCE)
        self.addCleanup(self.service.close)

    def gateways(self, client: Recorder) -> list[str]:
        return [connection.gateway for connection in self.service.user(client.user).connections]

    def fork(self, work: Callable[[], object]) -> Any:
        child = FORK.Process(target=work)
        child.start()
        self.addCleanup(child.kill)
        return child

    def test_a_child_starts_anew_and_leaves_the_session_of_its_parent_alone(self) -> None:
        registry = self.registry
        ann = Recorder()
        bob = Recorder()

        async def in_child() -> None:
            assert registry.session is None and not await registry.may_serve(inherited)
            await hold(registry, bob)
            registry.unregister(inherited)
            assert registry.session != session and f"-{os.getpid()}-" in self.gateways(bob)[0]
            assert (await registry.push_to_user(bob.user, 1, **PATIENT)).outcome == "delivered"
            await registry.close()

        with asyncio.Runner() as runner:
            inherited = runner.run(hold(registry, ann))
            session = registry.session
            child = self.fork(lambda: asyncio.run(in_child()))
            runner.run(asyncio.to_thread(child.join, PATIENCE))
            self.assertEqual(child.exitcode, 0)
            self.assertEqual(runner.run(registry.push_to_user(ann.user, 2, **PATIENT)).outcome, "delivered")
            self.assertEqual((ann.data, ann.misses, registry.session), ([2], 0, session))
            runner.run(registry.close())

    def test_a_child_does_not_keep_a_dead_parent_online(self) -> None:
        ann = Recorder()
        waiting, release = os.pipe()

        async def fork_and_die() -> None:
            await hold(self.registry, ann)
            if os.fork() == 0:
                os.close(release)
                os.read(waiting, 1)
            os._exit(0)

        try:
            parent = self.fork(lambda: asyncio.run(fork_and_die()))
            asyncio.run(eventually(lambda: parent.exitcode == 0))
            # Without the end of the stream, the session would last for its lease of 60 s.
            asyncio.run(asyncio.wait_for(eventually(lambda: not self.gateways(ann)), 40))
        finally:
            os.close(release)
            os.close(waiting)

    def test_each_loop_in_turn_starts_it_anew(self) -> None:
        async def session() -> str | None:
            await self.registry.push_to_user(unique("absent"), 1, **PATIENT)
            return self.registry.session

        with self.assertRaisesRegex(RuntimeError, "running event loop"):
            self.registry.register("ann", Recorder())
        with asyncio.Runner() as idle:
            sessions = [idle.run(session()), *(asyncio.run(session()) for _ in range(3))]
        self.assertEqual(len(set(sessions) - {None}), 4)

    def test_other_threads_can_use_it(self) -> None:
        registry = self.registry
        ann = Recorder()
        room = unique("room")

        async def in_thread() -> None:
            registration = await hold(registry, ann)
            assert await registry.join(registration, room)
            await confirmed(registry)
            await registry.push_to_topic(room, 1, **PATIENT)
            registry.leave(registration, room)
            await registry.push_to_topic(room, 2, **PATIENT)
            await registry.close()

        with asyncio.Runner() as runner:
            runner.run(asyncio.wait_for(registry.ready(), PATIENCE))
            runner.run(asyncio.to_thread(asyncio.run, in_thread()))
            runner.run(eventually(lambda: not self.gateways(ann)))
        self.assertEqual(ann.data, [1])


class Example(ClusterTest):
    def start(self) -> int:
        """Starts the example with the command of its README, and returns its port."""
        folder = Path(os.environ["EXAMPLE"])
        (command,) = re.findall(r"^\.venv/bin/uvicorn .*", (folder / "README.md").read_text(), re.MULTILINE)

        # Otherwise each of the four workers would compile FastAPI.
        imports = "import server, uvicorn.protocols.websockets.auto"
        subprocess.run([".venv/bin/python", "-c", imports], cwd=folder, check=True)

        with socket.create_server(("127.0.0.1", 0)) as listener:
            # A worker of uvicorn that starts slowly would count as hung.
            settings = {"FD": listener.fileno(), "LOG_LEVEL": "warning", "TIMEOUT_WORKER_HEALTHCHECK": 600}
            environment = os.environ | {f"UVICORN_{name}": str(value) for name, value in settings.items()}
            server = subprocess.Popen(
                command.split(), cwd=folder, env=environment, pass_fds=[listener.fileno()], process_group=0
            )
            self.addCleanup(server.wait)
            self.addCleanup(os.killpg, server.pid, signal.SIGKILL)
            return int(listener.getsockname()[1])

    async def one_client_at_each_worker(self, port: int, room: str) -> dict[str, ClientConnection]:
        """Stops each worker that has a client, so that another one accepts the next."""
        clients = {}
        workers = []
        for _ in range(4):
            user = unique("user")
            url = f"ws://127.0.0.1:{port}/ws?user={user}&room={room}"
            clients[user] = await connect(url, open_timeout=4 * PATIENCE, ping_interval=None)
            self.addCleanup(clients[user].transport.abort)
            workers.append((await receive(clients[user]))["data"]["worker"])
            os.kill(workers[-1], signal.SIGSTOP)
        for worker in workers:
            os.kill(worker, signal.SIGCONT)
        self.assertEqual(len(set(workers)), 4)
        return clients

    async def test_the_user_of_each_worker_gets_all_pushes_and_all_of_the_room(self) -> None:
        port = self.start()
        room = unique("room")
        # The first round can stop a worker for longer than its lease, while the others start.
        await self.one_client_at_each_worker(port, unique("room"))
        clients = await self.one_client_at_each_worker(port, room)
        await self.becomes(lambda: self.service.topic(f"room:{room}"), 4, lambda topic: topic.connections)
        await self.becomes(
            lambda: self.service.users(clients), {True}, lambda users: {one.online for one in users.values()}
        )
        for user, client in clients.items():
            for n in range(20):
                await self.service.push_to_user(user, n, **PATIENT)
                self.assertEqual(await receive(client), {"data": n})
        for user, client in clients.items():
            await client.send("hi")
            for member in clients.values():
                expected = {"event": "chat", "topic": f"room:{room}", "data": {"from": user, "text": "hi"}}
                self.assertEqual(await receive(member), expected)
        banned = unique("banned")
        await self.ban(banned)
        for query, code in {f"user={banned}": 4004, "user=": 1008, f"user=ann&room={'r' * 200}": 1008}.items():
            async with connect(f"ws://127.0.0.1:{port}/ws?{query}", open_timeout=PATIENCE) as refused:
                await asyncio.wait_for(refused.wait_closed(), PATIENCE)
                self.assertEqual(refused.close_code, code)


async def receive(client: ClientConnection) -> Any:
    """Next message other than a notice of missed pushes, which a busy machine can cause."""
    async with asyncio.timeout(PATIENCE):
        while (message := json.loads(await client.recv())).get("event") == "missed":
            pass
    return message
