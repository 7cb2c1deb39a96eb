"""Vocabulary of the tests of `with-cluster`: a recording client, a relay, and waits."""

import asyncio
import inspect
import json
import logging
import os
import ssl
import subprocess
import sys
import time
import unittest
import uuid
from collections.abc import Awaitable, Callable
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.parse import urlsplit

import httpx

from switchboard_service import AsyncService, Message, Registration, Registry, SwitchboardError
from switchboard_service._stream_link import StreamLink

APIS = os.environ["SWITCHBOARD_APIS"].split(",")

PATIENCE = 30 * float(os.environ.get("SWITCHBOARD_TEST_SLOWNESS") or 3)
"""Limit of each wait, in seconds."""

PATIENT: dict[str, Any] = {"timeout": 30, "deadline": PATIENCE}
"""Options of a push on a busy machine."""


def effort(short: int, long: int) -> int:
    """Size of a test: `long` with `SWITCHBOARD_TEST_LONG`, and otherwise `short`."""
    return long if os.environ.get("SWITCHBOARD_TEST_LONG") else short


def unique(prefix: str) -> str:
    return f"{prefix}-{uuid.uuid4().hex[:12]}"


async def pause_since(began: float) -> None:
    """Pauses between two checks of a condition. A long wait checks rarely, to save CPU time."""
    await asyncio.sleep(min(0.02 + (time.monotonic() - began) / 10, 0.2))


async def eventually(condition: Callable[[], Any]) -> Any:
    """Waits until a function or a coroutine function returns something true."""
    began = time.monotonic()
    while True:
        value = condition()
        if value := await value if inspect.isawaitable(value) else value:
            return value
        assert time.monotonic() < began + PATIENCE, f"never true: {inspect.getsource(condition).strip()}"
        await pause_since(began)


async def confirmed(registry: Registry) -> None:
    """Waits until the directory has all changes of a registry."""
    await eventually(lambda: not registry.status().pending_changes)


async def run_script(name: str, *arguments: str) -> str:
    """Runs a script of this folder in a new interpreter, and returns all its output."""
    command = sys.executable, str(Path(__file__).with_name(name)), *arguments
    ended = await asyncio.to_thread(
        subprocess.run, command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=PATIENCE
    )
    assert ended.returncode == 0, ended.stdout
    return str(ended.stdout)


class Recorder:
    """Client that records all calls of the registry."""

    def __init__(self) -> None:
        self.user = unique("user")
        self.messages: list[Message] = []
        self.closes: list[int] = []
        self.misses = 0
        self.subscriptions: list[tuple[list[str], bool]] = []

    @property
    def data(self) -> list[Any]:
        return [message["data"] for message in self.messages]

    async def push(self, message: Message) -> bool:
        self.messages.append(message)
        return True

    async def close(self, code: int, reason: str) -> None:
        self.closes.append(code)

    async def missed(self) -> None:
        self.misses += 1

    async def subscriptions_changed(self, topics: list[str], begins: bool) -> None:
        self.subscriptions.append((topics, begins))


class Relay:
    """TCP relay to a gateway. It can hold back the bytes of either direction, or break."""

    def __init__(self, api: str) -> None:
        self._target = urlsplit(api)
        self.url = ""
        self.upward, self.downward = asyncio.Event(), asyncio.Event()
        """Set while bytes flow to the gateway, and from it."""
        self.hangs = 0
        """Number of further connections that get no answer."""
        self._writers: list[asyncio.StreamWriter] = []
        self.resume()

    async def open(self, tls: ssl.SSLContext | None = None) -> None:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=tls)
        self.port: int = self._server.sockets[0].getsockname()[1]
        self.url = f"http://127.0.0.1:{self.port}"

    @property
    def connections(self) -> int:
        return len(self._writers) // 2

    def hold(self) -> None:
        self.upward.clear()
        self.downward.clear()

    def resume(self) -> None:
        self.upward.set()
        self.downward.set()

    def cut(self) -> None:
        """Breaks the connections for the process, while the gateway sees nothing."""
        for writer in self._writers[::2]:
            writer.transport.abort()

    def close(self) -> None:
        self._server.close()
        for writer in self._writers:
            writer.transport.abort()
        self.resume()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, asyncio.CancelledError):
            if self.hangs:
                self.hangs -= 1
                await reader.read()
                return

            from_gateway, to_gateway = await asyncio.open_connection(self._target.hostname, self._target.port)
            self._writers += writer, to_gateway
            await asyncio.gather(_copy(reader, to_gateway, self.upward), _copy(from_gateway, writer, self.downward))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, gate: asyncio.Event) -> None:
    with suppress(OSError):
        while data := await reader.read(1 << 16):
            await gate.wait()
            if not writer.is_closing():
                writer.write(data)


