"""Session of an adapter: its messages to and from other processes, its topics, and its sockets."""

import asyncio
import contextvars
import time
import uuid
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial

from .._clients import Client, Message
from .._cutoffs import EARLIEST
from .._deliveries import Answer
from .._encoding import Json
from .._errors import SwitchboardError
from .._failover import PUSH_DEADLINE
from .._options import RegistryPushOptions
from .._processes import this_process
from .._pushes import Offline
from .._registrations import Registration
from .._registry import Registry
from .._reporting import log
from .._session import EndReason
from .._stream_pushes import StreamPush
from .._topics import Room
from .._writes import REMEMBERED_MAX
from .envelopes import ALL_TOPICS, Reader
from .outbox import Outbox, OutgoingBatch
from .settings import RelaySettings
from .users import Identity

SWEEP = 1.0
"""Interval at which deadlines are checked, in seconds."""

PING = 0.2
"""Time for the answer to a ping, in seconds."""

UNLISTED = "$unlisted"
"""Topic of the processes that have subscribers of topics which they do not join."""

TAKEN: Json = {"delivered": 1}


class _Process:
    """Client of the hidden guest that holds the topics of the process itself."""

    def __init__(self, on_missed: Callable[[], object] | None) -> None:
        self._on_missed = on_missed

    async def push(self, message: Message) -> bool:
        return False

    async def close(self, code: int, reason: str) -> None:
        pass

    async def missed(self) -> None:
        if self._on_missed:
            self._on_missed()


