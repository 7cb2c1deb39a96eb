"""Channel layer: its limits, cancellations, loops, and what remains of ended consumers.

clients/conformance/frameworks compares its ordinary use with channels_redis.
"""

import asyncio
import importlib
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull
from channels_kit import ChannelsTest, Socket, note
from kit import PATIENCE, eventually, unique

from switchboard_service import SwitchboardError
from switchboard_service.channels import SwitchboardChannelLayer, _compatibility, _inbox


class Queues(ChannelsTest):
    async def test_a_cancelled_receive_loses_nothing(self) -> None:
        layer = self.layer()
        channel = await layer.new_channel()
        taken = []
        for number in range(300):
            reader = asyncio.create_task(layer.receive(channel))
            await asyncio.sleep(0)
            sender = asyncio.create_task(layer.send(channel, note(number)))
            for _ in range(number % 4):
                await asyncio.sleep(0)
            reader.cancel()
            await asyncio.wait([reader, sender])
            taken += await self.take(layer, channel) if reader.cancelled() else [reader.result()["n"]]
        self.assertEqual(taken, list(range(300)))

    async def test_a_full_channel_refuses_its_own_process_and_takes_the_sends_of_others(self) -> None:
        layer = self.layer(capacity=2)
        other = self.layer()
        group = unique("group")
        channel = await layer.new_channel()
        await self.add(layer, group, channel)
        await other.send(channel, note(1))
        await other.group_send(group, note(2))
        await eventually(lambda: len(layer._thread.get().inboxes.all()[0].entries) == 2)
        with self.assertRaises(ChannelFull):
            await layer.send(channel, note(3))
        await other.send(channel, note(4))
        await layer.group_send(group, note(5))
        await eventually(lambda: self.lost("channel_full") == 1)
        self.assertEqual(await self.take(layer, channel, 3), [1, 2, 4])

    async def test_a_consumer_in_a_long_handler_keeps_more_than_the_capacity(self) -> None:
        self.enterContext(mock.patch.object(_inbox, "READ_WITHIN", 0))
        layer = self.layer(capacity=2)
        group = unique("group")
        busy = await Socket(layer).connect(group)

        busy.gate.clear()
        for number in range(50):
            await layer.group_send(group, note(number))
        busy.gate.set()
        await eventually(lambda: busy.events == [note(number) for number in range(50)])

    async def test_a_burst_beyond_the_capacity_reaches_a_reader(self) -> None:
        layer = self.layer()
        other = self.layer()
        group = unique("group")
        channel = await layer.new_channel()
        await self.add(layer, group, channel)
        await Socket(other).connect()
        taken = asyncio.create_task(self.take(layer, channel, 20_000))
        for number in range(20_000):
            await other.group_send(group, note(number))
        self.assertEqual(await taken, list(range(20_000)))

    async def test_a_consumer_learns_where_its_full_channel_has_a_gap(self) -> None:
        layer = self.layer(capacity=1)
        group = unique("group")
        slow = await Socket(layer, handles=("switchboard.missed",)).connect(group)
        slow.gate.clear()
        for number in range(1100):
            await layer.group_send(group, note(number))
        slow.gate.set()
        await eventually(lambda: "switchboard.missed" in slow.types)
        *before, _ = slow.events
        self.assertEqual(before, [note(number) for number in range(len(before))])
        await eventually(lambda: self.lost("channel_full") == 1100 - len(before))

    async def test_unread_messages_and_channels_expire(self) -> None:
        layer = self.layer(expiry=0.05, group_expiry=0.05)
        group = unique("group")
        member = await Socket(layer).connect(lasting := unique("group"))
        channel = await layer.new_channel()
        await layer.send(channel, note(1))
        await layer.group_add(group, channel)
        await self.has_no_server(group)
        await eventually(lambda: self.lost("expired") == 1)
        self.assertEqual([inbox.name for inbox in layer._thread.get().inboxes.all()], [member.channel])
        await self.becomes(lambda: self.service.topic(lasting), 1, of=lambda topic: topic.connections)

    async def test_ended_consumers_leave_nothing(self) -> None:
        layer = self.layer()
        other = self.layer()
        group = unique("group")
        users = [unique("user") if number % 2 else None for number in range(300)]
        sockets = await asyncio.gather(*(Socket(layer, user).connect(group) for user in users))
        for one in sockets[:150]:
            await one.say("crash")
        ends = [one.link.future for one in sockets[:150]] + [one.leave() for one in sockets[150:]]
        errors = await asyncio.gather(*ends, return_exceptions=True)
        self.assertEqual(sum(isinstance(error, LookupError) for error in errors), 150)
        for sender in (layer, other):
            await sender.send(sockets[0].channel, note(1))
            await sender.group_add(group, sockets[1].channel)
        await self.has_no_server(group)
        exchange = layer._thread.get()
        self.assertEqual((exchange.inboxes.all(), exchange.inboxes._groups, exchange._registrations), ([], {}, {}))

    async def test_a_subclass_has_its_own_format(self) -> None:
        class Reversed(SwitchboardChannelLayer):
            def serialize(self, message: dict[str, Any]) -> bytes:
                return super().serialize(message)[::-1]

            def deserialize(self, payload: bytes) -> dict[str, Any]:
                return {"n": payload}

        layer = Reversed(self.layer()._settings.apis, lease=60)
        self.addAsyncCleanup(layer.close)
        await layer.send(channel := await layer.new_channel(), {"a": 1})
        self.assertEqual(await self.take(layer, channel), [b"\x01a\xa1\x81"])


