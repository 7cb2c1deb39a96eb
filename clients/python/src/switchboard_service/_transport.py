"""Execution of calls with httpx, blocking and in asyncio."""

import asyncio
import copy
import math
import threading
import time
from contextlib import aclosing, closing, suppress
from typing import Any, Self, TypeVar, cast

import httpx

from ._calls import CallResult, ClientCall
from ._connections import attempt_of, sending
from ._errors import SwitchboardError, no_answer, refusal
from ._failover import Attempts, Call, Cluster, Round
from ._gathering import Batch, BatchSender, Gatherer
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
                    return call.read(self._gather(call, attempts), attempts.lost)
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

    def _gather(self, call: Call[T], attempts: Attempts) -> object:
        """Makes one attempt, in one request with the pushes of other threads if there are any."""
        gatherer = self.pools.current().gatherer
        endpoint = attempts.round.endpoint
        item = attempts.item
        if not item or not gatherer.takes(endpoint.url, item, attempts.first_within):
            return self._send(call, attempts.request())

        with gatherer.join(endpoint.url, item, attempts.first_within) as (batch, is_first):
            if is_first:
                batch.sender = self._send_batch(gatherer, batch, attempts.round)

            # The event comes first, so that no change falls between the check and the wait.
            changed = batch.changed
            while not batch.has_answer(item):
                if not gatherer.advance(batch) and not changed.wait(batch.left()):
                    raise SwitchboardError("unknown", "no response to a gathered request")
                changed = batch.changed
            return batch.answer(item) or self._send(call, attempts.request())

    def _send_batch(
        self, gatherer: Gatherer[threading.Event], batch: Batch[threading.Event], turn: Round
    ) -> BatchSender:
        try:
            if hold := gatherer.hold(batch):
                batch.due.wait(hold)

            if body := gatherer.start(batch):
                call = _batch_call(batch.query, body)
                response = self._send(call, turn.request(call, batch.left()))
                yield from _read_results(batch, cast(httpx.Response, response))
        except SwitchboardError as error:
            gatherer.failed(batch, error)
        finally:
            gatherer.finish(batch)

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
                    return call.read(await self._gather(call, attempts), attempts.lost)
                except SwitchboardError as error:
                    await asyncio.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    async def attempt(self, call: Call[T], turn: Round, within: float | None = None) -> T:
        """Sends a call once, to the next address of a round."""
        request = turn.request(call, within or self.cluster.attempt)
        return call.read(await self._send(call, request), False)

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
        await pool.client.aclose()
        await pool.calls.aclose()

    async def _gather(self, call: Call[T], attempts: Attempts) -> object:
        """Makes one attempt, in one request with the pushes of other tasks if there are any."""
        gatherer = (await self.pools.current()).gatherer
        endpoint = attempts.round.endpoint
        item = attempts.item
        if not item or not gatherer.takes(endpoint.url, item, attempts.first_within):
            return await self._send(call, attempts.request())

        with gatherer.join(endpoint.url, item, attempts.first_within) as (batch, is_first):
            if is_first:
                # The task begins after the tasks that are ready now, so their pushes join.
                batch.task = asyncio.create_task(self._send_batch(gatherer, batch, attempts.round))
                batch.task.add_done_callback(lambda task: _ended(task, gatherer, batch))

            while not batch.has_answer(item):
                await batch.changed.wait()
            return batch.answer(item) or await self._send(call, attempts.request())

    async def _send_batch(self, gatherer: Gatherer[asyncio.Event], batch: Batch[asyncio.Event], turn: Round) -> None:
        if hold := gatherer.hold(batch):
            with suppress(TimeoutError):
                async with asyncio.timeout(hold):
                    await batch.due.wait()

        if body := gatherer.start(batch):
            call = _batch_call(batch.query, body)
            try:
                response = await self._send(call, turn.request(call, batch.left()))
                await _await_results(gatherer, batch, cast(httpx.Response, response))
            except SwitchboardError as error:
                gatherer.failed(batch, error)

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


def _batch_call(query: str, body: bytes) -> Call[Any]:
    """Request that asks for each result as soon as it is known."""
    path = f"/v1/push:batch{query}"
    headers = {"Accept": b"application/x-ndjson, application/json"}
    return Call("POST", path, lambda answer, _: answer, body=body, headers=headers, changes=True, streams=True)


def _read_results(batch: Batch[threading.Event], response: httpx.Response) -> BatchSender:
    try:
        with closing(response):
            for part in response.iter_bytes():
                batch.read(part)
                if batch.is_partly_answered:
                    yield
        batch.read(b"\n")
    except (httpx.RequestError, OSError, ValueError) as error:
        raise no_answer(error, changes=True) from error


async def _await_results(
    gatherer: Gatherer[asyncio.Event], batch: Batch[asyncio.Event], response: httpx.Response
) -> None:
    try:
        async with aclosing(response):
            async for part in response.aiter_bytes():
                batch.read(part)
                if batch.is_partly_answered:
                    gatherer.announce(batch)
        batch.read(b"\n")
    except (httpx.RequestError, OSError, ValueError) as error:
        raise no_answer(error, changes=True) from error


def _ended(task: asyncio.Task[None], gatherer: Gatherer[asyncio.Event], batch: Batch[asyncio.Event]) -> None:
    """End of the sender of a batch, which a cancellation can bring about before its first line."""
    gatherer.finish(batch)
    if not task.cancelled():
        # The retry of each call raises such an error again, as that of a closed service.
        task.exception()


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
