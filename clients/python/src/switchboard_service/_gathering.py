"""Gathering of concurrent pushes into one request. The transports do the waiting and the sending.

It replaces only the first attempt of a call, and ends as that attempt would. Deadlines, retries and
results stay with each call.
"""

import asyncio
import copy
import math
import threading
import time
from collections.abc import Callable, Generator, Hashable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Generic, Literal, NamedTuple, TypeVar

from ._encoding import Json, encode
from ._errors import SwitchboardError, error_of, is_transient
from ._reading import read_json
from ._send_queue import SendQueue

HOLD = 0.005
"""Time for which a request can hold later calls back, in seconds."""

BUSY_CALLS = 2
"""Calls in flight from which later ones wait. Two callers never wait for each other."""

ITEMS_MAX = 100
"""Maximum number of pushes in a request."""

ITEM_BYTES_MAX = 8192
"""Maximum size of each. A full request is below 1 MiB, the default body limit of nginx."""

TIMEOUT_MS = 2000
"""Default `timeout_ms` of the API, and the longest time that a push may make others wait."""

MARGIN = 0.5
"""Time that an attempt needs beyond `timeout`, so that it outlasts a slow push of another call."""

REFUSAL = 60.0
"""Time for which a refused request lowers the limit of items, in seconds."""

RETRY_AFTER = 1.0
"""`Retry-After` that the API sends with 429 and 503. The result of an item has no headers."""

Receiver = tuple[Literal["user", "connection", "topic"], str]

BatchSender = Generator[None, None, None]
"""Blocking request of a batch, which pauses after each part of its response."""

Event = TypeVar("Event", threading.Event, asyncio.Event)


@dataclass(frozen=True, eq=False)
class Item:
    """Push as a part of a gathered request."""

    text: bytes
    query: str
    timeout: float
    group: Hashable
    """Equal for pushes that wait for the same things."""

    @property
    def size(self) -> int:
        return len(self.text)


def item_of(receiver: Receiver, fields: Json, body: bytes, query: str, key: bytes) -> Item | None:
    """Item for a push, unless the push needs a request of its own."""
    kind, name = receiver
    store = fields.get("store")
    ack = fields.get("ack", "written")
    timeout_ms = fields.get("timeout_ms", TIMEOUT_MS)
    is_quick = ack in ("written", "none") and timeout_ms <= TIMEOUT_MS and not fields.get("rate_per_s")
    if not is_quick or not isinstance(name, str):
        return None

    head = encode({kind: name, "idempotency_key": key.decode()})
    if len(head) + len(body) > ITEM_BYTES_MAX:
        return None

    # A request waits for the store if one of its pushes does. Without `store`, the rule of a topic
    # decides that, and only the cluster knows the rules.
    receivers: str | Receiver
    if kind != "topic":
        receivers = "users"
    elif isinstance(store, bool):
        receivers = "topics"
    else:
        receivers = receiver

    group = ack, timeout_ms, store is True, query, receivers
    return Item(head[:-1] + b"," + body[1:], query, timeout_ms / 1000, group)


@dataclass(eq=False)
class Batch(Generic[Event]):
    """Calls that start together."""

    url: str
    query: str
    key: Hashable
    """Equal for batches whose calls may share a request."""
    ends_at: float
    due: Event
    """End of the wait for further calls."""
    changed: Event
    """Next arrival of results, or the end. Each change has a new event."""
    items: SendQueue[Item] = field(default_factory=SendQueue)
    """Items whose calls have not left, in the order of the calls."""
    started_at: float = math.inf
    sent: list[Item] = field(default_factory=list)
    results: dict[Item, Json] = field(default_factory=dict)
    unread: bytes = b""
    """Beginning of the next line of the response."""
    is_done: bool = False
    failure: SwitchboardError | None = None
    """Error for the calls without a result. Without one, these go alone."""
    is_malformed: bool = False
    """Whether the process has refused the request as malformed."""
    task: asyncio.Task[None] | None = None
    """With asyncio: sender of the request, which outlives the cancellation of single calls."""
    sender: BatchSender | None = None
    """With threads: the request, while no thread works on it. Any waiting call continues it."""

    def left(self) -> float:
        return max(self.ends_at - time.monotonic(), 0.001)

    @property
    def is_partly_answered(self) -> bool:
        return 0 < len(self.results) < len(self.sent)

    def has_answer(self, item: Item) -> bool:
        # The last calls stay for the end of the response, which keeps the connection usable.
        return self.is_done or (item in self.results and self.is_partly_answered)

    def read(self, part: bytes) -> None:
        """Takes a part of the response. Each line has the result of one item."""
        *lines, self.unread = (self.unread + part).split(b"\n")
        for line in filter(None, lines):
            match answer := read_json(line):
                case {"index": int(index)} if 0 <= index < len(self.sent):
                    del answer["index"]
                    self.results[self.sent[index]] = answer

    def answer(self, item: Item) -> Json | None:
        """Answer of the single route, or `None` if the call has to send its own request."""
        if (body := self.results.get(item)) is None:
            if self.failure:
                raise copy.copy(self.failure)
            return None

        status = body.pop("status", None)
        if "error" in body:
            raise error_of(body, True, status, RETRY_AFTER if status in (429, 503) else None)
        return body


