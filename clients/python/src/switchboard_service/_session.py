"""Session of one process: its sockets and topics, the batches of their changes, and its lease.

One request at a time carries all changes, renews the lease, and brings back which sockets to close.
A batch is repeated until it has results, so no change is lost, and none takes effect twice. The
link does the sending.
"""

import asyncio
import itertools
import threading
import time
from collections.abc import Callable
from typing import Literal, NamedTuple

from ._clients import Background, Client
from ._encoding import Encoder, Json, decode, encode, present
from ._errors import SwitchboardError, error_of
from ._memberships import PROBE_PAUSE, Membership, Memberships
from ._open_calls import OpenCalls
from ._registrations import Owner, Registration
from ._reporting import ErrorReporter, log
from ._rooms import Rooms, RoomWatch
from ._status import ClusterHandlers, Health, Status
from ._takeovers import SocketsByUser, is_late, is_takeover
from ._topics import Room, Topics
from ._waiting import GRACE, pause, running_loop

RETRY = 0.1
"""Pause after an error, and while a user waits for another server, in seconds."""

OUTAGE = 3.0
"""Seconds without results after which users with the policy `multi` are served unregistered."""

CHANGES_MAX = 500
"""Maximum number of changes in one batch. A slow cluster has to apply a batch within 1 s."""

MEMBERSHIPS_MAX = CHANGES_MAX // 2
"""Share of memberships in a batch. The rest lets sockets register while a new rule is applied."""

BATCH_BYTES = 128 << 10
"""Size at which a batch takes no further change."""

REASON_BYTES_MAX = 123
"""Maximum size of a close reason."""

TRY_AGAIN = 1013
"""Close code for a socket that may come back."""

SUPERSEDED = 4004
"""Close code for a socket that should not come back."""

CONNECTION_LIMIT = 4105
"""Close code for a user at the connection limit."""

EndReason = Literal["kicked", "superseded", "slow_consumer", "drained"]
"""Reason for watches and the history. A client that has left by itself has none."""


class _Takeover(NamedTuple):
    operation: Json
    registration: Registration


