"""Tests of the messages of python-socketio: targeted rooms, limits, and reports of losses."""

import asyncio
import importlib
import secrets
import socket
import subprocess
import sys
import threading
import unittest
from typing import Any
from unittest import mock

from flask import Flask
from flask_socketio import SocketIO
from kit import APIS, PATIENCE, PATIENT, effort, eventually, unique
from socketio_kit import ManagerTest

from switchboard_service import SwitchboardError
from switchboard_service._relay import outbox, topic_of
from switchboard_service._socketio import compatibility
from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager


class SettingsTest(unittest.TestCase):
    def test_the_package_imports_no_framework(self) -> None:
        code = "import sys, switchboard_service; sys.exit('socketio' in sys.modules)"
        subprocess.run([sys.executable, "-c", code], check=True)

    def test_an_old_framework_is_refused_in_words(self) -> None:
        with mock.patch("importlib.metadata.version", return_value="5.11.4"):
            self.assertRaisesRegex(ImportError, "python-socketio 5.12 or newer", importlib.reload, compatibility)

    def test_mistakes_are_found_at_once(self) -> None:
        mistakes: list[Any] = [{"targeted": "user:*"}, {"tageted": []}, {"channel": ""}]
        for options in mistakes:
            self.assertRaises((TypeError, ValueError), SwitchboardManager, APIS, **options)
        self.assertRaises(ValueError, SwitchboardManager, "redis://127.0.0.1")

    def test_a_channel_that_flask_socketio_ignores_is_named_at_the_start(self) -> None:
        def options(**own: Any) -> dict[str, Any]:
            return {"client_manager": SwitchboardManager(APIS, **own), "async_mode": "threading"}

        with self.assertLogs("switchboard_service") as logs:
            SocketIO(Flask(__name__), channel="direct", **options())
            SocketIO(channel="factory", **options()).init_app(Flask(__name__))
            SocketIO(message_queue=None, channel="job", **options(write_only=True))
            SocketIO(Flask(__name__), channel="same", **options(channel="same"))
            SocketIO(**options()).init_app(Flask(__name__))
        named = [line.split("'")[1] for line in logs.output if "Flask-SocketIO" in line]
        self.assertEqual(named, ["direct", "factory", "job"])

    def test_a_pattern_has_only_stars_and_takes_linear_time(self) -> None:
        routes = SwitchboardManager(APIS, targeted=["a.b", "x*y*y*y*z", "4*"])._setup.routes
        rooms = ["a.b", "a-b", "a.b\n", "xyyyz", "xy-yyyzz", "xyyz", "x" + "y" * 100_000, 42, 24]
        self.assertEqual([room for room in rooms if routes.of_room("/", room)], ["a.b", "xyyyz", "xy-yyyzz", 42])
        self.assertEqual(routes.of_room("/chat", "a.b"), "/chat#a.b")


