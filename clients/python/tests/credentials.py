"""Secrets, tokens, and the ways of a key. No test here connects to a public address."""

import asyncio
import base64
import hmac
import socket
import time
import unittest
from typing import Any
from unittest.mock import patch

import jwt
from kit import PATIENCE, ClusterTest, Recorder, eventually

from switchboard_service import AsyncService, Service, SwitchboardError, TokenSigner, WebhookVerifier

FIRST = "first-" * 6
SECOND = "second-" * 6
KEY = "swk_hush"
DAY = 86_400
REMEDY = "public address .* use https:"

PUBLIC = """1.0.0.0 9.255.255.255 11.0.0.0 100.63.255.255 100.128.0.0 169.253.0.1 172.15.255.255
    172.32.0.0 192.0.1.0 192.169.0.0 198.17.255.255 198.20.0.0 223.255.255.255 [2000::1]
    [3fff::1] [::ffff:203.0.113.7] [64:ff9b::cb00:7107]"""
PRIVATE = """0.0.0.0 10.255.255.255 100.64.0.0 100.127.255.255 127.0.0.1 169.254.0.1 172.16.0.0
    172.31.255.255 192.0.0.255 192.168.0.1 198.18.0.0 198.19.255.255 224.0.0.0
    255.255.255.255 [::1] [fd00::1] [fe80::1] [4000::1] [::ffff:10.0.0.1]
    [64:ff9b::a00:1]"""


def claims_of(token: str) -> Any:
    return jwt.decode(token, options={"verify_signature": False})


class Secrets(unittest.TestCase):
    def test_the_first_secret_of_a_file_signs_and_any_other_value_is_the_secret_itself(self) -> None:
        binary = b"\xff\n" + FIRST.encode()
        cases: dict[str | bytes, str | bytes] = {
            f"\ufeff#{SECOND}\r\n\r\n  {FIRST}  # since May\r\n{SECOND}\r\n": FIRST,
            f"{FIRST}#7\n".encode(): f"{FIRST}#7",
            f"a phrase {FIRST}\n": f"a phrase {FIRST}",
            f" #{FIRST}": f" #{FIRST}",
            binary: binary,
        }
        for secret, expected in cases.items():
            jwt.decode(TokenSigner(secret=secret).connection("alice"), expected, ["HS256"], leeway=1)

    def test_an_unfit_line_is_an_error_with_its_number_and_without_its_text(self) -> None:
        starts = [start + SECOND for start in (";", "//", "-----", "{{", "${", "<%", "a\0", "two ")]
        for line in *starts, f'"{SECOND}"', f"'{SECOND}'", f"{SECOND}:", "=" * 40, "second-":
            with self.assertRaisesRegex(ValueError, "^secret: line 3 (?!.*second-)", msg=line):
                TokenSigner(secret=f"# tokens\n{FIRST}\n{line}\n")
        with self.assertRaisesRegex(ValueError, "no secret"):
            TokenSigner(secret=f"#{FIRST}\n")

    def test_a_verifier_accepts_each_secret_of_a_file_and_no_comment(self) -> None:
        verifier = WebhookVerifier(f"#old\n{FIRST}\n{SECOND}\n")

        def verify(secret: str) -> Any:
            now = str(int(time.time()))
            signature = base64.b64encode(hmac.digest(secret.encode(), f"id.{now}.7".encode(), "sha256")).decode()
            headers = {"webhook-id": "id", "webhook-timestamp": now, "webhook-signature": f"v1,{signature}"}
            return verifier.verify(b"7", headers)

        self.assertEqual([verify(FIRST), verify(SECOND)], [7, 7])
        self.assertRaises(SwitchboardError, verify, "#old")

    def test_tokens_have_a_topic_rights_to_presence_and_a_plausible_lifetime(self) -> None:
        self.enterContext(patch("time.time", return_value=1_800_000_000.1234))
        signer = TokenSigner(secret=FIRST)
        common = {"sub": "alice", "iat": 1_800_000_000.123, "exp": 1_800_000_301, "topic": "dm:*"}

        self.assertEqual(claims_of(signer.subscription("alice", "dm:*")), common)
        self.assertEqual(claims_of(signer.subscription("alice", "dm:*", presence=True)), common | {"presence": True})
        self.assertRaisesRegex(ValueError, "topic", signer.subscription, "alice", None)
        self.assertNotIn("presence", claims_of(signer.connection("alice")))
        self.assertIs(claims_of(signer.connection("alice", presence=True))["presence"], True)
        self.assertEqual(claims_of(signer.connection("alice", presence={"room:*"}))["presence"], ["room:*"])

        signer.connection("alice", ttl=400 * DAY)
        self.assertRaisesRegex(ValueError, "400 days", signer.connection, "alice", ttl=401 * DAY)


