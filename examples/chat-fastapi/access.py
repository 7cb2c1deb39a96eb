"""Sessions, and the checks of a request, as dependencies of the routes."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Annotated

from fastapi import Body, Cookie, Depends, HTTPException

from rooms import Room, rooms_of


@dataclass(frozen=True)
class Session:
    user: str
    device: str


sessions: dict[str, Session] = {}
"""Sessions by their cookies."""

SessionCookie = Annotated[str, Cookie(alias="chat")]


async def session_of(cookie: SessionCookie = "") -> Session:
    if cookie not in sessions:
        raise HTTPException(401, "You are not logged in.")
    return sessions[cookie]


LoggedIn = Annotated[Session, Depends(session_of)]


async def room_of(topic: str, session: LoggedIn) -> Room:
    for room in rooms_of(session.user):
        if room.topic == topic:
            return room
    raise HTTPException(403, "You are no member of this room.")


MemberRoom = Annotated[Room, Depends(room_of)]


def text_up_to(length: int) -> Callable[[str], Awaitable[str]]:
    async def text_of(text: Annotated[str, Body(embed=True)] = "") -> str:
        # A lone surrogate has no form in UTF-8.
        line = re.sub(r"[\x00-\x1f\x7f-\x9f\ud800-\udfff]", " ", text).strip()
        if not 1 <= len(line) <= length:
            raise HTTPException(400, f"Type 1 to {length} characters.")
        return line

    return text_of


Name = Annotated[str, Depends(text_up_to(40))]
Text = Annotated[str, Depends(text_up_to(2000))]


async def guest_of(session: LoggedIn, room: MemberRoom, guest: Name) -> str:
    """User whom the owner of a room names."""
    if session.user != room.owner:
        raise HTTPException(403, "Only the owner changes the members.")
    if guest == session.user:
        raise HTTPException(400, "You own this room.")
    return guest


Guest = Annotated[str, Depends(guest_of)]