class Session:
    """State in the event loop of a registry. Other threads may `register` and `unregister`."""

    def __init__(
        self, draining: asyncio.Event, calls_max: int, encoder: Encoder | None, handlers: ClusterHandlers
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.id: str | None = None
        self.revision = 0
        self.is_closing = False
        self.sockets: dict[int, Registration] = {}
        self.topics = Topics()
        self.memberships = Memberships(self.topics)
        self.encoder = encoder
        self.calls = OpenCalls(calls_max, encoder)
        self.background = Background()
        self.rooms = Rooms(self.background)
        self.reporter = ErrorReporter()
        self.health = Health(handlers, self.background)
        self.queued_writes = 0
        self.dropped_writes = 0

        self._is_dropped = False
        """Whether the application has dropped the registry."""
        self._draining = draining
        self._serve_until = 0.0
        self._renew_every = RETRY
        self._is_outage = False
        """Whether requests have had no results for `OUTAGE`."""
        self._outage_timer: asyncio.TimerHandle | None = None
        self._is_key_refused = False
        """Whether the latest answer of the cluster was a refusal of the key."""

        self._lock = threading.RLock()
        """Guard of `sockets` and `_unsent`, whose serials must grow."""
        self._serials = itertools.count(1)
        self._pending: set[int] = set()
        """Serials that wait for another server to release their user."""
        self._unsent: dict[int, Json] = {}
        """Operations that no request has carried yet, by serial."""
        self._batch: list[Json] = []
        """Operations that are repeated until they have results."""
        self._takeovers: list[_Takeover] = []
        """Takeovers among them, with their sockets."""
        self._answered = float("-inf")
        """Time of the latest response."""
        self._seq = 0

        self._missed: set[Registration] = set()
        """Sockets that get `missed` as soon as pushes find them."""
        self._changed = asyncio.Event()
        self._progress = asyncio.Event()

    def status(self) -> Status:
        """Snapshot without the numbers of the link, from any thread."""
        state = "closed" if self.loop.is_closed() else self.health.state
        if state == "closed":
            return Status(state, dropped_writes=self.dropped_writes)

        unsent = len(self._unsent) + len(self.topics.unsent) + len(self.memberships.unsent)
        return Status(
            state,
            healthy=state == "connected" and time.monotonic() < self._serve_until,
            session=self.id,
            error=None if state == "connected" else self.health.error,
            registrations=sum(not one._is_guest for one in self.sockets.copy().values()),
            pending_changes=unsent + len(self._batch),
            queued_writes=self.queued_writes,
            dropped_writes=self.dropped_writes,
        )

    # Sockets and topics

    def register(self, client: Client, fields: Json) -> Registration:
        with self._lock:
            registration = Registration(next(self._serials), client, fields)
            self.sockets[registration.serial] = registration
            self._unsent[registration.serial] = registration._operation()

        self.in_loop(self.sync_soon)
        return registration

    def add_guest(self, client: Client, is_hidden: bool) -> Registration:
        with self._lock:
            serial = next(self._serials)
            fields = {"policy": "multi"}
            guest = Registration(serial, client, fields, _is_guest=True, _is_hidden=is_hidden, _served=True)
            self.sockets[serial] = guest
        return guest

    def unregister(self, registration: Registration, reason: EndReason | None = None) -> None:
        if reason is None and self._draining.is_set():
            reason = "drained"

        serial = registration.serial
        with self._lock:
            if not self.is_open(registration):
                return

            del self.sockets[serial]
            # A socket that comes and goes during an outage leaves nothing in the queue.
            if self._unsent.pop(serial, None) is None and not registration._is_guest:
                self._unsent[serial] = present({"op": "unregister", "serial": serial, "reason": reason})

        self.calls.disconnect(serial)
        self.in_loop(lambda: self._forget(registration))

    def evict(self, registration: Registration, code: int, reason: str, end_reason: EndReason | None = None) -> None:
        """Stops serving a socket, and then closes it. The client gets `code` and `reason`."""
        self.unregister(registration, end_reason)
        text = reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore")
        registration._closing = self.background.tell(registration._client, "close", code, text)

    def release(self, request: Json) -> None:
        if registration := self.find(request["connection"]):
            end_reason: EndReason = "superseded" if request["code"] == SUPERSEDED else "kicked"
            self.evict(registration, request["code"], request.get("reason") or "", end_reason)

    def enter(self, registration: Registration, topic: str, since: float) -> Room:
        room = self.topics.add(registration, topic, since)
        self.memberships.follow(registration, topic)
        if self.topics.unsent or self.memberships.unsent:
            self.sync_soon()
        return room

    def leave(self, registration: Registration, topic: str) -> None:
        self.topics.remove(registration, topic)
        self.rooms.unwatch(registration, topic)
        self.memberships.follow(registration, topic)
        self._resume_waiters()
        if self.topics.unsent or self.memberships.has_work:
            self.sync_soon()

    def follow_room(self, registration: Registration, topic: str) -> None:
        """Passes a change of the `_rooms` of a socket on."""
        self.memberships.follow(registration, topic)
        if topic not in registration._rooms:
            self._resume_waiters()
        if self.memberships.has_work:
            self.sync_soon()

    def close(self) -> None:
        """Stops serving everybody."""
        self.is_closing = True
        self.health.close()
        with self._lock:
            self.sockets.clear()

        self.calls.disconnect()
        self.rooms.close()
        self._end_outage()
        self._resume_waiters()
        self.sync_soon()

    def close_when_unused(self) -> None:
        self._is_dropped = True
        if not self.sockets:
            self.close()

    def is_open(self, registration: Registration) -> bool:
        return self.sockets.get(registration.serial) is registration

    def holds(self, registration: Registration) -> bool:
        """Whether a socket is registered, under a lease that lasts."""
        return registration.connection is not None and time.monotonic() < self._serve_until

    def serves(self, registration: Registration) -> bool:
        return registration._fields["policy"] == "multi" or self.holds(registration)

    def skip(self, registration: Registration) -> None:
        """Notes that a push has passed a socket by for lack of a lease. A socket without a grant
        gets its notice with that grant."""
        if registration.connection and self.is_open(registration):
            self._missed.add(registration)

    def find(self, connection: str) -> Registration | None:
        """Finds a socket by the ID of its connection: the number of the session, and the serial."""
        _, session, serial = connection.split("-")
        return self.sockets.get(int(serial)) if self.id == f"s-{session}" else None

    def in_loop(self, change: Callable[[], None]) -> None:
        """Makes a change in the event loop of the session, from any thread."""
        if running_loop() is self.loop:
            change()
        elif not self.loop.is_closed():
            self.loop.call_soon_threadsafe(change)

    # Waits of the application

    def may_serve(self, registration: Registration) -> bool:
        if self._is_key_refused and registration.since is None and not registration._is_guest:
            return False

        may_serve = self.serves(registration) and (registration._served or self._is_outage)
        registration._served |= may_serve
        return may_serve

    async def join(self, registration: Registration, topic: str, since: float) -> bool:
        if not self.is_open(registration):
            return False

        with self.memberships.refusable(registration, topic) as subscription:
            room = self.enter(registration, topic, since)
            has_joined = await self.joined(registration, topic, room)
        if refusal := subscription.refusal:
            raise SwitchboardError(refusal.code, str(refusal), body=refusal.body)
        return has_joined

    async def join_room(self, registration: Registration, topic: str, since: float) -> RoomWatch | None:
        """Joins a topic, and waits for the list of a new watch on its members."""
        was_subscribed = topic in registration._topics
        if not await self.join(registration, topic, since):
            return None

        watch = self.rooms.watch(registration, topic)
        try:
            await asyncio.shield(watch.earlier)
        except SwitchboardError:
            if not was_subscribed:
                self.leave(registration, topic)
            raise
        except asyncio.CancelledError:
            self.rooms.abandon(watch)
            raise
        return watch

    def is_confirmed(self, registration: Registration, topic: str, as_member: bool) -> bool:
        is_found = topic in self.topics.confirmed and registration._is_found
        return is_found and (not as_member or self.memberships.is_settled(registration, topic))

    async def listed(self, registration: Registration, topic: str) -> None:
        """Waits for a membership alone, if a rule asks for one. An outage ends the wait."""
        await self.until(lambda: self._is_outage or self.memberships.is_settled(registration, topic))

    def is_joining(self, topic: str) -> bool:
        """Whether a `join` of the topic would wait."""
        return topic in self.topics.rooms and not (topic in self.topics.confirmed or self._is_outage or self.is_closing)

    async def joined(self, registration: Registration, topic: str, room: Room, as_member: bool = True) -> bool:
        """Waits for the confirmation of a topic that a socket has entered, and `as_member` also
        for its membership."""

        def is_found() -> bool:
            is_confirmed = self.is_confirmed(registration, topic, as_member)
            return (is_confirmed or self._is_outage) and self.may_serve(registration)

        def is_member() -> bool:
            return registration.serial in room.members and self.is_open(registration)

        await self.until(lambda: not is_member() or is_found())
        if room.refusal:
            raise SwitchboardError(room.refusal.code, str(room.refusal), body=room.refusal.body)

        if is_member() and topic not in self.topics.confirmed:
            room.early.add(registration)
        return is_member()

    async def until(self, holds: Callable[[], bool]) -> None:
        """Waits for a condition, or for the end of the registry."""
        while not self.is_closing and not holds():
            await self._progress.wait()

    # Requests of a link

    def next_request(self) -> Json:
        """Fields of the next `sync`."""
        self.expect_results()
        self._changed.clear()

        if not self._batch:
            # In a new session the topics come first, so that `missed` follows the last gap.
            self._batch = self.topics.take(CHANGES_MAX)
            self._batch += self.memberships.take(min(MEMBERSHIPS_MAX, CHANGES_MAX - len(self._batch)))
            self._batch += self._take_sockets(CHANGES_MAX - len(self._batch))
            if self._batch:
                self._seq += 1

        self._weaken_late_takeovers()

        pending = list(itertools.islice(self._pending, CHANGES_MAX))
        request = present({"seq": self._seq if self._batch else None, "ops": self._batch, "pending": pending})
        if self.memberships.rules.is_behind:
            request["member_rules"] = True
        return request

    def _weaken_late_takeovers(self) -> None:
        """Changes the operations of the latest request, so that a late one displaces nobody."""
        for operation, registration in self._takeovers:
            if is_late(registration):
                operation["policy"] = "oldest_wins"

    def expect_results(self) -> None:
        """Starts the time after which missing results are an outage."""
        if not self._outage_timer and not self.is_closing:
            self._outage_timer = self.loop.call_later(OUTAGE, self._suspect_outage)

    def renew(self, answer: Json, sent: float, request: Json | None = None) -> None:
        """Acts on the response to a `sync`, or without a `request` to an `attach`. The lease counts
        from `sent`. Raises the error of a batch that has no results."""
        self._accept_key()
        self._answered = time.monotonic()
        self._serve_until = sent + answer["serve_ms"] / 1000
        self._renew_every = answer["renew_every_ms"] / 1000
        self.revision = answer["revision"]
        if answer.get("warning"):
            log.warning("Switchboard: %s", answer["warning"])

        if answer["session"] != self.id:
            self._restart(answer["session"])
        elif request is not None:
            self._apply(answer, request["pending"])
        self.memberships.adopt(answer.get("member_rules"))

        for release in answer["requests"]:
            self.release(release)

        if answer["draining"]:
            self._draining.set()
        else:
            self._draining.clear()

        self.health.renew(self._serve_until)
        self._resume_waiters()

        if "error" in answer:
            raise error_of(answer, changes=True)

    def may_live(self) -> bool:
        """Whether the lease may still run. It outlasts the time of serving by one renewal."""
        return self._serve_until > 0 and time.monotonic() < self._serve_until + self._renew_every

    def fence(self) -> None:
        """Stops serving exclusive users, because the session is over."""
        self._serve_until = 0

    def refuse_key(self) -> None:
        """Admits only sockets with a grant until the next response, because bans are unknown."""
        self._is_key_refused = True

    def _accept_key(self) -> None:
        """Restarts the time of an outage, or waiting sockets would be served before their
        results."""
        if self._is_key_refused:
            self._end_outage()
            self.expect_results()
            self._is_key_refused = False

    def note_recovery(self) -> None:
        if time.monotonic() < self._serve_until:
            self.reporter.recover(f"connected to the cluster, with the session {self.id}")

    def sync_soon(self) -> None:
        """Starts the next request."""
        self._changed.set()

    async def idle(self) -> None:
        """Waits for the next change, or until the next renewal is due."""
        if self._unsent or self.topics.unsent or self.memberships.has_work:
            return

        seconds = RETRY if self._pending else self._renew_every
        if self.memberships.refused:
            seconds = min(seconds, PROBE_PAUSE)
        await pause(seconds, unless=self._changed)

    def _take_sockets(self, most: int) -> list[Json]:
        operations: list[Json] = []
        size = 0
        by_user: SocketsByUser | None = None
        self._takeovers = []

        with self._lock:
            for serial in list(itertools.islice(self._unsent, most)):
                registration = self.sockets.get(serial)
                if registration and is_takeover(registration):
                    if registration._arrived > self._answered:
                        break
                    self._takeovers.append(_Takeover(self._unsent[serial], registration))
                    if is_late(registration):
                        by_user = by_user or SocketsByUser(self.sockets.values())
                        operations += self._supersede(by_user.older_than(registration))

                operation = self._unsent.pop(serial)
                operations.append(operation)
                size += len(encode(operation))
                if size >= BATCH_BYTES:
                    break
        return operations

    def _supersede(self, registrations: list[Registration]) -> list[Json]:
        """Closes sockets, and takes the operations that unregister them out of the queue."""
        operations = []
        for registration in filter(self.is_open, registrations):
            self.evict(registration, SUPERSEDED, "", "superseded")
            operations.append(self._unsent.pop(registration.serial))
        return operations

    def _apply(self, answer: Json, pending: list[int]) -> None:
        if "error" not in answer:
            self._end_outage()
            done = self._batch
            self._batch = []
            for operation, result in zip(done, answer["results"], strict=True):
                if operation["op"] == "join":
                    self._settle_topic(operation["topics"][0], result)
                elif operation["op"] == "register":
                    self._settle_socket(operation["serial"], result)
                    self.memberships.stop_expecting(operation["serial"])
                elif operation["op"] == "join_member":
                    self._settle_membership(Membership(operation["topic"], operation["user"]), result)
                elif operation["op"] == "members_reported":
                    self.memberships.confirm_report(operation["version"])

        for serial, granted in zip(pending, answer["granted"], strict=True):
            self._settle_socket(serial, {"granted": granted})

        for registration in [one for one in self._missed if one._is_found]:
            self._missed.remove(registration)
            self.background.tell(registration._client, "missed")

    def _restart(self, session: str) -> None:
        """Joins all topics and registers all open sockets in a new session."""
        if self.id:
            self.reporter.report("session", f"the session {self.id} has ended; all sockets are registered again")

        self.id = session
        self._seq = 0
        self._batch = []
        self._pending.clear()
        self.topics.restart()

        with self._lock:
            self._unsent = {serial: one._operation() for serial, one in self.sockets.items() if not one._is_guest}
            for registration in self.sockets.values():
                registration.connection = None
            self.memberships.restart(self._unsent)

        if not self.sockets:
            self._end_outage()
        # The connections of these calls have ended with their session.
        self.calls.disconnect()

    def _settle_socket(self, serial: int, result: Json) -> None:
        registration = self.sockets.get(serial)
        if registration is None:
            return

        if error := result.get("error"):
            registration.owner = decode(Owner, error["owner"]) if error.get("owner") else None
            self.evict(registration, _close_code(registration, error), error["code"])
        elif granted := result.get("granted"):
            # Between two sessions, and before the first grant, no push was sent here.
            if registration._served and not registration.connection:
                self._missed.add(registration)
            registration.connection = f"c{str(self.id).removeprefix('s')}-{serial}"
            self.memberships.follow_grant(registration)
            registration._served = True
            registration.since = granted
            self._pending.discard(serial)
        elif result.get("pending"):
            self._pending.add(serial)

    def _settle_topic(self, topic: str, result: Json) -> None:
        if not (error := result.get("error")):
            self._missed |= self.topics.confirm(topic)
            return

        text = f"the cluster refuses the topic {topic!r}: {error['message']}"
        self.reporter.note("topic", text)
        subscribers = self.topics.members(topic)
        for registration in self.topics.refuse(topic, SwitchboardError(error["code"], text, body=result)):
            self.background.tell(registration._client, "subscriptions_changed", [topic], False)
        for registration in subscribers:
            self.rooms.unwatch(registration, topic)
            self.memberships.follow(registration, topic)

    def _settle_membership(self, membership: Membership, result: Json) -> None:
        if not (error := result.get("error")):
            self.memberships.confirm(membership)
            return

        text = f"the cluster refuses a member of the topic {membership.topic!r}: {error['message']}"
        for registration in self.memberships.refuse(membership, SwitchboardError(error["code"], text, body=result)):
            self.leave(registration, membership.topic)

        if membership in self.memberships.refused:
            self.reporter.note("unlisted member", f"{text}; the subscription stays, and lists are incomplete")
        else:
            self.reporter.note("member", text)

    def _forget(self, registration: Registration) -> None:
        self._pending.discard(registration.serial)
        self._missed.discard(registration)
        self.memberships.stop_expecting(registration.serial)

        topics = registration._topics_and_rooms()
        registration._rooms = ()
        for topic in topics:
            self.topics.remove(registration, topic)
            self.rooms.unwatch(registration, topic)
            self.memberships.follow(registration, topic)

        self._resume_waiters()
        if not registration._is_guest or self.topics.unsent:
            self.sync_soon()
        if self._is_dropped:
            self.close_when_unused()

    def _suspect_outage(self) -> None:
        # After a block of the loop, the results may be waiting in the socket.
        self._outage_timer = self.loop.call_later(GRACE, self._begin_outage)

    def _begin_outage(self) -> None:
        self._is_outage = True
        self._resume_waiters()

    def _end_outage(self) -> None:
        if self._outage_timer:
            self._outage_timer.cancel()
        self._is_outage = False
        self._outage_timer = None

    def _resume_waiters(self) -> None:
        self._progress.set()
        self._progress = asyncio.Event()


def _close_code(registration: Registration, error: Json) -> int:
    """Close code of a refused socket. A user at the connection limit may come back. So may a late
    takeover, which may have been the newest socket."""
    if error["code"] == "connection_limit":
        return CONNECTION_LIMIT

    is_in_doubt = error["code"] == "conflict" and is_takeover(registration)
    return TRY_AGAIN if error["temporary"] or is_in_doubt else SUPERSEDED
