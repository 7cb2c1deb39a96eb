"""Lists of the members of a room on all servers. This runs in the loop of the relay."""

import asyncio
import itertools
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Any

from socketio.exceptions import TimeoutError as NoAnswer

from .questions import Questions
from .sockets import Socket

SUBJECT = "members"

ROOMS_WAIT = 1.0
"""Longest wait for earlier changes of rooms, in seconds. The handler that holds these up may be
waiting for a list itself."""


@dataclass(frozen=True)
class Member:
    sid: str
    user: str | None
    """`None` if the socket has no user."""


class Members:
    def __init__(self, questions: Questions, sockets_in: Callable[[str, Any], list[Socket]]) -> None:
        self.latest_change: Future[None] | None = None
        """End of the latest message of another server that changes a room."""
        self._questions = questions
        self._sockets_in = sockets_in
        self._open: set[asyncio.Task[list[Member]]] = set()
        questions.answerers[SUBJECT] = lambda data, _: self._local(*data)

    async def ask(self, namespace: str, room: Any, topics: list[str], seconds: float) -> list[Member]:
        question = asyncio.create_task(self._ask(namespace, room, topics, seconds))
        self._open.add(question)
        question.add_done_callback(self._open.discard)
        return await question

    async def finish(self) -> None:
        """Waits for the open lists, as those of the last `disconnect` handlers."""
        if self._open:
            await asyncio.wait(self._open)

    async def _ask(self, namespace: str, room: Any, topics: list[str], seconds: float) -> list[Member]:
        try:
            async with asyncio.timeout(seconds):
                answers = await self._questions.ask(SUBJECT, [namespace, room], topics, _is_members)
        except TimeoutError:
            raise NoAnswer(f"not all servers have listed their members within {seconds:g} s") from None

        everybody = itertools.chain(await self._local(namespace, room), *answers.values())
        return [Member(sid, user) for sid, user, *_ in everybody]

    async def _local(self, namespace: str, room: Any) -> list[list[Any]]:
        if self.latest_change and not self.latest_change.done():
            await asyncio.wait([asyncio.wrap_future(self.latest_change)], timeout=ROOMS_WAIT)
        return [[socket.sid, socket.user] for socket in self._sockets_in(namespace, room)]


def _is_members(data: object) -> bool:
    return isinstance(data, list) and all(isinstance(member, list) and len(member) >= 2 for member in data)