class Senders(ChannelsTest):
    async def test_threads_with_short_loops_send_without_a_session(self) -> None:
        layer = self.layer()
        sender = self.layer()
        group = unique("group")
        channel = await asyncio.to_thread(async_to_sync(layer.new_channel, force_new_loop=True))
        await self.add(layer, group, channel)

        def send(thread: int) -> None:
            for number in range(20):
                async_to_sync(sender.group_send)(group, note([thread, number]))

        with ThreadPoolExecutor(4) as pool:
            await asyncio.gather(*(asyncio.wrap_future(pool.submit(send, thread)) for thread in range(4)))
        taken = await self.take(layer, channel, 80)
        self.assertEqual(sorted(taken, key=lambda one: one[0]), [[a, b] for a in range(4) for b in range(20)])
        self.assertIsNone(sender._thread.get().relay)

    async def test_without_a_cluster_a_server_goes_on_and_a_sender_raises(self) -> None:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            api = f"http://127.0.0.1:{closed.getsockname()[1]}"
            group = unique("group")
            sent = asyncio.create_task(self.layer(api, deadline=1).group_send(group, note(0)))
            layer = self.layer(api)
            member = await Socket(layer, unique("user")).connect(group)
            await layer.group_send(group, note(1))
            await eventually(lambda: member.events == [note(1)])
            with self.assertRaises(SwitchboardError):
                await asyncio.wait_for(sent, PATIENCE)
            await layer.close()
        self.assertEqual(self.lost("unavailable"), 2)

    async def test_close_sends_what_is_queued_and_the_next_use_starts_anew(self) -> None:
        self.enterContext(mock.patch("switchboard_service._relay.outbox.FLUSH", PATIENCE))
        layer = self.layer()
        leaving = self.layer()
        group = unique("group")
        await self.add(layer, group, channel := await layer.new_channel())
        for number in range(2):
            await Socket(leaving).connect()
            await leaving.group_send(group, note(number))
            await leaving.close()
        self.assertEqual(await self.take(layer, channel, 2), [0, 1])


class Health(ChannelsTest):
    async def test_the_status_and_the_events_follow_the_cluster(self) -> None:
        wire = await self.relay()
        events = list[str]()
        layer = self.layer(
            wire.url,
            on_cluster_lost=lambda _: events.append("lost"),
            on_cluster_regained=lambda: events.append("regained"),
        )
        self.assertEqual(layer.status().state, "connecting")
        await layer.ready()
        await Socket(layer).connect()
        await eventually(lambda: layer.status().healthy)

        wire.hold()
        wire.cut()
        await layer.group_send(unique("group"), note(1))
        self.assertEqual(layer.status().queued_messages, 1)
        await eventually(lambda: events[-1:] == ["lost"] and layer.status().state == "disconnected")

        wire.resume()
        await eventually(lambda: events[-1] == "regained" and layer.status().healthy)
        await layer.close()
        self.assertEqual(layer.status().state, "closed")

    def test_an_old_framework_is_refused_in_words(self) -> None:
        with mock.patch("channels.__version__", "3.0.5"):
            self.assertRaisesRegex(ImportError, "channels 4.0 or newer", importlib.reload, _compatibility)

    def test_a_setting_of_redis_is_refused_with_its_replacement(self) -> None:
        self.assertRaisesRegex(TypeError, "`prefix`.*its own `app`", self.layer, prefix="site")
        self.assertRaisesRegex(TypeError, "`capasity`", self.layer, capasity=1)
