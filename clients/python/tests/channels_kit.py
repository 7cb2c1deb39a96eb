"""Vocabulary of the tests of Django Channels: layers, a recording consumer, and its socket."""

import asyncio
import logging
from collections.abc import Callable
from typing import Any

from asgiref.testing import ApplicationCommunicator
from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import channel_layers
from django.conf import settings
from kit import APIS, PATIENCE, ClusterTest, unique

from switchboard_service import SwitchboardError
from switchboard_service.channels import SwitchboardChannelLayer, SwitchboardMiddleware

if not settings.configured:
    settings.configure()
    logging.getLogger("switchboard_service").propagate = False


class Socket:
    """Client of one consumer in this process. The consumer records the events of `handles`."""

    def __init__(self, layer: object, user: Any = None, handles: tuple[str, ...] = (), **scope: Any) -> None:
        self.events: list[dict[str, Any]] = []
        self.texts: list[str] = []
        self.consumer: Any = None
        self.gate = asyncio.Event()
        """The handlers of the consumer wait while it is not set."""
        self.gate.set()
        alias = unique("alias")
        channel_layers.set(alias, layer)
        handlers = {name.replace(".", "_"): self._record for name in ("note", *handles)}
        members = {"channel_layer_alias": alias, "receive": self._read, **handlers}
        consumer = type("Consumer", (AsyncWebsocketConsumer,), members)

        async def application(*arguments: Any) -> None:
            self.consumer = consumer()
            await self.consumer(*arguments)

        named: Callable[[Any], Any] = user if callable(user) else lambda _: user
        middleware = SwitchboardMiddleware(application, named, alias)
        self.link: Any = ApplicationCommunicator(middleware, {"type": "websocket", **scope})  # type: ignore[no-untyped-call]

    @property
    def channel(self) -> str:
        return str(self.consumer.channel_name)

    @property
    def types(self) -> list[str]:
        return [event["type"] for event in self.events]

    async def frame(self) -> Any:
        return await self.link.receive_output(PATIENCE)

    async def connect(self, *groups: str) -> "Socket":
        await self.link.send_input({"type": "websocket.connect"})
        assert (await self.frame())["type"] == "websocket.accept"
        for group in groups:
            await self.consumer.channel_layer.group_add(group, self.channel)
        return self

    async def say(self, text: str) -> None:
        await self.link.send_input({"type": "websocket.receive", "text": text})

    async def leave(self) -> None:
        await self.link.send_input({"type": "websocket.disconnect", "code": 1000})
        await asyncio.wait_for(self.link.future, PATIENCE)

    async def _record(self, event: dict[str, Any]) -> None:
        self.events.append(event)
        await self.gate.wait()

    async def _read(self, text_data: str) -> None:
        if text_data == "crash":
            raise LookupError(text_data)
        self.texts.append(text_data)


class ChannelsTest(ClusterTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.losses: list[SwitchboardError] = []

    def layer(self, apis: str | list[str] = APIS, **options: Any) -> SwitchboardChannelLayer:
        """Layer that stands for one process."""
        defaults: dict[str, Any] = {"lease": 60, "expiry": 600, "deadline": PATIENCE, "on_error": self.losses.append}
        layer = SwitchboardChannelLayer(apis, **defaults | options)
        self.addAsyncCleanup(layer.close)
        return layer

    def lost(self, code: str) -> int:
        return sum(error.body["messages"] for error in self.losses if error.code == code)

    async def take(self, layer: SwitchboardChannelLayer, channel: str, count: int = 1) -> list[Any]:
        async with asyncio.timeout(PATIENCE):
            return [(await layer.receive(channel))["n"] for _ in range(count)]

    async def add(self, layer: SwitchboardChannelLayer, group: str, channel: str) -> None:
        """Adds the first member. On a busy machine, `group_add` can return as in an outage."""
        await layer.group_add(group, channel)
        await self.becomes(lambda: self.service.topic(group), 1, of=lambda found: len(found.gateways))

    async def has_no_server(self, topic: str) -> None:
        await self.becomes(lambda: self.service.topic(topic), [], of=lambda found: found.gateways)


def note(number: object) -> dict[str, Any]:
    return {"type": "note", "n": number}
