"""Link of a session to the cluster by HTTP, for a server with a `deliver_url`."""

import asyncio
import time

from ._encoding import Json, encode, present
from ._errors import SwitchboardError
from ._failover import Call
from ._reporting import cause_of, log
from ._session import RETRY, Session
from ._transport import AsyncTransport


class HttpLink:
    def __init__(self, session: Session, transport: AsyncTransport, identity: Json) -> None:
        self._session = session
        self._transport = transport
        self._identity = identity

    async def run(self) -> None:
        """Holds the session until it is closing, and then ends it."""
        session = self._session
        cluster = self._transport.cluster

        while not session.is_closing:
            endpoint = cluster.preferred
            try:
                await self._sync()
                await session.idle()
            except Exception as error:
                session.reporter.report(cause_of(error), f"{endpoint.url}: {error}")
                cluster.avoid(endpoint)
                await asyncio.sleep(RETRY)

        await end_session(session, self._transport)

    async def _sync(self) -> None:
        request = self._session.next_request()
        body = present({**self._identity, "session": self._session.id, **request})

        sent = time.monotonic()
        answer = await self._transport.attempt(_call("POST", "/v1/sessions:sync", body))
        self._session.renew(answer, sent, request)
        self._session.note_recovery()


async def end_session(session: Session, transport: AsyncTransport, deadline: float | None = None) -> None:
    """Ends a session. Otherwise its users would be online until the lease is over."""
    try:
        if session.id:
            await transport.run(_call("DELETE", f"/v1/sessions/{session.id}", {"fenced": True}, deadline))
    except SwitchboardError as error:
        log.warning("Switchboard: the session %s ends with its lease: %s", session.id, error)


def _call(method: str, path: str, body: Json, deadline: float | None = None) -> Call[Json]:
    return Call(method, path, lambda answer, _: answer, body=encode(body), deadline=deadline)