class _Lines(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.lines: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        self.lines.append(self.format(record))


async def _run_patiently(link: StreamLink, run: Callable[[StreamLink], Awaitable[None]] = StreamLink.run) -> None:
    """Runs a session stream on a machine where any process can stand still for seconds."""
    link._identity.setdefault("reattach_ms", link._identity["lease_ms"])

    # In an outage, `ready` and joins return unconfirmed. Tests cause one only by other addresses.
    is_direct = all(endpoint.url in APIS for endpoint in link._transport.cluster.in_turn())
    with patch.object(link._session, "expect_results", lambda: None) if is_direct else nullcontext():
        await run(link)


class ClusterTest(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        loop = asyncio.get_running_loop()
        loop.set_debug(False)
        loop.slow_callback_duration = PATIENCE
        self.service = AsyncService(APIS, deadline=PATIENCE, attempt=PATIENCE)
        self.addAsyncCleanup(self.service.close)
        # Session streams begin at the first of their gateways, where a test may have its relay.
        self.enterContext(patch("secrets.randbelow", return_value=0))
        self.enterContext(patch.object(StreamLink, "run", _run_patiently))

        self._log = _Lines()
        logger = logging.getLogger("switchboard_service")
        logger.addHandler(self._log)
        self.addCleanup(logger.removeHandler, self._log)

    def logged(self, text: str) -> int:
        """Number of log lines with a text."""
        return sum(text in line for line in self._log.lines)

    async def becomes(self, read: Callable[[], Awaitable[Any]], expected: Any, of: Callable[[Any], Any]) -> None:
        """Repeats a request until a part of its result is as expected. On a busy machine, the
        cluster can give up a query to a registry."""
        began = time.monotonic()
        found = None
        while found != expected and time.monotonic() < began + PATIENCE:
            with suppress(SwitchboardError, httpx.HTTPStatusError):
                found = of(await read())
            await pause_since(began)
        self.assertEqual(found, expected)

    def registry(self, apis: str | list[str] = APIS, **settings: Any) -> Registry:
        registry = Registry(apis, **{"lease": 60, **settings})
        self.addAsyncCleanup(registry.close)
        return registry

    async def relay(self, tls: ssl.SSLContext | None = None) -> Relay:
        relay = Relay(APIS[0])
        await relay.open(tls)
        self.addCleanup(relay.close)
        return relay

    async def connect(self, registry: Registry, client: Recorder, *topics: str, **options: Any) -> Registration:
        registration = registry.register(client.user, client, **options)
        async with asyncio.timeout(PATIENCE):
            self.assertTrue(await registry.registered(registration))
            for topic in topics:
                self.assertTrue(await registry.join(registration, topic))

        # A slow `join` returns before its confirmation, and a task then calls `missed`.
        await confirmed(registry)
        await asyncio.sleep(0)
        client.misses = 0
        return registration

    async def get(self, path: str) -> Any:
        """Reads a route that the library does not have."""
        async with httpx.AsyncClient(timeout=PATIENCE, trust_env=False) as http:
            return (await http.get(APIS[0] + path)).raise_for_status().json()

    async def ban(self, user: str) -> None:
        async with httpx.AsyncClient(timeout=PATIENCE, trust_env=False) as http:
            (await http.put(f"{APIS[0]}/v1/bans/{user}", json={})).raise_for_status()

    async def end_session(self, session: str | None) -> None:
        async with httpx.AsyncClient(timeout=PATIENCE, trust_env=False) as http:
            (await http.delete(f"{APIS[0]}/v1/sessions/{session}")).raise_for_status()

    async def post(self, path: str, body: bytes) -> int:
        async with httpx.AsyncClient(timeout=PATIENCE, trust_env=False) as http:
            return (await http.post(APIS[0] + path, content=body)).status_code

    async def shortest_lease(self) -> int:
        """Lease in seconds that outlasts two elections of this cluster."""
        for lease in range(3, 30):
            body = json.dumps({"gateway": unique("probe"), "nonce": "n", "lease_ms": lease * 1000})
            if await self.post("/v1/sessions:sync", body.encode()) != 400:
                return lease
        raise AssertionError("the cluster refuses every lease")
