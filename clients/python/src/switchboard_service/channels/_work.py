"""Named channels, as of `runworker`: each message goes to one of the processes that read them.

The readers hold the topic of the channel. Without a reader, a message waits in the sending process.
A process that ends passes its messages to a reader, or else to a *keeper*: any server or worker.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from functools import cached_property

from .._clients import Message
from .._cutoffs import EARLIEST
from .._errors import SwitchboardError
from .._registrations import Registration
from .._relay import Relay, RelaySettings
from .._reporting import ErrorReporter
from .._waiting import pause
from ._dispatch import Dispatcher, Parcel
from ._envelope import WORK
from ._inbox import Entry
from ._inboxes import Inboxes

FORWARD = 1.0
"""Seconds between two searches for the readers of named channels."""

CLOSING_BYTES = 1 << 20
"""Size of the messages that an ending process passes on at a time."""

KEEPERS = ""
"""Name that no channel has. All keepers hold its topic."""


class _Reader:
    """Client of the guest that holds these topics."""

    async def push(self, message: Message) -> bool:
        return False

    async def close(self, code: int, reason: str) -> None:
        pass

    async def missed(self) -> None:
        """A lost job is no gap in the channel of any consumer. Its sender reports the loss."""


class WorkQueues:
    """State in the thread of the layer."""

    def __init__(self, settings: RelaySettings, inboxes: Inboxes, open_relay: Callable[[], Relay]) -> None:
        self.held: set[str] = set()
        """Channels whose topic this process holds."""
        self.dispatcher = Dispatcher(open_relay)
        self._settings = settings
        self._inboxes = inboxes
        self._open_relay = open_relay
        self._reporter = ErrorReporter()
        self._is_keeper = False
        self._is_stopped = False

        self._backlogs: set[str] = set()
        """Channels that may have messages in this process."""
        self._forwarding = asyncio.Lock()
        self._is_due = asyncio.Event()
        self._forwarder = asyncio.create_task(self._keep_forwarding())

    def become_keeper(self) -> None:
        if not (self._is_keeper or self._is_stopped):
            self._is_keeper = True
            self._open_relay().enter(self._guest, self._topic(KEEPERS), EARLIEST)

    def listen(self, name: str) -> None:
        if not self._is_stopped:
            self.become_keeper()
            self.held.add(name)
            self._open_relay().enter(self._guest, self._topic(name), EARLIEST)

    def release_unread(self) -> None:
        for name in list(self.held):
            # A `receive` that begins in between finds the channel not held, and listens again.
            self.held.remove(name)
            if self._inboxes.is_read(name):
                self.held.add(name)
            else:
                self._open_relay().leave(self._guest, self._topic(name))

    async def send(self, name: str, payload: bytes) -> bool:
        """Returns False if the message has to wait here, and the channel is full."""
        expires = time.monotonic() + self._inboxes.limits.expiry
        if not self._inboxes.is_read(name):
            if not self._is_keeper:
                await self.dispatcher.connect()
            if await self._forward(name) and await self._hand_over(Parcel(WORK, name, payload, expires)):
                return True
            self._reporter.note("unread", f"no worker reads the channel {name}; its messages wait in this process")

        self._backlogs.add(name)
        return self._inboxes.put(name, payload, expires)

    def take(self, parcel: Parcel) -> None:
        self._backlogs.add(parcel.channel)
        self._inboxes.deliver(parcel.channel, parcel.payload, parcel.expires)

    def forward_soon(self, name: str) -> None:
        self._backlogs.add(name)
        if not self._inboxes.is_read(name):
            self._is_due.set()

    # The end of the process

    async def stop(self) -> None:
        """Ends the arrival of messages, and their regular forwarding."""
        self._is_stopped = True
        self._is_due.set()
        if self._is_keeper:
            self._open_relay().unregister(self._guest)
            await self.dispatcher.announce_end()
        await self._forwarder

    async def pass_on(self, parcel: Parcel) -> bool:
        """Gives a parcel to a reader, or else to a keeper."""
        return await self._hand_over(parcel) or await self.dispatcher.hand_over(parcel, self._topic(KEEPERS))

    async def pass_on_backlogs(self) -> None:
        for name in list(self._backlogs):
            while entries := self._inboxes.take_first(name, CLOSING_BYTES):
                if not await self._pass_on_entries(name, entries):
                    break

    def waiting(self) -> int:
        return sum(len(inbox.entries) for inbox in map(self._inboxes.find, self._backlogs) if inbox)

    async def _pass_on_entries(self, name: str, entries: list[Entry]) -> bool:
        """Puts back the entries that nobody has taken, also after a cancellation."""
        left = dict(enumerate(entries))

        async def pass_one(index: int) -> None:
            if await self.pass_on(_parcel_of(name, entries[index])):
                del left[index]

        try:
            await asyncio.gather(*map(pass_one, range(len(entries))))
        finally:
            for entry in reversed(left.values()):
                self._inboxes.put_back(name, entry)
        return not left

    # Messages that nobody reads here

    async def _keep_forwarding(self) -> None:
        while not self._is_stopped:
            self._is_due.clear()
            self.release_unread()
            # With a refused key the messages expire, and are reported then.
            with contextlib.suppress(SwitchboardError):
                for name in list(self._backlogs):
                    await self._forward(name)
            await pause(FORWARD, unless=self._is_due)

    async def _forward(self, name: str) -> bool:
        """Returns False if no process takes the messages."""
        if name not in self._backlogs:
            return True

        async with self._forwarding:
            while not self._is_stopped and (entry := self._inboxes.take_unread(name)):
                if not await self._forward_entry(name, entry):
                    return False

            if not ((inbox := self._inboxes.find(name)) and inbox.entries):
                self._backlogs.discard(name)
            return True

    async def _forward_entry(self, name: str, entry: Entry) -> bool:
        is_taken = False
        try:
            is_taken = await self._hand_over(_parcel_of(name, entry))
        finally:
            if not is_taken:
                self._inboxes.put_back(name, entry)
        return is_taken

    async def _hand_over(self, parcel: Parcel) -> bool:
        return await self.dispatcher.hand_over(parcel, self._topic(parcel.channel))

    @cached_property
    def _guest(self) -> Registration:
        return self._open_relay().guest(_Reader(), hidden=True)

    def _topic(self, name: str) -> str:
        return self._settings.topic(f"/{name}")


def _parcel_of(name: str, entry: Entry) -> Parcel:
    assert isinstance(entry.item, bytes), "only the channel of a consumer has events"
    return Parcel(WORK, name, entry.item, entry.expires)
