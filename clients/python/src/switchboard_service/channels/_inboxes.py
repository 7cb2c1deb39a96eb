"""Channels and groups of one process. Any thread and any event loop can use them."""

import asyncio
import contextlib
import math
import threading
import time
from collections.abc import Callable, Collection, Container
from concurrent.futures import Future
from dataclasses import dataclass

from .._cutoffs import if_past
from .._relay.outbox import promise
from .._reporting import ErrorReporter
from .._waiting import running_loop
from ._inbox import MISSED, Entry, Event, Inbox

CONSUMER_MARK = "!consumer."
"""Part of the name of a consumer's channel. Nothing creates such a channel again after its end."""

ENTRY_COST = 1024
"""Bytes that an entry counts beside its message."""

WRITTEN_BYTES_MAX = 1 << 20
"""Size of a channel up to which a push counts as written at once, like the buffer of a socket. A
consumer can then await a push that reaches its own channel."""


@dataclass(frozen=True)
class Limits:
    expiry: float
    group_expiry: float
    capacity_of: Callable[[str], int]


class Inboxes:
    def __init__(self, limits: Limits, lose: Callable[[str, str, int], None]) -> None:
        """`lose` reports dropped messages, with a code, a text and their number."""
        self.limits = limits
        self._lose = lose
        self.readers = 0
        self.withholds_jobs = False
        """Whether the process ends, so that a reader in any thread must begin no further job."""
        self._reporter = ErrorReporter()
        self._lock = threading.RLock()
        self._channels: dict[str, Inbox] = {}
        self._groups: dict[str, dict[Inbox, None]] = {}
        self._due: dict[asyncio.AbstractEventLoop, list[asyncio.Future[None]]] = {}
        """Readers to resume. One wake-up of a loop serves all of them."""

    # Channels

    def find(self, name: str) -> Inbox | None:
        return self._channels.get(name)

    def is_read(self, name: str) -> bool:
        inbox = self.find(name)
        return inbox is not None and inbox.is_read(time.monotonic())

    def all(self) -> list[Inbox]:
        with self._lock:
            return list(self._channels.values())

    def open_for_consumer(self, name: str, events: Container[str]) -> Inbox:
        with self._lock:
            inbox = self._open(name)
            inbox.has_consumer = True
            inbox.events = events
            return inbox

    def restrict(self, inbox: Inbox, events: Container[str]) -> list[Event]:
        with self._lock:
            return inbox.restrict(events)

    def remove(self, inbox: Inbox) -> None:
        with self._lock:
            if self._channels.get(inbox.name) is inbox:
                self._empty(inbox)
                del self._channels[inbox.name]

    def clear(self, inbox: Inbox) -> None:
        with self._lock:
            inbox.clear()

    def flush(self) -> None:
        with self._lock:
            for inbox in self._channels.values():
                self._empty(inbox)
                inbox.read_at = -math.inf

    def sweep(self) -> list[Inbox]:
        """Drops expired messages, and removes unused channels, which it returns."""
        now = time.monotonic()
        unused = []
        for inbox in self.all():
            with self._lock:
                self._expire(inbox, now)
                if self._is_unused(inbox, now):
                    self.remove(inbox)
                    unused.append(inbox)

        with self._lock:
            self._due = {loop: waiters for loop, waiters in self._due.items() if not loop.is_closed()}
        return unused

    # Groups

    def join(self, name: str, topic: str, since: float | None = None) -> Inbox | None:
        """Returns the channel, unless its consumer has ended. `since` is the time of the request,
        if that has waited. A repetition keeps the first time."""
        with self._lock:
            if inbox := self._reach(name):
                inbox.joined_at = time.monotonic()
                inbox.topics.setdefault(topic, inbox.joined_at if since is None else since)
                self._groups.setdefault(topic, {})[inbox] = None
            return inbox

    def leave(self, inbox: Inbox, topic: str) -> None:
        with self._lock:
            if topic in inbox.topics:
                del inbox.topics[topic]
                del self._groups[topic][inbox]
                if not self._groups[topic]:
                    del self._groups[topic]

    # Messages

    def put(self, name: str, item: bytes | Event, expires: float | None = None) -> bool:
        """Returns False if the channel is full. The channel of an ended consumer takes anything."""
        with self._lock:
            inbox = self._reach(name)
            return inbox is None or not self._put((inbox,), self._entry(item, expires))

    def deliver(self, name: str, item: bytes | Event, expires: float | None = None) -> bool:
        """Like `put`, for a sender that gets no `ChannelFull`: reports the loss here."""
        with self._lock:
            return self._deliver(name, self._entry(item, expires))

    def push(self, inbox: Inbox, event: Event, size: int) -> bool | Future[bool]:
        """Like `deliver`. Behind a backlog, the result waits until the event leaves."""
        with self._lock:
            taken: Future[bool] | None = promise() if inbox.size >= WRITTEN_BYTES_MAX else None
            entry = Entry(time.monotonic() + self.limits.expiry, event, size, taken)
            return self._deliver(inbox.name, entry) and (taken or True)

    def fan_out(self, topic: str, payload: bytes, cutoff: float | None = None) -> None:
        """Queues a message for the channels of a group, except those that joined after `cutoff`."""
        if topic not in self._groups:
            return

        with self._lock:
            members: Collection[Inbox] = self._groups.get(topic, ())
            if (cutoff := if_past(cutoff)) is not None:
                members = [inbox for inbox in members if inbox.topics[topic] <= cutoff]

            full = self._put(members, self._entry(payload))
            self.mark_gap(full)

        if full:
            self._lose("channel_full", f"{len(full)} channels of the group {topic} are full", len(full))

    def mark_gap(self, inboxes: Collection[Inbox]) -> None:
        with self._lock:
            for inbox in inboxes:
                inbox.mark_gap(time.monotonic() + self.limits.expiry)
                self._wake(inbox)

        if any(MISSED not in inbox.events for inbox in inboxes):
            self._reporter.note("missed", "channels may have missed messages; `switchboard_missed` tells a consumer")

    def withdraw(self, inbox: Inbox, event: Event) -> None:
        with self._lock:
            if entry := next((entry for entry in inbox.entries if entry.item is event), None):
                inbox.remove(entry)

    def take_unread(self, name: str) -> Entry | None:
        """Takes the first entry of a channel that nobody in this process reads."""
        with self._lock:
            inbox = self._channels.get(name)
            now = time.monotonic()
            if inbox is None or inbox.is_read(now):
                return None

            self._expire(inbox, now)
            return inbox.pop() if inbox.entries else None

    def take_first(self, name: str, size: int) -> list[Entry]:
        """Takes entries until they have a size, whether the channel is read or not."""
        entries = []
        with self._lock:
            inbox = self._open(name)
            self._expire(inbox, time.monotonic())
            while inbox.entries and size > 0:
                entries.append(inbox.pop())
                size -= len(entries[-1].item) + ENTRY_COST
        return entries

    def put_back(self, name: str, entry: Entry) -> None:
        with self._lock:
            inbox = self._open(name)
            inbox.put_back(entry)
            self._wake(inbox)

    async def receive(self, name: str, waiting: Callable[[], None] | None = None) -> bytes | Event:
        """No wait follows the taking of a message, so a cancellation loses none. `waiting` is
        called when the channel counts as read."""
        with self._lock:
            inbox = self._open(name)
            inbox.readers += 1
            self.readers += 1

        waiter: asyncio.Future[None] | None = None
        try:
            if waiting:
                waiting()
            while True:
                with self._lock:
                    self._expire(inbox, time.monotonic())
                    is_withheld = self.withholds_jobs and "!" not in name
                    if not is_withheld and (item := inbox.take()) is not None:
                        return item

                    waiter = asyncio.get_running_loop().create_future()
                    inbox.waiters.append(waiter)
                await waiter
        finally:
            with self._lock:
                inbox.readers -= 1
                self.readers -= 1
                inbox.read_at = time.monotonic()
                if waiter in inbox.waiters:
                    inbox.waiters.remove(waiter)

    # With the lock

    def _open(self, name: str) -> Inbox:
        if (inbox := self._channels.get(name)) is None:
            inbox = self._channels[name] = Inbox(name, self.limits.capacity_of(name), time.monotonic())
        return inbox

    def _reach(self, name: str) -> Inbox | None:
        if inbox := self._channels.get(name):
            return inbox
        return None if CONSUMER_MARK in name else self._open(name)

    def _entry(self, item: bytes | Event, expires: float | None = None) -> Entry:
        size = len(item) if isinstance(item, bytes) else 0
        return Entry(expires or time.monotonic() + self.limits.expiry, item, size)

    def _deliver(self, name: str, entry: Entry) -> bool:
        inbox = self._reach(name)
        if inbox is None or not self._put((inbox,), entry, is_accepted=True):
            return True

        inbox.mark_gap(time.monotonic() + self.limits.expiry)
        self._lose("channel_full", f"the channel {name} is full", 1)
        return False

    def _put(self, inboxes: Collection[Inbox], entry: Entry, is_accepted: bool = False) -> list[Inbox]:
        """Returns the full channels."""
        now = time.monotonic()
        full = []
        for inbox in inboxes:
            is_queued = inbox.put(entry, now, is_accepted)
            if not is_queued and self._expire(inbox, now):
                is_queued = inbox.put(entry, now, is_accepted)

            if not is_queued:
                full.append(inbox)
            elif inbox.waiters:
                self._wake(inbox)
        return full

    def _expire(self, inbox: Inbox, now: float) -> int:
        if count := inbox.expire(now):
            self._lose("expired", f"nobody has read the channel {inbox.name} in time", count)
        return count

    def _empty(self, inbox: Inbox) -> None:
        inbox.clear()
        for topic in list(inbox.topics):
            self.leave(inbox, topic)

    def _is_unused(self, inbox: Inbox, now: float) -> bool:
        if inbox.has_consumer or inbox.entries or inbox.is_read(now):
            return False
        return not inbox.topics or now - max(inbox.read_at, inbox.joined_at) >= self.limits.group_expiry

    def _wake(self, inbox: Inbox) -> None:
        """Resumes all readers of a channel, because any of them may be cancelled before it runs."""
        running = running_loop()
        while inbox.waiters:
            waiter = inbox.waiters.pop(0)
            if (loop := waiter.get_loop()) is running:
                _resume(waiter)
            elif loop in self._due:
                self._due[loop].append(waiter)
            else:
                with contextlib.suppress(RuntimeError):  # The loop is closed.
                    loop.call_soon_threadsafe(self._resume_due, loop)
                    self._due[loop] = [waiter]

    def _resume_due(self, loop: asyncio.AbstractEventLoop) -> None:
        with self._lock:
            waiters = self._due.pop(loop, ())
        for waiter in waiters:
            _resume(waiter)


def _resume(waiter: asyncio.Future[None]) -> None:
    if not waiter.done():
        waiter.set_result(None)
