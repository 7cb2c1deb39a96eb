"""Link of a session to the cluster by session streams: renewals, and changes of the carrier.

Two tasks run side by side. One sends each `sync` on the current stream. The other one attaches on a
new stream when that is needed, and the old stream stays in use until then.
"""

import asyncio
import contextlib
import itertools
import random
import time
from collections.abc import Callable
from typing import Any

from . import _queries
from ._deliveries import Answer, Deliveries, immediate
from ._encoding import Json, encode, present
from ._errors import SwitchboardError, refuses_key
from ._failover import Call, Round
from ._lost_pushes import LostPushes
from ._reporting import cause_of, log
from ._session import RETRY, Session
from ._spare_attempts import abandon, endless_turns, race
from ._stream import Listener, Response, Stream
from ._stream_pushes import StreamPushes
from ._transport import AsyncTransport
from ._waiting import in_time, pause

OPENING = 1.0
"""Time in the first round for the WebSocket with its `hello`, in seconds."""

ATTACHING = 2.0
"""Time in the first round for an `attach`, in seconds."""

SPARE_TICK = 0.25
"""Interval of spare handshakes while the session is in danger, in seconds."""

CALM_TICKS = 6
"""Ticks between two of them at other times."""

ENDING = 2.0
"""Time for each step of the end of a session, in seconds."""

PAUSE_FIRST = 0.1
"""First pause after all addresses have failed, in seconds."""

PAUSE_MAX = 2.0
"""Longest such pause, in seconds."""

EAGER_PAUSE_MAX = 0.4
"""Longest pause while the session may live, in seconds."""

END = b'{"fenced":true}'
"""Body of the request that ends a session, whose process serves nobody any more."""

# Statuses of a `sync` after which its stream renews nothing.
GONE = 410
SUPERSEDED = 412

FAULTS = (1002, 1008, 1009, 4401)
"""Close codes that no change of the carrier explains."""

HINTS = {
    401: "check the key of the registry",
    403: "the key needs the role gateway",
    404: "check the app, and that `apis` has the ports of the API",
    409: "each process needs its own name: leave out `gateway`",
}


