"""Outgoing messages of a process: their batches, receipts and losses. A subclass transmits them."""

import asyncio
import contextlib
import contextvars
import itertools
import threading
import time
import uuid
from collections.abc import Callable, Iterable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import TypeVar

from .._encoding import Json
from .._errors import SwitchboardError, is_transient
from .._losses import LossReporter, MissedNotices
from .._send_queue import SendQueue
from .._stream_pushes import StreamPush, StreamPushes
from .._waiting import pause, running_loop
from .envelopes import ALL_TOPICS, MESSAGE_BYTES_MAX, notice_of, records_of
from .settings import RelaySettings

BYTES_MAX = 64 << 20
"""Maximum size of the messages that have no response yet."""

CONGESTED_BYTES = 8 << 20
"""Size of these messages at which a sender should wait."""

RECORD_COST = 64
"""Bytes that a record counts beside its content, so that the limit also bounds tiny messages."""

OPEN_MAX = 8192
"""Maximum number of pushes in flight. Those for a dead receiver stay there for 3 s."""

OPEN_BYTES = 4 << 20
"""Size of the pushes in flight at which no further one is sent."""

BATCH_SPAN = 0.1
"""Longest time between the messages of one push, in seconds. All get the cutoff of the newest."""

TOPICS_MAX = 256
"""Maximum number of topics of a push."""

JOIN_TIMEOUT_MS = 5000
"""Time for a receiver to join a topic. It outlasts the wait for an outage."""

FLUSH = 2.0
"""Seconds without a response after which `close` gives up."""

REPORT_INTERVAL = 1.0
"""Minimum time between two reports of losses, in seconds."""

STALL = 1.0
"""Longest wait of a sender, in seconds."""

T = TypeVar("T")


