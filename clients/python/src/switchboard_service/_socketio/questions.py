"""Questions to other servers, and their answers. This runs in the loop of the relay."""

import asyncio
import itertools
import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any

from .._clients import Background
from .._encoding import Json
from .._relay import Relay
from .._relay.relay import PING
from .._waiting import pause
from . import messages

Answerer = Callable[[Any, str], Awaitable[object]]
"""Answer to the data of a question from a session."""


@dataclass
class _Question:
    answers: dict[str, tuple[str, Any]] = field(default_factory=dict)
    """Session and answer, by the name of their relay."""
    answered: asyncio.Event = field(default_factory=asyncio.Event)


class Questions:
    def __init__(self, relay: Relay) -> None:
        self.answerers: dict[str, Answerer] = {}
        """Functions by subject. The answer for any other subject is `None`."""
        self._relay = relay
        self._numbers = itertools.count()
        self._open: dict[int, _Question] = {}
        self._background = Background()

    async def ask(self, subject: str, data: object, topics: list[str]) -> dict[str, Any]:
        """Returns the answers by session. It waits for each receiver that is in the directory."""
        await self._relay.new_session(None)
        await self._relay.ready()
        number, question = next(self._numbers), _Question()
        text = self._encode(messages.QUESTION, {"id": number, "subject": subject, "data": data})
        self._open[number] = question
        try:
            receipt = await asyncio.wrap_future(self._relay.probe(text, topics))
            if receipt.error and not receipt.sessions:
                raise receipt.error
            await self._collect(question, set(receipt.sessions))
        finally:
            del self._open[number]
        return dict(question.answers.values())

    def take(self, data: bytes) -> None:
        """Takes a question or an answer of another server."""
        message = messages.decode(data, json)
        if data.startswith(messages.QUESTION):
            self._background.start(self._answer(message, self._relay.session))
        # Without a majority, every server gets the answer.
        elif message["to"] == self._relay.name and (question := self._open.get(message["id"])):
            question.answers[message["from"]] = message["session"], message["data"]
            question.answered.set()

    async def _collect(self, question: _Question, sessions: set[str]) -> None:
        while owing := list(sessions - {session for session, _ in question.answers.values()}):
            question.answered.clear()
            await pause(PING, unless=question.answered)
            if not question.answered.is_set():
                sessions -= set(itertools.compress(owing, await asyncio.gather(*map(self._relay.is_gone, owing))))

    async def _answer(self, question: Json, session: str | None) -> None:
        answerer = self.answerers.get(question["subject"])
        data = await answerer(question["data"], question["session"]) if answerer else None
        answer = {"to": question["from"], "id": question["id"], "session": session, "data": data}
        self._relay.probe(self._encode(messages.ANSWER, answer), [self._relay.settings.address(question["from"])])

    def _encode(self, kind: bytes, fields: Json) -> bytes:
        return messages.encode(kind, {"from": self._relay.name, "session": self._relay.session, **fields}, json)
