"""Queue of one channel. The lock of its `Inboxes` guards it."""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Container
from typing import Any, NamedTuple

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


class Entry(NamedTuple):
    expires: float
    item: bytes | Event
    """Serialized message, or an event."""


class Inbox:
    def __init__(self, name: str, capacity: int, now: float) -> None:
        self.name = name
        self.capacity = capacity
        self.entries: deque[Entry] = deque()
        self.topics: set[str] = set()
        self.events: Container[str] = ()
        """Types of the events that the reader takes."""
        self.has_consumer = False
        """Whether the channel ends with a consumer. Any other one ends when it is unused."""
        self.readers = 0
        """Open calls of `receive`."""
        self.waiters: list[asyncio.Future[None]] = []
        self.on_first_entry: Callable[[], None] | None = None
        self.read_at = -math.inf
        self.joined_at = now
        self._begins_with_gap = False

    def is_read(self, now: float) -> bool:
        return self.readers > 0 or now - self.read_at < READ_WITHIN

    def put(self, entry: Entry, now: float, is_accepted: bool) -> bool:
        """Returns False if the channel is full. `is_accepted` says that the sender takes the
        message for delivered, and can get no `ChannelFull`."""
        size = len(self.entries)
        if size >= self.capacity:
            takes_burst = is_accepted or self.has_consumer or self.is_read(now)
            if not takes_burst or size >= self.capacity * BURST:
                return False

        self.entries.append(entry)
        if self.on_first_entry and not size:
            self.on_first_entry()
        return True

    def mark_gap(self, expires: float) -> None:
        """Queues `missed` behind the messages that came before the loss."""
        event = {"type": MISSED}
        if MISSED in self.events and not (self.entries and self.entries[-1].item == event):
            self.entries.append(Entry(expires, event))

    def expire(self, now: float) -> int:
        """Removes the expired entries, and returns their number."""
        count = 0
        while self.entries and self.entries[0].expires <= now:
            self.entries.popleft()
            self._begins_with_gap = MISSED in self.events
            count += 1
        return count

    def take(self) -> bytes | Event | None:
        if self._begins_with_gap:
            self._begins_with_gap = False
            return {"type": MISSED}
        return self.entries.popleft().item if self.entries else None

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
        return unwanted
