"""Pushes of a process on its session stream: in order, bounded, and repeated on the next stream."""

import asyncio
from dataclasses import dataclass, field
from functools import partial

from ._encoding import Encoder, Json, encode
from ._errors import SwitchboardError, is_transient
from ._failover import PUSH_DEADLINE
from ._frames import ENVELOPE_BYTES, Limits
from ._lost_pushes import LostPushes
from ._options import RegistryPushOptions
from ._pushes import BINARY, Push, PushResult, option_fields
from ._reporting import ErrorReporter
from ._send_queue import SendQueue
from ._stream import Response, Stream
from ._waiting import in_time

WAITING_MAX = 10_000
"""Maximum number of pushes that wait for a place on the stream."""

WAITING_BYTES_MAX = 32 << 20
"""Maximum size of these pushes."""

OPEN_BYTES = 8 << 20
"""Size of the open pushes at which no further one is sent. A renewal has to wait behind them."""

LATE = 504
"""Status of a push whose receivers are late. The cluster tells them if it never arrives."""

BROADCAST_RECEIVERS = frozenset(("topic", "topics", "all", "session", "sessions_of"))
"""Fields of the pushes that can find later clients, and so have a cutoff."""


@dataclass(eq=False)
class StreamPush:
    body: bytes
    payload: bytes | None
    """Binary payload. Any other one is in the body."""
    payload_bytes: int
    """Size of the payload as the carrier counts it."""
    response: asyncio.Future[Json | SwitchboardError] = field(default_factory=asyncio.Future)
    attempts: int = 0
    receiver: Json | None = None
    """Receiver that has to learn of a loss, unless the sender of the push sees to that."""
    began: float | None = None
    """Time at which the program has asked for a broadcast."""

    @staticmethod
    def of(fields: Json, data: object, encoder: Encoder | None) -> "StreamPush":
        if isinstance(data, BINARY):
            payload = bytes(data)
            # The carrier counts a binary payload by its length in base64.
            return StreamPush(encode(fields), payload, (len(payload) + 2) // 3 * 4)

        text = encode(data, encoder)
        return StreamPush(b'%s,"data":%s}' % (encode(fields)[:-1], text), None, len(text))

    @property
    def size(self) -> int:
        return len(self.body) + len(self.payload or b"")

    def excess(self, limits: Limits | None) -> SwitchboardError | None:
        """Refusal of a push that would get 413, or would make the carrier close the stream."""
        size_max = limits.frame_bytes_max - ENVELOPE_BYTES if limits else WAITING_BYTES_MAX
        if limits and self.payload_bytes > limits.push_bytes_max:
            text = f"the payload of a push has {self.payload_bytes} bytes; at most {limits.push_bytes_max}"
        elif self.size > size_max:
            text = f"a push has {self.size} bytes; at most {size_max}"
        else:
            return None
        return SwitchboardError("too_large", f"too large: {text}", 413)


class StreamPushes:
    def __init__(self, reporter: ErrorReporter, encoder: Encoder | None, losses: LostPushes | None) -> None:
        """Without `losses`, the sender of each push reports its loss."""
        self._encoder = encoder
        self._reporter = reporter
        self._overflow = ErrorReporter()
        self._losses = losses
        self._stream: Stream | None = None
        self._sender: Stream | None = None
        """Stream of all open pushes. A later stream gets none before these have their responses."""
        self._queue = SendQueue[StreamPush]()

    @property
    def count(self) -> int:
        return len(self._queue)

    @property
    def size(self) -> int:
        return self._queue.size

    async def push(
        self, receiver: Json, data: object, options: RegistryPushOptions, began: float, *, reports_loss: bool = True
    ) -> PushResult:
        push = Push({"idempotency_key": options["idempotency_key"]} if "idempotency_key" in options else {})
        deadline = options.get("deadline")
        within = (PUSH_DEADLINE if deadline is None else deadline) + (options.get("timeout") or 0)

        fields = {**receiver, **option_fields(options), "idempotency_key": push.key}
        entry = self.submit(fields, data, began, receiver if reports_loss else None)
        try:
            await in_time(entry.response, within)
            self.give_up(entry, f"within {within:g} s")
        finally:
            self.give_up(entry, "before its caller was cancelled")

        response = entry.response.result()
        lost = entry.attempts > 1
        try:
            if isinstance(response, SwitchboardError):
                return push.failed(response, lost)
            return push.sent(response, lost)
        except SwitchboardError as refusal:
            self._reporter.note(f"push {refusal.code}", f"a push is refused: {refusal}")
            raise

    def submit(self, fields: Json, data: object, began: float, receiver: Json | None = None) -> StreamPush:
        """Queues a push without a deadline, which the caller keeps with `give_up`."""
        entry = StreamPush.of(fields, data, self._encoder)
        entry.receiver = receiver
        entry.began = None if BROADCAST_RECEIVERS.isdisjoint(fields) else began
        self._admit(entry)
        return entry

    def write_now(self) -> None:
        """Writes the open pushes before the next turn of the loop."""
        if self._sender:
            self._sender.flush()

    def use(self, stream: Stream) -> None:
        self._stream = stream
        self.send()

    def send(self) -> None:
        """Sends as many waiting pushes as the stream takes."""
        stream = self._stream
        if not stream or stream.end or stream.is_silent:
            return
        if self._queue.in_flight and self._sender is not stream:
            return

        while entry := self._queue.take_next(stream.limits.pushes_max, OPEN_BYTES):
            if self._refuse_excess(entry, stream.limits):
                self._queue.discard(entry)
                continue

            self._sender = stream
            entry.attempts += 1
            stream.request("push", entry.body, partial(self._settle, stream, entry), entry.payload, entry.began)

        if not self._queue.waiting:
            self._overflow.recover("the queue of pushes is empty again")

    async def flush(self, within: float) -> None:
        """Waits for the responses to all earlier pushes."""
        if responses := [entry.response for entry in self._queue.all()]:
            await asyncio.wait(responses, timeout=within)

    def close(self) -> None:
        for entry in self._queue.all():
            self.give_up(entry, "before the registry was closed")
        self._take_back_open()

    def _admit(self, entry: StreamPush) -> None:
        if self._refuse_excess(entry, self._stream.limits if self._stream else None):
            return

        queue = self._queue
        if not queue.has_room(entry.size, waiting_max=WAITING_MAX, waiting_bytes_max=WAITING_BYTES_MAX):
            text = f"the queue of pushes is full, with {len(queue.waiting)} pushes of {queue.waiting_size} bytes"
            self._overflow.report("full", f"{text}; further ones are unavailable")
            entry.response.set_result(SwitchboardError("unavailable", text))
            self._report_loss(entry, SwitchboardError("unavailable", "the queue of pushes had no room"))
            return

        queue.append(entry)
        self.send()

    def _refuse_excess(self, entry: StreamPush, limits: Limits | None) -> bool:
        if excess := entry.excess(limits):
            entry.response.set_result(excess if not entry.attempts else SwitchboardError("unknown", str(excess)))
        return excess is not None

    def _settle(self, stream: Stream, entry: StreamPush, response: Response) -> None:
        if stream is not self._sender:
            return

        if response is None:
            self._take_back_open()
        else:
            self._queue.discard(entry)
            # A repetition after 429 or 503 would arrive behind later pushes.
            if not entry.response.done():
                entry.response.set_result(response)
            self._report_loss(entry, response)

        self.send()

    def _take_back_open(self) -> None:
        """Leaves the open pushes to the next stream, except for those that were given up."""
        for entry in self._queue.in_flight:
            if entry.response.done():
                self._report_loss(entry, entry.response.result())

        self._queue.requeue(lambda push: not push.response.done())
        self._sender = None

    def _report_loss(self, entry: StreamPush, result: Json | SwitchboardError) -> None:
        """Reports a failed push once no stream has it. Until then, it may still arrive."""
        if not self._losses or not entry.receiver:
            return
        if isinstance(result, SwitchboardError) and is_transient(result) and result.status != LATE:
            self._losses.add(entry.receiver, result)

    def give_up(self, entry: StreamPush, when: str) -> None:
        """Ends the wait for a push. An open one keeps its place on the stream."""
        if entry.response.done():
            return

        if entry.attempts:
            error = SwitchboardError("unknown", f"no response {when}")
        else:
            error = SwitchboardError("unavailable", f"no gateway took the push {when}")
        entry.response.set_result(error)

        if entry in self._queue.waiting:
            self._queue.discard(entry)
            self._report_loss(entry, error)
