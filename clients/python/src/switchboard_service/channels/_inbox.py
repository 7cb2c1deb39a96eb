"""Queue of one channel. The lock of its `Inboxes` guards it."""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Container
from concurrent.futures import Future
from typing import Any, NamedTuple

from .._daphne import FlowControl
from .._writes import BACKLOG_BYTES_MAX

Event = dict[str, Any]
"""Message of the layer itself. A consumer gets it only if it has a handler for the type."""

PUSH = "switchboard.push"
CALL = "switchboard.call"
MISSED = "switchboard.missed"
EVENTS = (PUSH, CALL, MISSED)

READ_WITHIN = 5.0
"""Time after a `receive` during which a channel still counts as read, in seconds."""

BURST = 1000
"""Factor for the capacity of a channel that is read. No round trip slows a sender down, so a whole
burst can arrive before the reader has taken its first message."""

STALL = 2.0
"""Seconds for which the channel of a consumer may exceed its limit in bytes, as in such a burst."""


class Entry(NamedTuple):
    expires: float
    item: bytes | Event
    """Serialized message, or an event."""
    size: int = 0
    taken: Future[bool] | None = None
    """Gets True when a reader takes the entry, and False when the entry is dropped."""


class Inbox:
    def __init__(self, name: str, capacity: int, now: float) -> None:
        self.name = name
        self.capacity = capacity
        self.entries: deque[Entry] = deque()
        self.size = 0
        """Bytes of all entries."""
        self.topics: dict[str, float] = {}
        """Topics of its groups, each with the time of the request for the join."""
        self.events: Container[str] = ()
        """Types of the events that the reader takes."""
        self.has_consumer = False
        """Whether the channel ends with a consumer. Any other one ends when it is unused."""
        self.flow: FlowControl | None = None
        """Flow control of the consumer's socket, if its server has none."""
        self.readers = 0
        """Open calls of `receive`."""
        self.waiters: list[asyncio.Future[None]] = []
        self.on_first_entry: Callable[[], None] | None = None
        self.read_at = -math.inf
        self.joined_at = now
        self._begins_with_gap = False
        self._oversized_since = math.inf

    def is_read(self, now: float) -> bool:
        return self.readers > 0 or now - self.read_at < READ_WITHIN

    def put(self, entry: Entry, now: float, is_accepted: bool) -> bool:
        """Returns False if the channel is full. `is_accepted` says that the sender takes the
        message for delivered, and can get no `ChannelFull`."""
        count = len(self.entries)
        if count >= self.capacity:
            takes_burst = is_accepted or self.has_consumer or self.is_read(now)
            if not takes_burst or count >= self.capacity * BURST:
                return False

        if self.has_consumer and self.size >= BACKLOG_BYTES_MAX:
            self._oversized_since = min(self._oversized_since, now)
            # The sender of an event learns of a refusal, so events need no time for a burst.
            if isinstance(entry.item, dict) or now - self._oversized_since >= STALL:
                return False

        self.entries.append(entry)
        self.size += entry.size
        if self.on_first_entry and not count:
            self.on_first_entry()
        return True

    def put_back(self, entry: Entry) -> None:
        self.entries.appendleft(entry)
        self.size += entry.size

    def pop(self, is_taken: bool = False) -> Entry:
        """Removes the first entry."""
        entry = self.entries.popleft()
        self._release(entry, is_taken)
        return entry

    def remove(self, entry: Entry) -> None:
        self.entries.remove(entry)
        self._release(entry, is_taken=False)

    def clear(self) -> None:
        while self.entries:
            self.pop()

    def mark_gap(self, expires: float) -> None:
        """Queues `missed` behind the messages that came before the loss."""
        event = {"type": MISSED}
        if MISSED in self.events and not (self.entries and self.entries[-1].item == event):
            self.entries.append(Entry(expires, event))

    def expire(self, now: float) -> int:
        """Removes the expired entries, and returns their number."""
        count = 0
        while self.entries and self.entries[0].expires <= now:
            self.pop()
            self._begins_with_gap = MISSED in self.events
            count += 1
        return count

    def take(self) -> bytes | Event | None:
        if self._begins_with_gap:
            self._begins_with_gap = False
            return {"type": MISSED}
        return self.pop(is_taken=True).item if self.entries else None

    def restrict(self, events: Container[str]) -> list[Event]:
        """Sets the types of events. Removes the queued events of other types, and returns them."""
        entries = self.entries
        self.entries = deque()
        self.events = events
        self._begins_with_gap &= MISSED in events

        unwanted = []
        for entry in entries:
            if isinstance(entry.item, bytes) or entry.item["type"] in events:
                self.entries.append(entry)
            else:
                unwanted.append(entry.item)
                self._release(entry, is_taken=False)
        return unwanted

    def _release(self, entry: Entry, is_taken: bool) -> None:
        self.size -= entry.size
        if self.size < BACKLOG_BYTES_MAX:
            self._oversized_since = math.inf
        if entry.taken:
            entry.taken.set_result(is_taken)
