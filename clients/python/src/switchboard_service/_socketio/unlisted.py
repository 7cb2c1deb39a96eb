"""Rooms that are not targeted, by the names that their topics would have.

The directory does not list their servers. So the cluster asks for the number of members before it
answers a push with `offline`.
"""

import re
import threading
from collections.abc import Iterator
from typing import Any, NamedTuple

from .routes import Routes, topic_name

NUMBER = re.compile(r"-?[0-9]+")


class NamespacedRoom(NamedTuple):
    namespace: str
    room: object


class UnlistedRooms:
    """Any thread may use the methods."""

    def __init__(self, manager: Any, routes: Routes) -> None:
        self._manager = manager
        self._routes = routes
        self._lock = threading.RLock()
        self._hashed: dict[str, set[NamespacedRoom]] = {}
        """Occupied rooms whose names a topic does not show."""

    def follow(self, namespace: str, room: object) -> None:
        """Notes that the members of a room have changed."""
        topic = topic_name(namespace, room)
        if not (topic and topic.startswith("#")):
            return

        # Two threads may report their changes in another order than they have made them.
        with self._lock:
            rooms = self._hashed.setdefault(topic, set())
            if self._is_occupied(namespace, room):
                rooms.add(NamespacedRoom(namespace, room))
            else:
                rooms.discard(NamespacedRoom(namespace, room))

            if not rooms:
                del self._hashed[topic]

    def of_topic(self, topic: str) -> list[NamespacedRoom]:
        with self._lock:
            candidates = {*self._hashed.get(topic, ()), *_rooms_spelled_by(topic)}

        rooms = (one for one in candidates if self._is_occupied(*one) and topic_name(*one) == topic)
        return [one for one in rooms if not self._routes.of_room(*one)]

    def _is_occupied(self, namespace: str, room: object) -> bool:
        return room in self._manager.rooms.get(namespace, ())


def _rooms_spelled_by(topic: str) -> Iterator[NamespacedRoom]:
    """All readings of a name. Namespaces and rooms may contain `#`, and a room may be a number."""
    readings = [("/", topic)]
    readings += [(topic[:index], topic[index + 1 :]) for index, character in enumerate(topic) if character == "#"]

    for namespace, name in readings:
        yield NamespacedRoom(namespace, name)
        if NUMBER.fullmatch(name):
            yield NamespacedRoom(namespace, int(name))
