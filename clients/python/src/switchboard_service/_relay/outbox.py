"""Outgoing messages of a process: their batches, receipts and losses. A subclass transmits them."""

import asyncio
import contextlib
import contextvars
import threading
import time
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import TypeVar

from .._encoding import Json
from .._errors import SwitchboardError
from .._send_queue import SendQueue
from .._waiting import pause, running_loop
from .envelopes import MESSAGE_BYTES_MAX, notice_of, records_of
from .losses import Losses
from .settings import RelaySettings

BYTES_MAX = 64 << 20
"""Maximum size of the messages that have no response yet."""

CONGESTED_BYTES = 8 << 20
"""Size of these messages at which a sender should wait."""

RECORD_COST = 64
"""Bytes that a record counts beside its content, so that the limit also bounds tiny messages."""

OPEN_MAX, OPEN_BYTES = 1000, 4 << 20
"""Number and size of the pushes in flight at which no further one is sent."""

TOPICS_MAX = 256
"""Maximum number of topics of a push."""

JOIN_TIMEOUT_MS = 5000
"""Time for a receiver to join a topic. It outlasts the wait for an outage."""

FLUSH, STALL = 2.0, 1.0
"""Seconds without a response after which `close` gives up, and after which no sender waits."""

T = TypeVar("T")


