"""Late broadcasts in the adapters: nobody gets a message from before its subscription."""

import asyncio
import json
import threading
import unittest
from typing import Any
from unittest import mock

from channels_kit import ChannelsTest, Socket, note
from kit import APIS, PATIENCE, ClusterTest, Relay, eventually, unique
from socketio_kit import App, Browser, ManagerTest

from switchboard_service import _stream
from switchboard_service._cutoffs import RemoteClock
from switchboard_service.channels import SwitchboardChannelLayer

CUTOFF_WAIT = 1.2
"""Seconds after which a cutoff is past, with the errors of two conversions of clocks."""


async def pass_cutoff() -> None:
    await asyncio.sleep(CUTOFF_WAIT)


async def patient_wire(test: ClusterTest) -> Relay:
    """Relay whose stream stays in use while its bytes are held back."""
    test.enterContext(mock.patch.object(_stream, "SILENT_HEARTBEATS", 3600))
    return await test.relay()


async def push_once(test: ClusterTest, topic: str, text: str) -> None:
    """Push of a service without the repetitions of the library, which would get new cutoffs."""
    body = json.dumps({"event": text, "data": text, "timeout_ms": 100})
    await test.post(f"/v1/topics/{topic}/push", body.encode())


class RemoteClockTest(unittest.TestCase):
    def test_a_reading_that_has_waited_in_a_buffer_changes_nothing(self) -> None:
        clock = RemoteClock()
        self.assertIsNone(clock.local(5000))

        clock.observe(5000, 1)
        clock.observe(7000, 9)
        self.assertEqual(clock.local(7000), 3.5)

        clock.observe(14_000, 10)
        self.assertEqual([clock.local(13_000), clock.local(14_000)], [9, 10])

    def test_a_slow_clock_of_the_carrier_makes_no_frame_look_late(self) -> None:
        clock = RemoteClock()
        clock.observe(0, 0)
        for now in range(3600):
            self.assertGreaterEqual(clock.local(now * 800) or 0, now - 1e-9)
            clock.observe(now * 800, now)


class AsyncEmitsTest(ManagerTest):
    async def sender(self, apis: Any = APIS) -> App:
        app = self.app(apis)
        await app.run(app.manager.ready)
        await eventually(lambda: app.manager._current().agreement.routes.patterns)
        return app

    async def member(self, app: App, *rooms: str) -> Browser:
        browser = await self.browser(app.port)
        for room in rooms:
            await app.enter(browser, room)
        return browser

    async def events(self, sender: App, *browsers: Browser) -> list[list[str]]:
        """Names of the events of each browser, up to a last one that all get."""
        await sender.emit("end")
        await asyncio.gather(*(browser.gets("end") for browser in browsers))
        return [[event[0] for event in browser.events[:-1]] for browser in browsers]

    async def test_an_emit_that_has_waited_on_the_way_to_its_receiver_skips_newcomers(self) -> None:
        wire = await patient_wire(self)
        holder = self.app(wire.url)
        targeted = unique("t:room")
        early = await self.member(holder, "hall", targeted)
        returning = await self.member(holder, "hall", targeted)
        idle = await self.member(holder)
        sender = await self.sender()

        wire.downward.clear()
        await sender.emit("namespace")
        await sender.emit("room", to="hall")
        await sender.emit("targeted", to=targeted)
        await sender.emit("binary", b"\xff", to="hall")
        await sender.emit("list", to=["hall", idle.sid])
        await sender.emit("skipping", to="hall", skip_sid=early.sid)
        await pass_cutoff()

        for room in "hall", targeted:
            await holder.run(holder.sio.leave_room, returning.sid, room)
            for browser in early, returning, idle:
                await holder.enter(browser, room)
        new = await self.member(holder, "hall", targeted)
        wire.resume()

        self.assertEqual(
            await self.events(sender, early, returning, idle, new),
            [["namespace", "room", "targeted", "binary", "list"], ["namespace"], ["namespace", "list"], []],
        )
        self.assertNotIn(new.sid, holder.missed)

    async def test_an_emit_that_its_sender_repeats_on_another_stream_skips_newcomers(self) -> None:
        wire = await patient_wire(self)
        holder = self.app()
        early = await self.member(holder, "hall")
        sender = await self.sender(wire.url)

        wire.upward.clear()
        await sender.emit("old", to="hall")
        await pass_cutoff()
        new = await self.member(holder, "hall")
        await sender.emit("new", to="hall")

        wire.cut()
        # The bytes of the broken stream stay where they are.
        wire.upward = asyncio.Event()
        wire.resume()
        self.assertEqual(await self.events(sender, early, new), [["old", "new"], ["new"]])

    async def test_an_old_emit_does_not_share_the_time_of_a_new_one(self) -> None:
        wire = await patient_wire(self)
        holder = self.app()
        room = unique("t:room")
        early = await self.member(holder, room)
        sender = await self.sender(wire.url)
        own = await self.member(sender)

        # Emits to a room wait in the outbox while their server joins that room.
        wire.upward.clear()
        entering = asyncio.create_task(sender.enter(own, room))
        await eventually(lambda: sender.manager._current().relay._session.is_joining(room))
        await sender.emit("old", to=room)
        await pass_cutoff()
        new = await self.member(holder, room)
        await sender.emit("new", to=room)

        wire.resume()
        await entering
        self.assertEqual(await self.events(sender, early, new), [["old", "new"], ["new"]])

    async def test_a_late_emit_reaches_the_socket_of_a_late_join_that_precedes_it(self) -> None:
        wire = await patient_wire(self)
        holder = self.app(wire.url)
        browser = await self.member(holder)
        sender = await self.sender()

        wire.downward.clear()
        entering = asyncio.create_task(sender.enter(browser, "hall"))
        await eventually(lambda: sender.manager._current().relay.queued_messages or entering.done())
        await sender.emit("welcome", to="hall")
        await pass_cutoff()

        wire.resume()
        await entering
        self.assertEqual(await self.events(sender, browser), [["welcome"]])

    async def test_the_time_in_the_inbox_makes_an_emit_late_but_no_join(self) -> None:
        holder = self.app()
        name = unique("user")
        room = unique("t:room")
        subscribed = await self.user(holder, name)
        entered = await self.member(holder)
        sender = await self.sender()

        release = threading.Event()
        self.addCleanup(release.set)
        state = holder.manager._current()
        block = (lambda: asyncio.to_thread(release.wait)) if self.is_async else release.wait
        state.relay.soon(lambda: state.inbox.put(block))

        await self.becomes(lambda: self.service.subscribe(name, [room]), 1, lambda done: done.connections)
        await sender.enter(entered, "hall")
        await sender.emit("news", to=["hall", room])
        await pass_cutoff()
        new = await self.member(holder, "hall")

        release.set()
        self.assertEqual(await self.events(sender, subscribed, entered, new), [["news"], ["news"], []])

    async def test_a_late_push_of_a_service_skips_newcomers(self) -> None:
        wire = await patient_wire(self)
        holder = self.app(wire.url)
        room = unique("t:room")
        early = await self.user(holder, unique("user"))
        await holder.enter(early, room)
        sender = await self.sender()

        wire.downward.clear()
        await push_once(self, room, "old")
        await pass_cutoff()
        new = await self.member(holder, room)

        wire.resume()
        await early.gets("old", "old")
        self.assertEqual(await self.events(sender, early, new), [["old"], []])