class _LoweredLimit(NamedTuple):
    items_max: int
    until: float


class Gatherer(Generic[Event]):
    """Batches of one process or event loop. A child makes its own, so no fork copies a taken lock
    into use."""

    def __init__(self, event: Callable[[], Event]) -> None:
        self._event: Callable[[], Event] = event
        # A signal handler may push while its thread has the lock.
        self._lock = threading.RLock()
        self._open: dict[Hashable, Batch[Event]] = {}
        self._started: dict[Hashable, list[Batch[Event]]] = {}
        self._lowered: dict[str, _LoweredLimit] = {}
        """Limit for each URL that has refused a request."""

    def takes(self, url: str, item: Item, within: float) -> bool:
        return within >= item.timeout + MARGIN and self._items_max(url) > 1

    @contextmanager
    def join(self, url: str, item: Item, within: float) -> Iterator[tuple[Batch[Event], bool]]:
        """Membership of a call in a batch. The flag says that this call has opened the batch, and
        has to start it."""
        key = url, within, item.group
        with self._lock:
            if is_first := key not in self._open:
                self._open[key] = Batch(url, item.query, key, time.monotonic() + within, self._event(), self._event())

            batch = self._open[key]
            batch.items.append(item)
            if not batch.items.has_room(waiting_max=self._items_max(url)):
                self._close(batch)

        try:
            yield batch, is_first
        except SwitchboardError as error:
            if batch.is_malformed and error.status == 400:
                # This push explains the refusal, so the process may well take gathered requests.
                self._lowered.pop(url, None)
            raise
        finally:
            self._leave(batch, item)

    def hold(self, batch: Batch[Event]) -> float:
        """Time for which the requests in flight still hold a batch back."""
        since = time.monotonic() - HOLD
        with self._lock:
            recent = [other for other in self._started.get(batch.key, ()) if other.started_at > since]
            is_busy = sum(len(other.items) for other in recent) >= BUSY_CALLS
        return max(other.started_at for other in recent) - since if is_busy else 0

    def start(self, batch: Batch[Event]) -> bytes | None:
        """Returns the body of the request, or `None` for a lone call."""
        with self._lock:
            self._close(batch)
            batch.started_at = time.monotonic()
            batch.sent = batch.items.take_batch()
            if batch.sent:
                self._started.setdefault(batch.key, []).append(batch)
            if len(batch.sent) < 2:
                return None

            # This failure stays if the sender is interrupted, or the response lacks results.
            batch.failure = SwitchboardError("unknown", "no response to a gathered request")

        return b'{"independent":[' + b",".join(item.text for item in batch.sent) + b"]}"

    def failed(self, batch: Batch[Event], error: SwitchboardError) -> None:
        if is_transient(error):
            batch.failure = error
            return

        # Nothing was pushed. The cause is a limit, a proxy or a malformed item.
        items_max = min(self._items_max(batch.url), len(batch.sent) // 2 if error.status == 413 else 1)
        self._lowered[batch.url] = _LoweredLimit(items_max, time.monotonic() + REFUSAL)
        batch.failure = None
        batch.is_malformed = error.status == 400

    def finish(self, batch: Batch[Event]) -> None:
        """Wakes the calls of a batch, also if its sender was interrupted before the start."""
        with self._lock:
            self._close(batch)
            batch.is_done = True
        self.announce(batch)

    def announce(self, batch: Batch[Event]) -> None:
        """Wakes the calls of a batch, to look for their results."""
        with self._lock:
            changed = batch.changed
            batch.changed = self._event()
        changed.set()

    def advance(self, batch: Batch[Event]) -> bool:
        """Continues a blocking request by one step. Returns False if another thread is at it."""
        with self._lock:
            sender = batch.sender
            batch.sender = None
        if not sender:
            return False

        try:
            next(sender, None)
        finally:
            batch.sender = sender
            self.announce(batch)
        return True

    def _items_max(self, url: str) -> int:
        lowered = self._lowered.get(url)
        return lowered.items_max if lowered and time.monotonic() < lowered.until else ITEMS_MAX

    def _close(self, batch: Batch[Event]) -> None:
        if self._open.get(batch.key) is batch:
            del self._open[batch.key]
            batch.due.set()

    def _leave(self, batch: Batch[Event], item: Item) -> None:
        with self._lock:
            batch.items.discard(item)
            if batch.items:
                return

            self._close(batch)
            if others := [other for other in self._started.pop(batch.key, ()) if other is not batch]:
                self._started[batch.key] = others
            if (waiting := self._open.get(batch.key)) and not self.hold(waiting):
                waiting.due.set()

        if batch.task:
            batch.task.cancel()
        if batch.sender:
            batch.sender.close()
