"""Execution of calls with httpx, blocking and in asyncio."""

import asyncio
import time
from typing import TypeVar

import httpx

from ._errors import SwitchboardError, no_answer, refusal
from ._failover import Attempts, Call, Cluster
from ._pools import AsyncPools, Pools

T = TypeVar("T")


class Transport:
    """Blocking connections to one cluster."""

    def __init__(self, cluster: Cluster, ca: str | None) -> None:
        self.cluster = cluster
        self.pools = Pools(ca)

    def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(self._send(call, attempts.request()), attempts.lost)
                except SwitchboardError as error:
                    time.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    def close(self) -> None:
        """Closes the connections of this process."""
        self.pools.current().close()

    def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            response = self.pools.current().send(request, stream=call.streams)
            if not response.is_success:
                response.read()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


class AsyncTransport:
    """Connections to one cluster, for asyncio."""

    def __init__(self, cluster: Cluster, ca: str | None) -> None:
        self.cluster = cluster
        self.pools = AsyncPools(ca)

    async def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(await self._send(call, attempts.request()), attempts.lost)
                except SwitchboardError as error:
                    await asyncio.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    async def attempt(self, call: Call[T]) -> T:
        """Sends a call once, to the preferred process."""
        return call.read(await self._send(call, self.cluster.preferred.request(call, self.cluster.attempt)), False)

    async def close(self) -> None:
        """Closes the connections of the running loop."""
        await (await self.pools.current()).aclose()

    async def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            response = await (await self.pools.current()).send(request, stream=call.streams)
            if not response.is_success:
                await response.aread()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


def _answer(call: Call[T], response: httpx.Response) -> object:
    if not response.is_success:
        raise refusal(response, call.changes)
    if call.streams:
        return response
    return {} if response.status_code == httpx.codes.NO_CONTENT else response.json()
