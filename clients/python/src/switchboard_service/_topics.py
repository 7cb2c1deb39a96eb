"""Subscribers of each topic, and the difference between them and what the directory knows."""

import asyncio
import itertools
import re
from collections.abc import Callable
from dataclasses import dataclass, field

from ._clients import Client
from ._encoding import Json
from ._errors import SwitchboardError
from ._registrations import Registration
from ._waiting import pause

TOPIC_BYTES_MAX = 128
"""Maximum size of a topic in the default app."""

APP_TOPIC_BYTES_MAX = 200
"""Maximum size of a topic in any other app."""

NO_TEXT = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")
"""Control characters and lone surrogates."""


def check_topic(topic: str, bytes_max: int) -> None:
    if not isinstance(topic, str):
        raise TypeError(f"topic: expected a text, not {type(topic).__name__}")
    if NO_TEXT.search(topic):
        raise ValueError(f"topic: {topic[:40]!r} has a control character, or is no valid Unicode")
    if not 0 < (size := len(topic.encode())) <= bytes_max:
        raise ValueError(f"topic: {topic[:40]!r} has {size} bytes; expected 1 to {bytes_max} bytes")


@dataclass(eq=False)
class Room:
    """Subscribers of one topic, from the first to the last."""

    members: dict[int, Registration] = field(default_factory=dict)
    sockets: int = 0
    """Members that are not hidden."""
    version: int = 0
    early: set[Registration] = field(default_factory=set)
    """Members whose `join` has returned in an outage, before the confirmation."""
    refusal: SwitchboardError | None = None


class Topics:
    """Topics of one session. Only the event loop of the registry changes them."""

    def __init__(self) -> None:
        self.rooms: dict[str, Room] = {}
        self.confirmed: set[str] = set()
        """Topics whose pushes the directory sends here."""
        self.unsent: dict[str, None] = {}
        """Topics that need a `join` or a `leave`. A change and its reversal leave nothing here."""
        self.find_unlisted: Callable[[str], set[Client]] | None = None
        """Search of an adapter for the sockets in a room that is no topic, by topic name."""
        self._sent: set[str] = set()
        """Topics whose latest operation in a batch is `join`."""
        self._versions = itertools.count(1)
        self._watchers: dict[str, set[asyncio.Event]] = {}

    def members(self, topic: str) -> list[Registration]:
        room = self.rooms.get(topic)
        return list(room.members.values()) if room else []

    def count(self, topic: str) -> int:
        return self.rooms[topic].sockets if topic in self.rooms else 0

    def count_unlisted(self, topic: str) -> int:
        return len(self.find_unlisted(topic)) if self.find_unlisted else 0

    def version(self, topic: str) -> int:
        return self.rooms[topic].version if topic in self.rooms else 0

    def add(self, registration: Registration, topic: str, since: float) -> Room:
        """Subscribes a socket. A repetition keeps the first time."""
        room = self.rooms.get(topic) or self.rooms.setdefault(topic, Room())
        if topic not in registration._topics:
            registration._topics[topic] = since
            room.members[registration.serial] = registration
            if not registration._is_hidden:
                room.sockets += 1
            self._changed(topic, room)
        return room

    def remove(self, registration: Registration, topic: str) -> None:
        if topic in registration._topics:
            del registration._topics[topic]
            room = self.rooms[topic]
            del room.members[registration.serial]
            if not registration._is_hidden:
                room.sockets -= 1
            room.early.discard(registration)
            self._changed(topic, room)

    async def next_change(self, topic: str, within: float) -> None:
        """Waits until the subscribers of a topic change, or for a time."""
        changed = asyncio.Event()
        watchers = self._watchers.setdefault(topic, set())
        watchers.add(changed)
        try:
            await pause(within, unless=changed)
        finally:
            watchers.discard(changed)
            if not watchers:
                del self._watchers[topic]

    def take(self, most: int) -> list[Json]:
        """Operations for the next batch. Each has one topic, so that a refusal hits no other."""
        operations = []
        for topic in list(itertools.islice(self.unsent, most)):
            del self.unsent[topic]
            self.confirmed.discard(topic)

            if topic in self._sent:
                self._sent.remove(topic)
                operations.append({"op": "leave", "topics": [topic]})
            else:
                self._sent.add(topic)
                operations.append({"op": "join", "topics": [topic]})
        return operations

    def confirm(self, topic: str) -> set[Registration]:
        """Notes the success of a `join`. Returns the members that may have missed pushes."""
        self.confirmed.add(topic)
        room = self.rooms.get(topic, Room())
        early = room.early
        room.early = set()
        return early

    def refuse(self, topic: str, refusal: SwitchboardError) -> set[Registration]:
        """Notes the failure of a `join`. Returns the members that took the topic for joined."""
        room = self.rooms.get(topic, Room())
        room.refusal = refusal
        early = room.early.copy()

        self._sent.discard(topic)
        self.unsent.pop(topic, None)
        for registration in self.members(topic):
            self.remove(registration, topic)
        return early

    def restart(self) -> None:
        """Joins all topics in a new session."""
        for topic in self.confirmed & self.rooms.keys():
            self.rooms[topic].early.update(one for one in self.members(topic) if one._served)

        self.confirmed.clear()
        self._sent.clear()
        self.unsent = dict.fromkeys(self.rooms)

    def _changed(self, topic: str, room: Room) -> None:
        room.version = next(self._versions)
        if not room.members:
            del self.rooms[topic]

        if bool(room.members) == (topic in self._sent):
            self.unsent.pop(topic, None)
        else:
            self.unsent[topic] = None

        for watcher in self._watchers.get(topic, ()):
            watcher.set()
