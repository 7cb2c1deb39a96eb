"""Topics of namespaces and of targeted rooms."""

from collections.abc import Iterable
from typing import Any

from .._encoding import listed
from .._patterns import any_of
from .._relay import RelaySettings, topic_of
from .._relay.outbox import TOPICS_MAX


class Routes:
    def __init__(self, settings: RelaySettings, targeted: Iterable[str]) -> None:
        self._settings = settings
        self.patterns = listed(targeted) or []
        self._pattern = any_of(pattern.split("*") for pattern in self.patterns)

    @property
    def targets_all(self) -> bool:
        return any(set(pattern) == {"*"} for pattern in self.patterns)

    def only(self, patterns: list[str]) -> "Routes":
        return Routes(self._settings, patterns)

    def of_namespace(self, namespace: str) -> str:
        return self._settings.base if namespace == "/" else self._settings.topic(namespace)

    def of_room(self, namespace: str, room: object) -> str | None:
        """Topic of a room, if the room is targeted."""
        if self._pattern is None or not isinstance(room, str | int):
            return None

        name = _name_of(room)
        return topic_of(_prefix(namespace) + name) if self._pattern.fullmatch(name) else None

    def of_rooms(self, namespace: str, rooms: Any) -> list[str]:
        """Topics that lead to all members of a room, of a list of rooms, or of the namespace."""
        if self._pattern:
            topics = [self.of_room(namespace, room) for room in (rooms if isinstance(rooms, list | tuple) else [rooms])]
            if 0 < len(topics) <= TOPICS_MAX and all(topics):
                return list(dict.fromkeys(filter(None, topics)))
        return [self.of_namespace(namespace)]

    def room_of(self, namespace: str, topic: str) -> str | None:
        """Targeted room that has the name of a topic."""
        room = topic.removeprefix(_prefix(namespace))
        return room if self.of_room(namespace, room) == topic else None


def topic_name(namespace: str, room: object) -> str | None:
    """Topic that a room would have if it were targeted."""
    return topic_of(_prefix(namespace) + _name_of(room)) if isinstance(room, str | int) else None


def _prefix(namespace: str) -> str:
    return "" if namespace == "/" else f"{namespace}#"


def _name_of(room: str | int) -> str:
    return room if isinstance(room, str) else str(int(room))
