"""Sockets of your server as a registry sees them, and the tasks that call them."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Literal, Protocol, TypedDict, TypeVar

from ._reporting import log

T = TypeVar("T")


class Publisher(TypedDict):
    """Verified sender of a message that a client has published."""

    user: str
    connection: str


_Origin = TypedDict("_Origin", {"from": Publisher}, total=False)


class Message(_Origin, total=False):
    """Push as the cluster sends it. Only a message for `published` has `from`."""

    event: str
    topic: str
    """Topic under which the socket gets the message."""
    data: Any
    """Any JSON value, or bytes."""


class IncomingMessage(dict[str, Any]):
    """`Message` with attributes, which a server that writes the whole message leaves out."""

    size: int
    trace: dict[str, str]


def size_of(message: Message) -> int:
    """Bytes of the frame that has brought a message."""
    return getattr(message, "size", 0)


class Client(Protocol):
    """Socket of your server."""

    async def push(self, message: Message, /) -> bool:
        """Writes a message of a service, and returns when the socket has taken it. Returns False if
        the socket is closed."""

    async def close(self, code: int, reason: str, /) -> None:
        """Closes the socket."""

    async def missed(self) -> None:
        """Tells the client that it may have missed pushes."""


class AcknowledgingClient(Client, Protocol):
    """Socket whose client acknowledges messages. A plain `Client` gets a message with `ack`
    `client` through `push`, and that does not count as delivered."""

    async def ask(self, message: Message, /) -> object:
        """Writes a message, and returns the reply when the client has acknowledged it."""


class PeerClient(Client, Protocol):
    """Socket that gets the messages that clients of gateways publish. Others get none of them."""

    async def published(self, message: Message, /) -> bool:
        """Writes a message whose `event` and `data` the client in `from` has chosen. Returns False
        if the socket is closed."""


class SubscribingClient(Client, Protocol):
    """Socket whose client learns of subscriptions by services."""

    async def subscriptions_changed(self, topics: list[str], begins: bool, /) -> None:
        """Tells the client that it now gets these topics, or no longer gets them."""


class MemberEvent(TypedDict):
    """Arrival or departure in a room."""

    type: Literal["member.joined", "member.left"]
    topic: str
    user: str


class RoomClient(Client, Protocol):
    """Socket that joins rooms with `members=True`."""

    async def member(self, event: MemberEvent, /) -> None:
        """Tells the client of an arrival or a departure. Events of a room come one at a time."""


class Background:
    """Calls of the application that may outlast their request. Failures are logged."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._finished)
        return task

    def tell(self, client: Client, method: str, *arguments: object) -> asyncio.Task[None] | None:
        """Calls a method of a client, if the client has it."""

        async def call() -> None:
            await getattr(client, method)(*arguments)

        if not hasattr(client, method):
            return None
        return self.start(call())

    def _finished(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.error("a client failed", exc_info=error)
