"""Channel layer with the behaviour of `RedisPubSubChannelLayer`."""

import asyncio
import weakref
from collections.abc import Iterable
from typing import Any

from .._relay import topic_of
from ._inbox import Inbox
from ._layer import SwitchboardChannelLayer

LIMITS: dict[str, Any] = {"expiry": 86400, "capacity": 100_000}
"""Defaults that only bound a leak, because the layer for Redis has no limits."""


class SwitchboardPubSubChannelLayer(SwitchboardChannelLayer):
    """Layer whose `flush` is local, and whose named channels reach all of their readers. It takes
    any name and any message."""

    def __init__(self, apis: str | Iterable[str], **settings: Any) -> None:
        super().__init__(apis, **LIMITS | settings)
        self._members = weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, weakref.WeakSet[Inbox]]()
        """Channels that each event loop has added to groups."""

    async def send(self, channel: str, message: Any) -> None:
        if "!" in channel:
            await super().send(channel, message)
        else:
            await self._broadcast(self._topic_of_readers(channel), message)

    async def receive(self, channel: str) -> Any:
        own = self._own(channel)
        if own != channel:
            exchange = self._thread.get()
            topic = self._topic_of_readers(channel)
            known = exchange.inboxes.find(own)
            if not (known and topic in known.topics) and (inbox := exchange.inboxes.join(own, topic)):
                self._note_member(own)
                await asyncio.shield(self._run(exchange.add(inbox, topic)))
        return await super().receive(own)

    async def group_add(self, group: str, channel: str) -> None:
        own = self._own(channel)
        await super().group_add(group, own)
        self._note_member(own)

    async def group_discard(self, group: str, channel: str) -> None:
        await super().group_discard(group, self._own(channel))

    async def flush(self) -> None:
        """Empties the channels that this event loop has added to groups, and takes them out."""
        members = self._members.pop(asyncio.get_running_loop(), ())
        if exchange := self._thread.current:
            for inbox in members:
                for topic in inbox.topics.copy():
                    exchange.discard(inbox.name, topic)
                exchange.inboxes.clear(inbox)

    def require_valid_channel_name(self, name: str, receive: bool = False) -> bool:
        return " " not in name or bool(super().require_valid_channel_name(name))

    def _encode(self, message: Any) -> bytes:
        return self.serialize(message)

    def _topic(self, group: str) -> str:
        return topic_of(_escaped(str(group)))

    def _topic_of_readers(self, channel: str) -> str:
        return self._settings.topic(f"={_escaped(channel)}")

    def _own(self, channel: str) -> str:
        """Channel of this process that stands for a named one."""
        return channel if "!" in channel else f"named.{self._thread.get().name}!{_escaped(channel)}"

    def _note_member(self, channel: str) -> None:
        if inbox := self._thread.get().inboxes.find(channel):
            self._members.setdefault(asyncio.get_running_loop(), weakref.WeakSet()).add(inbox)


def _escaped(name: str) -> str:
    """A space would end the name in an envelope."""
    return name.replace("%", "%25").replace(" ", "%20")
