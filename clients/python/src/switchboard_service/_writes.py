"""Writes of pushes to the sockets of a registry: once, and within the time of the push."""

import asyncio
import hashlib
import json
from collections import OrderedDict
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple, cast

from ._clients import AcknowledgingClient, IncomingMessage, Message, PeerClient, size_of
from ._encoding import Json, plain_payload
from ._registrations import Registration
from ._session import Session

REMEMBERED_MAX = 65_536
"""Number of remembered writes, as in the gateways of Switchboard."""

TIMEOUT_MS = 1900
"""Default `timeout_ms` of a delivery: 2 s, less the way back."""

OVERDUE_MAX = 1024
"""Writes that may wait for one socket beyond their timeout."""

BACKLOG_BYTES_MAX = 32 << 20
"""Size of the writes that may wait for one socket. It equals the credit of a session stream."""

TOO_SLOW = 4130
"""Close code of a socket at one of these limits."""

PROCESS = 0
"""Serial under which the messages to the process itself are remembered."""

Write = asyncio.Task[Json] | Json
"""Write on its way, or a known receipt."""

Target = tuple[Registration | None, str | None]
"""Socket, unless it is gone, and the topic under which it gets the message."""

Started = Sequence[tuple[Registration | None, Write]]
"""Writes of one push, each with its socket."""

Summary = Callable[[list[Json]], Json]
"""Answer to a push, from the receipts of its targets."""

WriteKey = tuple[str, int]
"""ID of a push, and the serial of a socket."""


class _RememberedWrite(NamedTuple):
    fingerprint: bytes
    task: asyncio.Task[Json]