class Relay(Outbox):
    """Relay in the running loop. Other threads may use its outbox, its properties and `serves`."""

    def __init__(
        self,
        settings: RelaySettings,
        on_message: Callable[[bytes, float | None], Awaitable[object] | None],
        on_missed: Callable[[], object] | None = None,
        name: str | None = None,
    ) -> None:
        """`on_message` gets the messages of other processes, in order, each with its cutoff as a
        time of `time.monotonic`. If it returns an awaitable, the receipt of the sender waits for
        that. `on_missed` is for the topics of `hold`."""
        super().__init__(settings)
        self.name = name or uuid.uuid4().hex
        self.registry = Registry(
            settings.apis,
            key=settings.key,
            app=settings.app,
            ca=settings.ca,
            lease=settings.lease,
            reattach=settings.reattach,
            application=settings.application,
            gateway=settings.gateway,
            on_cluster_lost=settings.on_cluster_lost,
            on_cluster_regained=settings.on_cluster_regained,
        )

        self._runtime = self.registry._start()
        self._runtime.deliveries.on_envelope = self._receive
        self._session = self._runtime.session
        self.memberships = self._session.memberships
        self._link = self._runtime.link

        self._on_message = on_message
        self._reader = Reader(
            lambda: self.lose("incomplete", "a large message has arrived only in part"),
            lambda topics: self._runtime.deliveries.tell_missed({"topics": topics, "all": ALL_TOPICS in topics}),
        )
        self._received: OrderedDict[str, None] = OrderedDict()
        """IDs of the latest pushes, which their senders may repeat."""

        self._in_flight: dict[StreamPush, float] = {}
        """Pushes without a response, each with its deadline, or with 0 once that has passed."""
        self._hold: asyncio.Task[None] | None = None

        self._process = self.guest(_Process(on_missed), hidden=True)
        self._own_topics = [self.hold(settings.base), self.hold(settings.address(self.name))]
        self._session.background.start(self._report_ends())
        self._sweeper = asyncio.create_task(self._keep_sweeping(), context=contextvars.Context())
        self._link.last_sender = self._sweeper

    @property
    def is_inherited(self) -> bool:
        return self._runtime.process != this_process()

    @property
    def has_ended(self) -> bool:
        return self.is_inherited or self._runtime.has_ended or self._session.is_closing or self._sweeper.done()

    @property
    def is_ready(self) -> bool:
        """Whether messages find this process, or an outage has ended the wait for that."""
        return all(join is None or join.done() for join in self._own_topics)

    @property
    def is_attached(self) -> bool:
        return self._link.is_usable()

    @property
    def is_connected(self) -> bool:
        return self._session.health.state == "connected"

    @property
    def session(self) -> str | None:
        return self._session.id

    async def new_session(self, known: str | None) -> str | None:
        """Waits for another session than a known one, or for the end of the relay."""
        await self._session.until(lambda: self._session.id != known)
        return self._session.id

    async def ready(self) -> None:
        if not self.is_ready:
            await asyncio.wait(filter(None, self._own_topics))

    async def close(self) -> None:
        """Sends the waiting messages, and ends the session."""
        await self._flush()
        self._sweeper.cancel()
        self._shut()
        await self.registry.close()
        await asyncio.wait([self._sweeper])
        self._losses.report()

    async def is_gone(self, session: str) -> bool:
        """Whether a session has certainly left the directory."""
        if self.has_ended:
            return False

        options: RegistryPushOptions = {"event": self.settings.event, "timeout": PING}
        began = time.monotonic()
        try:
            result = await self._link.pushes.push({"session": session}, None, options, began, reports_loss=False)
        except SwitchboardError:
            return False
        return isinstance(result, Offline)

    async def _report_ends(self) -> None:
        """Reports the end of each session. Other processes have sent nothing to this one until the
        next session, and may have been without their own."""
        known = await self.new_session(None)
        while (session := await self.new_session(known)) != known:
            self.lose("session_ended", f"the session {known} has ended", 0)
            known = session

    # Sockets and topics

    def guest(self, client: Client, hidden: bool = False) -> Registration:
        """Adds a socket without a user. A hidden one gets only `missed`, and is not counted."""
        return self._session.add_guest(client, hidden)

    def register(self, identity: Identity, client: Client) -> Registration:
        return self._session.register(client, identity)

    def unregister(self, registration: Registration, reason: EndReason | None = None) -> None:
        self._session.unregister(registration, reason)

    def replace(self, guest: Registration, registration: Registration) -> None:
        """Passes the topics of a guest on, without a change of the directory."""
        for topic, since in list(guest._topics.items()):
            self.enter(registration, topic, since, as_member=False)
        self.unregister(guest)

    def serves(self, registration: Registration) -> bool:
        return self._session.serves(registration)

    def enter(
        self, registration: Registration, topic: str, since: float, as_member: bool = True
    ) -> asyncio.Task[bool] | None:
        """Joins a topic at once, for a subscription that began at `since`. Returns the wait for its
        confirmation, if that is needed. With `as_member`, the wait includes a membership that a
        rule asks for."""
        if not self._session.is_open(registration):
            return None

        room = self._session.enter(registration, topic, since)
        # A leave and a new join in another thread can arrive here as a repeated join.
        registration._topics[topic] = since

        if self._session.is_confirmed(registration, topic, as_member):
            return None
        return self._session.background.start(self._joined(registration, topic, room, as_member))

    def follow_room(self, registration: Registration, rooms: Collection[str], topic: str) -> None:
        """Notes that one of the rooms of a socket that are no topics has changed."""
        if self._session.is_open(registration):
            registration._rooms = rooms
        self._session.follow_room(registration, topic)

    def listing(self, registration: Registration, topic: str) -> asyncio.Task[None] | None:
        """Returns the wait for a membership, if that is needed."""
        if self.memberships.is_settled(registration, topic):
            return None
        return self._session.background.start(self._session.listed(registration, topic))

    def tell_missed_after_join(self, registration: Registration, topic: str) -> None:
        """Tells a socket of a possible loss, as soon as no further message can miss it."""
        topics = self._session.topics
        if not self._session.is_open(registration):
            return

        if topic in registration._topics and topic not in topics.confirmed:
            topics.rooms[topic].early.add(registration)
        else:
            self._session.background.tell(registration._client, "missed")

    def leave(self, registration: Registration, topic: str) -> None:
        self._session.leave(registration, topic)

    def hold(self, topic: str) -> asyncio.Task[bool] | None:
        """Joins a topic for the process itself, like `enter`."""
        return self.enter(self._process, topic, EARLIEST)

    def release(self, topic: str) -> None:
        self.leave(self._process, topic)

    def declare_unlisted(self, subscribers_of: Callable[[str], set[Client]]) -> None:
        """Makes the cluster ask this process before it calls a topic offline. `subscribers_of`
        finds the sockets that have a topic without `enter`. Call this before `ready`."""
        self._session.topics.find_unlisted = subscribers_of
        self._own_topics.append(self.hold(UNLISTED))

    async def _joined(self, registration: Registration, topic: str, room: Room, as_member: bool) -> bool:
        try:
            return await self._session.joined(registration, topic, room, as_member)
        except SwitchboardError as refusal:
            self._losses.add(refusal, 1)
            return False

    # Outgoing pushes

    def _transmit(self) -> None:
        deadline = time.monotonic() + PUSH_DEADLINE
        for batch in self._take():
            entry = self._submit(batch, self._link.pushes)
            self._in_flight[entry] = deadline
            entry.response.add_done_callback(partial(self._responded, batch, entry))

        self._link.pushes.write_now()

    def follow(self, earlier: Outbox | None) -> None:
        """Holds all messages behind those that the process has sent before it had a session."""
        if earlier and earlier.queued_messages:
            self._hold = self._session.background.start(self._transmit_after(earlier))

    async def _transmit_after(self, earlier: Outbox) -> None:
        try:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(earlier._drain(), earlier.loop))
        finally:
            self._hold = None
            self._transmit_soon()

    def _is_up(self) -> bool:
        return self.is_attached

    def _may_send(self, batch: OutgoingBatch) -> bool:
        """Holds a message to a topic that this process is joining, so that a reply finds it."""
        if self._sweeper.cancelling():
            return True
        if self._hold:
            return False

        if joining := next(filter(self._session.is_joining, batch.topics), None):
            self._hold = self._session.background.start(self._transmit_after_join(joining))
        return not joining

    async def _transmit_after_join(self, topic: str) -> None:
        await self._session.until(lambda: not self._session.is_joining(topic))
        self._hold = None
        self._transmit_soon()

    def _responded(
        self, batch: OutgoingBatch, entry: StreamPush, response: asyncio.Future[Json | SwitchboardError]
    ) -> None:
        del self._in_flight[entry]
        self._settle(batch, response.result())

    async def _keep_sweeping(self) -> None:
        try:
            while not self._runtime.has_ended:
                await asyncio.sleep(SWEEP)
                self._reader.expire()
                self._expire_pushes()
        except asyncio.CancelledError:
            # The end of the loop cancels this task, and waits for it. The stream needs no task.
            if self.is_attached and not self._is_closed:
                self._transmit_soon()
                await self._drain()
            raise
        finally:
            self._shut()

    def _expire_pushes(self) -> None:
        # The extra interval lets a loop that was blocked read its responses first.
        now = time.monotonic()
        when = f"within {PUSH_DEADLINE:g} s"

        overdue = [entry for entry, deadline in self._in_flight.items() if not deadline]
        for entry in overdue:
            self._link.pushes.give_up(entry, when)
        if overdue:
            self._drop_waiting(now - PUSH_DEADLINE, SwitchboardError("unavailable", f"no gateway took the push {when}"))

        self._in_flight.update({entry: 0 for entry, deadline in self._in_flight.items() if deadline <= now})

    # Incoming pushes

    def drops_published(self, push: Mapping[str, object]) -> bool:
        """Reports a message that a client of a gateway has published, which the caller must drop.
        Its receivers would take it for a message of a server."""
        if "from" in push:
            self.lose("forbidden", f"the adapter drops messages that clients publish, as to {push.get('topic')}")
        return "from" in push

    def _receive(self, push: Json) -> Answer | Json:
        if self.drops_published(push):
            return TAKEN

        envelope = push.get("data")
        if push.get("event") != self.settings.event or not isinstance(envelope, bytes) or self._is_repeated(push):
            return TAKEN

        waits = []
        try:
            for message in self._reader.messages(envelope):
                if wait := self._pass_on(message, push.get("cutoff")):
                    waits.append(wait)
        except ValueError as error:
            self.lose("invalid", f"an envelope is malformed: {error}")

        return _taken_after(waits) if waits else TAKEN

    def _pass_on(self, message: bytes, cutoff: float | None) -> asyncio.Future[object] | None:
        try:
            wait = self._on_message(message, cutoff)
            return None if wait is None else asyncio.ensure_future(wait)
        except Exception:
            log.exception("Switchboard: a message of another process can't be handled")
            return None

    def _is_repeated(self, push: Json) -> bool:
        if push["id"] in self._received:
            return True

        if push.get("keyed"):
            self._received[push["id"]] = None
            if len(self._received) > REMEMBERED_MAX:
                self._received.popitem(last=False)
        return False


async def _taken_after(waits: list[asyncio.Future[object]]) -> Json:
    await asyncio.wait(waits)
    return TAKEN
