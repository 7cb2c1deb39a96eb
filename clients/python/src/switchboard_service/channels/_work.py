"""Named channels, as of `runworker`: each message goes to one of the processes that read them.

The readers hold the topic of the channel. A message goes to all of them, and names the session that
is to take it. The receipt shows whether that session got it, and lists the readers for the next
message. Only a stream has such receipts, so the sender needs a session. Without a reader, the
message waits in the sending process.
"""

import asyncio
import itertools
import random
import time
from collections.abc import Callable

from .._relay import Relay, RelaySettings
from .._reporting import ErrorReporter
from ._envelope import WORK, pack
from ._inboxes import Inboxes

ATTEMPTS = 3
"""Pushes for one message. The first one to a channel only finds its readers."""

CHANNELS_MAX = 1024
"""Number of channels whose readers are remembered."""


class WorkQueues:
    """State in the thread of the layer."""

    def __init__(self, settings: RelaySettings, inboxes: Inboxes, open_relay: Callable[[], Relay]) -> None:
        self.held: set[str] = set()
        """Channels whose topic this process holds."""
        self._settings = settings
        self._inboxes = inboxes
        self._open_relay = open_relay
        self._readers: dict[str, list[str]] = {}
        self._backlogs: set[str] = set()
        """Channels that may have messages in this process."""
        self._turns = itertools.count(random.SystemRandom().randrange(1 << 16))
        self._forwarding = asyncio.Lock()
        self._reporter = ErrorReporter()

    def listen(self, name: str) -> None:
        self.held.add(name)
        self._open_relay().hold(self._topic(name))

    def release_unread(self) -> None:
        for name in list(self.held):
            # A `receive` that begins in between finds the channel not held, and listens again.
            self.held.remove(name)
            if self._is_read(name):
                self.held.add(name)
            else:
                self._open_relay().release(self._topic(name))

    async def send(self, name: str, payload: bytes) -> bool:
        """Returns False if the message has to wait here, and the channel is full."""
        expires = time.monotonic() + self._inboxes.limits.expiry
        if not self._is_read(name):
            if await self._forward(name) and await self._hand_over(name, payload, expires):
                return True
            self._reporter.note("unread", f"no worker reads the channel {name}; its messages wait in this process")

        self._backlogs.add(name)
        return self._inboxes.put(name, payload, expires)

    def take(self, name: str, body: bytes, session: str | None) -> None:
        chosen, remaining, payload = body.split(b" ", 2)
        if chosen.decode() == session:
            self._backlogs.add(name)
            self._inboxes.deliver(name, payload, time.monotonic() + float(remaining))

    async def forward_all(self) -> None:
        for name in list(self._backlogs):
            await self._forward(name)

    def waiting(self) -> int:
        return sum(len(inbox.entries) for inbox in map(self._inboxes.find, self._backlogs) if inbox)

    async def _forward(self, name: str) -> bool:
        """Passes on the messages that nobody reads here. Returns False if no process takes them."""
        if name not in self._backlogs:
            return True

        async with self._forwarding:
            while entry := self._inboxes.take_unread(name):
                expires, payload = entry
                if isinstance(payload, bytes) and not await self._hand_over(name, payload, expires):
                    self._inboxes.put_back(name, entry)
                    return False

            if not ((inbox := self._inboxes.find(name)) and inbox.entries):
                self._backlogs.discard(name)
            return True

    async def _hand_over(self, name: str, payload: bytes, expires: float) -> bool:
        """Returns False if certainly no process has taken the message."""
        relay = self._open_relay()
        await relay.ready()
        if not relay.is_attached:
            return False

        for _ in range(ATTEMPTS):
            readers = self._readers.get(name)
            chosen = readers[next(self._turns) % len(readers)] if readers else ""
            body = b"%s %.3f %s" % (chosen.encode(), expires - time.monotonic(), payload if chosen else b"")

            # The processes of the fallback would count as readers.
            probe = relay.probe(pack(WORK, name, body), [self._topic(name)], falls_back=False)
            receipt = await asyncio.wrap_future(probe)
            self._remember(name, receipt.sessions)

            error = receipt.error
            if chosen in receipt.sessions or (chosen and error and error.code == "unknown"):
                if error:
                    relay.lose(error.code, f"in the channel {name}: {error}")
                return True
            if not receipt.sessions:
                break
        return False

    def _remember(self, name: str, readers: list[str]) -> None:
        self._readers.pop(name, None)
        if readers:
            self._readers[name] = sorted(readers)
        if len(self._readers) > CHANNELS_MAX:
            del self._readers[next(iter(self._readers))]

    def _is_read(self, name: str) -> bool:
        inbox = self._inboxes.find(name)
        return inbox is not None and inbox.is_read(time.monotonic())

    def _topic(self, name: str) -> str:
        return self._settings.topic(f"/{name}")
