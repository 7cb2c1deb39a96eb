"""Outbox of a process without a session, whose pushes share a `SenderLink`."""

import time
from typing import NamedTuple

from .._encoding import Json
from .._errors import SwitchboardError
from .._failover import DEADLINE
from .._stream_pushes import StreamPush, StreamPushes
from .outbox import OPEN_BYTES, OPEN_MAX, Outbox, OutgoingBatch, Receipt
from .sender_link import SenderLink
from .settings import RelaySettings


class _SharedLink(NamedTuple):
    link: SenderLink
    senders: set["Sender"]


_shared: dict[object, _SharedLink] = {}
"""Way of the open senders with the same loop and settings. They share a stream and one order."""


class Sender(Outbox):
    def __init__(self, settings: RelaySettings) -> None:
        super().__init__(settings)
        self.error: SwitchboardError | None = None
        """Failure of the latest request."""
        self._deadline = settings.deadline or DEADLINE

        self._key = self.loop, settings.apis, settings.key, settings.app, settings.ca, self._deadline
        if self._key not in _shared:
            link = SenderLink(settings.cluster(self._deadline), settings.ca, self._deadline)
            _shared[self._key] = _SharedLink(link, set())

        self._link, self._sharers = _shared[self._key]
        self._sharers.add(self)

    async def close(self) -> None:
        """Sends the waiting messages, and reports those that the cluster does not take in time."""
        await self._flush()
        self._shut()
        self._link.abandon(self)
        self._losses.report()

        is_last = self._sharers == {self}
        self._sharers.discard(self)
        if is_last:
            del _shared[self._key]
            await self._link.close()

    def _transmit(self) -> None:
        if self._queue.waiting:
            self._link.wake(self)

    # For the link

    def next_batch(self) -> OutgoingBatch | None:
        with self._lock:
            return self._queue.take_next(OPEN_MAX, OPEN_BYTES)

    def submit(self, batch: OutgoingBatch, pushes: StreamPushes) -> StreamPush:
        return self._submit(batch, pushes)

    def note_response(self, error: SwitchboardError | None) -> None:
        self.error = error
        self._settled.set()
        if error:
            self._drop_waiting(time.monotonic() - self._deadline, error)

    def release(self, batch: OutgoingBatch) -> None:
        """Gives callers their receipts before the result. A later loss is only reported."""
        for pending in batch.pending_receipts:
            # After a join, the messages of other processes have to find the new member.
            if pending.future and pending.last_batch is batch and not pending.joins:
                pending.future.set_result(Receipt(error=pending.receipt.error))
                pending.future = None

    def settle(self, batch: OutgoingBatch, response: Json | SwitchboardError) -> None:
        self._settle(batch, response)
