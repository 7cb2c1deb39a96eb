"""Names with several addresses, peers that trickle, and private certificate authorities."""

import asyncio
import inspect
import logging
import socket
import ssl
import tempfile
import threading
from collections.abc import Callable
from contextlib import aclosing, closing, suppress
from datetime import UTC, datetime, timedelta
from typing import Any
from unittest.mock import patch

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from kit import APIS, PATIENCE, ClusterTest, Recorder, eventually, unique

from switchboard_service import AsyncService, Service, SwitchboardError
from switchboard_service._relay import RelaySettings, Sender

KINDS = Service, AsyncService

HASTY: dict[str, Any] = {"attempt": 1, "deadline": PATIENCE}
"""Settings with which a service soon leaves a silent address, and repeats a slow attempt."""


async def result_of(method: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
    """Calls a method of a service of either kind."""
    async with asyncio.timeout(PATIENCE):
        if inspect.iscoroutinefunction(method):
            return await method(*arguments, **options)
        return await asyncio.to_thread(method, *arguments, **options)


def contexts_for(name: str) -> tuple[ssl.SSLContext, ssl.SSLContext]:
    """Contexts of a server with a certificate for a name, and of a client that trusts it."""
    key = Ed25519PrivateKey.generate()
    subject = x509.Name.from_rfc4514_string(f"CN={name}")
    now = datetime.now(UTC)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, now - timedelta(1), now + timedelta(1))
    builder = builder.add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=False)
    certificate = builder.sign(key, None).public_bytes(Encoding.PEM)

    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(certificate + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        server.load_cert_chain(file.name)

    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.load_verify_locations(cadata=certificate.decode())
    return server, client


class NetworkTest(ClusterTest):
    """Test with a resolver of its own. The addresses of a name are ports of 127.0.0.1."""

    def setUp(self) -> None:
        self.ports: dict[str, list[int]] = {}
        self.resolver_answers = threading.Event()
        self.resolver_answers.set()
        self.addCleanup(self.resolver_answers.set)
        self.enterContext(patch("socket.getaddrinfo", self._resolve))

    def _resolve(self, host: str | bytes, port: int, *_: Any, **__: Any) -> list[Any]:
        self.resolver_answers.wait()
        ports = self.ports.get(host if isinstance(host, str) else host.decode(), [port])
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", ("127.0.0.1", one)) for one in ports]

    def url(self, *ports: int, name: str | None = None, scheme: str = "http") -> str:
        name = name or f"{unique('gateways')}.test"
        self.ports[name] = list(ports)
        return f"{scheme}://{name}:{ports[0]}"

    def refusing(self) -> int:
        bound = self.enterContext(socket.socket())
        bound.bind(("127.0.0.1", 0))
        return int(bound.getsockname()[1])

    def mute(self) -> int:
        return int(self.enterContext(socket.create_server(("127.0.0.1", 0))).getsockname()[1])

    def dropping(self) -> int:
        """Listener with a full backlog, which drops each SYN."""
        listener = self.enterContext(socket.create_server(("127.0.0.1", 0), backlog=0))
        self.enterContext(socket.create_connection(listener.getsockname()))
        return int(listener.getsockname()[1])


class Names(NetworkTest):
    async def test_requests_watches_calls_and_streams_get_past_bad_addresses(self) -> None:
        good = (await self.relay()).port
        unreachable = self.refusing(), self.dropping()
        bad = self.mute(), *unreachable
        client = Recorder()
        revision = (await self.service.user(client.user)).revision
        await self.connect(self.registry(), client)

        async def look_up(kind: Any) -> None:
            self.assertTrue((await result_of(kind(self.url(*bad, good), **HASTY).user, client.user)).online)

        async def call(kind: Any) -> None:
            # A call that a mute address has taken is never repeated.
            result = await result_of(kind(self.url(*unreachable, good), **HASTY).call, unique("absent"), "event")
            self.assertEqual(result.reason, "offline")

        async def watch() -> None:
            changes = await AsyncService(self.url(*bad, good), **HASTY).watch(after=revision, user=client.user)
            async with aclosing(aiter(changes)) as events:
                await anext(events)

        stream = self.registry(self.url(*bad, good)).ready()
        async with asyncio.timeout(PATIENCE):
            await asyncio.gather(*map(look_up, KINDS), *map(call, KINDS), watch(), stream)

    async def test_open_connections_to_an_address_that_falls_silent_are_given_up(self) -> None:
        async def check(kind: Any) -> None:
            first = await self.relay()
            second = await self.relay()
            name = f"{unique('gateways')}.test"
            service = kind(self.url(first.port, name=name), **HASTY)
            await asyncio.gather(*(result_of(service.user, "ann") for _ in range(3)))

            first.hold()
            self.ports[name].append(second.port)
            await result_of(service.user, "ann")

        await asyncio.gather(*map(check, KINDS))

    async def test_the_first_address_of_a_name_is_random(self) -> None:
        relays = [await self.relay(), await self.relay()]

        async def both_are_used() -> bool:
            async with AsyncService(self.url(*(relay.port for relay in relays)), deadline=PATIENCE) as service:
                await service.user("ann")
            return all(relay.connections for relay in relays)

        await eventually(both_are_used)

    async def test_a_stream_begins_at_the_gateway_that_chance_picks(self) -> None:
        relays = [await self.relay(), await self.relay()]
        with patch("secrets.randbelow", return_value=1):
            self.registry([relay.url for relay in relays]).start()
        await eventually(lambda: relays[1].connections)

    async def test_a_context_serves_every_class_and_verifies_the_name(self) -> None:
        name = f"{unique('gateways')}.test"
        server, trust = contexts_for(name)
        port = (await self.relay(server)).port
        url = self.url(self.refusing(), port, name=name, scheme="https")

        for kind in KINDS:
            service = kind(url, ca=trust, deadline=PATIENCE)
            self.assertEqual(
                (await result_of(service.call, unique("absent"), "event", "x" * 200_000)).reason, "offline"
            )
        await self.connect(self.registry(url, ca=trust), Recorder())

        sender = Sender(RelaySettings(unique("$test"), url, ca=trust, deadline=PATIENCE))
        self.addAsyncCleanup(sender.close)
        self.assertIsNone((await asyncio.wrap_future(sender.request(b"", [unique("room")]))).error)

        stranger = self.registry(self.url(port, scheme="https"), ca=trust)
        stranger.start()
        await eventually(lambda: "Hostname mismatch" in str(stranger.status().error))


class Deadlines(NetworkTest):
    async def peer(self, head: bytes) -> str:
        """Server that sends a head, and then 20 bytes a second until the test ends."""
        ended = asyncio.Event()

        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError, asyncio.CancelledError):
                writer.write(head)
                while not ended.is_set():
                    writer.write(b"1")
                    await writer.drain()
                    await asyncio.sleep(0.05)

        server = await asyncio.start_server(serve, "127.0.0.1", 0)
        self.addCleanup(server.close)
        self.addCleanup(ended.set)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"

    async def assert_ends(self, kind: Any, url: str) -> None:
        with self.assertRaises(SwitchboardError) as failure:
            await result_of(kind(url, deadline=0.5).user, "ann")
        self.assertEqual(failure.exception.code, "unavailable")

    async def test_a_response_that_trickles_ends_at_the_deadline(self) -> None:
        heads = [b"HTTP/1.1 %d -\r\nContent-Length: 999999\r\n\r\n" % status for status in (200, 503)]
        urls = [await self.peer(head) for head in (*heads, b"HTTP/1.1 200 OK\r\nServer: ")]
        await asyncio.gather(*(self.assert_ends(kind, url) for kind in KINDS for url in urls))

    async def test_concurrent_pushes_and_a_sender_end_at_their_deadlines(self) -> None:
        url = await self.peer(b"HTTP/1.1 200 OK\r\nContent-Length: 999999\r\n\r\n")
        service = AsyncService(url, deadline=0.6)
        sender = Sender(RelaySettings(unique("$test"), url, deadline=0.5))
        self.addAsyncCleanup(sender.close)

        receipt = asyncio.wrap_future(sender.request(b"", ["room"]))
        results = await asyncio.gather(*(result_of(service.push_to_user, "ann", n, timeout=0.1) for n in range(3)))
        self.assertLessEqual({result.outcome for result in results}, {"unknown", "unavailable"})
        self.assertIsNotNone((await asyncio.wait_for(receipt, PATIENCE)).error)

    async def test_a_silent_resolver_ends_at_the_deadline(self) -> None:
        self.resolver_answers.clear()
        await asyncio.gather(*(self.assert_ends(kind, self.url(self.refusing())) for kind in KINDS))


class Logs(ClusterTest):
    async def test_httpx_logs_only_the_requests_of_the_application(self) -> None:
        with self.assertLogs("httpx", logging.INFO) as logs:
            for kind in KINDS:
                await result_of(kind(APIS, deadline=PATIENCE).user, "ann")
            await self.get("/v1/users/bob?consistency=cached")
        self.assertEqual(["/bob" in line for line in logs.output], [True])
