"""Objects that the application drops without a close."""

import asyncio
import gc
import threading
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch

import socketio
from flask_socketio import SocketIO
from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, effort, eventually, unique
from relaying import Peer, held

from switchboard_service import AsyncService, Message, Registry, Service
from switchboard_service._relay import LoopThread, RelaySettings, Sender
from switchboard_service.channels import SwitchboardChannelLayer
from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager


def resources() -> set[object]:
    """Open sockets of this process, and the threads of the library."""
    found: set[object] = {thread for thread in threading.enumerate() if thread.name == "switchboard"}
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            if (name := str(descriptor.readlink())).startswith("socket:"):
                found.add(name)
    return found


class Dropping(ClusterTest):
    async def released(self, before: set[object]) -> None:
        def is_released() -> bool:
            gc.collect()
            return resources() <= before

        await eventually(is_released)

    async def ended(self, session: str | None) -> None:
        await self.becomes(lambda: self.service.push_to_session(str(session), 1), "offline", lambda one: one.outcome)

    async def test_a_manager_for_each_task_needs_no_garbage_collection(self) -> None:
        # With this key, no manager of another test shares the connections.
        key = unique("unused")

        def task() -> None:
            manager = SwitchboardManager(
                APIS, key=key, write_only=True, channel=unique("tasks"), on_error=lambda _: None
            )
            SocketIO(message_queue=None, client_manager=manager, async_mode="threading").emit("done")

        before = resources()
        gc.disable()
        self.addCleanup(gc.enable)
        for _ in range(effort(50, 1000)):
            await asyncio.to_thread(task)

        # A thread, the two sockets of its loop, and a connection to each gateway.
        await eventually(lambda: len(resources() - before) <= 5)
        await self.released(before)

    async def test_a_layer_releases_its_session_and_its_thread(self) -> None:
        async def task() -> None:
            layer = SwitchboardChannelLayer(APIS, lease=60)
            await layer.group_add(unique("group"), await layer.new_channel())

        before = resources()
        await task()
        await self.released(before)

    async def test_managers_of_servers_release_their_sessions(self) -> None:
        async def task() -> list[str]:
            options: dict[str, Any] = {"channel": unique("tasks"), "lease": 60, "targeted": ["t:*"]}
            blocking = socketio.Server(async_mode="threading", client_manager=SwitchboardManager(APIS, **options))
            in_loop = socketio.AsyncServer(async_mode="asgi", client_manager=AsyncSwitchboardManager(APIS, **options))
            await asyncio.to_thread(blocking.manager.ready)
            await in_loop.manager.ready()
            return [server.manager.status().session for server in (blocking, in_loop)]

        before = resources()
        sessions = await task()
        await self.released(before)

        for session in sessions:
            await self.ended(session)

    async def test_queued_messages_are_sent_first(self) -> None:
        base = unique("$test")
        receiver = Peer(base, APIS)
        self.addAsyncCleanup(receiver.relay.close)
        await held(receiver.relay, base)
        wire = await self.relay()
        self.enterContext(patch("switchboard_service._relay.outbox.FLUSH", PATIENCE))

        wire.hold()
        thread = LoopThread(lambda: Sender(RelaySettings(base, wire.url, deadline=PATIENCE)))
        thread.get().send(b"first", [base])
        await eventually(lambda: wire.connections)
        thread.get().send(b"second", [base])
        del thread

        wire.resume()
        await eventually(lambda: receiver.messages == [b"first", b"second"])

    async def test_services_and_watches_close_their_connections(self) -> None:
        client = Recorder()
        options: dict[str, Any] = {"user": client.user, "after": (await self.service.user(client.user)).revision}
        registry = self.registry()
        await self.connect(registry, client)
        await registry.close()
        before = resources()

        def use_blocking() -> None:
            service = Service(APIS, deadline=PATIENCE)
            service.call(client.user, "event")
            next(iter(service.watch(**options)))
            service.user(client.user)

        async def use_async() -> None:
            service = AsyncService(APIS, deadline=PATIENCE)
            await service.call(client.user, "event")
            await anext(aiter(await service.watch(**options)))
            await service.user(client.user)

        await asyncio.to_thread(use_blocking)
        await use_async()
        await self.released(before)

    async def test_a_finalizer_of_the_application_can_use_its_service(self) -> None:
        found = []

        class Owner:
            def __init__(self, service: Service) -> None:
                self.service = service
                self.cycle = self

            def __del__(self) -> None:
                with self.service:
                    found.append(self.service.user(unique("absent")).online)

        Owner(Service(APIS, deadline=PATIENCE))
        gc.collect()
        await eventually(lambda: found == [False])

    async def test_a_registry_ends_its_session_unless_a_socket_or_a_handler_needs_it(self) -> None:
        client = Recorder()
        inbox: list[Message] = []
        registries = [Registry(APIS, lease=60, on_message=one) for one in (None, None, inbox.append)]
        await asyncio.wait_for(asyncio.gather(*(registry.ready() for registry in registries)), PATIENCE)
        await self.connect(registries[1], client)
        unused, serving, listening = (str(registry.session) for registry in registries)

        registries.clear()
        gc.collect()
        await self.ended(unused)
        await self.service.push_to_user(client.user, 1, **PATIENT)
        await self.service.push_to_session(listening, 2, **PATIENT)
        await eventually(lambda: client.data and inbox)

        await self.service.disconnect(client.user, timeout=30)
        await self.ended(serving)