class BlockingEmitsTest(AsyncEmitsTest):
    is_async = False


class GroupsTest(ChannelsTest):
    async def member(self, layer: SwitchboardChannelLayer, *groups: str) -> Socket:
        return await Socket(layer, handles=("switchboard.push",)).connect(*groups)

    async def sender(self, apis: Any = APIS) -> SwitchboardChannelLayer:
        """Layer of a server, whose sends wait for no receiver."""
        layer = self.layer(apis)
        await self.member(layer)
        return layer

    async def notes(self, sender: SwitchboardChannelLayer, group: str, *sockets: Socket) -> list[list[Any]]:
        """Contents of the events of each socket, up to a last one that all get."""
        await sender.group_send(group, note("end"))
        await eventually(lambda: all(note("end") in socket.events for socket in sockets))
        return [[event.get("n") or event["data"] for event in socket.events[:-1]] for socket in sockets]

    async def test_messages_that_have_waited_on_the_way_to_their_receiver_skip_newcomers(self) -> None:
        wire = await patient_wire(self)
        holder = self.layer(wire.url)
        group = unique("group")
        early = await self.member(holder, group)
        returning = await self.member(holder, group)
        sender = await self.sender()

        wire.downward.clear()
        await push_once(self, group, "push")
        await sender.group_send(group, note("send"))
        await pass_cutoff()

        await holder.group_discard(group, returning.channel)
        for socket in returning, early:
            await holder.group_add(group, socket.channel)
        new = await self.member(holder, group)

        wire.resume()
        await eventually(lambda: len(early.events) == 2)
        of_early, *of_others = await self.notes(sender, group, early, returning, new)
        self.assertEqual((sorted(of_early), of_others), (["push", "send"], [[], []]))

    async def test_a_message_that_has_waited_at_its_sender_skips_newcomers(self) -> None:
        wire = await patient_wire(self)
        holder = self.layer()
        group = unique("group")
        early = await self.member(holder, group)
        sender = await self.sender(wire.url)

        wire.upward.clear()
        await sender.group_send(group, note("old"))
        await pass_cutoff()
        new = await self.member(holder, group)
        await sender.group_send(group, note("new"))

        wire.resume()
        self.assertEqual(await self.notes(sender, group, early, new), [["old", "new"], ["new"]])

    async def test_a_late_message_reaches_the_channel_of_a_late_addition_that_precedes_it(self) -> None:
        wire = await patient_wire(self)
        holder = self.layer(wire.url)
        group = unique("group")
        socket = await self.member(holder)
        sender = await self.sender()

        wire.downward.clear()
        adding = asyncio.create_task(sender.group_add(group, socket.channel))
        await eventually(lambda: sender.status().queued_messages or adding.done())
        await sender.group_send(group, note("welcome"))
        await pass_cutoff()

        wire.resume()
        await asyncio.wait_for(adding, PATIENCE)
        self.assertEqual(await self.notes(sender, group, socket), [["welcome"]])
