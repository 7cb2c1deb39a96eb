"""Tests of the relay on which the adapters for frameworks build."""

import asyncio
import os
import time
from typing import Any

from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, eventually, unique

from switchboard_service import SwitchboardError
from switchboard_service._relay import Identity, Relay, RelaySettings, Sender, identity_of, topic_of
from switchboard_service._relay.outbox import CONGESTED_BYTES, STALL, Outbox


def block_loop(seconds: float) -> None:
    time.sleep(seconds)


class SilentOutbox(Outbox):
    """Outbox whose cluster never responds."""

    def _transmit(self) -> None:
        pass


class Peer:
    """Relay that records what it gets."""

    def __init__(self, base: str, apis: Any) -> None:
        self.messages: list[bytes] = []
        self.errors: list[SwitchboardError] = []
        self.settings = RelaySettings(base, apis, lease=60, deadline=PATIENCE, on_error=self.errors.append)
        self.relay = Relay(self.settings, lambda message, _: self.messages.append(message))

    @property
    def lost(self) -> int:
        return sum(error.body["messages"] for error in self.errors)


async def held(relay: Relay, topic: str) -> None:
    """Waits for the confirmation of a topic, through any outage."""
    await eventually(lambda: relay.hold(topic) is None)


class RelayTest(ClusterTest):
    def setUp(self) -> None:
        self.base = unique("$test")

    async def peer(self, apis: Any = APIS) -> Peer:
        peer = Peer(self.base, apis)
        self.addAsyncCleanup(peer.relay.close)
        await held(peer.relay, self.base)
        return peer

    async def test_a_burst_and_large_messages_arrive_in_order(self) -> None:
        sender = await self.peer()
        receiver = await self.peer(APIS[::-1])
        room = unique("room")
        await held(receiver.relay, room)
        sent = [b"%d" % number for number in range(50_000)]
        sent[100:100] = [b"", os.urandom(45_000), os.urandom(45_001), os.urandom(3_000_000)]
        for index, message in enumerate(sent):
            sender.relay.send(message, [room if index % 100 == 7 else self.base])
        await eventually(lambda: len(receiver.messages) >= len(sent))
        self.assertTrue(receiver.messages == sent)
        self.assertEqual(sender.messages, [])

    async def test_a_sender_without_a_session_reaches_only_the_holders_of_a_topic(self) -> None:
        holder = await self.peer()
        other = await self.peer()
        room = unique("room")
        await held(holder.relay, room)
        sender = Sender(other.settings)
        large = os.urandom(200_000)
        self.addAsyncCleanup(sender.close)
        sender.send(large, [room])
        await asyncio.wrap_future(sender.request(b"last", [room]))
        nobody = await asyncio.wrap_future(sender.request(b"nobody", [unique("room")]))
        self.assertEqual((nobody.sessions, nobody.error), ([], None))
        sender.send(b"all", [self.base])
        await eventually(lambda: other.messages and len(holder.messages) == 3)
        self.assertEqual((holder.messages, other.messages), ([large, b"last", b"all"], [b"all"]))

    async def test_messages_are_sent_again_and_taken_once_after_a_broken_stream(self) -> None:
        wire = await self.relay()
        sender = await self.peer(wire.url)
        receiver = await self.peer()
        wire.downward.clear()
        first = sender.relay.request(b"first", [self.base])
        await eventually(lambda: receiver.messages)
        wire.cut()
        wire.resume()
        sender.relay.send(b"second", [self.base])
        self.assertEqual((await asyncio.wrap_future(first)).sessions, [receiver.relay.session])
        await eventually(lambda: b"second" in receiver.messages)
        self.assertEqual(receiver.messages, [b"first", b"second"])

    async def test_every_message_beyond_the_outbox_is_counted(self) -> None:
        sender = await self.peer()
        megabyte = bytes(1 << 20)
        sender.relay.send(bytes(65 << 20), [unique("room")])
        self.assertEqual([error.code for error in sender.errors], ["too_large"])
        receipts = [sender.relay.request(megabyte, [unique("room")]) for _ in range(70)]
        self.assertEqual([receipt.done() for receipt in receipts], [False] * 63 + [True] * 7)
        self.assertIsNotNone(sender.relay.congestion())
        await eventually(lambda: sender.lost >= 8)
        self.assertIn("7 messages may be lost: the outbox is full", str(sender.errors[1]))

        # Otherwise `close` would send the whole outbox.
        sender.relay._shut()

    async def test_a_sender_that_blocks_its_loop_has_to_wait_for_the_outbox(self) -> None:
        relay = (await self.peer()).relay
        relay.send(bytes(CONGESTED_BYTES), [unique("room")])
        block_loop(STALL * 1.1)
        self.assertIsNotNone(relay.congestion())
        relay._shut()

    async def test_senders_wait_once_for_a_silent_cluster_and_again_after_a_response(self) -> None:
        outbox = SilentOutbox(RelaySettings(unique("app"), APIS))
        outbox.send(bytes(2 * CONGESTED_BYTES), ["room"])
        wait = outbox.congestion()
        assert wait
        await asyncio.wrap_future(wait)
        self.assertIsNone(outbox.congestion())

        outbox._settle(outbox._take()[0], {})
        self.assertIsNotNone(outbox.congestion())

    async def test_the_receivers_of_a_message_that_is_given_up_are_told(self) -> None:
        sender = await self.peer()
        receiver = await self.peer()
        room = unique("room")
        member = Recorder()
        receiver.relay.enter(receiver.relay.guest(member), room, time.monotonic())
        await held(receiver.relay, room)
        known = member.misses

        sender.relay.send(bytes(65 << 20), [room])
        await eventually(lambda: member.misses > known)

    async def test_the_end_of_a_session_is_reported_to_the_application(self) -> None:
        peer = await self.peer()
        await self.end_session(peer.relay.session)
        await eventually(lambda: peer.errors)
        self.assertEqual(peer.errors[0].code, "session_ended")

    async def test_guests_are_counted_and_get_pushes_but_are_no_members(self) -> None:
        relay = (await self.peer()).relay
        room = unique("room")
        guest = Recorder()
        hidden = Recorder()
        user = Recorder()
        registration = relay.register(identity_of(user.user) or Identity({}), user)
        for one in relay.guest(guest), relay.guest(hidden, hidden=True), registration:
            relay.enter(one, room, time.monotonic())
        await held(relay, room)
        await asyncio.wait_for(relay.registry.registered(registration), PATIENCE)
        await self.service.push_to_topic(room, 1, **PATIENT)
        self.assertEqual((guest.data, hidden.data, user.data), ([1], [], [1]))
        await self.becomes(lambda: self.service.topic(room), 2, lambda topic: topic.connections)
        await self.becomes(lambda: self.service.members(room), [user.user], lambda all_: [m.user for m in all_.members])

    async def test_any_name_has_a_topic(self) -> None:
        relay = (await self.peer()).relay
        topics = {topic_of(name) for name in ("", "$base", "x" * 129, "ü" * 65, "a\nb", "\ud800", "\ud801")}
        self.assertEqual((len(topics), topic_of("room:7")), (7, "room:7"))
        for topic in topics:
            await held(relay, topic)
