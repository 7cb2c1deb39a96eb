"""Sockets that have entered the rooms of a late emit after its cutoff, and so do not get it."""

import contextlib
import time
from collections.abc import Iterable, Iterator
from contextvars import ContextVar

_asked_at: ContextVar[float | None] = ContextVar("asked_at", default=None)


@contextlib.contextmanager
def joins_asked_at(moment: float) -> Iterator[None]:
    """Dates the joins within back to their request, which has waited in the inbox."""
    token = _asked_at.set(moment)
    try:
        yield
    finally:
        _asked_at.reset(token)


class JoinTimes:
    """Times at which one socket has entered its rooms. Any thread may use them."""

    def __init__(self, sid: str) -> None:
        self._connected = time.monotonic()
        self._by_room: dict[object, float] = {None: self._connected, sid: self._connected}
        """The room `None` is the namespace."""

    def enter(self, room: object) -> None:
        asked_at = _asked_at.get()
        moment = time.monotonic() if asked_at is None else max(asked_at, self._connected)
        self._by_room[room] = min(moment, self._by_room.get(room, moment))

    def leave(self, room: object) -> None:
        self._by_room.pop(room, None)

    def earliest(self, rooms: Iterable[object]) -> float:
        """Time of the first join of any of these rooms. Without a note of one, as while another
        thread changes the rooms, it is the time of the connection."""
        moments = (moment for moment in map(self._by_room.get, rooms) if moment is not None)
        return min(moments, default=self._connected)


class SkipList(list[object]):
    """`skip_sid` with newcomers. The framework needs a list, and searches it for each socket."""

    def __init__(self, skip_sid: object, newcomers: list[str]) -> None:
        named = skip_sid if isinstance(skip_sid, list) else [skip_sid]
        super().__init__([*named, *newcomers])
        self._sids = {sid for sid in self if isinstance(sid, str)}

    def __contains__(self, sid: object) -> bool:
        return sid in self._sids