def promise() -> Future[T]:
    """Future that a waiter can't cancel."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


@dataclass
class Receipt:
    sessions: list[str] = field(default_factory=list)
    """Sessions that have taken the message, or may have. A `Sender` learns none."""
    error: SwitchboardError | None = None
    """Reason why a receiver may lack the message."""


@dataclass(eq=False, slots=True)
class _Ticket:
    """State of a message that has a receipt, or several parts."""

    parts: int
    future: Future[Receipt] | None
    joins: str | None
    receipt: Receipt = field(default_factory=Receipt)


@dataclass(eq=False, slots=True)
class Parcel:
    """Records of one push."""

    topics: tuple[str, ...]
    terms: Json
    queued: float
    records: list[bytes] = field(default_factory=list)
    tickets: list[_Ticket] = field(default_factory=list)
    size: int = 0


_UNAWAITED: Json = {"ack": "none"}
_UNAWAITED_EXACTLY: Json = {"ack": "none", "fallback": None}
_AWAITED: Json = {}
_PROBING: Json = {}
_PROBING_EXACTLY: Json = {"fallback": None}
_NOTIFYING: Json = {}
_JOINING: Json = {"timeout_ms": JOIN_TIMEOUT_MS}


class Outbox:
    """Any thread may call `send`, `request`, `probe`, `congestion`, `lose` and `soon`."""

    def __init__(self, settings: RelaySettings) -> None:
        self.settings = settings
        self.loop = asyncio.get_running_loop()
        self._losses = Losses(settings.on_error)
        self._context = contextvars.Context()
        self._lock = threading.RLock()
        self._queue = SendQueue[Parcel]()
        self._joining: dict[str, dict[_Ticket, tuple[str, ...]]] = {}
        """Open requests that make their receivers join a topic, each with its own topics."""
        self._untold: set[str] = set()
        """Topics whose processes have not been told of a loss."""
        self._relief: Future[None] | None = None
        self._is_feed_due = self._is_closed = False
        self._progress = time.monotonic()
        """Time of the latest response, or of the first message after a pause."""
        self._settled = asyncio.Event()

    def send(self, message: bytes, topics: Iterable[str], *, falls_back: bool = True) -> None:
        """Queues a message for the other processes that have any of the topics. Without
        `falls_back`, it reaches no process without the topics, even in an outage."""
        self._put(message, tuple(topics), _UNAWAITED if falls_back else _UNAWAITED_EXACTLY, None, None)

    def request(self, message: bytes, topics: Iterable[str], joins: str | None = None) -> Future[Receipt]:
        """Queues a message like `send`. `joins` is a topic that the message makes a receiver join.
        Until the receipt, messages to that topic also go to the receivers of this one."""
        future: Future[Receipt] = promise()
        self._put(message, tuple(topics), _JOINING if joins else _AWAITED, future, joins)
        return future

    def probe(self, message: bytes, topics: Iterable[str], *, falls_back: bool = True) -> Future[Receipt]:
        """Queues a message like `send`, but only its receipt reports a loss."""
        future: Future[Receipt] = promise()
        self._put(message, tuple(topics), _PROBING if falls_back else _PROBING_EXACTLY, future, None)
        return future

    def congestion(self) -> Future[None] | None:
        """Wait that keeps a fast sender from filling the outbox, unless the cluster is silent."""
        if self._queue.size < CONGESTED_BYTES or time.monotonic() - self._progress > STALL:
            return None
        with self._lock:
            if self._relief is None and not self._is_closed:
                self._relief = promise()
                self._schedule(lambda: self.loop.call_later(STALL, self._relieve))
            return self._relief

    def lose(self, code: str, text: str, messages: int = 1) -> None:
        """Reports a loss to the application."""
        self.soon(lambda: self._losses.add(SwitchboardError(code, text), messages))

    def soon(self, change: Callable[[], object]) -> None:
        """Calls a function in the loop: at once, or from another thread in the order of calls."""
        if running_loop() is self.loop:
            change()
        else:
            self._schedule(change)

    def _transmit(self) -> None:
        """Sends the parcels of `_take`, and later passes each to `_settle`."""
        raise NotImplementedError

    def _may_send(self, parcel: Parcel) -> bool:
        """Whether the next parcel may go. If not, the subclass calls `_feed_soon` later."""
        return True

    def _take(self) -> list[Parcel]:
        with self._lock:
            return self._queue.take_batch(OPEN_MAX, OPEN_BYTES, self._may_send)

    def _fields(self, parcel: Parcel) -> Json:
        settings = self.settings
        return {"sessions_of": parcel.topics, "fallback": settings.base, "event": settings.event, **parcel.terms}

    def _settle(self, parcel: Parcel, response: Json | SwitchboardError) -> None:
        self._progress = time.monotonic()
        self._finish(parcel, response)
        if self._untold and isinstance(response, dict):
            self._tell_receivers()
        if self._queue.waiting:
            self._feed_soon()

    def _owe(self, topics: Iterable[str]) -> None:
        """Notes that the processes of these topics must learn of a loss."""
        with self._lock:
            self._untold.update(topics)
            if len(self._untold) > TOPICS_MAX:
                self._untold = {self.settings.base}

    def _tell_receivers(self) -> None:
        with self._lock:
            if not self._untold or self._is_closed:
                return
            topics = tuple(self._untold)
            self._untold.clear()
            self._append([notice_of(topics)], topics, _NOTIFYING, None)
        self._feed_soon()

    def _drop_waiting(self, queued_before: float, cause: SwitchboardError) -> None:
        with self._lock:
            parcels = self._queue.take_batch(may_take=lambda parcel: parcel.queued <= queued_before)
        for parcel in parcels:
            self._finish(parcel, cause)

    async def _flush(self) -> None:
        """Refuses further messages, and waits for the earlier ones as long as responses come."""
        self._is_closed = True
        while self._queue.size:
            self._settled.clear()
            await pause(FLUSH, unless=self._settled)
            if not self._settled.is_set():
                return

    def _shut(self) -> None:
        """Refuses further messages, and reports those that wait."""
        with self._lock:
            self._is_closed = True
        self._drop_waiting(time.monotonic(), SwitchboardError("unavailable", "the process has stopped sending"))
        self._relieve()

    def _put(
        self, message: bytes, topics: tuple[str, ...], terms: Json, future: Future[Receipt] | None, joins: str | None
    ) -> None:
        if not 0 < len(topics) <= TOPICS_MAX:
            raise ValueError(f"a message has 1 to {TOPICS_MAX} topics")
        records = records_of(message)
        ticket = _Ticket(len(records), future, joins) if future or len(records) > 1 else None
        with self._lock:
            refusal = self._refusal(len(message))
            if not refusal:
                self._append(records, self._widened(topics) if self._joining else topics, terms, ticket)
                if ticket and joins:
                    self._joining.setdefault(joins, {})[ticket] = topics
        if not refusal:
            self._feed_soon()
            return
        if not _is_probe(terms):
            self._owe(topics)
            self.lose(refusal.code, str(refusal))
        if future:
            future.set_result(Receipt(error=refusal))

    def _refusal(self, size: int) -> SwitchboardError | None:
        if size > BYTES_MAX:
            return SwitchboardError("too_large", f"a message has {size} bytes; at most {BYTES_MAX}")
        if not self._queue.has_room(size, bytes_max=BYTES_MAX):
            return SwitchboardError("unavailable", f"the outbox is full, with {self._queue.size} bytes")
        return SwitchboardError("unavailable", "the process has stopped sending") if self._is_closed else None

    def _widened(self, topics: tuple[str, ...]) -> tuple[str, ...]:
        wide = dict.fromkeys(topics)
        for topic in topics:
            for others in set(self._joining.get(topic, {}).values()):
                wide.update(dict.fromkeys(others))
        return tuple(wide) if len(wide) <= TOPICS_MAX else (self.settings.base,)

    def _append(self, records: list[bytes], topics: tuple[str, ...], terms: Json, ticket: _Ticket | None) -> None:
        if not self._queue.size:
            self._progress = time.monotonic()
        for record in records:
            size = len(record) + RECORD_COST
            last = self._queue.last_waiting()
            if not last or last.topics != topics or last.terms is not terms or last.size + size > MESSAGE_BYTES_MAX:
                last = Parcel(topics, terms, time.monotonic())
                self._queue.append(last)

            last.records.append(record)
            last.size += size
            self._queue.count_growth(size)
            if ticket:
                last.tickets.append(ticket)

    def _finish(self, parcel: Parcel, response: Json | SwitchboardError) -> None:
        with self._lock:
            self._queue.discard(parcel)
        self._settled.set()
        if (loss := _loss_of(response)) and not _is_probe(parcel.terms):
            self._report(parcel, loss)
        for ticket in parcel.tickets:
            ticket.receipt.error = ticket.receipt.error or loss
            if isinstance(response, dict):
                ticket.receipt.sessions = list({*ticket.receipt.sessions, *response.get("sessions", ())})
            ticket.parts -= 1
            if not ticket.parts:
                self._redeem(ticket)
        if self._relief and self._queue.size < CONGESTED_BYTES:
            self._relieve()

    def _report(self, parcel: Parcel, loss: SwitchboardError) -> None:
        # The cluster itself tells a process that has not answered.
        if loss.code in ("unavailable", "unknown"):
            self._owe(parcel.topics)
        if parcel.terms is _NOTIFYING:
            return

        counted = sum(ticket.receipt.error is not None for ticket in parcel.tickets)
        if messages := len(parcel.records) - counted:
            self._losses.add(loss, messages)

    def _redeem(self, ticket: _Ticket) -> None:
        if ticket.joins:
            with self._lock:
                del self._joining[ticket.joins][ticket]
                if not self._joining[ticket.joins]:
                    del self._joining[ticket.joins]
        if ticket.future:
            ticket.future.set_result(ticket.receipt)

    def _relieve(self) -> None:
        with self._lock:
            relief, self._relief = self._relief, None
        if relief:
            relief.set_result(None)

    def _feed_soon(self) -> None:
        if not self._is_feed_due:
            self._is_feed_due = True
            self._schedule(self._feed)

    def _feed(self) -> None:
        self._is_feed_due = False
        self._transmit()

    def _schedule(self, callback: Callable[[], object]) -> None:
        # The request that happens to send first must not lend its trace to the work of the loop.
        if running_loop() is self.loop:
            self.loop.call_soon(callback, context=self._context)
        else:
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(callback, context=self._context)


def _loss_of(response: Json | SwitchboardError) -> SwitchboardError | None:
    if isinstance(response, SwitchboardError):
        return None if response.code == "offline" else response
    if response.get("unanswered") or response.get("failed"):
        names = ", ".join(response.get("unanswered", ())) or "a process"
        return SwitchboardError("unanswered", f"no answer from {names}")
    return None


def _is_probe(terms: Json) -> bool:
    return terms is _PROBING or terms is _PROBING_EXACTLY
