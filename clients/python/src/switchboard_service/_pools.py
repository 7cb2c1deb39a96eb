"""Pools of connections: one for each process, and with asyncio for each event loop.

A socket that two processes read gives each of them the answers of the other. No code here takes a
lock, because a fork copies a lock in the state that another thread has left it in.
"""

import asyncio
import contextlib
import importlib
import ssl
import sys
from collections.abc import AsyncGenerator, Iterable
from functools import partial
from typing import Generic, NamedTuple, Self, TypeVar

import httpx

from ._call_connections import AsyncCallConnections, CallConnections
from ._connections import async_connections, blocking_connections
from ._multiplexing.blocking import BlockingStream
from ._multiplexing.core import Streams
from ._multiplexing.in_loop import AsyncStream
from ._processes import Process, abandon, this_process

IDLE_LOOPS_MAX = 16
"""Event loops that keep their connections while they neither run nor have been closed."""

LATE_IMPORTS = ("encodings.idna",)
LATE_ASYNC_IMPORTS = ("anyio._backends._asyncio", "anyio.streams.tls", "concurrent.futures.thread")
"""Modules that the first request would import."""

Authorities = str | ssl.SSLContext | None
"""Certificate authorities in PEM, a whole context, or `None` for those of the system."""

T = TypeVar("T")


class _PerProcess(Generic[T]):
    """Value that each process makes for itself. A pickled copy has only the settings."""

    def __init__(self, ca: Authorities, has_tls: bool = True) -> None:
        self._ca = ca
        self._has_tls = has_tls
        self._values: dict[Process, T] = {}
        # This finds an invalid `ca` at once.
        self._own()

    def __reduce__(self) -> tuple[type[Self], tuple[Authorities, bool]]:
        return type(self), (self._ca, self._has_tls)

    def __del__(self) -> None:
        self._abandon_inherited()

    def _make(self, tls: ssl.SSLContext) -> T:
        raise NotImplementedError

    def _own(self) -> T:
        process = this_process()
        if process not in self._values:
            self._abandon_inherited()
            self._values.setdefault(process, self._make(self._context()))
        return self._values[process]

    def _context(self) -> ssl.SSLContext:
        if isinstance(self._ca, ssl.SSLContext):
            return self._ca
        if self._ca is None and not self._has_tls:
            # Loading the authorities of the system takes tens of milliseconds.
            return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        return ssl.create_default_context(cadata=self._ca)

    def _abandon_inherited(self) -> None:
        for process in self._values.copy().keys() - {this_process()}:
            abandon(self._values.pop(process, None))


class Pool(NamedTuple):
    client: httpx.Client
    calls: httpx.Client
    streams: Streams[BlockingStream]
    stream_users: set[int]
    """Threads that are in an attempt on a stream."""

    def close(self) -> None:
        self.client.close()
        self.calls.close()
        self.streams.close()


class AsyncPool(NamedTuple):
    client: httpx.AsyncClient
    calls: httpx.AsyncClient
    streams: Streams[AsyncStream]


class Pools(_PerProcess[Pool]):
    """Blocking connections, which the threads of a process share."""

    def __del__(self) -> None:
        super().__del__()
        # A later finalizer in the same reference cycle may use the service, and gets a new pool.
        if pool := self._values.pop(this_process(), None):
            pool.close()

    def _make(self, tls: ssl.SSLContext) -> Pool:
        _import_now(LATE_IMPORTS)
        calls = httpx.Client(transport=CallConnections(lambda: blocking_connections(tls)), trust_env=False)
        client = httpx.Client(transport=blocking_connections(tls), trust_env=False)
        return Pool(client, calls, Streams(partial(BlockingStream, tls)), set())

    def current(self) -> Pool:
        return self._own()


class _LoopPool(NamedTuple):
    pool: AsyncPool
    lifetime: AsyncGenerator[None, None]


_OfLoops = dict[asyncio.AbstractEventLoop, _LoopPool]


class _ProcessPools(NamedTuple):
    tls: ssl.SSLContext
    by_loop: _OfLoops


class AsyncPools(_PerProcess[_ProcessPools]):
    """Connections of each event loop. They are closed when `asyncio.run` ends."""

    def _make(self, tls: ssl.SSLContext) -> _ProcessPools:
        _import_now([*LATE_IMPORTS, *LATE_ASYNC_IMPORTS, "sniffio"])
        # Without this entry, httpcore searches for the absent module again in every request.
        sys.modules.setdefault("sniffio", None)  # type: ignore[arg-type]
        return _ProcessPools(tls, {})

    def tls(self) -> ssl.SSLContext:
        return self._own().tls

    async def current(self) -> AsyncPool:
        tls, pools = self._own()
        loop = asyncio.get_running_loop()
        if known := pools.get(loop):
            return known.pool

        _forget_ended(pools)

        connections = async_connections(tls)
        call_connections = AsyncCallConnections(lambda: async_connections(tls))
        client = httpx.AsyncClient(transport=connections, trust_env=False)
        calls = httpx.AsyncClient(transport=call_connections, trust_env=False)
        pool = AsyncPool(client, calls, Streams(partial(AsyncStream, tls)))

        lifetime = _lifetime([connections, call_connections], pool.streams, this_process())
        pools[loop] = _LoopPool(pool, lifetime)
        await anext(lifetime)
        return pool


async def _lifetime(
    transports: list[httpx.AsyncBaseTransport], streams: Streams[AsyncStream], owner: Process
) -> AsyncGenerator[None, None]:
    """Open generator, which its loop closes when the loop shuts down or the generator is dropped.
    A loop has no other hook for its end. The client stays usable for the rest of the shutdown."""
    try:
        yield
    finally:
        if owner == this_process():
            streams.close()
            for transport in transports:
                await transport.aclose()


def _forget_ended(pools: _OfLoops) -> None:
    """Leaves the sockets of loops that ended without a shutdown to the garbage collector."""
    stopped = [loop for loop in pools.copy() if not loop.is_running()]
    idle = [loop for loop in stopped if not loop.is_closed()]
    for loop in set(stopped) - set(idle[-IDLE_LOOPS_MAX:]):
        pools.pop(loop, None)


def _import_now(names: Iterable[str]) -> None:
    """Keeps imports out of requests. A fork during an import in another thread leaves the lock of
    that module taken for ever."""
    for name in names:
        with contextlib.suppress(ImportError):
            importlib.import_module(name)
