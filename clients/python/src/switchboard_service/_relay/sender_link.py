"""Pushes of a process without a session, in order on one stream at a time.

A response waits for the slowest receiver of its push, but a caller only has to know that the
gateway has the push. The response to a later *marker*, a push to nobody, says that.
"""

import asyncio
import contextvars
import math
import time
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from .._encoding import Json, encode
from .._errors import SwitchboardError, is_transient
from .._failover import Attempts, Call, Cluster
from .._frames import SESSIONLESS_PATH
from .._multiplexing.core import IDLE, RETRY_AFTER
from .._pools import AsyncPools, Authorities
from .._reporting import ErrorReporter
from .._stream import Listener, Response, Stream
from .._stream_pushes import StreamPush, StreamPushes
from .keys import is_refusal
from .outbox import OPEN_BYTES, OPEN_MAX, OutgoingBatch

RESULT_WAIT = 0.25
"""Time without a response after which a push counts as stalled, in seconds."""

TICK = 0.025
"""Interval of the checks while pushes are open, in seconds."""

OPENING_INTERVAL = 0.1
"""Shortest time between the starts of two streams, in seconds."""

MARKER = encode({"sessions_of": ["$nobody"], "data": None})


class Source(Protocol):
    """Outbox whose pushes travel on the link."""

    def next_batch(self) -> OutgoingBatch | None: ...

    def submit(self, batch: OutgoingBatch, pushes: StreamPushes) -> StreamPush: ...

    def note_response(self, error: SwitchboardError | None) -> None: ...

    def release(self, batch: OutgoingBatch) -> None: ...

    def settle(self, batch: OutgoingBatch, response: Json | SwitchboardError) -> None: ...


@dataclass(slots=True)
class _Item:
    source: Source
    batch: OutgoingBatch
    began: float
    ends_at: float
    marked_on: Stream | None = None
    """Stream on which a marker follows the push."""
    is_taken: bool = False
    """Whether a marker has had its response."""


class _RepeatedPushes(StreamPushes):
    """Pushes that go to the next stream after a refusal, if no later push can have passed."""

    paused_until = -math.inf
    _limited: StreamPush | None = None
    """Push above the rate. It waits for the earlier responses, which a close would lose."""

    @property
    def in_flight(self) -> dict[StreamPush, None]:
        return self._queue.in_flight

    @property
    def sender(self) -> Stream | None:
        return self._sender if self.in_flight else None

    def send(self) -> None:
        if not self._limited:
            super().send()

    def _settle(self, stream: Stream, entry: StreamPush, response: Response) -> None:
        status = response.status if isinstance(response, SwitchboardError) and stream is self._sender else None
        if status == 429 and entry is next(reversed(self.in_flight)):
            self.paused_until = time.monotonic() + RETRY_AFTER
            self._limited = entry
        elif status == 503 and stream.must_move:
            # A process that stops refuses all further pushes.
            self._repeat(stream, entry, str(response))
        else:
            super()._settle(stream, entry, response)

        if self._limited and self._limited is next(iter(self.in_flight)):
            self._repeat(stream, self._limited, "the key has reached its rate")

    def _repeat(self, stream: Stream, entry: StreamPush, reason: str) -> None:
        stream.close(reason)
        super()._settle(stream, entry, None)

    def _take_back_open(self) -> None:
        self._limited = None
        super()._take_back_open()


