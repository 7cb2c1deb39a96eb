"""Registry on a session stream: topics, queries, pushes, limits and lost carriers."""

import asyncio
import socket
import time
from contextlib import aclosing
from typing import Any

import httpx
from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, eventually, unique

from switchboard_service import IncomingCall, Message, Sent, Service, SwitchboardError


class Topics(ClusterTest):
    async def test_both_services_reach_each_subscriber_once_and_the_process(self) -> None:
        inbox: list[Message] = []
        registry = self.registry(on_message=inbox.append)
        one = Recorder()
        both = Recorder()
        a = unique("a")
        b = unique("b")
        await self.connect(registry, one, b)
        await self.connect(registry, both, b, a)
        session = registry.session or ""
        with Service(APIS) as blocking:
            results = [
                await self.service.push_to_topics([a, b], 1, **PATIENT),
                await asyncio.to_thread(blocking.push_to_topics, [b, a], b"\xff", **PATIENT),
                await self.service.push_to_session(session, 3, event="e", **PATIENT),
                await asyncio.to_thread(blocking.push_to_session, session, b"\x00", **PATIENT),
            ]
        self.assertEqual([isinstance(result, Sent) and result.delivered for result in results], [2, 2, 1, 1])
        self.assertEqual(both.messages, [{"data": 1, "topic": a}, {"data": b"\xff", "topic": b}])
        self.assertEqual(one.messages, [{"data": 1, "topic": b}, {"data": b"\xff", "topic": b}])
        self.assertEqual(inbox, [{"event": "e", "data": 3}, {"data": b"\x00"}])
        await registry.close()
        await self.becomes(lambda: self.service.push_to_session(session, 5), "offline", lambda result: result.outcome)

    async def test_the_cluster_counts_lists_and_changes_the_subscribers(self) -> None:
        registry = self.registry()
        ann = Recorder()
        bob = Recorder()
        room = unique("room")
        await self.connect(registry, ann, room, f"{room}:2")
        await self.connect(registry, bob)
        service = self.service
        third = f"{room}:3"
        await self.becomes(lambda: service.subscribe(bob.user, [room, third]), 1, lambda done: done.connections)
        await self.becomes(lambda: service.topic(room), 2, lambda topic: topic.connections)
        await self.becomes(
            lambda: service.members(room), [ann.user, bob.user], lambda found: [one.user for one in found.members]
        )
        await self.becomes(lambda: self.get(f"/v1/topics?prefix={room}&limit=1"), {room: 2}, _counts)
        await self.becomes(lambda: service.unsubscribe(bob.user, [room]), 1, lambda done: done.connections)
        await self.becomes(lambda: self.get(f"/v1/users/{bob.user}/topics"), {third: 1}, _counts)
        self.assertEqual(bob.subscriptions, [([room, third], True), ([room], False)])

    async def test_more_topics_than_one_batch_takes_are_joined_and_left(self) -> None:
        registry = self.registry()
        client = Recorder()
        prefix = unique("many")
        registration = await self.connect(registry, client)
        topics = [f"{prefix}:{n}" for n in range(1200)]
        self.assertTrue(all(await asyncio.gather(*(registry.join(registration, topic) for topic in topics))))
        await self.becomes(lambda: self.service.topic(topics[-1]), 1, lambda topic: topic.connections)
        registry.unregister(registration)
        await self.becomes(lambda: self.get(f"/v1/topics?prefix={prefix}"), {}, _counts)
        self.assertFalse(await registry.join(registration, prefix))

    async def test_an_invalid_topic_fails_alone(self) -> None:
        # With a key, the registry leaves topics of up to 200 bytes to the cluster.
        registry = self.registry(key="unused")
        client = Recorder()
        room = unique("room")
        registration = await self.connect(registry, client)
        for topic in "", "a\n", "\ud800", "é" * 101:
            with self.assertRaisesRegex(ValueError, "topic"):
                await registry.join(registration, topic)
        joins = (registry.join(registration, topic) for topic in ("x" * 129, room))
        refusal, joined = await asyncio.wait_for(asyncio.gather(*joins, return_exceptions=True), PATIENCE)
        self.assertIsInstance(refusal, SwitchboardError)
        self.assertEqual((joined, self.logged("topic")), (True, 1))


class Options(ClusterTest):
    async def test_the_options_of_a_custom_gateway_with_a_listener_are_refused(self) -> None:
        for name in "deliver_url", "deliver_secret", "deliver_batches":
            settings: dict[str, Any] = {name: "http://127.0.0.1:1/"}
            with self.assertRaisesRegex(TypeError, name):
                self.registry(**settings)


