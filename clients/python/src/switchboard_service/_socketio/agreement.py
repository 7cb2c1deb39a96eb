"""Agreement of the servers on `targeted`. This runs in the loop of the relay.

While a deployment changes the setting, a server without a pattern has not joined the topics of its
rooms. So a server targets only the patterns that all servers have.
"""

import asyncio
import contextlib
import contextvars
from concurrent.futures import Future

from .._errors import SwitchboardError
from .._relay import Relay
from .._relay.outbox import promise
from .questions import Questions
from .routes import Routes

SUBJECT = "targeted"

RETRY = 2.0
"""Pause between two checks whether a server that differs has ended, or two attempts, in seconds."""

EXCHANGE = 60.0
"""Time for the answers of all servers, in seconds. It is the longest lease."""

START_WAIT = 1.0
"""Longest wait of the first clients for the answers, in seconds."""


class Agreement:
    def __init__(self, relay: Relay, questions: Questions, routes: Routes) -> None:
        self.routes = routes.only([])
        """Routes of outgoing messages."""
        self.started: Future[None] = promise()
        """End of the wait until the process gets messages, and the others know its patterns."""
        self._relay = relay
        self._questions = questions
        self._own = routes
        self._differing: dict[str, list[str]] = {}
        """Patterns of the sessions that lack one of ours."""
        self._has_heard_all = asyncio.Event()

        questions.answerers[SUBJECT] = self._answer
        works = self._start(), self._keep_agreed()
        self._tasks = [asyncio.create_task(work, context=contextvars.Context()) for work in works]

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _start(self) -> None:
        try:
            await self._relay.ready()
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._has_heard_all.wait(), START_WAIT if self._relay.is_attached else 0)
        finally:
            self.started.set_result(None)

    async def _keep_agreed(self) -> None:
        session = None
        while not self._relay.has_ended:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(RETRY):
                    session = await self._relay.new_session(session)
                # Other servers may have started while this one had no session.
                self._has_heard_all.clear()
                self._apply()

            if session and not self._has_heard_all.is_set():
                await self._exchange()

            for other in list(self._differing):
                if await self._relay.is_gone(other):
                    del self._differing[other]
                    self._apply()

    async def _exchange(self) -> None:
        with contextlib.suppress(TimeoutError, SwitchboardError):
            async with asyncio.timeout(EXCHANGE):
                everybody = [self._relay.settings.base]
                answers = await self._questions.ask(SUBJECT, self._own.patterns, everybody, _is_patterns)

            for session, patterns in answers.items():
                self._note(patterns, session)
            self._has_heard_all.set()
            self._apply()

    async def _answer(self, patterns: list[str], session: str) -> list[str]:
        self._note(patterns, session)
        self._apply()
        return self._own.patterns

    def _note(self, patterns: list[str], session: str) -> None:
        if not set(patterns).issuperset(self._own.patterns):
            self._differing[session] = patterns

    def _apply(self) -> None:
        shared = set(self._own.patterns).intersection(*self._differing.values())
        self.routes = self._own.only(sorted(shared) if self._has_heard_all.is_set() else [])


def _is_patterns(data: object) -> bool:
    return isinstance(data, list) and all(isinstance(pattern, str) for pattern in data)
