"""Watches on the members of rooms. The carrier decides what a watch gets. This process keeps only
the latest mark of each, with which the next carrier continues."""

import asyncio
import itertools
from collections import deque
from dataclasses import dataclass, field
from functools import partial

from ._clients import Background, MemberEvent
from ._encoding import Json, encode, present
from ._errors import SwitchboardError, error_of
from ._registrations import Registration
from ._stream import Response, Stream

BACKLOG_MAX = 16_384
"""Events that may wait for the `member` of a client. Beyond that, the client gets `missed`."""


@dataclass(eq=False)
class RoomWatch:
    registration: Registration
    topic: str
    earlier: asyncio.Future[list[str] | None] = field(default_factory=asyncio.Future)
    number: int = 0
    """Number of its latest request."""
    mark: str | None = None
    backlog: deque[MemberEvent | None] = field(default_factory=deque)
    """Events for the client. `None` stands for `missed`."""
    is_paused: bool = True
    """Whether new events have to wait: for the return of `join`, or for an earlier event."""


class Rooms:
    def __init__(self, background: Background) -> None:
        self._background = background
        self._by_socket: dict[tuple[int, str], RoomWatch] = {}
        self._by_number: dict[int, RoomWatch] = {}
        self._numbers = itertools.count(1)
        self._stream: Stream | None = None

    def watch(self, registration: Registration, topic: str) -> RoomWatch:
        """Begins a watch for a subscription, in place of its former one."""
        self.unwatch(registration, topic)
        watch = self._by_socket[registration.serial, topic] = RoomWatch(registration, topic)
        self._send(watch)
        return watch

    def unwatch(self, registration: Registration, topic: str) -> None:
        if watch := self._by_socket.pop((registration.serial, topic), None):
            watch.backlog.clear()
            self._end(watch)
            if not watch.earlier.done():
                watch.earlier.set_result(None)

    def abandon(self, watch: RoomWatch) -> None:
        """Ends a watch whose list nobody takes, unless a later one has replaced it."""
        if self._by_socket.get((watch.registration.serial, watch.topic)) is watch:
            self.unwatch(watch.registration, watch.topic)

    def close(self) -> None:
        self._stream = None
        for watch in list(self._by_socket.values()):
            self.unwatch(watch.registration, watch.topic)

    def release(self, watch: RoomWatch) -> None:
        """Passes the events of a watch on, now that the application has its list."""
        watch.is_paused = False
        self._tell(watch)

    def use(self, stream: Stream) -> None:
        """Continues all watches on a new stream. With their new numbers, no frame of an earlier
        stream finds them."""
        self._stream = stream
        watches = self._by_number
        self._by_number = {}
        for watch in watches.values():
            self._send(watch)

    def take(self, notice: Json) -> None:
        if up_to := notice.get("up_to"):
            for watch in self._by_number.values():
                if watch.number <= up_to and watch.mark:
                    watch.mark = notice["mark"]

        for number in notice.get("watches", ()):
            if "error" in notice:
                self._fail(number, error_of(notice, changes=False))
            elif number in self._by_number:
                self._advance(self._by_number[number], notice)

    def _send(self, watch: RoomWatch) -> None:
        watch.number = next(self._numbers)
        self._by_number[watch.number] = watch

        if self._stream:
            user = watch.registration._fields["user"]
            body = present({"watch": watch.number, "topic": watch.topic, "user": user, "mark": watch.mark})
            self._stream.request("watch", encode(body), partial(self._fail, watch.number))

    def _advance(self, watch: RoomWatch, notice: Json) -> None:
        watch.mark = notice["mark"]
        if "users" in notice and not watch.earlier.done():
            watch.earlier.set_result(notice["users"])

        for user in notice.get("later", ()):
            watch.backlog.append({"type": "member.joined", "topic": watch.topic, "user": user})
        if "type" in notice:
            watch.backlog.append({"type": notice["type"], "topic": watch.topic, "user": notice["user"]})

        if len(watch.backlog) > BACKLOG_MAX:
            self._fail(watch.number, SwitchboardError("unavailable", "the client takes no events"))
        self._tell(watch)

    def _fail(self, number: int, error: Response) -> None:
        watch = self._by_number.get(number)
        if not watch or not isinstance(error, SwitchboardError):
            return

        self._end(watch)
        if watch.earlier.done():
            watch.backlog.append(None)
            self._tell(watch)
        else:
            watch.earlier.set_exception(error)

    def _end(self, watch: RoomWatch) -> None:
        if self._by_number.pop(watch.number, None) and self._stream:
            self._stream.unwatch(watch.number)

    def _tell(self, watch: RoomWatch) -> None:
        """Starts the call for the next event, unless one is running."""
        client = watch.registration._client
        while watch.backlog and not watch.is_paused:
            event = watch.backlog.popleft()
            call = self._background.tell(client, "member", event) if event else self._background.tell(client, "missed")
            if call:
                watch.is_paused = True
                call.add_done_callback(lambda _: self.release(watch))