class Writes:
    """Recent writes of one server."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._remembered: OrderedDict[WriteKey, _RememberedWrite] = OrderedDict()

    def start(self, push: Json, targets: Sequence[Target], answer: Summary) -> Coroutine[Any, Any, Json]:
        """Starts the writes at once, which keeps pushes in order."""
        message, fingerprint = _content(push)
        within = push.get("timeout_ms", TIMEOUT_MS) / 1000

        def start(registration: Registration | None, topic: str | None) -> Write:
            if registration is None:
                return {"status": "gone"}
            if refusal := self._refusal(registration):
                return refusal
            if "data_error" in push:
                return {"status": "refused"}

            own = message if topic is None else _annotated({**message, "topic": topic}, push)
            key = push["id"], registration.serial
            return self._once(key, fingerprint, lambda: self._write(registration, own, push, within))

        writes = [(registration, start(registration, topic)) for registration, topic in targets]
        if push.get("ack") == "none":
            return self._queued(writes, within, answer)
        return _await(writes, within, answer)

    def to_process(self, push: Json, handle: Callable[[Message], Coroutine[Any, Any, Json]]) -> bool:
        """Starts the handler of a message to the process. False: the ID is that of other data."""
        message, fingerprint = _content(push)
        write = self._once((push["id"], PROCESS), fingerprint, lambda: handle(message))
        return isinstance(write, asyncio.Task)

    async def _queued(self, writes: Started, within: float, answer: Summary) -> Json:
        """Answer for a sender that waits for no socket. Overdue writes are still counted."""
        if slow := [(one, write) for one, write in writes if isinstance(write, asyncio.Task) and not write.done()]:
            self._session.background.start(_await(slow, within, answer=lambda _: {}))
        return answer([_receipt(write) or {"status": "written"} for _, write in writes])

    def _refusal(self, registration: Registration) -> Json | None:
        if not self._session.is_open(registration):
            return {"status": "gone"}
        if _is_slow(registration):
            self._session.dropped_writes += 1
            self._session.evict(registration, TOO_SLOW, "slow_consumer", end_reason="slow_consumer")
            return {"status": "slow"}
        return None if self._session.serves(registration) else self._fenced(registration)

    def _fenced(self, registration: Registration) -> Json:
        self._session.dropped_writes += 1
        self._session.skip(registration)
        return {"status": "fenced"}

    def _once(self, key: WriteKey, fingerprint: bytes | None, write: Callable[[], Coroutine[Any, Any, Json]]) -> Write:
        if earlier := self._remembered.get(key):
            return earlier.task if earlier.fingerprint == fingerprint else {"status": "refused"}

        task = self._session.background.start(write())
        if fingerprint:
            self._remembered[key] = _RememberedWrite(fingerprint, task)
            if len(self._remembered) > REMEMBERED_MAX:
                self._remembered.popitem(last=False)
        return task

    async def _write(self, registration: Registration, message: Message, push: Json, within: float) -> Json:
        # Another task may have blocked the loop since the start of this one.
        if not self._session.serves(registration):
            self._remembered.pop((push["id"], registration.serial), None)
            return self._fenced(registration)

        client = registration._client
        self._session.queued_writes += 1
        try:
            if push.get("ack") == "client" and "from" not in message and hasattr(client, "ask"):
                return await self._ask(cast(AcknowledgingClient, client), message, within)
            return {"status": "written" if await _hand_over(registration, message) else "gone"}
        finally:
            self._session.queued_writes -= 1

    async def _ask(self, client: AcknowledgingClient, message: Message, within: float) -> Json:
        try:
            async with asyncio.timeout(within):
                reply = await client.ask(message)
        except TimeoutError:
            return {"status": "timeout"}

        try:
            return {"status": "acked", "reply": plain_payload(reply, self._session.encoder)}
        except (TypeError, ValueError):
            return {"status": "acked", "reply_error": "invalid"}


def _is_slow(registration: Registration) -> bool:
    is_full = registration._overdue_writes >= OVERDUE_MAX or registration._backlog_bytes >= BACKLOG_BYTES_MAX
    return is_full and not registration._limits_backlog


async def _hand_over(registration: Registration, message: Message) -> bool:
    client = registration._client
    size = size_of(message)

    registration._backlog_bytes += size
    try:
        if "from" not in message:
            return await client.push(message)
        # A socket that takes no published messages misses nothing, so its write succeeds.
        return not hasattr(client, "published") or await cast(PeerClient, client).published(message)
    finally:
        registration._backlog_bytes -= size


def _annotated(fields: Json, push: Json) -> Message:
    message = IncomingMessage(fields)
    message.size = push.get("size", 0)
    if trace := push.get("trace"):
        message.trace = trace
    return cast(Message, message)


def _content(push: Json) -> tuple[Message, bytes | None]:
    """Message of a push, and its fingerprint if the push can come again."""
    message = _annotated({name: push[name] for name in ("event", "data", "from") if name in push}, push)
    return message, _fingerprint(message) if push.get("keyed") else None


def _fingerprint(message: Message) -> bytes:
    try:
        # The time of `repr` grows with the square of the depth.
        text = json.dumps(message, default=ascii)
    except RecursionError:
        # The parser takes a few levels more. The ID alone then stands for the message.
        text = ""
    return hashlib.sha256(text.encode()).digest()


async def _await(writes: Started, within: float, answer: Summary) -> Json:
    # Most writes are done in their first step, which precedes this one.
    if tasks := [write for _, write in writes if isinstance(write, asyncio.Task) and not write.done()]:
        await asyncio.wait(tasks, timeout=within)

    for registration, write in writes:
        if registration and isinstance(write, asyncio.Task) and not write.done():
            _count_overdue(registration, write)

    return answer([_receipt(write) or {"status": "timeout"} for _, write in writes])


def _receipt(write: Write) -> Json | None:
    """Receipt of a write, unless the write is still on its way."""
    if not isinstance(write, asyncio.Task):
        return write
    if not write.done():
        return None
    return {"status": "gone"} if write.cancelled() or write.exception() else write.result()


def _count_overdue(registration: Registration, write: asyncio.Task[Json]) -> None:
    def finished(_: object) -> None:
        registration._overdue_writes -= 1

    registration._overdue_writes += 1
    write.add_done_callback(finished)
