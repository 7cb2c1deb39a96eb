"""Channel layer: the checks of its arguments, and the route of each operation."""

import asyncio
import inspect
import itertools
import secrets
import time
import weakref
from collections.abc import Callable, Coroutine, Iterable, Mapping
from functools import partial
from re import Pattern
from typing import Any, Never, TypeVar

import msgpack
from channels.consumer import AsyncConsumer, get_handler_name
from channels.exceptions import ChannelFull

from .._daphne import flow_control
from .._errors import SwitchboardError
from .._pools import Authorities
from .._relay import AdapterStatus, LoopThread, RelaySettings, status_of, topic_of
from ._compatibility import BaseLayer, refuse_settings
from ._envelope import ADD, DISCARD, FLUSH, GROUP, SEND, pack
from ._exchange import Exchange, owner_of
from ._inbox import CALL, EVENTS, Inbox
from ._inboxes import CONSUMER_MARK, Limits
from ._member import NO_HANDLER
from ._memberships import Membership
from ._waiting_jobs import WaitingJobs

BASE = "$channels"

SCOPE_KEY = "switchboard"
"""Entry of a scope that has the socket of a user."""

SENDS_IN_TURN = 8
"""Sends after which other tasks get to run. Each pass of the event loop costs CPU time."""

T = TypeVar("T")


