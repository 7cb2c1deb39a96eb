"""Registry with a `deliver_url`: topics, pushes, signatures and batches."""

import asyncio
import json
from contextlib import closing, suppress
from typing import Any

from kit import PATIENT, ClusterTest, Recorder, eventually, unique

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
        registry, one, both, a, b = await self.serve(), Recorder(), Recorder(), unique("a"), unique("b")
        await self.connect(registry, one, b)
        registration = await self.connect(registry, both, a, b)
        await registry.push_to_topics([a, b], 1, **PATIENT)
        registry.leave(registration, b)
        await registry.push_to_topic(b, 2, **PATIENT)
        await registry.push_to_connection(registration.connection or "", b"\xff", **PATIENT)
        self.assertEqual(one.messages, [{"data": 1, "topic": b}, {"data": 2, "topic": b}])
        self.assertEqual(both.messages, [{"data": 1, "topic": a}, {"data_b64": "/w=="}])

    async def test_only_signed_requests_are_delivered(self) -> None:
        registry, client = await self.serve(deliver_secret=unique("a-secret-of-some-length")), Recorder()
        await self.connect(registry, client)
        self.assertEqual((await registry.push_to_user(client.user, "true", **PATIENT)).outcome, "delivered")
        body, headers = self.requests[-1]
        for forged in (body.replace(b"true", b"fake"), headers), (body, {}), (json.loads(body), None):
            with self.assertRaises(SwitchboardError) as refusal:
                await registry.deliver(*forged)
            self.assertEqual(refusal.exception.code, "signature")
        self.assertEqual(client.data, ["true"])

    async def test_a_batch_is_one_request(self) -> None:
        registry, client = await self.serve(deliver_batches=True), Recorder()
        await self.connect(registry, client)
        items: list[BatchItem] = [{"user": client.user, "data": n, "timeout": 30} for n in range(100)]
        self.assertEqual({result.outcome for result in await self.service.push_batch(items)}, {"delivered"})
        self.assertEqual((client.data, len(self.requests)), (list(range(100)), 1))

    async def test_two_registries_with_one_url_cause_a_warning(self) -> None:
        await self.connect(await self.serve(), Recorder())
        self.registry(deliver_url=self.url)
        await eventually(lambda: self.logged("deliver_url"))
