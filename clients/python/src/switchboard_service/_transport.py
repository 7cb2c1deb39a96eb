"""Execution of calls with httpx and on streams, blocking and in asyncio."""

import asyncio
import copy
import math
import threading
import time
from typing import Self, TypeVar

import httpx

from ._calls import CallResult, ClientCall
from ._connections import attempt_of, sending
from ._errors import SwitchboardError, no_answer, refusal
from ._failover import Attempts, Call, Cluster
from ._multiplexing.core import Outcome, State
from ._pools import AsyncPools, Authorities, Pools
from ._reading import read_json

T = TypeVar("T")


class Transport:
    """Blocking connections to one cluster."""

    def __init__(self, cluster: Cluster, ca: Authorities) -> None:
        self.cluster = cluster
        self.pools = Pools(ca, cluster.has_tls)

    def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(self._attempt(call, attempts), attempts.lost)
                except SwitchboardError as error:
                    time.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    def call_client(self, call: ClientCall) -> CallResult:
        """Carries out a call to a client, which reaches the client at most once."""
        while True:
            request = call.request()
            try:
                with sending(request):
                    answer = _call_answer(self.pools.current().calls.send(request))
            except (httpx.RequestError, OSError, ValueError) as error:
                answer = no_answer(error, changes=True)

            if not isinstance(result := call.settle(answer), int | float):
                return result
            time.sleep(result)

    def close(self) -> None:
        """Closes the connections of this process."""
        self.pools.current().close()

    def _attempt(self, call: Call[T], attempts: Attempts) -> object:
        outcome = self._exchange(call, attempts) if call.frame else None
        return self._send(call, attempts.request()) if outcome is None else _body_of(outcome)

    def _exchange(self, call: Call[T], attempts: Attempts) -> Outcome | None:
        """Makes an attempt on a stream. Returns `None` if the attempt has to take its route."""
        pool = self.pools.current()
        thread = threading.get_ident()
        # A signal handler or a finalizer would wait for the call that it has interrupted.
        if thread in pool.stream_users:
            return None

        try:
            pool.stream_users.add(thread)
            stream = pool.streams.choose(attempts)
            if stream and stream.state is State.OPENING:
                stream.await_hello(attempts)
            return stream.exchange(call, attempts) if stream and stream.state is State.READY else None
        finally:
            pool.stream_users.discard(thread)

    def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            with sending(request):
                response = self.pools.current().client.send(request, stream=call.streams)
            if not response.is_success:
                response.read()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


class AsyncTransport:
    """Connections to one cluster, for asyncio."""

    def __init__(self, cluster: Cluster, ca: Authorities) -> None:
        self.cluster = cluster
        self.pools = AsyncPools(ca, cluster.has_tls)

    def with_cluster(self, cluster: Cluster) -> Self:
        """Transport with the same connections, and other time limits."""
        other = copy.copy(self)
        other.cluster = cluster
        return other

    async def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(await self._attempt(call, attempts), attempts.lost)
                except SwitchboardError as error:
                    await asyncio.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    async def call_client(self, call: ClientCall) -> CallResult:
        """Carries out a call to a client, which reaches the client at most once. A cancellation
        closes its connection."""
        while True:
            request = call.request()
            try:
                pool = await self.pools.current()
                with sending(request):
                    answer = _call_answer(await pool.calls.send(request))
            except (httpx.RequestError, OSError, ValueError) as error:
                answer = no_answer(error, changes=True)

            if not isinstance(result := call.settle(answer), int | float):
                return result
            await asyncio.sleep(result)

    async def close(self) -> None:
        """Closes the connections of the running loop."""
        pool = await self.pools.current()
        pool.streams.close()
        await pool.client.aclose()
        await pool.calls.aclose()

    async def _attempt(self, call: Call[T], attempts: Attempts) -> object:
        stream = (await self.pools.current()).streams.choose(attempts) if call.frame else None
        if stream and stream.state is State.OPENING:
            await stream.await_hello(attempts)

        if stream and stream.state is State.READY:
            return _body_of(await stream.submit(call, attempts))
        return await self._send(call, attempts.request())

    async def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            pool = await self.pools.current()
            with sending(request):
                response = await pool.client.send(request, stream=call.streams)
            if not response.is_success:
                await response.aread()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


def _body_of(outcome: Outcome) -> object:
    if isinstance(outcome, SwitchboardError):
        raise outcome
    return outcome


def _call_answer(response: httpx.Response) -> object:
    """Answer of a client, or the error of a response without success."""
    return read_json(response.content) if response.is_success else refusal(response, changes=True)


def _answer(call: Call[T], response: httpx.Response) -> object:
    if not response.is_success:
        raise refusal(response, call.changes)
    if call.is_endless:
        attempt_of(response.request).ends_at = math.inf
    if call.streams:
        return response
    return {} if response.status_code == httpx.codes.NO_CONTENT else read_json(response.content)