class SwitchboardChannelLayer(BaseLayer):
    """Channel layer whose groups are topics of a cluster. Any thread and any event loop can use it.
    It works in a thread of its own, which starts at the first use, and again after a fork."""

    extensions = ["groups", "flush"]  # noqa: RUF012

    def __init__(
        self,
        apis: str | Iterable[str],
        *,
        key: str | None = None,
        app: str | None = None,
        ca: Authorities = None,
        lease: float | None = None,
        reattach: float | None = None,
        application: str | None = None,
        gateway: str | None = None,
        expiry: float = 60,
        group_expiry: float = 86400,
        capacity: int = 100,
        channel_capacity: Mapping[str | Pattern[str], int] | None = None,
        on_error: Callable[[SwitchboardError], object] | None = None,
        on_cluster_lost: Callable[[SwitchboardError], object] | None = None,
        on_cluster_regained: Callable[[], object] | None = None,
        deadline: float | None = None,
        **unknown: Never,
    ) -> None:
        """The settings up to `gateway` are those of a `Registry`, and the next four those of
        channels_redis. `on_error` gets the reports of lost messages. All functions run in the
        thread of the layer. `deadline` limits the attempts of a process that only sends."""
        refuse_settings(unknown)
        super().__init__(expiry=expiry, capacity=capacity)
        self.group_expiry = group_expiry
        self.channel_capacity = self.compile_capacities(channel_capacity or {})

        self._settings = RelaySettings(
            BASE,
            apis,
            key=key,
            app=app,
            ca=ca,
            lease=lease,
            reattach=reattach,
            application=application,
            gateway=gateway,
            on_error=on_error,
            on_cluster_lost=on_cluster_lost,
            on_cluster_regained=on_cluster_regained,
            deadline=deadline,
        )
        self._was_closed = False
        self._sends = itertools.count()
        limits = Limits(expiry, group_expiry, partial(_capacity_of, weakref.ref(self), capacity))
        self._thread = LoopThread(partial(Exchange, self._settings, limits), may_block=on_error is not None)
        self._jobs = WaitingJobs(self._thread, self._encode)

    async def ready(self) -> None:
        """Opens the session before the first consumer does. Raises `SwitchboardError` if the
        cluster refuses the key. In an outage it returns after 3 s."""
        self._jobs.guard()
        await self._run(self._thread.get().check_key())

    def status(self) -> AdapterStatus:
        """Snapshot for a health check. It opens nothing."""
        exchange = self._thread.current
        return exchange.status() if exchange else status_of(None, None, self._was_closed)

    async def new_channel(self, prefix: str = "specific") -> str:
        """Makes a channel of this process. That of a consumer ends with the consumer."""
        consumer = _starting_consumer()
        exchange = self._thread.get()
        if not (exchange.relay and exchange.relay.is_ready):
            await self._run(exchange.ready())

        if consumer is None:
            return f"{prefix}.{exchange.name}!{secrets.token_hex(16)}"

        socket = consumer.scope.get(SCOPE_KEY)
        inbox: Inbox | None = socket and socket.claim(exchange)
        if inbox is None:
            inbox = own = self._open_for_consumer(exchange, prefix)
            if task := asyncio.current_task():
                task.add_done_callback(lambda _: exchange.remove(own))

        inbox.flow = flow_control()
        handled = {kind for kind in EVENTS if hasattr(consumer, get_handler_name({"type": kind}))}
        for event in exchange.inboxes.restrict(inbox, handled):
            if event["type"] == CALL:
                event["fail"](*NO_HANDLER)
        return inbox.name

    async def send(self, channel: str, message: dict[str, Any]) -> None:
        """Raises `ChannelFull` for a full channel of this process."""
        self.require_valid_channel_name(channel)
        payload = self._encode(message)
        exchange = self._thread.get()

        if "!" not in channel:
            self._jobs.guard()
            is_taken = await asyncio.shield(self._run(exchange.work.send(channel, payload)))
        elif (owner := owner_of(channel)) == exchange.name:
            is_taken = exchange.inboxes.put(channel, payload)
            await self._take_turns()
        else:
            await self._publish(exchange, pack(SEND, channel, payload), self._settings.address(owner))
            return

        if not is_taken:
            raise ChannelFull(channel)

    async def receive(self, channel: str) -> dict[str, Any]:
        """Waits for the next message of a channel. A cancelled call loses none."""
        exchange = self._thread.get()
        inbox = exchange.inboxes.find(channel)
        if inbox is None:
            self.require_valid_channel_name(channel)
            assert "!" not in channel or owner_of(channel) == exchange.name, "Wrong client prefix"
        elif inbox.flow:
            await inbox.flow.wait_for_room()

        if "!" not in channel and channel not in exchange.work.held:
            self._jobs.guard()
            self._jobs.note_reader(channel)

        item = await exchange.inboxes.receive(channel, None if "!" in channel else partial(exchange.listen, channel))
        return self.deserialize(item) if isinstance(item, bytes) else item

    async def group_add(self, group: str, channel: str) -> None:
        """Adds a channel of any process to a group, and waits until later messages find it."""
        topic = self._topic(group)
        exchange = self._thread.get()
        self.require_valid_channel_name(channel)

        if "!" not in channel:
            self._jobs.guard()
            await asyncio.shield(self._run(exchange.memberships.add(Membership(channel, topic), time.time_ns())))
        elif (owner := owner_of(channel)) != exchange.name:
            await _request(exchange, pack(ADD, channel, topic.encode()), self._settings.address(owner), joins=topic)
        elif inbox := exchange.inboxes.join(channel, topic):
            await asyncio.shield(self._run(exchange.add(inbox, topic)))

    async def group_discard(self, group: str, channel: str) -> None:
        """Removes a channel of any process from a group, if it is a member."""
        topic = self._topic(group)
        exchange = self._thread.get()
        self.require_valid_channel_name(channel)

        if "!" not in channel:
            exchange.soon(partial(exchange.memberships.discard, Membership(channel, topic)))
            await _request(exchange, pack(DISCARD, channel, topic.encode()), topic)
        elif (owner := owner_of(channel)) == exchange.name:
            exchange.discard(channel, topic)
        else:
            await _request(exchange, pack(DISCARD, channel, topic.encode()), self._settings.address(owner))

    async def group_send(self, group: str, message: dict[str, Any]) -> None:
        """Sends a message to all members of a group. Only processes with a member get it."""
        await self._broadcast(self._topic(group), message)

    async def flush(self) -> None:
        """Deletes all messages and groups, in all processes."""
        exchange = self._thread.get()
        await self._run(exchange.flush())
        await _request(exchange, pack(FLUSH), BASE)

    async def close(self) -> None:
        """Sends the queued messages, and ends the session with all channels of this process. The
        next use starts anew."""
        self._was_closed = True
        await asyncio.to_thread(self._thread.close)

    async def close_pools(self) -> None:
        """Does nothing. Code for channels_redis calls it before the end of an event loop."""

    def serialize(self, message: dict[str, Any]) -> bytes:
        """Encodes a message as MessagePack. A subclass can use another format, or encrypt."""
        payload: bytes = msgpack.packb(message)
        return payload

    def deserialize(self, payload: bytes) -> dict[str, Any]:
        message: dict[str, Any] = msgpack.unpackb(payload, strict_map_key=False)
        return message

    def _encode(self, message: dict[str, Any]) -> bytes:
        assert isinstance(message, dict), "message is not a dict"
        return self.serialize(message)

    def _topic(self, group: str) -> str:
        self.require_valid_group_name(group)
        return topic_of(group)

    def _run(self, work: Coroutine[Any, Any, T]) -> asyncio.Future[T]:
        return asyncio.wrap_future(self._thread.submit(work))

    def _open_for_consumer(self, exchange: Exchange, prefix: str = "specific") -> Inbox:
        """The channel queues all events until its consumer is known."""
        exchange.note_consumer()
        self._jobs.guard()
        name = f"{prefix}.{exchange.name}{CONSUMER_MARK}{secrets.token_hex(12)}"
        return exchange.inboxes.open_for_consumer(name, EVENTS)

    async def _broadcast(self, topic: str, message: dict[str, Any]) -> None:
        payload = self._encode(message)
        exchange = self._thread.get()

        exchange.inboxes.fan_out(topic, payload)
        await self._publish(exchange, pack(GROUP, topic, payload), topic)

    async def _publish(self, exchange: Exchange, envelope: bytes, topic: str) -> None:
        """A running server only queues the message. Any other process may end after the call."""
        relay = exchange.relay
        is_server = exchange.has_had_consumer or exchange.inboxes.readers
        if relay is None or not is_server or (exchange.web_server.is_ending and relay.registry.status().healthy):
            await _request(exchange, envelope, topic)
            return

        relay.send(envelope, [topic])
        if congestion := relay.congestion():
            await asyncio.wrap_future(congestion)
        else:
            await self._take_turns()

    async def _take_turns(self) -> None:
        """Keeps a loop of sends from blocking the event loop."""
        if next(self._sends) % SENDS_IN_TURN == 0:
            await asyncio.sleep(0)


async def _request(exchange: Exchange, envelope: bytes, topic: str, joins: str | None = None) -> None:
    """Waits for the receivers. A silent one is only reported, and so is any failure in a server."""
    receipt = await asyncio.wrap_future(exchange.outbox().request(envelope, [topic], joins))
    if receipt.error and receipt.error.code != "unanswered" and not exchange.has_had_consumer:
        raise SwitchboardError(receipt.error.code, str(receipt.error), body=receipt.error.body)


def _capacity_of(reference: weakref.ref[SwitchboardChannelLayer], default: int, channel: str) -> int:
    """The reference is weak, so that the thread keeps no dropped layer alive."""
    layer = reference()
    return layer.get_capacity(channel) if layer else default


def _starting_consumer() -> Any:
    """Consumer whose start has called `new_channel`, if any.

    Channels tells a layer neither the handlers of a consumer nor its end, and an event without a
    handler would close the socket. Only the stack leads to the consumer."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        code = frame.f_code
        if code.co_varnames[:1] == ("self",) and isinstance(owner := frame.f_locals.get("self"), AsyncConsumer):
            return owner if code.co_name == "__call__" else None
    return None
