"""Lookups and pushes of both services on streams without a session."""

import asyncio
import json
import os
import pickle
import re
import ssl
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import httpx
from adapter_keys import create_key
from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, Relay, eventually, run_script, unique
from networks import NetworkTest, contexts_for
from relaying import Peer, held

from switchboard_service import AsyncService, Message, Service, SwitchboardError, trace_of
from switchboard_service._multiplexing import core, in_loop
from switchboard_service._relay import RelaySettings, Sender, sender_link

TIMES: dict[str, Any] = {"deadline": PATIENCE, "attempt": PATIENCE}

DEV = "dev --ports=auto --directories=1 --gateways=1 --lease=60s"

Operation = Callable[[Any], Any]
"""Call of a method of a service of either kind."""


class Wire(Relay):
    """Relay that notes the request lines of HTTP. It can refuse WebSockets."""

    def __init__(self, api: str) -> None:
        super().__init__(api)
        self.streams = 0
        self.requests: list[str] = []
        self.refuses_streams = False

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            noted = asyncio.StreamReader()
            serving = asyncio.create_task(super()._serve(noted, writer))
            try:
                while (data := await reader.read(1 << 16)) and self._passes(data, writer):
                    noted.feed_data(data)
            finally:
                serving.cancel()

    def _passes(self, data: bytes, writer: asyncio.StreamWriter) -> bool:
        line = re.match(rb"(?:GET|POST) (\S+) HTTP", data)
        if line and b"sessions:stream" not in line[1]:
            self.requests.append(line[1].decode())
        elif line:
            self.streams += 1
            if self.refuses_streams:
                writer.write(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
                return False
        return True


class Silent(Recorder):
    """Client that acknowledges only when it may."""

    def __init__(self) -> None:
        super().__init__()
        self.may_answer = asyncio.Event()

    async def ask(self, message: Message) -> object:
        self.messages.append(message)
        await self.may_answer.wait()
        return None


def comparable(result: object) -> str:
    details = vars(result) if isinstance(result, SwitchboardError) else ""
    return re.sub(r"revision\W+\d+|column \d+|id='m-.*?'", "", f"{result!r} {details}")


class StreamTest(ClusterTest):
    kind: Any = AsyncService

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.threads = self.enterContext(ThreadPoolExecutor(64))
        # On a busy machine, any of these times can pass between two steps of a test.
        times: dict[str, Any] = dict.fromkeys(("RECENT", "OPENING", "REFUSAL", "IDLE", "SILENT_HEARTBEATS"), PATIENCE)
        self.enterContext(patch.multiple(core, **times))
        self.enterContext(patch.object(in_loop, "OPENING", PATIENCE))

    async def wire(self, api: str = APIS[0]) -> Wire:
        wire = Wire(api)
        await wire.open()
        self.addCleanup(wire.close)
        return wire

    def start(self, service: Any, operation: Operation) -> asyncio.Future[Any]:
        if isinstance(service, AsyncService):
            return asyncio.create_task(operation(service))
        return asyncio.wrap_future(self.threads.submit(operation, service))

    async def outcome(self, service: Any, operation: Operation) -> Any:
        """Result or exception."""
        (outcome,) = await asyncio.gather(self.start(service, operation), return_exceptions=True)
        return outcome

    def create(self, apis: Any, **settings: Any) -> Any:
        service = self.kind(apis, **TIMES | settings)
        self.addAsyncCleanup(self.outcome, service, lambda service: service.close())
        return service

    async def on_stream(self, apis: Any, **settings: Any) -> Any:
        """Service whose stream is open."""
        service = self.create(apis, **settings)
        for _ in range(2):
            await self.outcome(service, lambda service: service.user("nobody", consistency="cached"))
        return service

    async def client(self, *topics: str) -> Silent:
        client = Silent()
        await self.connect(self.registry(), client, *topics)
        self.addCleanup(client.may_answer.set)
        return client

    async def launch(self, flags: str, **variables: str) -> tuple[asyncio.subprocess.Process, Any]:
        """Starts the program, and returns it with its addresses."""
        process = await asyncio.create_subprocess_exec(
            os.environ["SWITCHBOARD_PROGRAM"],
            *flags.split(),
            env=variables,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.DEVNULL,
        )
        self.addAsyncCleanup(process.communicate)
        self.addCleanup(lambda: process.terminate() if process.returncode is None else None)

        assert process.stdout
        return process, json.loads(await anext(line async for line in process.stdout if line.startswith(b"{")))

    async def assert_equals_routes(self, service: Any, operations: list[Operation]) -> list[Any]:
        """Compares the outcomes on the open stream of a service with those of the routes."""
        # A request by HTTP would leave a line.
        with self.assertLogs("switchboard_service", "DEBUG"), self.assertNoLogs("httpx", "INFO"):
            outcomes = [await self.outcome(service, operation) for operation in operations]

        with patch.object(core.Streams, "choose", return_value=None):
            expected = [await self.outcome(service, operation) for operation in operations]
        self.assertEqual(list(map(comparable, outcomes)), list(map(comparable, expected)))
        return outcomes


def push(user: str, data: object = 1, **options: Any) -> Operation:
    return lambda service: service.push_to_user(user, data, **PATIENT | options)


def lookup(user: str, **options: Any) -> Operation:
    return lambda service: service.user(user, **options)


class Tasks(StreamTest):
    async def test_results_and_errors_equal_those_of_the_routes(self) -> None:
        topic = unique("room")
        client = await self.client(topic)
        (connection,) = (await self.service.user(client.user)).connections
        names: list[Any] = ['a/../b "🙂" %2F?\\', "..", "a\nb", "long" * 100, ""]

        operations: list[Operation] = [
            lookup(client.user),
            lookup(client.user, consistency="cached", min_revision=1),
            lookup(client.user, consistency="wrong &"),
            lambda service: service.users([client.user, 7, "data"]),
            lambda service: service.users([]),
            lambda service: service.connection(connection.id),
            lambda service: service.connection("c-1-999999"),
            lambda service: service.topic(topic),
            push(client.user, {"a": '"🙂'}, event="e", idempotency_key=" clé 🙂 "),
            push(client.user, b"\0\xff"),
            push(client.user, None, exclude=[connection.id]),
            push(client.user, exclude=["wrong"]),
            push(client.user, idempotency_key="long" * 100),
            push(client.user, float("nan")),
            push(client.user, ttl=-1),
            lambda service: service.push_to_connection(connection.id, 1, **PATIENT),
            lambda service: service.push_to_topic(topic, 1, **PATIENT),
            lambda service: service.push_to_topics([topic, "other"], 1, **PATIENT),
            lambda service: service.push_to_session("s-999999999", 1),
            lambda service: service.broadcast(1, exclude=["wrong"]),
        ]
        for name in names:
            operations += lookup(name), push(name)
            for method in "topic", "connection":
                operations.append(partial(lambda method, name, service: getattr(service, method)(name), method, name))

        outcomes = await self.assert_equals_routes(await self.on_stream(APIS[0]), operations)
        self.assertEqual((outcomes[0].connections, outcomes[8].outcome), ([connection], "delivered"))
        self.assertEqual(client.data.count({"a": '"🙂'}), 1)

    async def test_no_payload_ends_the_stream(self) -> None:
        client = await self.client()
        wire = await self.wire()
        service = await self.on_stream(wire.url)
        payloads = [10**30 + 1, json.loads("[" * 300 + "]" * 300), "half an emoji: \ud83d", "x" * 20_000]

        for data in payloads:
            await self.start(service, push(client.user, data))
        self.assertIsInstance(await self.outcome(service, lookup("\ud83d")), UnicodeEncodeError)
        await self.start(service, lookup(client.user))

        self.assertEqual((client.data, wire.streams, len(wire.requests)), (payloads, 1, 3))

    async def test_concurrent_calls_share_one_stream_and_get_their_own_results(self) -> None:
        client = await self.client()
        wire = await self.wire()
        service = self.create(wire.url)
        names = [unique("user") for _ in range(200)]

        found = asyncio.gather(*(self.start(service, lookup(name)) for name in names))
        sent = await asyncio.gather(*(self.start(service, push(client.user, number)) for number in range(200)))

        self.assertEqual([user.user for user in await found], names)
        self.assertEqual((len({result.id for result in sent}), sorted(client.data)), (200, list(range(200))))
        self.assertEqual((wire.streams, len(wire.requests)), (1, 1))

    async def test_a_slow_push_delays_no_other_call(self) -> None:
        client = await self.client()
        other = await self.client()
        service = await self.on_stream(APIS[0])

        slow = self.start(service, push(client.user, ack="client"))
        await eventually(lambda: client.messages)
        self.assertEqual((await self.start(service, push(other.user))).delivered, 1)
        self.assertTrue((await self.start(service, lookup(other.user))).online)
        self.assertFalse(slow.done())

        # With threads, the caller of the first push reads for this one, and then hands over.
        later = self.start(service, push(other.user, ack="client"))
        await eventually(lambda: len(other.messages) == 2)
        for answering, call in (client, slow), (other, later):
            answering.may_answer.set()
            self.assertEqual((await call).results[0].status, "acked")

    async def test_each_call_has_its_own_deadline(self) -> None:
        wire = await self.wire()
        service = await self.on_stream(wire.url)
        wire.downward.clear()

        patient = self.start(service, lookup("patient"))
        self.assertEqual((await self.outcome(service, lookup("hasty", deadline=0.2))).code, "unavailable")
        self.assertFalse(patient.done())

        wire.resume()
        self.assertEqual((await patient).user, "patient")

    async def test_after_a_cut_each_push_arrives_once_and_nobody_counts_as_offline(self) -> None:
        client = await self.client()
        wire = await self.wire()
        service = await self.on_stream(wire.url)
        wire.downward.clear()

        absent = self.start(service, push(unique("absent")))
        pushes = [self.start(service, push(client.user, number)) for number in range(20)]
        await eventually(lambda: len(client.data) == 20)
        wire.cut()
        wire.resume()

        self.assertEqual([result.delivered for result in await asyncio.gather(*pushes)], [1] * 20)
        self.assertEqual(((await absent).outcome, sorted(client.data)), ("unknown", list(range(20))))
        self.assertEqual((wire.streams, len(wire.requests)), (2, 1))

    async def test_a_stream_that_has_ended_while_idle_loses_no_push(self) -> None:
        wire = await self.wire()
        service = await self.on_stream(wire.url)
        wire.cut()
        await self.service.user("nobody")

        self.assertEqual((await self.start(service, push(unique("absent")))).outcome, "offline")

    async def test_all_calls_take_their_routes_behind_a_proxy_without_websockets(self) -> None:
        wire = await self.wire()
        wire.refuses_streams = True
        service = await self.on_stream(wire.url)

        results = await asyncio.gather(*(self.start(service, push(unique("absent"))) for _ in range(5)))

        self.assertEqual(({result.outcome for result in results}, wire.streams), ({"offline"}, 1))

    async def test_a_handshake_without_an_answer_leaves_time_for_the_route(self) -> None:
        wire = await self.wire()
        service = self.create(wire.url)
        await self.start(service, lookup("first"))
        wire.hangs = 1

        with patch.object(core, "OPENING", 0.2), patch.object(in_loop, "OPENING", 0.2):
            self.assertEqual((await self.start(service, lookup("second"))).user, "second")
        self.assertEqual(wire.requests, ["/v1/users/first", "/v1/users/second"])

    async def test_a_close_ends_open_and_later_calls(self) -> None:
        client = await self.client()
        service = await self.on_stream(APIS[0])
        waiting = asyncio.create_task(self.outcome(service, push(client.user, ack="client")))
        await eventually(lambda: client.messages)

        await self.start(service, lambda service: service.close())

        self.assertIsInstance(await waiting, RuntimeError)
        self.assertIsInstance(await self.outcome(service, lookup("later")), RuntimeError)

    async def test_a_push_has_the_trace_context_of_its_caller(self) -> None:
        client = await self.client()
        service = await self.on_stream(APIS[0])
        trace = {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01", "tracestate": "a=b"}
        propagate = SimpleNamespace(inject=lambda headers: headers.update(trace, baggage="c=d"))

        with patch.dict(sys.modules, {"opentelemetry.propagate": propagate}):
            await self.start(service, push(client.user))

        arrived = trace_of(client.messages[0])
        self.assertEqual((arrived["traceparent"][:35], arrived["tracestate"]), (trace["traceparent"][:35], "a=b"))

    async def test_a_pickled_copy_opens_its_own_stream(self) -> None:
        wire = await self.wire()
        twin = pickle.loads(pickle.dumps(await self.on_stream(wire.url)))
        for name in "first", "second":
            self.assertEqual((await self.start(twin, lookup(name))).user, name)
        self.assertEqual(wire.streams, 2)


class Threads(Tasks):
    kind = Service


class Loop(StreamTest):
    async def test_a_burst_beyond_the_limit_of_the_stream_waits_for_its_turn(self) -> None:
        wire = await self.wire()
        service = self.create(wire.url)
        names = list(map(str, range(20_000)))

        found = await asyncio.gather(*(service.user(name, consistency="cached") for name in names))

        self.assertTrue([user.user for user in found] == names)
        self.assertEqual((wire.streams, len(wire.requests)), (1, 1))

    async def test_a_cancelled_push_is_not_written_and_touches_no_other(self) -> None:
        client = await self.client()
        wire = await self.wire()
        service = await self.on_stream(wire.url)

        unwritten = self.start(service, push(client.user, "unwritten"))
        written = self.start(service, push(client.user, "written", ack="client"))
        other = self.start(service, push(client.user, "other", ack="client"))
        await asyncio.sleep(0)
        unwritten.cancel()
        await eventually(lambda: len(client.data) >= 2)
        written.cancel()
        client.may_answer.set()

        self.assertEqual(((await other).delivered, sorted(client.data), wire.streams), (1, ["other", "written"], 1))

    async def test_an_unreadable_response_spoils_no_other(self) -> None:
        user = unique("user")
        opening = {"gateway": unique("deep"), "nonce": "n", "lease_ms": 60_000}
        async with httpx.AsyncClient(base_url=APIS[0], timeout=PATIENCE, trust_env=False) as http:
            session = (await http.post("/v1/sessions:sync", json=opening)).json()["session"]
        self.addAsyncCleanup(self.end_session, session)
        operation = {"op": "register", "serial": 1, "user": user, "meta": {"number": "NUMBER"}}
        body = json.dumps({**opening, "session": session, "ops": [operation]}).replace('"NUMBER"', "1e999")
        self.assertEqual(await self.post("/v1/sessions:sync", body.encode()), 200)

        wire = await self.wire()
        service = await self.on_stream(wire.url)
        odd, other = await asyncio.gather(service.user(user), service.user("other"))

        self.assertEqual((odd.connections[0].meta, other.user, wire.streams), (None, "other", 1))

    async def test_an_idle_and_a_silent_stream_are_closed(self) -> None:
        for limit in "IDLE", "SILENT_HEARTBEATS":
            service = await self.on_stream(APIS[0])
            (stream,) = (await service._transport.pools.current()).streams._unclosed
            with patch.object(core, limit, 0):
                await eventually(partial(lambda stream: stream.state is core.State.CLOSED, stream))


class Networks(StreamTest, NetworkTest):
    async def test_a_stream_has_tls_and_gets_past_a_bad_address(self) -> None:
        name = f"{unique('gateways')}.test"
        server, trust = contexts_for(name)
        url = self.url(self.refusing(), (await self.relay(server)).port, name=name, scheme="https")
        users = list(map(str, range(1500)))

        for self.kind in Service, AsyncService:
            service = await self.on_stream(url, ca=trust)
            with self.assertLogs("switchboard_service", "DEBUG") as logs:
                found = await asyncio.gather(*(self.start(service, lambda one: one.users(users)) for _ in range(4)))
            self.assertEqual([list(each) for each in found], [users] * 4)
            self.assertEqual(sum("/v1/users:lookup on a stream: 200" in line for line in logs.output), 4)


class Keys(StreamTest):
    async def test_each_call_has_the_rights_of_its_key_until_that_is_revoked(self) -> None:
        folder = self.enterContext(tempfile.TemporaryDirectory())
        _, addresses = await self.launch(f"{DEV} --secure", TMPDIR=folder)
        api = f"https://{addresses['gateways'][0]['api']}"
        credentials = next(Path(folder).glob("*/credentials"))  # noqa: ASYNC240
        ca = ssl.create_default_context(cafile=credentials / "ca.pem")
        admin = (credentials / "key").read_text().strip()
        options: dict[str, Any] = {"base_url": api, "verify": ca, "timeout": PATIENCE, "trust_env": False}
        http = self.enterContext(httpx.Client(headers={"X-API-Key": admin}, **options))

        client = Recorder()
        await self.connect(self.registry(api, key=admin, ca=ca, app=addresses["app"]["id"]), client)
        key = create_key(http, "read", users=["acme:*"])
        readers = []
        for self.kind in Service, AsyncService:
            readers.append(await self.on_stream(api, key=key, ca=ca))
            allowed, *refused = await self.assert_equals_routes(
                readers[-1], [lookup("acme:7"), lookup("7"), push("acme:7")]
            )
            self.assertEqual((allowed.online, [error.code for error in refused]), (False, ["forbidden"] * 2))

            for app in None, addresses["app"]["id"]:
                service = await self.on_stream(api, key=admin, ca=ca, app=app)
                (found,) = await self.assert_equals_routes(service, [lookup(client.user)])
                self.assertEqual(found.online, app is not None)

        # A sender that awaits each receipt waits out the rate limit.
        limited = create_key(http, "push", rate_per_second=2)
        sender = Sender(RelaySettings(unique("$test"), api, key=limited, ca=ca, deadline=PATIENCE))
        self.addAsyncCleanup(sender.close)
        for _ in range(4):
            self.assertIsNone((await asyncio.wrap_future(sender.request(b"", ["room"]))).error)

        # After an early marker two pushes are open, and a refusal overtakes the first response.
        with patch.multiple(sender_link, RESULT_WAIT=0, TICK=0.001):
            for _ in range(4):
                error = (await asyncio.wrap_future(sender.request(b"", ["room"]))).error
                self.assertIn(error and error.status, (None, 429))

        (name,) = [one["name"] for one in http.get("/v1/keys").json()["keys"] if one["roles"] == ["read"]]
        await eventually(lambda: not http.delete(f"/v1/keys/{name}").is_server_error)
        for reader in readers:
            refusal = partial(self.outcome, reader, lookup("acme:7"))
            await self.becomes(refusal, "unauthorized", lambda outcome: getattr(outcome, "code", None))


class Stops(StreamTest):
    async def test_a_gateway_that_stops_under_load_fails_no_call_and_loses_no_message(self) -> None:
        _, cluster = await self.launch(DEV, TMPDIR=self.enterContext(tempfile.TemporaryDirectory()))
        listeners = " ".join(f"--listen-{name}=127.0.0.1:0" for name in ("clients", "api", "peer"))
        directory = cluster["directories"][0]["peer"]
        flags = f"gateway --id=leaving --cluster=dev --lease=60s --directory={directory} {listeners}"
        gateway, leaving = await self.launch(flags)
        apis = [f"http://{one['api']}" for one in (leaving, cluster["gateways"][0])]

        async with AsyncService(apis[0], deadline=PATIENCE) as service:
            await service.user("ready")

        client = Recorder()
        peer = Peer(unique("$test"), apis[1])
        self.addAsyncCleanup(peer.relay.close)
        await self.connect(peer.relay.registry, client)
        await held(peer.relay, peer.settings.base)
        sender = Sender(RelaySettings(peer.settings.base, apis, deadline=PATIENCE))
        self.addAsyncCleanup(sender.close)
        pushed: list[str] = []
        sent: list[bytes] = []

        async def keep_calling(service: Any) -> None:
            while gateway.returncode is None:
                pushed.append(data := unique("data"))
                self.assertEqual((await self.start(service, push(client.user, data))).delivered, 1)
                self.assertTrue((await self.start(service, lookup(client.user))).online)

        async def keep_sending() -> None:
            while gateway.returncode is None:
                sent.append(b"%d" % len(sent))
                sender.send(sent[-1], [peer.settings.base])
                await asyncio.sleep(0.002)

        async with asyncio.timeout(PATIENCE), asyncio.TaskGroup() as load:
            load.create_task(keep_sending())
            for self.kind in Service, AsyncService:
                service = await self.on_stream(apis)
                for _ in range(4):
                    load.create_task(keep_calling(service))
            await eventually(lambda: len(client.data) > 50 and peer.messages)
            gateway.terminate()

        await eventually(lambda: not sender.queued_messages)
        self.assertEqual((sorted(client.data), sender.lost_messages), (sorted(pushed), 0))
        self.assertEqual(peer.messages, sent)


class Processes(ClusterTest):
    async def test_a_script_with_forks_and_signals_gets_its_own_answers_and_ends_by_itself(self) -> None:
        modes = "threads", "gevent", "eventlet"
        outputs = await asyncio.gather(*(run_script("multiplexing_worker.py", mode, APIS[0]) for mode in modes))
        self.assertEqual(outputs, ["done\n"] * len(modes))
