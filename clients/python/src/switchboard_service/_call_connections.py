"""Connections for calls, apart from those of all other requests.

The pool of httpx visits every connection for each request. With more than 20 connections it also
closes the idle ones, even one that it has just given to a request. Open calls would slow every
push, and a call on such a connection would end as unknown. Here each request has a pool to itself.
"""

import contextlib
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

import httpx

IDLE_MAX = 64
"""Transports that keep their connections between two calls."""

T = TypeVar("T")


class _TransportPool(Generic[T]):
    """Transports that serve one request at a time. Each step is atomic, and takes no lock."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._idle: deque[T] = deque()
        self._all: set[T] = set()

    def _take(self) -> T:
        with contextlib.suppress(IndexError):
            return self._idle.pop()

        transport = self._make()
        self._all.add(transport)
        return transport

    def _keeps(self, transport: T, is_usable: bool) -> bool:
        """Takes a transport back. If the result is False, the caller closes the transport."""
        if is_usable and len(self._idle) < IDLE_MAX:
            self._idle.append(transport)
            return True

        self._all.discard(transport)
        return False


class CallConnections(_TransportPool[httpx.HTTPTransport], httpx.BaseTransport):
    def handle_request(self, request: httpx.Request) -> httpx.Response:
        transport = self._take()
        is_usable = False
        try:
            response = transport.handle_request(request)
            response.read()
            is_usable = True
            return response
        finally:
            if not self._keeps(transport, is_usable):
                transport.close()

    def close(self) -> None:
        for transport in self._all.copy():
            transport.close()


class AsyncCallConnections(_TransportPool[httpx.AsyncHTTPTransport], httpx.AsyncBaseTransport):
    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        transport = self._take()
        is_usable = False
        try:
            response = await transport.handle_async_request(request)
            await response.aread()
            is_usable = True
            return response
        finally:
            if not self._keeps(transport, is_usable):
                await transport.aclose()

    async def aclose(self) -> None:
        for transport in self._all.copy():
            await transport.aclose()
