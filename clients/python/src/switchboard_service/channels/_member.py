"""Channel as the registry sees it: pushes, calls and notices become events in its queue."""

import asyncio
import contextlib
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError

from .._clients import Message, size_of
from .._errors import HandlerError
from .._open_calls import IncomingCall
from .._registrations import Registration
from .._relay import Relay
from ._inbox import CALL, PUSH, Inbox
from ._inboxes import Inboxes

CloseHandler = Callable[[int, str], None]

NO_HANDLER = "no_handler", "the consumer has no method switchboard_call"


class Member:
    """Client of the registry, whose methods run in the thread of the layer."""

    def __init__(self, relay: Relay, inboxes: Inboxes, inbox: Inbox, on_close: CloseHandler | None = None) -> None:
        self.registration: Registration | None = None
        """Entry of a user. Services can subscribe no other channel."""
        self._relay = relay
        self._inboxes = inboxes
        self._inbox = inbox
        self._on_close = on_close

    async def push(self, message: Message) -> bool:
        if PUSH not in self._inbox.events:
            return False

        event = {
            "type": PUSH,
            "event": message.get("event") or "message",
            "data": message.get("data"),
            "topic": message.get("topic"),
        }
        written = self._inboxes.push(self._inbox, event, size_of(message))
        return written if isinstance(written, bool) else await asyncio.wrap_future(written)

    async def published(self, message: Message) -> bool:
        return not self._relay.drops_published(message)

    async def answer_call(self, call: IncomingCall) -> object:
        answer: Future[object] = Future()

        def reply(data: object = None) -> None:
            with contextlib.suppress(InvalidStateError):
                answer.set_result(data)

        def fail(code: str, message: str = "", data: object = None) -> None:
            with contextlib.suppress(InvalidStateError):
                answer.set_exception(HandlerError(code, message, data))

        event = {"type": CALL, "event": call.event, "data": call.data, "timeout": call.timeout}
        event |= {"reply": reply, "fail": fail}
        if CALL not in self._inbox.events:
            raise HandlerError(*NO_HANDLER)
        if not self._inboxes.put(self._inbox.name, event):
            raise HandlerError("failed", "the channel of the consumer is full")

        try:
            return await asyncio.wrap_future(answer)
        except asyncio.CancelledError:
            self._inboxes.withdraw(self._inbox, event)
            raise

    async def close(self, code: int, reason: str) -> None:
        if self._on_close:
            self._on_close(code, reason)

    async def missed(self) -> None:
        self._inboxes.mark_gap([self._inbox])

    async def subscriptions_changed(self, topics: list[str], begins: bool) -> None:
        asked_at = self.registration._topics if self.registration else {}
        for topic in topics:
            if begins:
                self._inboxes.join(self._inbox.name, topic, asked_at.get(topic))
            else:
                self._inboxes.leave(self._inbox, topic)
