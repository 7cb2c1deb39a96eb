"""Link between the channels of one process and the cluster. It lives in the thread of the layer."""

import asyncio
import contextlib
import secrets
import time
from collections.abc import Awaitable, Callable
from functools import partial

from .._cutoffs import remote_join_time
from .._errors import SwitchboardError
from .._registrations import Registration
from .._relay import AdapterStatus, Identity, Relay, RelaySettings, Sender, status_of
from .._relay.keys import check_key, is_refusal
from .._relay.web_server import WebServer
from .._reporting import log
from ._envelope import ADD, CLAIM, DISCARD, ENDING, FLUSH, GROUP, MEMBERSHIP, SEND, WORK, unpack
from ._inbox import Entry, Inbox
from ._inboxes import Inboxes, Limits
from ._member import CloseHandler, Member
from ._memberships import Membership, Memberships, NamedMember
from ._work import WorkQueues

SWEEP = 5.0
"""Seconds between two searches for expired messages and channels."""

HAND_OVER = 15.0
"""Time for an ending process to pass on its named channels, in seconds."""


class Exchange:
    """It has no session until the first use of a channel. Until then it only sends."""

    def __init__(self, settings: RelaySettings, limits: Limits) -> None:
        self.name = f"sb-{secrets.token_hex(10)}"
        """Part of the names of all channels of this process. It outlasts a session, and its
        beginning tells these channels from those of Redis while a fleet moves."""
        self.relay: Relay | None = None
        self.has_had_consumer = False
        self.web_server = WebServer()
        self._settings = settings
        self._sender = Sender(settings)
        self.inboxes = Inboxes(limits, self._lose)
        self.work = WorkQueues(settings, self.inboxes, self._open)
        self.memberships = Memberships(self)
        self._registrations: dict[Inbox, Registration] = {}
        """Entries in the registry: of users, and of other channels from their first group on."""

        self._sweeper = asyncio.create_task(self._keep_sweeping())

    # From any thread

    def outbox(self) -> Relay | Sender:
        relay = self.relay
        # A key that may not open a session may still push.
        if relay is None or (relay.session is None and is_refusal(relay.registry.status().error)):
            return self._sender
        return relay

    def status(self) -> AdapterStatus:
        return status_of(self.relay, self._sender)

    def soon(self, change: Callable[[], object]) -> None:
        with contextlib.suppress(RuntimeError):  # The layer is closed.
            self._sender.loop.call_soon_threadsafe(change)

    def note_consumer(self) -> None:
        if not self.has_had_consumer:
            self.has_had_consumer = True
            # The application may have used the layer before its server has started.
            self.web_server = WebServer()
            self.soon(self.work.become_keeper)

    def discard(self, name: str, topic: str) -> None:
        if inbox := self.inboxes.find(name):
            self.inboxes.leave(inbox, topic)
            self.soon(partial(self._follow, inbox, topic))

    def remove(self, inbox: Inbox) -> None:
        self.inboxes.remove(inbox)
        self.unregister(inbox)

    def unregister(self, inbox: Inbox) -> None:
        self.soon(partial(self._unregister, inbox))

    def listen(self, name: str) -> None:
        if name not in self.work.held:
            self.soon(partial(self.work.listen, name))

    def put_back(self, name: str, payloads: list[bytes]) -> None:
        """Returns jobs that a reader has taken, but not begun."""
        expires = time.monotonic() + self.inboxes.limits.expiry
        for payload in reversed(payloads):
            self.inboxes.put_back(name, Entry(expires, payload))
        self.soon(partial(self.work.forward_soon, name))

    # In the thread of the layer

    async def ready(self) -> None:
        await self._open().ready()

    async def check_key(self) -> None:
        await check_key(self._open())

    async def add(self, inbox: Inbox, topic: str) -> None:
        """Waits until the directory sends the topic of a new member here."""
        if confirmation := self._follow(inbox, topic):
            await asyncio.shield(confirmation)

    async def register(self, inbox: Inbox, identity: Identity, on_close: CloseHandler) -> Registration | None:
        if self.inboxes.find(inbox.name) is not inbox:
            return None

        relay = self._open()
        member = Member(relay, self.inboxes, inbox, on_close)
        member.registration = relay.register(identity, member)
        return self._keep(inbox, member.registration)

    async def may_serve(self, registration: Registration) -> bool:
        return await self._open().registry.may_serve(registration)

    async def flush(self) -> None:
        self._flush()

    async def close(self) -> None:
        self._sweeper.cancel()
        with contextlib.suppress(TimeoutError, SwitchboardError):
            await asyncio.wait_for(self._pass_on_named_channels(), HAND_OVER)

        if waiting := self.work.waiting():
            self.outbox().lose("unavailable", "the layer is closed, and no process takes its named channels", waiting)
        if self.memberships.claims:
            self.outbox().lose("unavailable", "the layer is closed, and its named channels have left their groups", 0)

        await self._sender.close()
        if self.relay:
            await self.relay.close()

    async def _pass_on_named_channels(self) -> None:
        await self.work.stop()
        if self.relay and self.relay.session and (self.work.waiting() or self.memberships.claims):
            await self.work.dispatcher.connect()
            await self.memberships.pass_on()
            await self.work.pass_on_backlogs()

    def _open(self) -> Relay:
        if self.relay is None:
            self.relay = Relay(self._settings, self._on_message, self._on_missed, self.name)
            self.relay.follow(self._sender)
        return self.relay

    def _lose(self, code: str, text: str, messages: int) -> None:
        # The handler of the application must not run under the lock of the channels.
        self.soon(lambda: self.outbox().lose(code, text, messages))

    def _follow(self, inbox: Inbox, topic: str) -> asyncio.Task[bool] | None:
        """Makes the registry agree with the present groups of a channel, so that the order in which
        changes reach this thread does not matter."""
        registration = self._registrations.get(inbox)
        since = inbox.topics.get(topic)
        if since is None:
            if registration:
                self._open().leave(registration, topic)
            return None

        if registration is None:
            relay = self._open()
            member = Member(relay, self.inboxes, inbox) if "!" in inbox.name else NamedMember(relay, self, inbox)
            registration = self._keep(inbox, relay.guest(member))
        return self._open().enter(registration, topic, since)

    def _keep(self, inbox: Inbox, registration: Registration) -> Registration:
        # A full channel drops messages. Without the middleware, nothing could close its socket.
        registration._limits_backlog = True
        self._registrations[inbox] = registration
        return registration

    def _unregister(self, inbox: Inbox) -> None:
        if registration := self._registrations.pop(inbox, None):
            self._open().unregister(registration)

    def _flush(self) -> None:
        self.inboxes.flush()
        self.memberships.claims.clear()
        self.work.release_unread()
        for inbox, registration in self._registrations.items():
            for topic in list(registration._topics):
                self._follow(inbox, topic)

    def _warn_of_flush(self) -> None:
        if any(inbox.has_consumer and inbox.topics for inbox in self.inboxes.all()):
            log.warning(
                "Switchboard: a flush of another process has taken the consumers here out of their groups; "
                "that of SwitchboardPubSubChannelLayer concerns only its caller"
            )

    def _on_message(self, envelope: bytes, cutoff: float | None) -> Awaitable[object] | None:
        kind, name, body = unpack(envelope)
        if kind == GROUP:
            self.inboxes.fan_out(name, body, cutoff)
        elif kind == FLUSH:
            self._warn_of_flush()
            self._flush()
        elif kind == ENDING:
            return self.work.dispatcher.note_end(name)
        elif "!" not in name:
            return self._on_named(kind, name, body)
        elif owner_of(name) != self.name:
            # Without a majority, every process gets every message.
            return None
        elif kind == SEND:
            self.inboxes.deliver(name, body)
        elif kind == DISCARD:
            self.discard(name, body.decode())
        elif kind == ADD and (inbox := self.inboxes.join(name, body.decode(), remote_join_time(cutoff))):
            return self._follow(inbox, body.decode())
        return None

    def _on_named(self, kind: bytes, name: str, body: bytes) -> Awaitable[object] | None:
        if kind == WORK and (parcel := self.work.dispatcher.unwrap(kind, name, body)):
            self.work.take(parcel)
        elif kind == MEMBERSHIP and (parcel := self.work.dispatcher.unwrap(kind, name, body)):
            return self.memberships.inherit(parcel)
        elif kind == CLAIM:
            return self.memberships.take_claim(name, body)
        elif kind == DISCARD:
            self.memberships.discard(Membership(name, body.decode()))
        return None

    def _on_missed(self) -> None:
        self.inboxes.mark_gap(self.inboxes.all())

    async def _keep_sweeping(self) -> None:
        while True:
            await asyncio.sleep(SWEEP)
            self.memberships.expire()
            for inbox in self.inboxes.sweep():
                self._unregister(inbox)


def owner_of(channel: str) -> str:
    """Name of the exchange that has made a channel."""
    return channel.partition("!")[0].rpartition(".")[2]