class Keys(ClusterTest):
    def stub_network(self, *addresses: str) -> set[str]:
        """Gives every name these addresses, and replaces the dialer by one that only lists them."""
        dialed = set[str]()

        def resolve(name: str, port: int, *_: object, **__: object) -> list[Any]:
            found = [name] if name in addresses else addresses
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port)) for address in found]

        def connect(_: socket.socket, address: tuple[str, int]) -> None:
            dialed.add(address[0])
            raise ConnectionRefusedError("the stub dials nothing")

        self.enterContext(patch("socket.getaddrinfo", resolve))
        self.enterContext(patch.object(socket.socket, "connect", connect))
        return dialed

    async def stub(self, status: int) -> tuple[str, list[bytes]]:
        """Server that gives each request this status, and redirects it to `/elsewhere`."""
        requests = list[bytes]()

        async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            requests.append(await reader.readuntil(b"\r\n\r\n"))
            writer.write(b"HTTP/1.1 %d No\r\nLocation: /elsewhere\r\nContent-Length: 0\r\n\r\n" % status)
            writer.close()

        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        self.addCleanup(server.close)
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}", requests

    async def test_credentials_without_tls_are_refused_for_a_public_address(self) -> None:
        for host in PUBLIC.split():
            self.assertRaisesRegex(ValueError, REMEDY, Service, f"http://{host}", key=KEY)
            self.assertRaisesRegex(ValueError, REMEDY, Service, f"http://proxy:hush@{host}")
            Service(f"http://{host}").close()
        Service([f"https://{host}" for host in PUBLIC.split()], key=KEY).close()
        Service([f"http://{host}" for host in PRIVATE.split()], key=KEY).close()

    async def test_requests_and_streams_with_a_key_dial_no_public_address_of_a_name(self) -> None:
        api = "http://public.invalid"
        dialed = self.stub_network("203.0.113.7")

        with Service(api, key=KEY, deadline=1) as blocking, self.assertRaisesRegex(SwitchboardError, REMEDY):
            blocking.user("alice")
        async with AsyncService(api, key=KEY, deadline=1) as service:
            with self.assertRaisesRegex(SwitchboardError, REMEDY):
                await service.user("alice")

        registry = self.registry(api, key=KEY)
        registry.start()
        await eventually(lambda: self.logged("public address"))
        await registry.close()
        self.assertEqual(dialed, set())

    async def test_the_private_addresses_of_such_a_name_are_dialed(self) -> None:
        dialed = self.stub_network("203.0.113.7", "10.0.0.7")
        with Service("http://mixed.invalid", key=KEY, deadline=1) as service:
            self.assertRaises(SwitchboardError, service.user, "alice")
        self.assertEqual(dialed, {"10.0.0.7"})

    async def test_a_key_comes_from_the_content_of_its_file_follows_no_redirect_and_shows_nowhere(self) -> None:
        api, requests = await self.stub(307)
        key = f"# chat\n{KEY}\n"
        async with AsyncService(api, key=key, deadline=PATIENCE) as service:
            with self.assertRaises(SwitchboardError) as raised:
                await service.user("alice")
        registry = self.registry(api, key=key)
        registration = registry.register("alice", Recorder())
        await eventually(lambda: self.logged("307"))

        self.assertTrue(all(f": {KEY}\r\n".encode() in one and b"elsewhere" not in one for one in requests))
        shown = [service, registry, registration, registry.status(), raised.exception, TokenSigner(secret=FIRST)]
        self.assertNotRegex(repr([shown, self._log.lines]), "hush|first-")
        self.assertRaisesRegex(ValueError, "several keys", Service, api, key=f"{KEY}\n{KEY}\n")

    async def test_the_404_of_a_proxy_is_an_outage_and_no_refusal_of_the_key(self) -> None:
        api, _ = await self.stub(404)
        registry = self.registry(api, key=KEY)
        async with asyncio.timeout(PATIENCE):
            self.assertTrue(await registry.may_serve(registry.register("alice", Recorder())))