class Lookups(ClusterTest):
    async def test_metadata_that_python_cannot_read_spoils_no_lookup_and_no_watch(self) -> None:
        prefix = unique("user")
        odd = f"{prefix}-odd"
        plain = f"{prefix}-plain"
        watch = await self.service.watch(prefix=prefix, types=["connection.opened"])

        # No registry in Python would send such metadata.
        register = '{"op":"register","serial":%d,"user":"%s","meta":{"a":%s}}'
        ops = [register % (1, odd, "[" * 2000 + "1e999" + "]" * 2000), register % (2, plain, "1")]
        opening = f'"gateway":"{prefix}","nonce":"n","lease_ms":60000'
        async with httpx.AsyncClient(base_url=APIS[0], timeout=PATIENCE, trust_env=False) as http:
            session = (await http.post("/v1/sessions:sync", content=f"{{{opening}}}")).json()["session"]
            batch = f'{{{opening},"session":"{session}","ops":[{",".join(ops)}]}}'
            (await http.post("/v1/sessions:sync", content=batch)).raise_for_status()

        users = await self.service.users([odd, plain])
        self.assertEqual([users[name].connections[0].meta for name in (odd, plain)], [None, {"a": 1}])
        async with aclosing(aiter(watch)) as events:
            self.assertEqual([getattr(await anext(events), "user", None) for _ in range(2)], [odd, plain])


class Pushes(ClusterTest):
    async def test_more_pushes_than_the_stream_takes_at_once_arrive_in_order(self) -> None:
        registry = self.registry()
        client = Recorder()
        await self.connect(registry, client)
        await asyncio.gather(*(registry.push_to_user(client.user, n, **PATIENT) for n in range(1500)))
        await eventually(lambda: len(client.messages) >= 1500)
        self.assertEqual(client.data, list(range(1500)))

    async def test_a_bad_push_fails_alone(self) -> None:
        registry = self.registry()
        client = Recorder()
        registration = await self.connect(registry, client)
        connection = registration.connection
        for data in "x" * (5 << 20), bytes(1 << 20), "x" * (1 << 20):
            with self.assertRaisesRegex(SwitchboardError, "too large"):
                await registry.push_to_user(client.user, data)
        with self.assertRaisesRegex(SwitchboardError, "too large"):
            await registry.push_to_user(client.user, 1, devices=["x" * (5 << 20)])
        with self.assertRaises(SwitchboardError):
            await registry.push_to_user(client.user, 1, event="\ud800", **PATIENT)
        largest = bytes(range(256)) * 3000
        self.assertEqual((await registry.push_to_user(client.user, largest, **PATIENT)).outcome, "delivered")
        self.assertEqual((client.data, registration.connection, self.logged("too large")), ([largest], connection, 1))

    async def test_a_push_that_python_cannot_parse_leaves_the_stream_open(self) -> None:
        registry = self.registry()
        client = Recorder()
        await self.connect(registry, client)
        await self.post(f"/v1/users/{client.user}/push", b'{"timeout_ms":30000,"data":%s}' % (b"9" * 5000))
        self.assertEqual((await self.service.push_to_user(client.user, 1, **PATIENT)).outcome, "delivered")
        self.assertEqual((client.data, self.logged("can't read")), ([1], 1))

    async def test_replies_that_fit_into_no_frame_fail_alone(self) -> None:
        class Replier(Recorder):
            async def ask(self, message: Message) -> object:
                return {1} if message["data"] == "odd" else "x" * (5 << 20)

            async def answer_call(self, call: IncomingCall) -> object:
                return "x" * (5 << 20)

        registry = self.registry()
        client = Replier()
        await self.connect(registry, client)
        for data, expected in ("odd", "invalid"), ("long", "too_large"):
            pushed: Any = await self.service.push_to_user(client.user, data, ack="client", **PATIENT)
            self.assertEqual(pushed.results[0].reply_error, expected)
        called: Any = await registry.call(client.user, "long")
        self.assertEqual((called.outcome, called.error.code), ("error", "too_large"))

    async def test_a_client_that_never_reads_is_closed(self) -> None:
        class Stalled(Recorder):
            async def push(self, message: Message) -> bool:
                return await asyncio.Event().wait()

        registry = self.registry()
        client = Stalled()
        await self.connect(registry, client)
        unawaited = await registry.push_to_user(client.user, 0, ack="none", **PATIENT)
        self.assertIn(unawaited.outcome, ("accepted", "delivered"))

        async def is_closed() -> bool:
            await asyncio.gather(
                *(
                    registry.push_to_user(client.user, n, ack="none" if n % 2 else "written", timeout=0.3)
                    for n in range(600)
                )
            )
            return bool(client.closes)

        await eventually(is_closed)
        self.assertEqual(client.closes, [4130])

    async def test_without_a_cluster_the_queue_is_bounded_and_the_log_has_one_line(self) -> None:
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.1", 0))
            registry = self.registry(f"http://127.0.0.1:{deaf.getsockname()[1]}")
            self.assertEqual((await registry.push_to_user("ann", 1, deadline=0.5)).outcome, "unavailable")
            for data, fitting in (1, 10_000), (bytes(1 << 20), 31):
                pushes = [
                    asyncio.create_task(registry.push_to_user("ann", data, deadline=600)) for _ in range(fitting + 1)
                ]
                self.assertEqual((await asyncio.wait_for(pushes.pop(), PATIENCE)).outcome, "unavailable")
                self.assertFalse(any(push.done() for push in pushes))
                for push in pushes:
                    push.cancel()
                await asyncio.wait(pushes)
            await eventually(lambda: self.logged("no gateway takes"))
            self.assertEqual([self.logged("no gateway takes"), self.logged("is full")], [1, 1])