class StreamLink:
    def __init__(
        self,
        session: Session,
        deliveries: Deliveries,
        transport: AsyncTransport,
        identity: Json,
        headers: dict[str, bytes],
    ) -> None:
        self.losses = LostPushes(transport)
        self.pushes = StreamPushes(session.reporter, session.encoder, self.losses)
        self.reconnects = 0
        self.last_sender: asyncio.Task[None] | None = None
        """Task that still needs the stream when the end of the loop has cancelled all tasks."""
        self._session = session
        self._deliveries = deliveries
        self._transport = transport
        self._identity = identity
        self._headers = headers

        self._current: Stream | None = None
        self._streams: dict[Stream, None] = {}
        """Former streams with open calls, the current one and those of an attempt, in order."""
        self._attachments = itertools.count(1)
        self._has_synced = False
        """Whether a `sync` has succeeded since the latest search for a carrier began."""
        self._is_sync_failing = False
        transport.cluster.prefer_any()

        self._needs_carrier = asyncio.Event()
        self._needs_carrier.set()
        self._lost_carrier = asyncio.Event()
        """Ends the pause between two rounds of attempts."""
        self._attached: asyncio.Future[None] = asyncio.Future()
        """Next attachment."""

    @property
    def carrier(self) -> str | None:
        stream = self._current
        return stream.carrier if stream and not stream.end else None

    async def run(self) -> None:
        """Holds the session until it is closing, and then ends it."""
        self._session.expect_results()
        try:
            async with asyncio.TaskGroup() as tasks:
                loops = tasks.create_task(self._keep_attached()), tasks.create_task(self._keep_synced())
                # Only the close of the session ends this wait.
                await self._session.until(lambda: False)

                if self.is_usable():
                    await self.pushes.flush(ENDING)
                for task in loops:
                    task.cancel()
            await self._end()
        except asyncio.CancelledError:
            if self.last_sender and self.last_sender.cancelling():
                await asyncio.wait([self.last_sender])
                # An adapter ends with its loop. The cluster would take a mere close for a crash.
                if self.is_usable():
                    self._session.fence()
                    await self._end()
            raise
        finally:
            self.pushes.close()
            for stream in list(self._streams):
                stream.close("the registry is closed")

    def drop(self) -> None:
        """Gives up all sockets while the event loop does not run."""
        for stream in list(self._streams):
            stream.drop()

    def is_usable(self) -> bool:
        return self._current is not None and not self._current.end and not self._current.is_silent

    async def _end(self) -> None:
        if self._current and self.is_usable():
            ended: asyncio.Future[Response] = asyncio.Future()
            self._current.request("end", END, ended.set_result)
            if await in_time(ended, ENDING) and isinstance(ended.result(), dict):
                return

        await self._end_by_request()

    async def _end_by_request(self) -> None:
        """Ends a session that has no working stream, whose users would stay online for a lease."""
        session = self._session.id
        if session is None:
            return

        body = encode({"nonce": self._identity["nonce"], "fenced": True})
        end = Call("DELETE", f"/v1/sessions/{session}", lambda *_: None, body=body, deadline=ENDING)
        try:
            await self._transport.run(end)
        except SwitchboardError as error:
            log.warning("Switchboard: the session %s ends with its lease: %s", session, error)

    # Renewals

    async def _keep_synced(self) -> None:
        while True:
            stream = self._current
            attached = self._attached
            if stream is None or stream.end:
                await asyncio.wait([attached])
            elif await self._sync(stream, attached):
                await self._session.idle()
            else:
                await asyncio.wait([attached], timeout=RETRY)

    async def _sync(self, stream: Stream, attached: asyncio.Future[None]) -> bool:
        """Sends one `sync`, and waits for its response or for the next stream."""
        request = self._session.next_request()
        sent = time.monotonic()

        def settle(response: Response) -> bool:
            # The next stream repeats the batch, so a late response of this one counts for nothing.
            if stream is not self._current or response is None:
                return False
            return self._synced(stream, request, sent, response)

        succeeded = _request(stream, "sync", request, settle)
        slow = asyncio.create_task(self._move_if_slow(stream, succeeded))
        try:
            ends: list[asyncio.Future[Any]] = [succeeded, attached]
            await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)
        finally:
            slow.cancel()
        return succeeded.done() and succeeded.result()

    async def _move_if_slow(self, stream: Stream, response: asyncio.Future[bool]) -> None:
        """Looks for another carrier if a `sync` takes a quarter of the lease."""
        quarter_lease = self._identity["lease_ms"] / 4000
        if not await in_time(response, quarter_lease) and stream is self._current:
            self._seek_carrier()

    def _synced(self, stream: Stream, request: Json, sent: float, response: Json | SwitchboardError) -> bool:
        self._is_sync_failing = isinstance(response, SwitchboardError)
        if isinstance(response, SwitchboardError):
            self._sync_failed(stream, response)
            return False

        try:
            self._session.renew(response, sent, request)
        except SwitchboardError as error:
            self._session.reporter.report(cause_of(error), f"{stream.endpoint.url}: {error}")

        # A carrier that renews the lease reaches the leader as well as any other.
        if not stream.must_move:
            self._has_synced = True
            self._needs_carrier.clear()
            if "error" not in response:
                self._session.note_recovery()
        return "error" not in response

    def _sync_failed(self, stream: Stream, error: SwitchboardError) -> None:
        self._session.health.error = error
        if error.status == GONE:
            self._session.fence()

        if error.status not in (GONE, SUPERSEDED):
            self._session.reporter.report(cause_of(error), f"{stream.endpoint.url}: {error}")
        elif not stream.must_move:
            stream.must_move = True
            self._lost_carrier.set()

        self._seek_carrier()

    # Changes of the carrier

    def _seek_carrier(self) -> None:
        if self._current and not self._needs_carrier.is_set():
            self._transport.cluster.avoid(self._current.endpoint)
            self._current.attempt.fail()
        self._needs_carrier.set()

    async def _keep_attached(self) -> None:
        while True:
            self._has_synced = False
            await self._search()

    async def _search(self) -> None:
        """Tries rounds with growing pauses. It returns when a carrier that has worked is lost, so a
        gateway that takes each `attach` and fails each `sync` causes no busy loop."""
        for rounds in itertools.count():
            await self._try_round(rounds)
            if not await self._is_still_searching():
                return

            self._lost_carrier.clear()
            limit = EAGER_PAUSE_MAX if self._is_urgent() else PAUSE_MAX
            longest = min(PAUSE_FIRST * 2 ** min(rounds, 16), limit)
            await pause(longest * random.uniform(0.5, 1), unless=self._lost_carrier)

    def _is_urgent(self) -> bool:
        """Whether a pause endangers the session. A drained carrier serves it for any time."""
        is_only_moving = self._current and self._current.must_move and self.is_usable() and not self._is_sync_failing
        return self._session.may_live() and not is_only_moving

    async def _is_still_searching(self) -> bool:
        """Waits until the session needs a carrier. Returns False if that need is a new one."""
        await self._needs_carrier.wait()
        return not self._has_synced

    async def _try_round(self, rounds: int) -> None:
        turn = Round(self._transport.cluster)
        former = self._current
        failures = dict[str, SwitchboardError]()

        while not turn.is_over and await self._is_still_searching():
            if failure := await self._attempt(turn, rounds):
                failures[turn.target] = failure
                turn.fail()
            else:
                failures.clear()
                turn.advance()

        if failures and not self._has_synced:
            error = self._report(failures)
            self._session.health.error = error
            if former and former.end and former is self._current:
                self._session.health.lose(error)

    def _report(self, failures: dict[str, SwitchboardError]) -> SwitchboardError:
        """Logs a round of failed attempts under the cause that says most."""
        reasons = "; ".join(f"{url}: {error}" for url, error in failures.items())
        telling = next((error for error in failures.values() if cause_of(error) != "unavailable"), None)
        hint = HINTS.get(telling.status or 0) if telling else None

        text = f"no gateway takes the session stream{f' ({hint})' if hint else ''}: {reasons}"
        self._session.reporter.report(cause_of(telling) if telling else "unavailable", text)
        return (
            SwitchboardError(telling.code, text, telling.status) if telling else SwitchboardError("unavailable", text)
        )

    def _attempt_timeout(self, seconds: float, rounds: int) -> float:
        """Time that doubles with each round. Otherwise a slow cluster would finish no attempt."""
        lease: float = self._identity["lease_ms"] / 1000
        return max(seconds, min(seconds * (1 << min(rounds, 16)), lease))

    async def _attempt(self, turn: Round, rounds: int) -> SwitchboardError | None:
        """Attaches at one address, or on a spare stream that opens sooner."""
        seconds = self._attempt_timeout(OPENING, rounds)
        stream = self._new_stream(turn, seconds)
        opening = asyncio.create_task(stream.open(self._transport.pools.tls(), self._headers, seconds))

        try:
            while spare := await self._race_spares(opening):
                # The main handshake goes on, or a quick gateway that refuses would hide a slow one.
                with contextlib.suppress(SwitchboardError):
                    await self._attach_or_close(spare, ATTACHING)
                    turn.avoid()
                    return None

            await opening
            await self._attach_or_close(stream, self._attempt_timeout(ATTACHING, rounds))
        except SwitchboardError as error:
            return error
        finally:
            abandon(opening)
            if stream is not self._current:
                stream.close("the attempt is over")
        return None

    def _new_stream(self, turn: Round, seconds: float) -> Stream:
        listener = Listener(self._start, self._changed, self._close_before, self._session.rooms.take)
        stream = Stream(turn.endpoint, turn.attempt(seconds), listener)
        self._streams[stream] = None
        return stream

    async def _race_spares(self, opening: asyncio.Task[None]) -> Stream | None:
        """First spare stream with a `hello`, unless the main handshake is over sooner."""
        turns = endless_turns(self._transport.cluster)
        ticks = itertools.count(1)
        spares = list[Stream]()

        async def open_spare() -> Stream | None:
            is_due = next(ticks) % CALM_TICKS == 0 or self._is_urgent()
            if not is_due or not self._needs_carrier.is_set():
                return None

            stream = self._new_stream(next(turns), OPENING)
            spares.append(stream)
            try:
                await stream.open(self._transport.pools.tls(), self._headers, OPENING)
            except SwitchboardError:
                # The rounds report the failures of each address.
                return None
            return stream

        winner = None
        try:
            winner = await race(opening, itertools.repeat(SPARE_TICK), open_spare)
            return winner
        finally:
            for stream in spares:
                if stream is not winner:
                    stream.close("the attempt is over")

    async def _attach_or_close(self, stream: Stream, seconds: float) -> None:
        try:
            if self._needs_carrier.is_set():
                await self._attach(stream, seconds)
        finally:
            if stream is not self._current:
                stream.close("the attempt is over")

    def _next_attachment(self, stream: Stream) -> Json:
        body = {
            **self._identity,
            "attachment": next(self._attachments),
            "session": self._session.id,
            "kinds": True,
            "socket": stream.local_address,
        }
        return present(body)

    async def _attach(self, stream: Stream, seconds: float) -> None:
        request = self._next_attachment(stream)
        sent = time.monotonic()
        refusals = list[SwitchboardError]()

        def settle(response: Response) -> bool:
            if isinstance(response, dict):
                self._session.renew(response, sent)
                self._switch_to(stream)
            elif response:
                refusals.append(response)
                self._note_refusal(response)
            return True

        await in_time(_request(stream, "attach", request, settle), seconds)
        if stream is not self._current:
            # The request may have taken effect, and the close of its stream would end the session.
            self._needs_carrier.set()
            if refusals:
                raise refusals[0]
            raise stream.end or SwitchboardError("unavailable", "no response to attach")

    def _switch_to(self, stream: Stream) -> None:
        former = self._current
        self._current = stream
        if not stream.must_move:
            self._needs_carrier.clear()
        if former:
            self.reconnects += 1
        if former and former.is_silent:
            former.close("the carrier is silent")

        self.pushes.use(stream)
        self._session.rooms.use(stream)
        self._attached.set_result(None)
        self._attached = asyncio.Future()
        self._session.sync_soon()

    def _note_refusal(self, error: SwitchboardError) -> None:
        if refuses_key(error):
            self._session.refuse_key()

    def _close_before(self, stream: Stream) -> None:
        for earlier in list(itertools.takewhile(lambda one: one is not stream, self._streams)):
            earlier.close("a later stream has taken over")

    def _changed(self, stream: Stream) -> None:
        if stream.end:
            self._streams.pop(stream, None)
            self._note_refusal(stream.end)

        if stream is not self._current:
            if stream.is_silent:
                stream.close("the carrier is silent")
            return

        if stream.end and stream.end.status in FAULTS:
            self._session.reporter.report(f"close {stream.end.status}", f"{stream.endpoint.url}: {stream.end}")
        if stream.end or stream.is_silent:
            self._session.expect_results()
            self._lost_carrier.set()
        if stream.end or stream.is_silent or stream.must_move:
            self._seek_carrier()

        self.pushes.send()

    def _start(self, frame: Json) -> Answer | Json:
        if frame.get("type") == "deliver":
            body = frame["body"]
            on_envelope = self._deliveries.on_envelope
            if on_envelope and body["kind"] == "session" and "data_error" not in body:
                return on_envelope(body)
            return self._deliveries.start(body)

        if frame.get("type") == "query":
            return _queries.answer(self._session, frame["body"])
        return immediate({})


def _request(stream: Stream, kind: str, body: Json, settle: Callable[[Response], bool]) -> asyncio.Future[bool]:
    """Sends a request. `settle` acts on its response before the stream handles a later delivery."""
    settled: asyncio.Future[bool] = asyncio.Future()

    def done(response: Response) -> None:
        result = False
        try:
            result = settle(response)
        finally:
            settled.set_result(result)

    stream.request(kind, encode(body), done)
    return settled
