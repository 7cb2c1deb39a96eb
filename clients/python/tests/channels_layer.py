"""Channel layer: its limits, cancellations, loops, and what remains of ended consumers.

clients/conformance/frameworks compares its ordinary use with channels_redis.
"""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from asgiref.sync import async_to_sync
from channels.exceptions import ChannelFull
from channels_kit import ChannelsTest, Socket, note
from kit import PATIENCE, eventually, unique

from switchboard_service import SwitchboardError
from switchboard_service.channels import SwitchboardChannelLayer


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

    async def test_a_full_channel_refuses_its_own_process_and_reports_others(self) -> None:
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
        await eventually(lambda: self.lost("channel_full") == 2)
        self.assertEqual(await self.take(layer, channel, 2), [1, 2])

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
            sent = asyncio.create_task(self.layer(api).group_send(group, note(0)))
            layer = self.layer(api)
            member = await Socket(layer, unique("user")).connect(group)
            await layer.group_send(group, note(1))
            await eventually(lambda: member.events == [note(1)])
            with self.assertRaises(SwitchboardError):
                await asyncio.wait_for(sent, PATIENCE)
            await layer.close()
        self.assertEqual(self.lost("unavailable"), 2)

    async def test_close_sends_what_is_queued_and_the_next_use_starts_anew(self) -> None:
        layer = self.layer()
        leaving = self.layer()
        group = unique("group")
        await self.add(layer, group, channel := await layer.new_channel())
        for number in range(2):
            await Socket(leaving).connect()
            await leaving.group_send(group, note(number))
            await leaving.close()
        self.assertEqual(await self.take(layer, channel, 2), [0, 1])


class NamedChannels(ChannelsTest):
    async def test_workers_share_the_jobs_and_outlive_each_other(self) -> None:
        sender = self.layer()
        workers = [self.layer(), self.layer()]
        name = unique("jobs")
        done: list[list[int]] = [[], []]

        async def work(index: int) -> None:
            while True:
                done[index].append((await workers[index].receive(name))["n"])

        await sender.send(name, note(0))
        self.assertEqual(self.logged(f"no worker reads the channel {name}"), 1)
        tasks = [asyncio.create_task(work(index)) for index in range(2)]
        await self.becomes(lambda: self.service.topic(f"$channels/{name}"), 2, of=lambda topic: len(topic.gateways))
        await asyncio.gather(*(sender.send(name, note(number)) for number in range(1, 5)))
        await asyncio.gather(*(sender.send(name, note(number)) for number in range(5, 300)))
        await eventually(lambda: sorted(done[0] + done[1]) == list(range(300)))
        self.assertGreater(min(map(len, done)), 100)

        tasks[0].cancel()
        await workers[0].close()
        for number in range(300, 304):
            await sender.send(name, note(number))
        await eventually(lambda: done[1][-4:] == [300, 301, 302, 303])
        tasks[1].cancel()
        await self.has_no_server(f"$channels/{name}")

    async def test_jobs_without_a_worker_are_reported_at_the_end(self) -> None:
        layer = self.layer()
        await layer.send(unique("jobs"), note(1))
        await layer.close()
        self.assertEqual(self.lost("unavailable"), 1)

    async def test_a_named_channel_joins_no_group(self) -> None:
        with self.assertRaisesRegex(ValueError, "belongs to no process"):
            await self.layer().group_add("group", "jobs")
