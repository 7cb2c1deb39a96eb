"""Writes of pushes to the sockets of a custom gateway: once, and within the time of the push."""

import asyncio
import hashlib
import logging
from collections import OrderedDict
from collections.abc import Coroutine, Sequence
from typing import Any, Protocol, TypedDict, TypeVar, cast

from ._encoding import Json

KEYED_PREFIX = "m-k-"
"""Prefix of the ID of a push that its sender may repeat."""

REMEMBERED_MAX = 65_536
"""Number of remembered writes, as in the gateways of Switchboard."""

TIMEOUT_MS = 1900
"""`timeout_ms` of a push from a release that does not send it: 2 s, less the way back."""

T = TypeVar("T")

log = logging.getLogger("switchboard_service")


class Message(TypedDict, total=False):
    """Push as the cluster sends it, with either `data` or `data_b64`."""

    event: str
    data: Any
    data_b64: str


class Client(Protocol):
    """Socket of your server."""

    async def push(self, message: Message, /) -> bool:
        """Writes a message. Returns False if the socket is closed."""

    async def close(self, code: int, reason: str, /) -> None:
        """Closes the socket."""

    async def missed(self) -> None:
        """Tells the client that it may have missed pushes."""


class AcknowledgingClient(Client, Protocol):
    """Socket whose client acknowledges messages. A plain `Client` gets a message with `ack`
    `client` through `push`, and that does not count as delivered."""

    async def ask(self, message: Message, /) -> object:
        """Writes a message, and returns the reply when the client has acknowledged it."""


class Background:
    """Calls of the application that may outlast their request. Failures are logged."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        return task

    def _finished(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.error("a client failed", exc_info=error)


class Deliveries:
    """Recent writes of one server."""

    def __init__(self, background: Background) -> None:
        self._background = background
        self._remembered: OrderedDict[tuple[str, int], tuple[bytes, asyncio.Task[Json]]] = OrderedDict()

    async def write(self, push: Json, targets: Sequence[tuple[int, Client] | Json]) -> list[Json]:
        """Returns a receipt for each target: a serial with its client, or a known receipt."""
        message = cast(Message, {name: push[name] for name in Message.__annotations__ if name in push})
        within = push.get("timeout_ms", TIMEOUT_MS) / 1000
        fingerprint = hashlib.sha256(ascii(message).encode()).digest() if push["id"].startswith(KEYED_PREFIX) else None

        def start(serial: int, client: Client) -> asyncio.Task[Json] | Json:
            if earlier := self._remembered.get((push["id"], serial)):
                return earlier[1] if earlier[0] == fingerprint else {"status": "refused"}
            task = self._background.start(_write_to(client, message, push.get("ack") == "client", within))
            if fingerprint:
                self._remember((push["id"], serial), fingerprint, task)
            return task

        writes = [start(*target) if isinstance(target, tuple) else target for target in targets]
        if tasks := [write for write in writes if isinstance(write, asyncio.Task)]:
            await asyncio.wait(tasks, timeout=within)
        return [_receipt(write) if isinstance(write, asyncio.Task) else write for write in writes]

    def _remember(self, key: tuple[str, int], fingerprint: bytes, write: asyncio.Task[Json]) -> None:
        self._remembered[key] = fingerprint, write
        if len(self._remembered) > REMEMBERED_MAX:
            self._remembered.popitem(last=False)


async def _write_to(client: Client, message: Message, wants_ack: bool, within: float) -> Json:
    if not (wants_ack and hasattr(client, "ask")):
        return {"status": "written" if await client.push(message) else "gone"}
    try:
        async with asyncio.timeout(within):
            return {"status": "acked", "reply": await client.ask(message)}
    except TimeoutError:
        return {"status": "timeout"}


def _receipt(write: asyncio.Task[Json]) -> Json:
    if not write.done():
        return {"status": "timeout"}
    return {"status": "gone"} if write.cancelled() or write.exception() else write.result()
