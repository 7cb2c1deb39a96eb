"""Back end of the chat in FastAPI: tokens and pushes. It serves the page of `../chat`."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated
from uuid import uuid4

from fastapi import Body, FastAPI, HTTPException, Request, Response
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from fastapi.staticfiles import StaticFiles
from switchboard_service import AsyncService, PushResult, Refused, TokenSigner

from access import Guest, LoggedIn, MemberRoom, Name, Session, SessionCookie, Text, sessions
from rooms import Message, add_room, rooms_of

APIS = os.environ.get("SWITCHBOARD_API", "http://127.0.0.1:8101,http://127.0.0.1:8102")
URLS = os.environ.get("SWITCHBOARD_WS", "ws://127.0.0.1:8001/ws,ws://127.0.0.1:8002/ws")
CHAT = Path(__file__).parent.parent / "chat"

ROOM_TOKEN_S = 10
"""Lifetime of the token for a private room."""
ROOM_TOKEN_END_S = ROOM_TOKEN_S + 7
"""Time after which no gateway accepts such a token, with its leeway of 5 s."""
PUSH_TTL_S = 30
"""Time for which a push to a user waits for a page that is reconnecting."""

Report = dict[str, str]

service = AsyncService(APIS)
signer = TokenSigner(secret=(CHAT / "secret").read_text())
evictions: set[asyncio.Task[None]] = set()


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    yield
    for eviction in evictions:
        eviction.cancel()
    await service.close()


app = FastAPI(lifespan=lifespan)


@app.post("/api/login")
async def login(user: Name, response: Response, former: SessionCookie = "") -> Report:
    # A real application checks a password here.
    await end_session(former)

    cookie = str(uuid4())
    sessions[cookie] = Session(user, device=str(uuid4()))
    response.set_cookie("chat", cookie, httponly=True, samesite="strict")
    return {}


@app.post("/api/logout")
async def logout(response: Response, cookie: SessionCookie = "") -> Report:
    await end_session(cookie)
    response.delete_cookie("chat")
    return {}


@app.get("/api/session")
async def describe_session(session: LoggedIn) -> dict[str, object]:
    rooms = [room.view(session.user) for room in rooms_of(session.user)]
    return {"user": session.user, "device": session.device, "rooms": rooms, "urls": URLS.split(",")}


@app.get("/api/token")
async def connection_token(session: LoggedIn) -> str:
    # Pages publish only typing signals, and ignore those of users who are no members of the room.
    return signer.connection(
        session.user, device=session.device, subscribe=["public:*"], publish=["public:*", "private:*"], presence=True
    )


@app.post("/api/rooms")
async def create_room(session: LoggedIn, name: Name) -> Report:
    add_room(name, session.user)
    return await announce_rooms([session.user])


@app.get("/api/rooms/{topic}/token")
async def room_token(session: LoggedIn, room: MemberRoom) -> str:
    return signer.subscription(session.user, room.topic, ttl=ROOM_TOKEN_S)


@app.get("/api/rooms/{topic}/messages")
async def list_messages(room: MemberRoom) -> list[Message]:
    return list(room.messages)


@app.post("/api/rooms/{topic}/messages")
async def send_message(session: LoggedIn, room: MemberRoom, text: Text) -> Report:
    # The message is stored first: a page that misses the push finds it by the route above.
    message = room.add_message(session.user, text)
    return report([await service.push_to_topic(room.topic, message, event="message")])


@app.post("/api/rooms/{topic}/read")
async def mark_read(session: LoggedIn, room: MemberRoom, last: Annotated[int, Body(alias="id", embed=True)]) -> Report:
    # The push clears the unread mark in the other tabs and browsers of the user.
    data = {"topic": room.topic, "id": room.mark_read(session.user, last)}
    return report([await service.push_to_user(session.user, data, event="read", ttl=PUSH_TTL_S)])


@app.post("/api/rooms/{topic}/invite")
async def invite(room: MemberRoom, guest: Guest) -> Report:
    room.add_member(guest)
    return await announce_rooms(list(room.members))


@app.post("/api/rooms/{topic}/remove")
async def remove(room: MemberRoom, guest: Guest) -> Report:
    async def evict(delay: float = 0) -> None:
        await asyncio.sleep(delay)
        if guest not in room.members:
            await service.unsubscribe(guest, [room.topic])

    room.members.pop(guest, None)

    # Until its end, a token from before the removal lets the guest subscribe again.
    later = asyncio.create_task(evict(ROOM_TOKEN_END_S))
    evictions.add(later)
    later.add_done_callback(evictions.discard)

    await evict()
    return await announce_rooms([*room.members, guest])


@app.exception_handler(HTTPException)
async def refuse(_: Request, error: HTTPException) -> Response:
    return JSONResponse({"error": error.detail}, error.status_code)


@app.exception_handler(RequestValidationError)
async def refuse_invalid(*_: object) -> Response:
    return JSONResponse({"error": "The request is invalid."}, 400)


app.mount("/", StaticFiles(directory=CHAT / "public", html=True))


async def end_session(cookie: str) -> None:
    """Ends a session and revokes all tokens of its user. The user's other browsers still have their
    sessions, so they fetch a new token and reconnect."""
    if session := sessions.pop(cookie, None):
        await service.logout(session.user)


async def announce_rooms(users: list[str]) -> Report:
    """Tells pages to load their list of rooms."""
    results = await service.push_to_users(users, None, event="rooms", ttl=PUSH_TTL_S)
    return report(results.values())


def report(results: Iterable[PushResult | Refused]) -> Report:
    """Warns the sender of a push that may have missed a connected page."""
    if all(result.outcome in ("delivered", "accepted", "offline") for result in results):
        return {}
    return {"warning": "Saved, but some pages may show it only after a reload."}