def promise() -> Future[T]:
    """Future that a waiter can't cancel."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()
    return future


@dataclass
class Receipt:
    sessions: list[str] = field(default_factory=list)
    """Sessions that have taken the message, or may have. A `Sender` may learn none."""
    error: SwitchboardError | None = None
    """Reason why a receiver may lack the message."""


@dataclass(eq=False, slots=True)
class _PendingReceipt:
    """State of a message that has a receipt, or several parts."""

    parts: int
    future: Future[Receipt] | None
    joins: str | None
    receipt: Receipt = field(default_factory=Receipt)
    last_batch: "OutgoingBatch | None" = None
    """Push with its last part, until that has a result."""


@dataclass(eq=False, slots=True)
class OutgoingBatch:
    """Records of one push."""

    topics: tuple[str, ...]
    options: Json
    queued: float
    """Time of the first message."""
    began: float
    """Time of the newest message."""
    records: list[bytes] = field(default_factory=list)
    pending_receipts: list[_PendingReceipt] = field(default_factory=list)
    size: int = 0
    notice: tuple[str, ...] = ()
    """Topics of lost messages, if the push is their notice."""

    def takes(self, topics: tuple[str, ...], options: Json, size: int, now: float) -> bool:
        is_alike = self.topics == topics and self.options is options
        return is_alike and self.size + size <= MESSAGE_BYTES_MAX and now - self.queued <= BATCH_SPAN


# Fields of each kind of push. Some are equal, so the identity of the object tells the kind.
_UNAWAITED: Json = {"ack": "none"}
_UNAWAITED_EXACTLY: Json = {"ack": "none", "fallback": None}
_AWAITED: Json = {}
_PROBING: Json = {}
_PROBING_EXACTLY: Json = {"fallback": None}
_NOTIFYING: Json = {}
_JOINING: Json = {"timeout_ms": JOIN_TIMEOUT_MS}


class Outbox:
    """Any thread may use the public methods and properties."""

    def __init__(self, settings: RelaySettings) -> None:
        self.settings = settings
        self.loop = asyncio.get_running_loop()
        self._losses = LossReporter(settings.on_error, REPORT_INTERVAL)
        self._notices = MissedNotices(self._send_notice, TOPICS_MAX, ALL_TOPICS, self._is_up)
        self._context = contextvars.Context()
        self._keys = map(f"{uuid.uuid4().hex}-{{}}".format, itertools.count())

        self._lock = threading.RLock()
        self._queue = SendQueue[OutgoingBatch]()
        self._joining: dict[str, dict[_PendingReceipt, tuple[str, ...]]] = {}
        """Open requests that make their receivers join a topic, each with its own topics."""

        self._congestion_end: Future[None] | None = None
        self._is_transmit_due = False
        self._is_closed = False
        self._responses = 0
        self._is_stalled = False
        """Whether senders have waited in vain since the latest response. The age of that response
        would not tell, because a busy sender keeps the loop from reading."""
        self._settled = asyncio.Event()

    @property
    def queued_messages(self) -> int:
        with self._lock:
            batches = [batch for batch in self._queue.all() if not batch.notice]
            # The parts of a large message share one pending receipt.
            with_receipt = {pending for batch in batches for pending in batch.pending_receipts}
            return len(with_receipt) + sum(len(batch.records) - len(batch.pending_receipts) for batch in batches)

    @property
    def queued_bytes(self) -> int:
        return self._queue.size

    @property
    def lost_messages(self) -> int:
        return self._losses.total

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
        if self._queue.size < CONGESTED_BYTES or self._is_stalled:
            return None

        with self._lock:
            if self._congestion_end is None and not self._is_closed:
                self._congestion_end = promise()
                self._schedule(lambda: self.loop.call_later(STALL, self._end_wait, self._responses))
            return self._congestion_end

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
        """Sends the batches of `_take`, and later passes each to `_settle`."""
        raise NotImplementedError

    def _is_up(self) -> bool:
        """Whether the cluster is in reach, as far as the subclass knows."""
        return True

    def _may_send(self, batch: OutgoingBatch) -> bool:
        """Whether the next batch may go. If not, the subclass calls `_transmit_soon` later."""
        return True

    def _take(self) -> list[OutgoingBatch]:
        with self._lock:
            return self._queue.take_batch(OPEN_MAX, OPEN_BYTES, self._may_send)

    def _fields(self, batch: OutgoingBatch) -> Json:
        settings = self.settings
        return {"sessions_of": batch.topics, "fallback": settings.base, "event": settings.event, **batch.options}

    def _submit(self, batch: OutgoingBatch, pushes: StreamPushes) -> StreamPush:
        fields = self._fields(batch) | {"idempotency_key": next(self._keys)}
        return pushes.submit(fields, b"".join(batch.records), batch.began)

    def _settle(self, batch: OutgoingBatch, response: Json | SwitchboardError) -> None:
        self._responses += 1
        self._is_stalled = False
        self._finish(batch, response)

        if isinstance(response, dict):
            self._notices.send()
        if self._queue.waiting:
            self._transmit_soon()

    def _send_notice(self, topics: tuple[str, ...]) -> None:
        """Tells the processes of topics of a loss."""
        receivers = (self.settings.base,) if ALL_TOPICS in topics else topics
        record = notice_of({*receivers, *topics})
        size = len(record) + RECORD_COST
        now = time.monotonic()
        batch = OutgoingBatch(receivers, _NOTIFYING, now, now, [record], size=size, notice=topics)

        with self._lock:
            self._queue.append(batch)
        self._transmit_soon()

    def _drop_waiting(self, queued_before: float, cause: SwitchboardError) -> None:
        with self._lock:
            batches = self._queue.take_batch(may_take=lambda batch: batch.queued <= queued_before)

        for batch in batches:
            self._finish(batch, cause)

    async def _flush(self) -> None:
        """Refuses further messages, and waits for the earlier ones."""
        self._is_closed = True
        self._notices.stop()
        if self._is_up():
            self._notices.send()
        await self._drain()

    async def _drain(self) -> None:
        """Waits for the queued messages as long as responses come."""
        while self._queue.size:
            self._settled.clear()
            await pause(FLUSH, unless=self._settled)
            if not self._settled.is_set():
                return

    def _shut(self) -> None:
        """Refuses further messages, and reports those that wait."""
        with self._lock:
            self._is_closed = True

        self._notices.stop()
        self._drop_waiting(time.monotonic(), SwitchboardError("unavailable", "the process has stopped sending"))
        self._end_congestion()

    def _put(
        self, message: bytes, topics: tuple[str, ...], options: Json, future: Future[Receipt] | None, joins: str | None
    ) -> None:
        if not 0 < len(topics) <= TOPICS_MAX:
            raise ValueError(f"a message has 1 to {TOPICS_MAX} topics")

        records = records_of(message)
        pending = _PendingReceipt(len(records), future, joins) if future or len(records) > 1 else None

        with self._lock:
            refusal = self._refusal(len(message))
            if not refusal:
                self._append(records, self._widened(topics) if self._joining else topics, options, pending)
                if pending and joins:
                    self._joining.setdefault(joins, {})[pending] = topics

        if not refusal:
            self._transmit_soon()
            return

        if not _is_probe(options):
            self.soon(lambda: self._notices.add(topics))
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
        """Adds the topics of the processes that are about to join one of these topics."""
        wide = dict.fromkeys(topics)
        for topic in topics:
            for others in set(self._joining.get(topic, {}).values()):
                wide.update(dict.fromkeys(others))
        return tuple(wide) if len(wide) <= TOPICS_MAX else (self.settings.base,)

    def _append(
        self, records: list[bytes], topics: tuple[str, ...], options: Json, pending: _PendingReceipt | None
    ) -> None:
        now = time.monotonic()
        for record in records:
            size = len(record) + RECORD_COST
            last = self._queue.newest
            if not (last and last.takes(topics, options, size, now)):
                last = OutgoingBatch(topics, options, now, now)
                self._queue.append(last)

            last.records.append(record)
            last.size += size
            last.began = now
            self._queue.count_growth(size)
            if pending:
                last.pending_receipts.append(pending)
                pending.last_batch = last

    def _finish(self, batch: OutgoingBatch, response: Json | SwitchboardError) -> None:
        with self._lock:
            self._queue.discard(batch)
        self._settled.set()

        loss = _loss_of(response)
        if batch.notice:
            self._notices.conclude(batch.notice, repeats=loss is not None and is_transient(loss))
        elif loss and not _is_probe(batch.options):
            self._report(batch, loss)

        for pending in batch.pending_receipts:
            pending.receipt.error = pending.receipt.error or loss
            if isinstance(response, dict):
                pending.receipt.sessions = list({*pending.receipt.sessions, *response.get("sessions", ())})
            pending.parts -= 1
            if not pending.parts:
                self._resolve(pending)

        if self._queue.size < CONGESTED_BYTES:
            self._is_stalled = False
            self._end_congestion()

    def _report(self, batch: OutgoingBatch, loss: SwitchboardError) -> None:
        # The cluster itself tells a process that has not answered.
        if loss.code != "unanswered":
            self._notices.add(batch.topics)

        counted = sum(pending.receipt.error is not None for pending in batch.pending_receipts)
        if messages := len(batch.records) - counted:
            self._losses.add(loss, messages)

    def _resolve(self, pending: _PendingReceipt) -> None:
        pending.last_batch = None
        if pending.joins:
            with self._lock:
                del self._joining[pending.joins][pending]
                if not self._joining[pending.joins]:
                    del self._joining[pending.joins]

        if pending.future:
            pending.future.set_result(pending.receipt)

    def _end_wait(self, responses_before: int) -> None:
        self._is_stalled = self._responses == responses_before and self._queue.size >= CONGESTED_BYTES
        self._end_congestion()

    def _end_congestion(self) -> None:
        with self._lock:
            congestion_end = self._congestion_end
            self._congestion_end = None
        if congestion_end:
            congestion_end.set_result(None)

    def _transmit_soon(self) -> None:
        if not self._is_transmit_due:
            self._is_transmit_due = True
            self._schedule(self._transmit_now)

    def _transmit_now(self) -> None:
        self._is_transmit_due = False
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


def _is_probe(options: Json) -> bool:
    return options is _PROBING or options is _PROBING_EXACTLY
