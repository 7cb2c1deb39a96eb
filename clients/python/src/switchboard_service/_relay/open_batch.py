"""Pushes of a process without a session, in one HTTP request at a time.

A response waits for no stalled receiver. It has a cursor instead, behind which the next request
continues the batch.
"""

import asyncio
import base64
import time
import uuid
from collections import deque
from dataclasses import dataclass, field, replace
from typing import Protocol

from .._encoding import Json, encode
from .._errors import SwitchboardError, error_of, is_transient
from .._failover import Call, Round
from .._transport import AsyncTransport
from .._waiting import pause
from .outbox import OutgoingBatch

REQUEST_TOPICS_MAX = 30_000
"""Maximum topics of a request. With the payloads, their names stay below the limit of 16 MiB."""

REQUEST_ITEMS_MAX = 1000

REQUEST_BYTES = 4 << 20
"""Size of the payloads at which a request takes no further one."""

POLL_MAX = 0.25
"""Longest pause between two requests that only ask for results, in seconds."""

RESULT_WAIT = 0.25
"""Time from which the batch counts as stalled, in seconds."""

NOTICE_DEADLINE = 1.0
"""Time for a request with nothing but notices, which are repeated anyway, in seconds."""


class Source(Protocol):
    """Outbox whose pushes travel in the batch."""

    def next_item(self) -> "Item | None": ...

    def note_response(self, error: SwitchboardError | None) -> None: ...

    def release(self, batch: OutgoingBatch) -> None: ...

    def settle(self, batch: OutgoingBatch, response: Json | SwitchboardError) -> None: ...


@dataclass(slots=True)
class Item:
    source: Source
    batch: OutgoingBatch
    fields: Json

    def body(self) -> Json:
        return self.fields | {"data_b64": base64.b64encode(b"".join(self.batch.records)).decode()}


@dataclass(eq=False, slots=True)
class _Request:
    indexes: range
    """Places of its items in the whole batch."""
    key: bytes = field(default_factory=lambda: uuid.uuid4().hex.encode())
    sent: float = field(default_factory=time.monotonic)


class OpenBatch:
    def __init__(self, transport: AsyncTransport) -> None:
        self._transport = transport
        self._ready: dict[Source, None] = {}
        """Sources that may have pushes, in the order of their turns."""
        self._woken = asyncio.Event()
        self._task: asyncio.Task[None] | None = None

        self._cursor: str | None = None
        self._requests: deque[_Request] = deque()
        """Requests from the oldest one that lacks a result."""
        self._open: dict[int, Item] = {}
        self._items = 0
        self._released = 0
        """Number of the items whose callers wait no longer."""

    def wake(self, source: Source) -> None:
        self._ready[source] = None
        self._woken.set()
        self._task = self._task or asyncio.create_task(self._run())

    def abandon(self, source: Source) -> None:
        """Gives up the pushes of a source."""
        self._ready.pop(source, None)
        for index in [index for index, item in self._open.items() if item.source is source]:
            self._settle(index, SwitchboardError("unknown", "no response before the sender was closed"))

    async def close(self) -> None:
        if self._task:
            self._task.cancel()
            await asyncio.wait([self._task])
        await self._transport.close()

    async def _run(self) -> None:
        try:
            while (request := self._next_request()).indexes or self._cursor:
                await (self._continue(request) if self._cursor else self._begin(request))
                if self._cursor and self._open:
                    self._release_if_stalled()
                    await self._pause()
                else:
                    self._reset()
        finally:
            self._reset()
            # A malformed response must not leave the other sources waiting.
            self._task = asyncio.create_task(self._run()) if self._ready else None

    def _next_request(self) -> _Request:
        first = self._items
        topics = 0
        size = 0
        while self._ready and self._items - first < REQUEST_ITEMS_MAX:
            if topics >= REQUEST_TOPICS_MAX or size >= REQUEST_BYTES:
                break

            source = next(iter(self._ready))
            del self._ready[source]
            if item := source.next_item():
                self._ready[source] = None
                self._open[self._items] = item
                self._items += 1
                topics += len(item.batch.topics)
                size += item.batch.size

        request = _Request(range(first, self._items))
        if request.indexes:
            self._requests.append(request)
        return request

    async def _begin(self, request: _Request) -> None:
        call = self._call(request, {"Switchboard-Batch": b"open"})
        if all(item.batch.notice for item in self._open.values()):
            call = replace(call, deadline=NOTICE_DEADLINE)

        try:
            self._take(await self._transport.run(call), request)
        except SwitchboardError as error:
            self._fail(request.indexes, error)

    async def _continue(self, request: _Request) -> None:
        turn = Round(self._transport.cluster)
        try:
            self._take(await self._transport.attempt(self._call(request, {}), turn), request)
        except SwitchboardError as error:
            if is_transient(error):
                turn.fail()
            self._cursor = None
            await self._repeat_all()

    async def _repeat_all(self) -> None:
        """Sends the open requests again, each to its end. Receivers know items by their keys."""
        for request in filter(self._lacks_results, self._requests):
            try:
                self._take(await self._transport.run(self._call(request, {})), request)
            except SwitchboardError as error:
                if is_transient(error):
                    self._fail(range(request.indexes.start, self._items), SwitchboardError("unknown", str(error)))
                else:
                    self._fail(request.indexes, error)

    def _call(self, request: _Request, headers: dict[str, bytes]) -> Call[Json]:
        # The ID of an item depends on its position, so an empty one stands for a settled one.
        items = [self._open[index].body() if index in self._open else {} for index in request.indexes]
        body = {"continuation": {"cursor": self._cursor, "items": items}} if self._cursor else {"items": items}
        return Call(
            "POST",
            "/v1/push:batch",
            lambda answer, _: answer,
            body=encode(body),
            headers={"Idempotency-Key": request.key, **headers},
            changes=True,
            wait=max((item.get("timeout_ms", 0) for item in items), default=0) / 1000,
        )

    def _take(self, answer: Json, request: _Request) -> None:
        for source in {item.source for item in self._open.values()}:
            source.note_response(None)

        self._cursor = answer.get("cursor")
        for index, result in enumerate(answer["results"], request.indexes.start):
            response = error_of(result, changes=True) if "error" in result else result
            self._settle(result.get("index", index), response)

    def _fail(self, indexes: range, error: SwitchboardError) -> None:
        for source in {*self._ready, *(item.source for item in self._open.values())}:
            source.note_response(error)
        for index in indexes:
            self._settle(index, error)

    def _settle(self, index: int, response: Json | SwitchboardError) -> None:
        if item := self._open.pop(index, None):
            item.source.settle(item.batch, response)

    def _lacks_results(self, request: _Request) -> bool:
        return any(index in self._open for index in request.indexes)

    def _release_if_stalled(self) -> None:
        """Lets the callers go on. The gateway has their pushes, and keeps the order."""
        while not self._lacks_results(self._requests[0]):
            self._requests.popleft()
        if time.monotonic() - self._requests[0].sent < RESULT_WAIT:
            return

        for index in range(self._released, self._items):
            if item := self._open.get(index):
                item.source.release(item.batch)
        self._released = self._items

    async def _pause(self) -> None:
        if not self._ready:
            self._woken.clear()
            await pause(min((time.monotonic() - self._requests[-1].sent) / 4, POLL_MAX), unless=self._woken)

    def _reset(self) -> None:
        for index in list(self._open):
            self._settle(index, SwitchboardError("unknown", "the response lacks results"))

        self._cursor = None
        self._requests.clear()
        self._items = 0
        self._released = 0
