"""Registry with a `deliver_url`: topics, pushes, signatures and batches."""

import asyncio
import json
from contextlib import aclosing, closing, suppress
from typing import Any

import httpx
from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, eventually, unique

from switchboard_service import BatchItem, Registry, SwitchboardError


class DeliverUrl(ClusterTest):
    async def serve(self, **settings: Any) -> Registry:
        """Starts a registry with a listener, which records the bodies and headers of requests."""
        self.requests: list[tuple[bytes, dict[str, str]]] = []

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(asyncio.IncompleteReadError, asyncio.CancelledError):
                lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")[1:-2]
                headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
                self.requests.append((await reader.readexactly(int(headers["content-length"])), headers))
                text = json.dumps(await registry.deliver(*self.requests[-1])).encode()
                writer.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(text), text))

        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        self.addCleanup(server.close)
        self.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/{unique('path')}"
        registry = self.registry(deliver_url=self.url, **settings)
        return registry

    async def test_topics_and_pushes_work_without_a_stream(self) -> None:
        registry = await self.serve()
        one = Recorder()
        both = Recorder()
        a = unique("a")
        b = unique("b")
        await self.connect(registry, one, b)
        registration = await self.connect(registry, both, a, b)
        await registry.push_to_topics([a, b], 1, **PATIENT)
        registry.leave(registration, b)
        await registry.push_to_topic(b, 2, **PATIENT)
        await registry.push_to_connection(registration.connection or "", b"\xff", **PATIENT)
        self.assertEqual(one.messages, [{"data": 1, "topic": b}, {"data": 2, "topic": b}])
        self.assertEqual(both.messages, [{"data": 1, "topic": a}, {"data_b64": "/w=="}])

    async def test_only_signed_requests_are_delivered(self) -> None:
        registry = await self.serve(deliver_secret=unique("a-secret-of-some-length"))
        client = Recorder()
        await self.connect(registry, client)
        self.assertEqual((await registry.push_to_user(client.user, "true", **PATIENT)).outcome, "delivered")
        body, headers = self.requests[-1]
        for forged in (body.replace(b"true", b"fake"), headers), (body, {}), (json.loads(body), None):
            with self.assertRaises(SwitchboardError) as refusal:
                await registry.deliver(*forged)
            self.assertEqual(refusal.exception.code, "signature")
        self.assertEqual(client.data, ["true"])

    async def test_a_batch_is_one_request(self) -> None:
        registry = await self.serve(deliver_batches=True)
        client = Recorder()
        await self.connect(registry, client)
        items: list[BatchItem] = [{"user": client.user, "data": n, "timeout": 30} for n in range(100)]
        self.assertEqual({result.outcome for result in await self.service.push_batch(items)}, {"delivered"})
        self.assertEqual((client.data, len(self.requests)), (list(range(100)), 1))

    async def test_a_late_registration_leaves_the_place_to_a_newer_socket(self) -> None:
        relay = await self.relay()
        abandoned = Recorder()
        newer = Recorder()
        cut_off = await self.serve(apis=relay.url)
        other = await self.serve()
        await self.connect(cut_off, Recorder())

        relay.hold()
        cut_off.register(newer.user, abandoned, policy="newest_wins")
        registration = await self.connect(other, newer, policy="newest_wins")
        # Only time makes a registration late.
        await asyncio.sleep(2.5)
        relay.resume()

        await eventually(lambda: abandoned.closes or newer.closes)
        self.assertEqual((abandoned.closes, newer.closes, await other.may_serve(registration)), ([1013], [], True))

    async def test_the_session_outlasts_requests_that_a_balancer_leads_to_a_hanging_gateway(self) -> None:
        relay = await self.relay()
        registry = await self.serve(apis=relay.url, lease=10)
        await self.connect(registry, Recorder())
        session = registry.session

        relay.hangs = 4
        relay.cut()
        await self.connect(registry, Recorder(), policy="oldest_wins")

        self.assertEqual((relay.hangs, registry.session), (0, session))

    async def test_a_paused_socket_learns_that_it_has_missed_a_broadcast(self) -> None:
        relay = await self.relay()
        client = Recorder()
        topic = unique("room")
        registry = await self.serve(apis=relay.url, lease=await self.shortest_lease())
        await self.connect(registry, client, topic, policy="newest_wins")

        async def is_fenced() -> bool:
            return bool((await registry.deliver({"id": "m-1", "topic": topic, "data": 1}))["failed"])

        # The renewals arrive, and their responses do not, so the session goes on.
        relay.downward.clear()
        await eventually(is_fenced)
        relay.resume()
        await eventually(lambda: client.misses)

    async def test_a_payload_that_python_cannot_read_fails_no_other_push_of_its_batch(self) -> None:
        registry = await self.serve(deliver_batches=True)
        client = Recorder()
        await self.connect(registry, client)

        payloads = [b"1", b"[" * 100_000 + b"]" * 100_000, b'{"a":"}","b":1e999}', b"9" * 5000, b"2"]
        items = b",".join(b'{"id":"m-k-%d","data":%s,"all":true}' % item for item in enumerate(payloads))
        answer = await registry.deliver(b'{"batch":[%s]}' % items)
        self.assertEqual(([one["failed"] for one in answer["batch"]], client.data), ([0, 1, 1, 1, 0], [1, 2]))

    async def test_metadata_that_python_cannot_read_spoils_no_lookup_and_no_watch(self) -> None:
        prefix = unique("user")
        odd = f"{prefix}-odd"
        plain = f"{prefix}-plain"
        watch = await self.service.watch(prefix=prefix, types=["connection.opened"])

        register = '{"op":"register","serial":%d,"user":"%s","meta":{"a":%s}}'
        ops = [register % (1, odd, "[" * 2000 + "1e999" + "]" * 2000), register % (2, plain, "1")]
        async with httpx.AsyncClient(base_url=APIS[0], timeout=PATIENCE, trust_env=False) as http:
            session = (await http.post("/v1/sessions", json={"gateway": prefix, "lease_ms": 60_000})).json()["session"]
            await http.post(f"/v1/sessions/{session}/batch", content=f'{{"ops":[{",".join(ops)}]}}')

        users = await self.service.users([odd, plain])
        self.assertEqual([users[name].connections[0].meta for name in (odd, plain)], [None, {"a": 1}])
        async with aclosing(aiter(watch)) as events:
            self.assertEqual([getattr(await anext(events), "user", None) for _ in range(2)], [odd, plain])

    async def test_two_registries_with_one_url_cause_a_warning(self) -> None:
        await self.connect(await self.serve(), Recorder())
        self.registry(deliver_url=self.url)
        await eventually(lambda: self.logged("deliver_url"))
