"""Tests of python-socketio: the ends of sockets and of managers, odd rooms, and the status."""

import asyncio
import logging
import threading
import uuid
from typing import Any
from unittest import mock

import socketio
from kit import APIS, PATIENCE, eventually, unique
from socketio_kit import App, Browser, ManagerTest

from switchboard_service import _session
from switchboard_service._relay import outbox
from switchboard_service._socketio import peers
from switchboard_service.socketio import AsyncSwitchboardManager

# Engine.IO logs the failure of a handler.
logging.getLogger("engineio.server").setLevel(logging.CRITICAL)


class AsyncLifecycleTest(ManagerTest):
    async def is_offline(self, name: str) -> None:
        await self.becomes(lambda: self.service.user(name), False, lambda user: user.online)

    async def test_a_socket_keeps_its_user_without_any_room(self) -> None:
        app = self.app()
        name = unique("user")
        room = unique("t:room")
        browser = await self.user(app, name)
        for left in *app.sio.rooms(browser.sid), None:
            await app.run(app.sio.leave_room, browser.sid, left)
        await app.run(app.sio.close_room, None)

        await app.enter(browser, room)
        await self.app().emit("news", to=room)
        await browser.gets("news")

        await self.service.disconnect(name, timeout=30)
        await eventually(lambda: browser.is_disconnected and not app.manager.rooms)

    async def test_a_user_goes_offline_although_the_handler_of_another_namespace_fails(self) -> None:
        name = unique("user")
        app = self.app(user=lambda socket: name if socket.namespace == "/chat" else None)
        app.sio.on("disconnect", lambda *_: 1 / 0)
        browser = await self.browser(app.port)
        await browser.send("40/chat,")
        await self.becomes(lambda: self.service.user(name), True, lambda user: user.online)

        await browser.close()
        await self.is_offline(name)
        await eventually(lambda: not app.manager._current().peers)

    async def test_two_sockets_that_enter_a_room_together_hear_of_each_other(self) -> None:
        apps = [self.app(), self.app()]
        browsers = [await self.browser(app.port) for app in apps]
        await eventually(lambda: all(app.manager._current().agreement.routes.patterns for app in apps))

        async def greet(app: App, browser: Browser, room: str) -> None:
            app.manager.basic_enter_room(browser.sid, "/", room)
            await app.emit("peer", room, to=room, skip_sid=browser.sid)

        rooms = {unique("t:room") for _ in range(10)}
        for room in rooms:
            await asyncio.gather(greet(apps[0], browsers[0], room), greet(apps[1], browsers[1], room))
        await eventually(lambda: {room for one in browsers for _, room in one.events} == rooms)

    async def test_a_local_emit_does_not_wait_for_a_join(self) -> None:
        wire = await self.relay()
        app = self.app(wire.url)
        room = unique("t:room")
        browser = await self.user(app, unique("user"))

        wire.hold()
        entering = asyncio.create_task(app.enter(browser, room))
        await eventually(lambda: room in app.sio.rooms(browser.sid))
        await app.emit("local", to=room)
        self.assertIsNone(app.manager._current().peers[browser.sid].gate._held)
        await browser.gets("local")

        wire.resume()
        await entering

    async def test_a_packet_overtakes_a_slow_join_and_only_its_socket_is_told(self) -> None:
        self.enterContext(mock.patch.object(_session, "OUTAGE", 3600))
        self.enterContext(mock.patch.object(peers, "JOIN_WAIT", 0.01))
        wire = await self.relay()
        app = self.app(wire.url)
        room = unique("t:room")
        idle = await self.user(app, unique("user"))
        browser = await self.user(app, unique("user"))

        wire.hold()
        for member in idle, browser:
            app.manager.basic_enter_room(member.sid, "/", room)
        await app.emit("local", to=browser.sid)
        await browser.gets("local")
        self.assertEqual(app.missed, [])

        wire.resume()
        await eventually(lambda: browser.sid in app.missed)
        self.assertNotIn(idle.sid, app.missed)

    async def test_no_packet_waits_for_a_join_while_the_cluster_is_lost(self) -> None:
        self.enterContext(mock.patch.object(_session, "OUTAGE", 3600))
        wire = await self.relay()
        app = self.app(wire.url)
        browser = await self.user(app, unique("user"))

        wire.close()
        await eventually(lambda: app.manager.status().state == "disconnected")
        app.manager.basic_enter_room(browser.sid, "/", unique("t:room"))
        await app.emit("local", to=browser.sid)
        await browser.gets("local")

    async def test_a_packet_behind_a_join_precedes_the_close_of_its_connection(self) -> None:
        self.enterContext(mock.patch.object(_session, "OUTAGE", 3600))
        wire = await self.relay()
        app = self.app(wire.url)
        browser = await self.user(app, unique("user"))

        wire.hold()
        app.manager.basic_enter_room(browser.sid, "/", unique("t:room"))
        await app.emit("bye", to=browser.sid)
        connection = app.sio.eio.sockets[app.manager.eio_sid_from_sid(browser.sid, "/")]
        await app.run(connection.close, wait=False)
        wire.resume()
        await browser.gets("bye")

    async def test_the_first_socket_of_a_namespace_does_not_wait_for_the_cluster(self) -> None:
        self.enterContext(mock.patch.object(_session, "OUTAGE", 3600))
        wire = await self.relay()
        app = self.app(wire.url, user=None)
        connected = threading.Event()
        app.sio.on("connect", lambda *_: connected.set(), namespace="/chat")
        browser = await self.browser(app.port)
        await eventually(lambda: not app.manager.status().pending_changes)

        wire.hold()
        await browser.send("40/chat,")
        await eventually(connected.is_set)
        wire.resume()

    async def test_a_socket_enters_the_room_of_a_socket_of_another_server(self) -> None:
        of_host = self.app()
        of_guest = self.app()
        host = await self.user(of_host, unique("user"))
        guest = await self.user(of_guest, unique("user"))
        await of_guest.enter(guest, str(host.sid))
        # On a machine that stands still, `enter_room` can return before the notice has arrived.
        await eventually(lambda: of_host.manager._current().peers[host.sid].shares_room)

        await of_host.emit("start", to=host.sid)
        await asyncio.gather(host.gets("start"), guest.gets("start"))

    async def test_a_room_can_be_a_uuid(self) -> None:
        app = self.app()
        room: Any = uuid.uuid4()
        browser = await self.user(app, unique("user"))
        await app.enter(browser, room)

        sender = self.app()
        await sender.emit("one", to=room)
        await sender.emit("list", to=[room, "other"])
        await asyncio.gather(browser.gets("one"), browser.gets("list"))

    async def test_a_question_and_an_emit_outlast_the_close_of_their_manager(self) -> None:
        ending = self.app()
        other = self.app()
        browser = await self.user(other, unique("user"))
        is_asked = threading.Event()

        async def answer_late(*_: object) -> list[object]:
            is_asked.set()
            await eventually(lambda: not ending.manager._current())
            # A `close` that waits for no answer ends the session meanwhile.
            await asyncio.sleep(0.5)
            return [[browser.sid, None]]

        other.manager._current()._questions.answerers["members"] = answer_late
        question = asyncio.create_task(ending.run(ending.manager.members, timeout=PATIENCE))
        await eventually(is_asked.is_set)
        await ending.run(ending.manager.close)
        self.assertEqual([member.sid for member in await question], [browser.sid])

        await ending.emit("left")
        await browser.gets("left")

    async def test_the_status_and_the_events_follow_the_cluster(self) -> None:
        wire = await self.relay()
        events = list[str]()
        app = self.app(
            wire.url,
            on_cluster_lost=lambda _: events.append("lost"),
            on_cluster_regained=lambda: events.append("regained"),
        )
        status = app.manager.status
        self.assertEqual(status().state, "connecting")
        await self.warm_up(app)
        await eventually(lambda: status().healthy and status().registrations == 1)

        wire.hold()
        wire.cut()
        await eventually(lambda: events[-1:] == ["lost"] and status().state == "disconnected")

        wire.resume()
        await eventually(lambda: events[-1] == "regained" and status().healthy)
        await app.run(app.manager.close)
        self.assertEqual(status().state, "closed")


class LoopEndTest(ManagerTest):
    async def test_the_last_emits_outlast_an_event_loop_that_ends_without_close(self) -> None:
        self.enterContext(mock.patch.object(outbox, "FLUSH", PATIENCE))
        browser = await self.user(self.app(), unique("user"))
        manager = AsyncSwitchboardManager(APIS, channel=self.channel, lease=60, deadline=PATIENCE)
        server = socketio.AsyncServer(async_mode="asgi", client_manager=manager)

        async def serve() -> None:
            await manager.ready()
            await eventually(lambda: manager.status().healthy)
            await server.emit("state", "x" * (5 << 20))
            await server.emit("left")

        await asyncio.to_thread(asyncio.run, serve())
        await browser.gets("left")
        self.assertEqual([event[0] for event in browser.events], ["state", "left"])


class BlockingLifecycleTest(AsyncLifecycleTest):
    is_async = False