class SenderLink:
    def __init__(self, cluster: Cluster, ca: Authorities, deadline: float) -> None:
        self._cluster = cluster
        self._deadline = deadline
        self._tls = AsyncPools(ca, cluster.has_tls).tls()
        self._loop = asyncio.get_running_loop()
        self._pushes = _RepeatedPushes(ErrorReporter(), None, None)

        self._ready: dict[Source, None] = {}
        """Sources that may have pushes, in the order of their turns."""
        self._items: dict[StreamPush, _Item] = {}
        self._current: Stream | None = None
        self._streams: set[Stream] = set()
        self._opening: asyncio.Task[None] | None = None
        self._opened_at = -math.inf
        self._failure: SwitchboardError | None = None
        """Reason why the latest attempt has opened no stream."""

        self._timer: asyncio.TimerHandle | None = None
        self._idle_timer: asyncio.TimerHandle | None = None
        self._checked_at = -math.inf

    def wake(self, source: Source) -> None:
        self._ready[source] = None
        self._fill()

    def abandon(self, source: Source) -> None:
        """Gives up the pushes of a source."""
        self._ready.pop(source, None)
        for entry in [entry for entry, item in self._items.items() if item.source is source]:
            self._pushes.give_up(entry, "before the sender was closed")
            self._settle(entry, entry.response.result())

    async def close(self) -> None:
        for timer in filter(None, (self._timer, self._idle_timer)):
            timer.cancel()
        self._close_streams("the sender is closed")
        if opening := self._opening:
            opening.cancel()
            await asyncio.wait([opening])

    # Pushes

    def _fill(self) -> None:
        while self._ready and self._pushes.count < OPEN_MAX and self._pushes.size < OPEN_BYTES:
            source = next(iter(self._ready))
            del self._ready[source]
            if batch := source.next_batch():
                self._ready[source] = None
                self._add(source, batch)

        self._pushes.write_now()
        if self._items or self._ready:
            self._timer = self._timer or self._loop.call_later(TICK, self._check)
        self._seek_stream()

    def _add(self, source: Source, batch: OutgoingBatch) -> None:
        now = time.monotonic()
        entry = source.submit(batch, self._pushes)
        self._items[entry] = _Item(source, batch, now, now + self._deadline + batch.options.get("timeout_ms", 0) / 1000)
        entry.response.add_done_callback(partial(self._responded, entry))

    def _responded(self, entry: StreamPush, response: asyncio.Future[Json | SwitchboardError]) -> None:
        if item := self._items.get(entry):
            result = response.result()
            error = result if isinstance(result, SwitchboardError) else None
            item.source.note_response(error if is_refusal(error) else None)
            self._settle(entry, result)
        if self._ready:
            self._fill()

    def _settle(self, entry: StreamPush, response: Json | SwitchboardError) -> None:
        item = self._items.pop(entry)
        item.source.settle(item.batch, response)

    def _give_up(self, entries: list[StreamPush], cause: SwitchboardError) -> None:
        sources = {*self._ready, *(item.source for item in self._items.values())}
        for entry in entries:
            if entry in self._items and not entry.response.done():
                self._pushes.give_up(entry, "in time")
                is_unsure = entry.attempts and is_transient(cause)
                self._settle(entry, SwitchboardError("unknown", str(cause)) if is_unsure else cause)

        for source in sources:
            source.note_response(cause)

    def _check(self) -> None:
        self._timer = None
        # A loop that was blocked first reads its responses.
        overdue = [entry for entry, item in self._items.items() if item.ends_at <= self._checked_at]
        self._checked_at = time.monotonic()
        if overdue:
            self._expire(overdue)

        if sender := self._pushes.sender:
            self._mark_if_stalled(sender)
        for stream in self._streams - {sender, self._current}:
            if stream.must_move:
                stream.close("the stream has all its responses")

        if self._idle_timer:
            self._idle_timer.cancel()
        self._idle_timer = self._loop.call_later(IDLE, self._close_if_idle)
        self._fill()

    def _expire(self, overdue: list[StreamPush]) -> None:
        sender = None if self._pushes.in_flight.keys().isdisjoint(overdue) else self._pushes.sender
        cause = self._failure or SwitchboardError("unavailable", f"no response within {self._deadline:g} s")
        self._give_up(overdue, cause)
        if sender:
            sender.close("a push has no response")

    def _mark_if_stalled(self, stream: Stream) -> None:
        items = [self._items[entry] for entry in self._pushes.in_flight if entry in self._items]
        if not items or time.monotonic() - items[0].began < RESULT_WAIT:
            return

        # A sender that closes waits for its results as long as the gateway lives.
        for source in {item.source for item in items if item.is_taken}:
            source.note_response(None)
        if unmarked := [item for item in items if item.marked_on is not stream]:
            for item in unmarked:
                item.marked_on = stream
            stream.request("push", MARKER, partial(self._release, unmarked))

    def _release(self, items: list[_Item], response: Response) -> None:
        """Lets the callers go on. The gateway has their pushes, and keeps the order."""
        if response is not None:
            for item in items:
                item.is_taken = True
                item.source.release(item.batch)

    # Streams

    def _seek_stream(self) -> None:
        current = self._current
        if self._items and not self._opening and (not current or current.end or current.must_move):
            self._opening = asyncio.create_task(self._open(), context=contextvars.Context())
            self._opening.add_done_callback(self._end_opening)

    async def _open(self) -> None:
        await asyncio.sleep(max(self._opened_at + OPENING_INTERVAL, self._pushes.paused_until) - time.monotonic())
        self._opened_at = time.monotonic()

        attempts = Attempts(self._cluster, Call("GET", SESSIONLESS_PATH, lambda *_: None))
        try:
            while self._items and (error := await self._attempt(attempts)):
                self._failure = SwitchboardError(error.code, f"{attempts.endpoint.url}: {error}", error.status)
                await asyncio.sleep(attempts.failed(error))
        except SwitchboardError as error:
            self._failure = error
            # Each push waits out an outage until its own deadline.
            if not is_transient(error):
                self._give_up([entry for entry in self._items if entry not in self._pushes.in_flight], error)

    async def _attempt(self, attempts: Attempts) -> SwitchboardError | None:
        seconds = attempts.left
        listener = Listener(lambda _: {}, self._changed, lambda _: None)
        stream = Stream(attempts.endpoint, attempts.round.attempt(seconds), listener, has_session=False)
        self._streams.add(stream)
        try:
            await stream.open(self._tls, {}, seconds)
        except SwitchboardError as error:
            return error

        self._failure = None
        self._current = stream
        self._pushes.use(stream)
        return None

    def _end_opening(self, _: object) -> None:
        self._opening = None

    def _changed(self, stream: Stream) -> None:
        if stream.is_silent:
            stream.close("the carrier is silent")
        if stream.end:
            self._streams.discard(stream)

        # The close of an unused stream says nothing about its gateway.
        if stream is self._current and (stream.must_move or stream.is_silent or (stream.end and self._items)):
            self._cluster.avoid(stream.endpoint)
            stream.attempt.fail()
            self._seek_stream()
        self._pushes.send()

    def _close_if_idle(self) -> None:
        if not self._items:
            self._close_streams("the stream is idle")

    def _close_streams(self, reason: str) -> None:
        for stream in list(self._streams):
            stream.close(reason)