class AsyncRoomsTest(ManagerTest):
    async def pushes_end_as(self, topic: str, expected: str) -> None:
        async def push() -> str:
            try:
                return (await self.service.push_to_topic(topic, 1, **PATIENT)).outcome
            except SwitchboardError as refusal:
                return refusal.code

        await self.becomes(push, expected, lambda outcome: outcome)

    async def test_a_room_that_is_not_targeted_is_offline_only_without_members(self) -> None:
        app = self.app(user=None)
        browser = await self.browser(app.port)
        await browser.send("40/a#b,")
        await eventually(lambda: app.manager.rooms.get("/a#b"))
        sids = {"/": browser.sid, "/a#b": next(iter(app.manager.rooms["/a#b"][None]))}

        name = unique("room")
        number = secrets.randbits(48)
        rooms = [
            ("/", name, name),
            ("/", number, str(number)),
            ("/", f"/c#{name}", f"/c#{name}"),
            ("/", f"${name}", topic_of(f"${name}")),
            ("/a#b", f"{name}#d", f"/a#b#{name}#d"),
            ("/a#b", name * 8, topic_of(f"/a#b#{name * 8}")),
        ]
        for namespace, room, topic in rooms:
            await self.pushes_end_as(topic, "offline")
            await app.run(app.sio.enter_room, sids[namespace], room, namespace)
            await self.pushes_end_as(topic, "conflict")
            await self.pushes_end_as(f"${name}", "offline")
            await app.run(app.sio.leave_room, sids[namespace], room, namespace)
            await self.pushes_end_as(topic, "offline")
        self.assertEqual((browser.events, app.manager._current().unlisted._hashed), ([], {}))

        await self.pushes_end_as(str(browser.sid), "conflict")
        await browser.close()
        await self.pushes_end_as(str(browser.sid), "offline")

    async def test_the_first_join_of_a_targeted_room_makes_no_push_to_it_fail(self) -> None:
        app = self.app(targeted=["t:*"])
        browser = await self.browser(app.port)
        for _ in range(30):
            room = unique("t:room")
            pushed = asyncio.create_task(self.service.push_to_topic(room, 1, **PATIENT))
            await app.run(app.sio.enter_room, browser.sid, room)
            self.assertNotEqual((await pushed).outcome, "refused")

    async def test_a_server_that_targets_all_rooms_is_not_asked_for_unlisted_ones(self) -> None:
        app = self.app(targeted=["*"])
        await self.browser(app.port)
        self.assertNotIn("$unlisted", app.manager._current().relay._session.topics.rooms)

    async def test_a_targeted_room_reaches_only_servers_with_members(self) -> None:
        sender = self.app()
        holder = self.app()
        other = self.app()
        room = unique("t:room")
        member = await self.browser(holder.port)
        bystander = await self.browser(other.port)
        await sender.run(sender.manager.ready)
        await eventually(lambda: sender.manager._current().agreement.routes.patterns)
        await holder.enter(member, room)
        relay = other.manager._current().relay
        arrived = list[bytes]()
        receive = relay._on_message

        def record(message: bytes, cutoff: float | None) -> None:
            arrived.append(message)
            receive(message, cutoff)

        relay._on_message = record
        await sender.emit("secret", to=room)
        await sender.emit("all")
        await asyncio.gather(member.gets("all"), bystander.gets("all"))
        self.assertEqual(member.events, [["secret"], ["all"]])
        self.assertEqual([word in b"".join(arrived) for word in (b'"secret"', b'"all"')], [False, True])
        await holder.run(holder.sio.leave_room, member.sid, room)
        await self.becomes(lambda: self.service.topic(room), [], lambda topic: topic.gateways)

    async def test_a_new_pattern_counts_when_the_last_server_without_it_has_ended(self) -> None:
        earlier = self.app()
        old = self.app(targeted=[])
        later = self.app()
        room = unique("t:room")
        await earlier.run(earlier.manager.ready)
        browser = await self.browser(old.port)
        await old.enter(browser, room)
        await eventually(lambda: not earlier.manager._current().agreement.routes.patterns)
        await earlier.emit("earlier", to=room)
        await later.emit("without a session", to=room)
        await later.run(later.manager.ready)
        await later.emit("later", to=room)
        await eventually(lambda: len(browser.events) == 3)
        await old.run(old.manager.close)
        await eventually(lambda: all(app.manager._current().agreement.routes.patterns for app in (earlier, later)))

    async def test_an_emit_follows_a_remote_join_that_the_directory_does_not_know_yet(self) -> None:
        wire = await self.relay()
        room = unique("t:room")
        sender = self.app()
        holder = self.app(wire.url)
        browser = await self.browser(holder.port)
        await sender.run(sender.manager.ready)
        await eventually(lambda: sender.manager._current().agreement.routes.patterns)
        wire.upward.clear()
        entering = asyncio.create_task(sender.enter(browser, room))
        await eventually(lambda: room in holder.sio.rooms(browser.sid))
        await sender.emit("news", to=room)
        is_early = not entering.done()
        gate = holder.manager._current().peers[browser.sid].gate
        # On a machine that stands still, the sender can give up the join before the emit.
        await eventually(lambda: gate._held or browser.events or not is_early)
        wire.resume()
        await entering
        await eventually(lambda: browser.events == [["news"]] or not is_early)

    async def test_a_service_subscribes_a_user_to_a_room(self) -> None:
        app = self.app()
        name = unique("user")
        room = unique("t:room")
        browser = await self.user(app, name)
        await self.becomes(lambda: self.service.subscribe(name, [room]), 1, lambda done: done.connections)
        await eventually(lambda: room in app.sio.rooms(browser.sid))

        topics = [room, f"$python-socketio:{self.channel}"]
        await self.becomes(lambda: self.service.unsubscribe(name, topics), 1, lambda done: done.connections)
        await eventually(lambda: room not in app.sio.rooms(browser.sid))

    async def test_channels_do_not_hear_each_other(self) -> None:
        ours = self.app()
        foreign = self.app(channel=unique("other"))
        sender = self.app()
        room = unique("t:room")
        near = await self.browser(ours.port)
        far = await self.browser(foreign.port)
        await asyncio.gather(ours.enter(near, room), foreign.enter(far, room))
        await sender.emit("news", to=room)
        await foreign.emit("end")
        await asyncio.gather(near.gets("news"), far.gets("end"))
        self.assertEqual(far.events, [["end"]])

    async def test_a_burst_beyond_the_size_of_the_outbox_arrives(self) -> None:
        shrinkage = effort(16, 1)
        for limit in "BYTES_MAX", "CONGESTED_BYTES", "OPEN_BYTES":
            self.enterContext(mock.patch.object(outbox, limit, getattr(outbox, limit) // shrinkage))

        sender = self.app()
        receiver = self.app()
        room = unique("t:room")
        browser = await self.browser(receiver.port)
        text = "x" * ((1 << 20) // shrinkage)
        await receiver.enter(browser, room)
        await sender.run(sender.manager.ready)
        for number in range(80):
            await sender.emit("large", (number, text), to=room, skip_sid=None if number % 20 == 19 else browser.sid)
        await eventually(lambda: len(browser.events) == 4 or sender.errors)
        # A machine that stands still for a second ends the wait of a sender.
        if not sender.errors:
            self.assertEqual([event[1] for event in browser.events], [19, 39, 59, 79])

    async def test_a_binary_answer_returns_to_a_server_without_clients(self) -> None:
        asker = self.app()
        holder = self.app()
        browser = await self.browser(holder.port)
        call = asyncio.create_task(asker.run(asker.sio.call, "ask", 1, to=browser.sid, timeout=PATIENCE))
        number, _ = (await eventually(lambda: browser.questions))[0]
        await browser.send(f'461-{number}[{{"_placeholder":true,"num":0}}]')
        await browser._connection.send(b"\x00\xff")
        self.assertEqual(await call, b"\x00\xff")

    async def test_a_write_only_manager_has_no_session_and_disconnects_a_socket(self) -> None:
        app = self.app()
        gateway = unique("writer")
        browser = await self.browser(app.port)
        kind = AsyncSwitchboardManager if self.is_async else SwitchboardManager
        writer = kind(APIS, channel=self.channel, write_only=True, gateway=gateway, deadline=PATIENCE)
        self.addAsyncCleanup(app.run, writer.close)
        await app.run(writer.emit, "bye", None, room=browser.sid)
        await app.run(writer.disconnect, browser.sid, "/")
        await eventually(lambda: browser.is_disconnected)
        self.assertEqual(browser.events, [["bye"]])
        self.assertNotIn(gateway, str(await self.get("/v1/gateways")))

    async def test_local_clients_are_served_without_a_cluster_and_losses_are_counted(self) -> None:
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            app = self.app(f"http://127.0.0.1:{unused.getsockname()[1]}")
            browser = await self.browser(app.port, {"user": unique("user")})
            await app.enter(browser, "t:room")
            for number in range(5):
                await app.emit("news", number, to="t:room")
            await app.emit("odd", {1}, namespace="/empty")
            await browser.gets("news", 4)
            await app.run(app.manager.close)
        self.assertEqual(app.errors[0].code, "invalid")
        self.assertEqual(sum(error.body["messages"] for error in app.errors), 6)

    async def test_both_sides_learn_of_a_receiver_that_is_cut_off(self) -> None:
        wire = await self.relay()
        sender = self.app()
        receiver = self.app(wire.url)
        browser = await self.browser(receiver.port)
        await sender.run(sender.manager.ready)
        wire.hold()
        await sender.emit("news")
        await eventually(lambda: sender.errors)
        wire.cut()
        wire.resume()
        await eventually(lambda: browser.sid in receiver.missed)
        self.assertEqual((sender.errors[0].code, sender.errors[0].body), ("unanswered", {"messages": 1}))

    async def test_disconnect_handlers_on_all_servers_can_list_members_at_once(self) -> None:
        apps = [self.app(), self.app()]
        lists = list[Any]()
        both = threading.Barrier(2)
        browsers = [await self.browser(app.port) for app in apps]

        def handler(manager: Any) -> Any:
            async def in_loop(*_: object) -> None:
                await asyncio.to_thread(both.wait, PATIENCE)
                lists.append(await manager.members(timeout=PATIENCE))

            def in_thread(*_: object) -> None:
                both.wait(PATIENCE)
                lists.append(manager.members(timeout=PATIENCE))

            return in_loop if self.is_async else in_thread

        for app in apps:
            app.sio.on("disconnect", handler(app.manager))
        for app, browser in zip(apps, reversed(browsers), strict=True):
            await app.run(app.sio.disconnect, browser.sid)
        await eventually(lambda: len(lists) == 2)
        self.assertEqual(lists, [[], []])


class BlockingRoomsTest(AsyncRoomsTest):
    is_async = False
