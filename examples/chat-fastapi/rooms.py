"""Rooms, their messages and the read marks of users, in memory in place of a database."""

from collections import deque
from dataclasses import dataclass, field
from datetime import UTC, datetime
from uuid import uuid4

from pydantic import BaseModel

HISTORY = 100
"""Number of messages that a room keeps."""


class Message(BaseModel):
    id: int
    user: str
    text: str
    at: datetime


class RoomView(BaseModel):
    """Room as the pages of one user see it."""

    topic: str
    name: str
    owner: str | None
    members: list[str]
    invitation: str | None
    read: int


@dataclass
class Room:
    topic: str
    name: str
    owner: str | None = None
    """Absent in a public room."""
    members: dict[str, str] = field(default_factory=dict)
    """ID of the invitation of each member of a private room."""
    messages: deque[Message] = field(default_factory=lambda: deque(maxlen=HISTORY))
    read: dict[str, int] = field(default_factory=dict)
    """ID of the last message that each user has read."""

    @property
    def last_id(self) -> int:
        return self.messages[-1].id if self.messages else 0

    def add_member(self, user: str) -> None:
        self.members.setdefault(user, str(uuid4()))

    def add_message(self, user: str, text: str) -> Message:
        self.messages.append(Message(id=self.last_id + 1, user=user, text=text, at=datetime.now(UTC)))
        return self.messages[-1]

    def mark_read(self, user: str, message_id: int) -> int:
        """Moves the read mark of a user forward, and returns it."""
        self.read[user] = max(self.read.get(user, 0), min(message_id, self.last_id))
        return self.read[user]

    def view(self, user: str) -> RoomView:
        return RoomView(
            topic=self.topic,
            name=self.name,
            owner=self.owner,
            members=list(self.members),
            invitation=self.members.get(user),
            read=self.read.get(user, 0),
        )


_rooms = [Room(f"public:{name}", name) for name in ("lobby", "help")]


def add_room(name: str, owner: str) -> None:
    room = Room(f"private:{uuid4()}", name, owner)
    room.add_member(owner)
    _rooms.append(room)


def rooms_of(user: str) -> list[Room]:
    return [room for room in _rooms if room.owner is None or user in room.members]
