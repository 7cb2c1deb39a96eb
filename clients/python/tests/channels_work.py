"""Named channels of the channel layer: their workers, the end of a process, and their groups."""

import asyncio
import socket
from unittest import mock

from channels_kit import ChannelsTest, Socket, note
from kit import PATIENCE, eventually, unique

from switchboard_service import SwitchboardError
from switchboard_service.channels import SwitchboardChannelLayer, _dispatch, _exchange, _inbox, _layer


class WorkTest(ChannelsTest):
    def setUp(self) -> None:
        # The layers of other tests must not get the jobs of an ending one.
        self.base = self.enterContext(mock.patch.object(_layer, "BASE", unique("$channels")))
        self.name = unique("jobs")
        self.done = list[int]()

        # On a busy machine, an ending layer would give up its jobs.
        self.enterContext(mock.patch.object(_dispatch, "OUTAGE", PATIENCE))
        self.enterContext(mock.patch.object(_exchange, "HAND_OVER", PATIENCE))

    def start_worker(self) -> SwitchboardChannelLayer:
        layer = self.layer()

        async def work() -> None:
            while True:
                self.done.append((await layer.receive(self.name))["n"])

        self.addCleanup(asyncio.create_task(work()).cancel)
        return layer

    async def has_readers(self, count: int, name: str) -> None:
        await self.becomes(lambda: self.service.topic(f"{self.base}/{name}"), count, lambda topic: len(topic.gateways))


class NamedChannels(WorkTest):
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
        await self.becomes(lambda: self.service.topic(f"{self.base}/{name}"), 2, of=lambda topic: len(topic.gateways))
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
        await self.has_no_server(f"{self.base}/{name}")

    async def test_jobs_without_a_worker_are_reported_at_the_end(self) -> None:
        layer = self.layer()
        await layer.send(unique("jobs"), note(1))
        await layer.close()
        self.assertEqual(self.lost("unavailable"), 1)

    async def test_a_reader_that_ends_amid_jobs_passes_its_backlog_on(self) -> None:
        self.enterContext(mock.patch.object(_inbox, "READ_WITHIN", 3600))
        sender = self.layer()
        ending = self.layer()
        first = asyncio.create_task(self.take(ending, self.name))
        self.start_worker()
        await self.has_readers(2, self.name)
        await asyncio.gather(*(sender.send(self.name, note(number)) for number in range(300)))
        self.done.extend(await first)

        sent = 300
        closing = asyncio.create_task(ending.close())
        while not closing.done():
            await sender.send(self.name, note(sent))
            sent += 1
        await eventually(lambda: sorted(self.done) == list(range(sent)))

    async def test_jobs_outlast_their_sender_in_a_server_until_a_worker_starts(self) -> None:
        await Socket(self.layer()).connect()
        await self.has_readers(1, "")
        sender = self.layer()
        for number in range(3):
            await sender.send(self.name, note(number))
        await sender.close()

        self.start_worker()
        await eventually(lambda: sorted(self.done) == [0, 1, 2])

    async def test_a_sender_raises_without_a_cluster(self) -> None:
        with socket.socket() as closed, self.assertRaises(SwitchboardError):
            closed.bind(("127.0.0.1", 0))
            await self.layer(f"http://127.0.0.1:{closed.getsockname()[1]}", deadline=0.1).send(self.name, note(1))

    async def test_a_lost_job_is_no_gap_for_the_consumers_of_its_reader(self) -> None:
        worker = self.start_worker()
        await self.has_readers(1, self.name)
        inboxes = worker._thread.get().inboxes

        async def tell_missed() -> int:
            with mock.patch.object(inboxes, "mark_gap") as mark_gap:
                worker._thread.get()._open()._runtime.deliveries.tell_missed({"topic": f"{self.base}/{self.name}"})
                await asyncio.sleep(0)
                return mark_gap.call_count

        self.assertEqual(await worker._run(tell_missed()), 0)


class Groups(WorkTest):
    async def test_a_channel_that_all_workers_add_gets_each_message_once(self) -> None:
        group = unique("group")
        sender = self.layer()
        workers = [self.start_worker(), self.start_worker()]
        await asyncio.gather(*(worker.group_add(group, self.name) for worker in workers))
        await eventually(lambda: sum(group in worker._thread.get().inboxes._groups for worker in workers) == 1)
        await self.becomes(lambda: self.service.topic(group), 1, lambda topic: topic.connections)

        for number in range(3):
            await sender.group_send(group, note(number))
        await eventually(lambda: sorted(self.done) == [0, 1, 2])

        await sender.group_discard(group, self.name)
        await self.has_no_server(group)

    async def test_a_membership_outlasts_the_process_that_has_added_it(self) -> None:
        group = unique("group")
        sender = self.layer()
        command = self.layer()
        worker = self.start_worker()
        await self.has_readers(1, self.name)

        await self.add(command, group, self.name)
        await sender.group_send(group, note(1))
        await eventually(lambda: self.done == [1])

        await command.close()
        await eventually(lambda: group in worker._thread.get().inboxes._groups)
        await self.becomes(lambda: self.service.topic(group), 1, lambda topic: topic.connections)
        await sender.group_send(group, note(2))
        await eventually(lambda: self.done == [1, 2])
