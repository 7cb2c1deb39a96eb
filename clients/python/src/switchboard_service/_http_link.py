"""Link of a session to the cluster by HTTP, for a server with a `deliver_url`."""

import asyncio
import itertools
import time
import uuid
from collections.abc import Iterator
from typing import NamedTuple

from ._encoding import Json, encode, present
from ._errors import SwitchboardError
from ._failover import Call, Round
from ._lost_pushes import LostPushes
from ._memberships import has_member_content
from ._reporting import cause_of, log
from ._session import RETRY, Session
from ._spare_attempts import abandon, endless_turns, race
from ._transport import AsyncTransport

BAD_REQUEST = 400
"""Status with which a process from before member rules refuses them."""

COPIES_PER_RENEWAL = 4
"""Copies of a small, late `sync` in each interval of renewals."""

BYTES_PER_PAUSE = 16 << 10
"""Size that adds one pause between two copies, so that they add little load to a busy cluster."""


class Renewal(NamedTuple):
    answer: Json
    sent: float


class HttpLink:
    def __init__(self, session: Session, transport: AsyncTransport, identity: Json) -> None:
        self.losses = LostPushes(transport)
        self._session = session
        self._transport = transport
        self._identity = identity
        self._has_met_old_process = False
        """Whether an address has refused the member rules in this round."""
        self._needs_new_session = False

    async def run(self) -> None:
        """Holds the session until it is closing, and then ends it."""
        while not self._session.is_closing:
            if await self._sync_anywhere():
                await self._session.idle()

        await end_session(self._session, self._transport)

    async def _sync_anywhere(self) -> bool:
        """Tries all addresses until one has results."""
        session = self._session
        turn = Round(self._transport.cluster)
        renewed_before = session.answered
        self._has_met_old_process = False

        while not turn.is_over and not session.is_closing:
            try:
                await self._sync(turn)
                return True
            except Exception as error:
                text = f"{turn.target}: {error}"
                session.reporter.report(cause_of(error), text)
                session.health.error = (
                    error if isinstance(error, SwitchboardError) else SwitchboardError("unavailable", text)
                )
                turn.fail()
                await asyncio.sleep(RETRY)

        # A response without results still renews the lease.
        if session.health.error and session.answered == renewed_before:
            session.health.lose(session.health.error)
            if self._has_met_old_process:
                self._give_up_members()
        return False

    def _give_up_members(self) -> None:
        """Lets the link go on at old processes, which could never end a membership."""
        if not self._session.memberships.has_sent:
            self._session.memberships.forget()
        elif not self._session.may_live():
            # With the same nonce, the cluster would continue a session that it still has.
            self._identity["nonce"] = uuid.uuid4().hex
            self._needs_new_session = True

    async def _sync(self, turn: Round) -> None:
        request: Json
        if self._needs_new_session:
            request = {"session": None, "ops": [], "pending": []}
        else:
            request = self._session.next_request()
        body = present({**self._identity, "session": self._session.id, **request})

        try:
            answer, sent = await self._send(body, turn)
        except SwitchboardError as error:
            self._has_met_old_process |= error.status == BAD_REQUEST and has_member_content(request)
            raise

        self._needs_new_session = False
        self._session.renew(answer, sent, request)
        self._session.note_recovery()

    async def _send(self, body: Json, turn: Round) -> Renewal:
        """Sends a `sync`, and copies of it while it is late. Returns the first success, or raises
        the failure of the original."""
        call = _sync_call(body)
        pause = self._session.renew_every / COPIES_PER_RENEWAL * (1 + len(call.body or b"") / BYTES_PER_PAUSE)
        # The leader gathers renewals, so even a healthy one may take most of the first pause.
        pauses = itertools.chain([2 * pause], itertools.repeat(pause))
        turns = endless_turns(self._transport.cluster)

        sent = time.monotonic()
        original = asyncio.create_task(self._transport.attempt(call, turn))
        try:
            if self._session.may_live() and (copy := await race(original, pauses, lambda: self._copy(body, turns))):
                turn.avoid()
                return copy
            return Renewal(await original, sent)
        finally:
            abandon(original)

    async def _copy(self, body: Json, turns: Iterator[Round]) -> Renewal | None:
        if not self._session.may_live():
            return None

        self._session.weaken_late_takeovers()
        sent = time.monotonic()
        try:
            answer = await self._transport.attempt(_sync_call(body), next(turns), self._session.renew_every)
        except SwitchboardError:
            return None
        return Renewal(answer, sent)


async def end_session(session: Session, transport: AsyncTransport, deadline: float | None = None) -> None:
    """Ends a session. Otherwise its users would be online until the lease is over."""
    try:
        if session.id:
            await transport.run(_call("DELETE", f"/v1/sessions/{session.id}", {"fenced": True}, deadline))
    except SwitchboardError as error:
        log.warning("Switchboard: the session %s ends with its lease: %s", session.id, error)


def _sync_call(body: Json) -> Call[Json]:
    return _call("POST", "/v1/sessions:sync", body)


def _call(method: str, path: str, body: Json, deadline: float | None = None) -> Call[Json]:
    return Call(method, path, lambda answer, _: answer, body=encode(body), deadline=deadline)
