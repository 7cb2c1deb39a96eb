"""Queue of outgoing pushes: their order, their bounds, and the cut into batches.

The session stream and the outbox of the adapters each use it with their own limits. It has no lock,
and does no I/O.
"""

import math
from collections import OrderedDict
from collections.abc import Callable
from typing import Generic, Protocol, TypeVar


class _Sized(Protocol):
    @property
    def size(self) -> int:
        """Bytes that the push counts towards the limits."""


T = TypeVar("T", bound=_Sized)


class SendQueue(Generic[T]):
    """A push waits from `append` until it is taken, and is then in flight until `discard`."""

    def __init__(self) -> None:
        self.waiting: OrderedDict[T, None] = OrderedDict()
        self.in_flight: dict[T, None] = {}
        self.newest: T | None = None
        """Push of the latest `append`, while it waits. The owner may still add to it."""
        self.size = 0
        """Bytes of all pushes, waiting and in flight."""
        self._in_flight_size = 0

    def __len__(self) -> int:
        return len(self.in_flight) + len(self.waiting)

    @property
    def waiting_size(self) -> int:
        return self.size - self._in_flight_size

    def all(self) -> list[T]:
        """All pushes, oldest first."""
        return [*self.in_flight, *self.waiting]

    def has_room(
        self,
        size: int = 0,
        *,
        waiting_max: float = math.inf,
        waiting_bytes_max: float = math.inf,
        bytes_max: float = math.inf,
    ) -> bool:
        """Whether a further push is within the limits. `bytes_max` includes pushes in flight."""
        return (
            len(self.waiting) < waiting_max
            and self.waiting_size + size <= waiting_bytes_max
            and self.size + size <= bytes_max
        )

    def append(self, push: T) -> None:
        self.waiting[push] = None
        self.newest = push
        self.size += push.size

    def count_growth(self, size: int) -> None:
        """Counts bytes that the owner has added to a waiting push."""
        self.size += size

    def take_next(
        self, in_flight_max: float, in_flight_bytes: float, may_take: Callable[[T], bool] | None = None
    ) -> T | None:
        """Puts the oldest waiting push in flight, unless the pushes in flight have reached a limit.
        So one push may exceed `in_flight_bytes`. No push overtakes one that `may_take` refuses."""
        if not self.waiting or len(self.in_flight) >= in_flight_max or self._in_flight_size >= in_flight_bytes:
            return None

        push = next(iter(self.waiting))
        if may_take and not may_take(push):
            return None

        self._end_wait(push)
        self.in_flight[push] = None
        self._in_flight_size += push.size
        return push

    def take_batch(
        self,
        in_flight_max: float = math.inf,
        in_flight_bytes: float = math.inf,
        may_take: Callable[[T], bool] | None = None,
    ) -> list[T]:
        """Takes as many pushes as `take_next` allows."""
        batch = []
        while (push := self.take_next(in_flight_max, in_flight_bytes, may_take)) is not None:
            batch.append(push)
        return batch

    def discard(self, push: T) -> None:
        """Removes a push that waits or is in flight."""
        if push in self.in_flight:
            del self.in_flight[push]
            self._in_flight_size -= push.size
            self.size -= push.size
        elif push in self.waiting:
            self._end_wait(push)
            self.size -= push.size

    def requeue(self, is_wanted: Callable[[T], bool]) -> None:
        """Puts the wanted pushes in flight before all waiting ones, and discards the others."""
        for push in reversed(list(self.in_flight)):
            self.discard(push)
            if is_wanted(push):
                self.waiting[push] = None
                self.waiting.move_to_end(push, last=False)
                self.size += push.size

    def _end_wait(self, push: T) -> None:
        del self.waiting[push]
        if push is self.newest:
            self.newest = None
