"""Questions to other servers, and their answers. This runs in the loop of the relay."""

import asyncio
import itertools
import json
import uuid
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

Validator = Callable[[Any], bool]
"""Test whether the data of an answer suits its question."""


@dataclass
class _Question:
    is_valid: Validator
    answers: dict[str, Any] = field(default_factory=dict)
    """Data by the session that got the question. An answer can precede the receipt."""
    answered: asyncio.Event = field(default_factory=asyncio.Event)


class Questions:
    def __init__(self, relay: Relay) -> None:
        self.answerers: dict[str, Answerer] = {}
        """Functions by subject. The answer for any other subject is `None`."""
        self._relay = relay
        self._open: dict[str, _Question] = {}
        """Questions by random IDs. A manager that starts again keeps its address, so a count would
        meet the answers to its earlier questions."""
        self._background = Background()

    async def ask(self, subject: str, data: object, topics: list[str], is_valid: Validator) -> dict[str, Any]:
        """Returns the answers by session. It waits for each receiver that is in the directory."""
        await self._relay.new_session(None)
        await self._relay.ready()

        name = uuid.uuid4().hex
        text = self._encode(messages.QUESTION, {"id": name, "subject": subject, "data": data})
        question = self._open[name] = _Question(is_valid)
        try:
            receipt = await asyncio.wrap_future(self._relay.probe(text, topics))
            if receipt.error and not receipt.sessions:
                raise receipt.error
            await self._collect(question, set(receipt.sessions))
        finally:
            del self._open[name]

        return {session: answer for session, answer in question.answers.items() if session in receipt.sessions}

    def take(self, data: bytes) -> None:
        """Takes a question or an answer of another server."""
        message = messages.decode(data, json)
        if data.startswith(messages.QUESTION):
            self._background.start(self._answer(message, self._relay.session))
        else:
            self._take_answer(message)

    def _take_answer(self, answer: Json) -> None:
        question = self._open.get(str(answer.get("id")))
        if question is None or answer.get("to") != self._relay.name:
            return

        session = answer.get("session")
        if not (isinstance(session, str) and question.is_valid(answer.get("data"))):
            self._relay.lose("invalid", f"an answer of the session {session} is malformed")
            return

        question.answers[session] = answer.get("data")
        question.answered.set()

    async def _collect(self, question: _Question, sessions: set[str]) -> None:
        while unanswered := list(sessions - question.answers.keys()):
            question.answered.clear()
            await pause(PING, unless=question.answered)
            if not question.answered.is_set():
                are_gone = await asyncio.gather(*map(self._relay.is_gone, unanswered))
                sessions -= set(itertools.compress(unanswered, are_gone))

    async def _answer(self, question: Json, session: str | None) -> None:
        answerer = self.answerers.get(question["subject"])
        data = await answerer(question["data"], question["session"]) if answerer else None

        answer = {"to": question["from"], "id": question["id"], "session": session, "data": data}
        address = self._relay.settings.address(question["from"])
        self._relay.probe(self._encode(messages.ANSWER, answer), [address], falls_back=False)

    def _encode(self, kind: bytes, fields: Json) -> bytes:
        return messages.encode(kind, {"from": self._relay.name, "session": self._relay.session, **fields}, json)
