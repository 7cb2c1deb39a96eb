"""Senders beside a receiver that does not answer, and pushes that their registry gives up."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

from kit import APIS, PATIENCE, ClusterTest, Recorder, eventually, unique
from relaying import Peer, held

from switchboard_service._losses import OWED_MAX
from switchboard_service._relay import Relay, Sender, outbox


class SilentReceiver(ClusterTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        # No timeout ends the wait for the silent receiver, however busy the machine is.
        self.enterContext(patch.dict(outbox._AWAITED, timeout_ms=60_000))
        self.base = unique("$test")
        self.room = unique("room")
        self.unanswered: list[bytes] = []
        self.answers = asyncio.Event()

        self.healthy = Peer(self.base, APIS)
        silent = Relay(self.healthy.settings, self.answer_later)
        for relay in self.healthy.relay, silent:
            self.addAsyncCleanup(relay.close)
            await held(relay, self.base)
        await held(self.healthy.relay, self.room)

        self.wire = await self.relay()
        self.sender = Sender(replace(self.healthy.settings, apis=self.wire.url))
        self.addAsyncCleanup(self.sender.close)
        self.addCleanup(self.answers.set)

    async def answer_later(self, message: bytes, _: float | None) -> None:
        self.unanswered.append(message)
        await self.answers.wait()

    async def send(self, message: bytes, topic: str) -> None:
        receipt = await asyncio.wait_for(asyncio.wrap_future(self.sender.request(message, [topic])), PATIENCE)
        self.assertIsNone(receipt.error)

    async def test_no_caller_waits_for_its_result(self) -> None:
        await asyncio.gather(self.send(b"1", self.base), self.send(b"2", self.room))
        await self.send(b"3", self.base)
        await eventually(lambda: self.healthy.messages == [b"1", b"2", b"3"] and self.sender.queued_messages == 2)

        self.answers.set()
        await eventually(lambda: not self.sender.queued_messages)
        self.assertEqual((self.unanswered, self.healthy.lost), ([b"1", b"3"], 0))

    async def test_the_open_messages_arrive_once_after_the_loss_of_their_stream(self) -> None:
        await asyncio.gather(self.send(b"1", self.room), self.send(b"2", self.base))

        self.wire.cut()
        await self.send(b"3", self.room)

        self.answers.set()
        await eventually(lambda: not self.sender.queued_messages)
        self.assertEqual((self.healthy.messages, self.unanswered, self.healthy.lost), ([b"1", b"2", b"3"], [b"2"], 0))

    async def test_no_caller_goes_on_before_the_gateway_has_its_message(self) -> None:
        await self.send(b"1", self.room)
        self.wire.upward.clear()
        receipt = self.sender.request(b"2", [self.base])

        await eventually(lambda: any(item.marked_on for item in self.sender._link._items.values()))
        self.assertFalse(receipt.done())

        self.wire.resume()
        self.assertIsNone((await asyncio.wait_for(asyncio.wrap_future(receipt), PATIENCE)).error)

    async def test_a_new_session_does_not_overtake_the_open_messages(self) -> None:
        await self.send(b"1", self.base)
        relay = Peer(self.base, APIS).relay
        self.addAsyncCleanup(relay.close)

        relay.follow(self.sender)
        relay.send(b"2", [self.room])
        await held(relay, self.base)
        self.assertEqual((self.healthy.messages, relay.queued_messages), ([b"1"], 1))

        self.answers.set()
        await eventually(lambda: self.healthy.messages == [b"1", b"2"])

    async def test_thousands_of_open_pushes_of_a_server_delay_no_later_one(self) -> None:
        relay = Peer(self.base, APIS).relay
        self.addAsyncCleanup(relay.close)
        await held(relay, self.base)

        receipts = [relay.request(b"", [self.base, f"{self.room}-{number}"]) for number in range(1100)]
        await asyncio.wrap_future(relay.request(b"last", [self.room]))

        self.assertFalse(receipts[0].done())
        self.answers.set()


class LostPushes(ClusterTest):
    async def test_the_receivers_of_a_cancelled_and_an_expired_push_get_missed(self) -> None:
        receiver = self.registry()
        cancelled = Recorder()
        expired = Recorder()
        await self.connect(receiver, cancelled)
        await self.connect(receiver, expired)
        wire = await self.relay()
        wire.hold()
        sender = self.registry(wire.url)

        push = asyncio.create_task(sender.push_to_user(cancelled.user, 1))
        await sender.push_to_user(expired.user, 1, deadline=0.01)
        push.cancel()
        await asyncio.wait([push])
        wire.resume()

        await self.are_told(cancelled, expired)
        await sender.close()
        self.assertEqual(self.logged("1 message may be lost"), 2)

    async def test_a_process_that_only_sends_needs_no_further_message_for_its_notice(self) -> None:
        peer = Peer(unique("$test"), APIS)
        self.addAsyncCleanup(peer.relay.close)
        sender = Sender(peer.settings)
        self.addAsyncCleanup(sender.close)
        member = Recorder()
        await self.connect(peer.relay.registry, member, member.user)

        sender.send(bytes(outbox.BYTES_MAX + 1), [member.user])

        await self.are_told(member)

        # Beyond the limit of topics, every socket gets the notice.
        member.misses = 0
        sender._notices.add(map(str, range(OWED_MAX + 1)))
        await self.are_told(member)

    async def are_told(self, *clients: Recorder) -> None:
        await eventually(lambda: all(client.misses for client in clients))
