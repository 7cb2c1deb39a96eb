"""Pools of connections: one for each process, and with asyncio for each event loop.

A socket that two processes read gives each of them the answers of the other. No code here takes a
lock, because a fork copies a lock in the state that another thread has left it in.
"""

import asyncio
import contextlib
import importlib
import os
import ssl
import sys
import threading
from collections.abc import AsyncGenerator, Iterable
from typing import Any, Generic, NamedTuple, Self, TypeVar

import httpx

from ._call_connections import AsyncCallConnections, CallConnections
from ._gathering import Gatherer

IDLE_LOOPS_MAX = 16
"""Event loops that keep their connections while they neither run nor have been closed."""

LATE_IMPORTS = ("encodings.idna", "httpcore")
LATE_ASYNC_IMPORTS = ("anyio._backends._asyncio", "anyio.streams.tls", "concurrent.futures.thread")
"""Modules that the first request would import."""

Authorities = str | ssl.SSLContext | None
"""Certificate authorities in PEM, a whole context, or `None` for those of the system."""

T = TypeVar("T")

_forks = 0

_inherited: list[object] = []


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)

Process = tuple[int, int]


def this_process() -> Process:
    """Identity of this process. IDs are reused, and a server in C can fork without the hooks."""
    return os.getpid(), _forks


def abandon(inherited: object) -> None:
    """Keeps connections of the parent process from being closed. That would wait for locks of its
    threads, or remove its sockets from the selector, which both processes share."""
    _inherited.append(inherited)


class _PerProcess(Generic[T]):
    """Value that each process makes for itself. A pickled copy has only the settings."""

    def __init__(self, ca: Authorities) -> None:
        self._ca = ca
        self._values: dict[Process, T] = {}
        # This finds an invalid `ca` at once.
        self._own()

    def __reduce__(self) -> tuple[type[Self], tuple[Authorities]]:
        return type(self), (self._ca,)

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
        return ssl.create_default_context(cadata=self._ca)

    def _abandon_inherited(self) -> None:
        for process in self._values.copy().keys() - {this_process()}:
            abandon(self._values.pop(process, None))


class Pool(NamedTuple):
    client: httpx.Client
    gatherer: Gatherer[threading.Event]
    calls: httpx.Client


class AsyncPool(NamedTuple):
    client: httpx.AsyncClient
    gatherer: Gatherer[asyncio.Event]
    calls: httpx.AsyncClient


class Pools(_PerProcess[Pool]):
    """Blocking connections, which the threads of a process share."""

    def _make(self, tls: ssl.SSLContext) -> Pool:
        _import_now(LATE_IMPORTS)
        calls = httpx.Client(transport=CallConnections(lambda: httpx.HTTPTransport(**_settings(tls))), trust_env=False)
        return Pool(httpx.Client(**_settings(tls)), Gatherer(threading.Event), calls)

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

        connections = httpx.AsyncHTTPTransport(**_settings(tls))
        call_connections = AsyncCallConnections(lambda: httpx.AsyncHTTPTransport(**_settings(tls)))
        client = httpx.AsyncClient(transport=connections, trust_env=False)
        calls = httpx.AsyncClient(transport=call_connections, trust_env=False)
        pool = AsyncPool(client, Gatherer(asyncio.Event), calls)

        lifetime = _lifetime([connections, call_connections], this_process())
        pools[loop] = _LoopPool(pool, lifetime)
        await anext(lifetime)
        return pool


async def _lifetime(transports: list[httpx.AsyncBaseTransport], owner: Process) -> AsyncGenerator[None, None]:
    """Open generator, which its loop closes when the loop shuts down or the generator is dropped.
    A loop has no other hook for its end. The client stays usable for the rest of the shutdown."""
    try:
        yield
    finally:
        if owner == this_process():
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


def _settings(tls: ssl.SSLContext) -> dict[str, Any]:
    # With a limit of connections, requests to a frozen process would hold up all others.
    limits = httpx.Limits(max_connections=None, max_keepalive_connections=20)
    return {"verify": tls, "limits": limits, "trust_env": False}