class Failures(ClusterTest):
    async def test_open_pushes_of_a_lost_carrier_are_repeated_and_arrive_once(self) -> None:
        relay = await self.relay()
        receiver = self.registry()
        client = Recorder()
        sender = self.registry([relay.url, APIS[1]])
        await self.connect(receiver, client)
        await self.connect(sender, Recorder())
        session = sender.session
        relay.downward.clear()
        pushes = [asyncio.create_task(sender.push_to_user(client.user, n, **PATIENT)) for n in range(50)]
        await eventually(lambda: len(client.data) == 50)
        relay.cut()
        pushes.append(asyncio.create_task(sender.push_to_user(client.user, 50, **PATIENT)))
        self.assertNotIn("unavailable", {result.outcome for result in await asyncio.gather(*pushes)})
        await eventually(lambda: 50 in client.data)
        self.assertEqual((client.data, sender.session), (list(range(51)), session))

    async def test_in_an_outage_a_join_returns_and_churn_leaves_nothing(self) -> None:
        relay = await self.relay()
        client = Recorder()
        room = unique("room")
        registry = self.registry(relay.url)
        registration = await self.connect(registry, client)
        relay.hold()
        lost = asyncio.create_task(registry.push_to_user(unique("absent"), 1, deadline=0.1))
        self.assertTrue(await asyncio.wait_for(registry.join(registration, room), PATIENCE))
        self.assertEqual(((await lost).outcome, client.misses), ("unknown", 0))
        for n in range(300):
            self.assertTrue(await registry.join(registration, f"{room}:{n}"))
            registry.leave(registration, f"{room}:{n}")
        assert registry._runtime
        self.assertLessEqual(registry._runtime.session.topics.unsent.keys(), {room})
        relay.resume()
        await eventually(lambda: client.misses)
        self.assertEqual((await self.service.push_to_topic(room, 1, **PATIENT)).outcome, "delivered")

    async def test_a_block_within_the_lease_changes_nothing_and_a_longer_one_is_told(self) -> None:
        lease = await self.shortest_lease()
        room = unique("room")
        kept = Recorder()
        lost = Recorder()
        patient = self.registry()
        hasty = self.registry(lease=lease)
        first = await self.connect(patient, kept, room)
        second = await self.connect(hasty, lost, room)
        connections = first.connection, second.connection
        block_until_offline(lost.user, at_least=lease)
        lost.misses = 0
        await eventually(lambda: lost.misses and second.connection not in (None, connections[1]))
        await eventually(lambda: self.logged("event loop was blocked") and self.logged("connected to the cluster"))
        self.assertEqual((first.connection, kept.misses, lost.closes), (connections[0], 0, []))
        await self.becomes(lambda: self.service.topic(room), 2, lambda topic: topic.connections)


def block_until_offline(user: str, at_least: float) -> None:
    """Blocks the event loop, as a handler with a blocking call does."""
    start = time.monotonic()
    with Service(APIS, deadline=PATIENCE) as service:
        while time.monotonic() < start + at_least or service.user(user).online:
            assert time.monotonic() < start + PATIENCE, "the user stays online"
            time.sleep(0.2)


def _counts(listed: Any) -> dict[str, int]:
    return {entry["topic"]: entry["connections"] for entry in listed["topics"]}
