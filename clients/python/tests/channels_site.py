"""Django project of `channels_deployed`: settings, ASGI application, and a script that forks."""

import os
import sys
from typing import Any

from asgiref.sync import async_to_sync
from channels.consumer import AsyncConsumer
from channels.generic.websocket import AsyncJsonWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter, ProtocolTypeRouter

from switchboard_service.channels import SwitchboardMiddleware

SECRET_KEY = "of a test"
INSTALLED_APPS = ["channels"]
ASGI_APPLICATION = "channels_site.application"
CHANNEL_LAYERS = {
    "default": {
        "BACKEND": "switchboard_service.channels.SwitchboardChannelLayer",
        "CONFIG": {"apis": os.environ["SWITCHBOARD_APIS"], "lease": 60, "expiry": 600},
    }
}

GROUP = os.environ["GROUP"]
"""Name of the group, and of the channel of the workers."""


class Chat(AsyncJsonWebsocketConsumer):  # type: ignore[misc]
    groups = (GROUP,)

    async def connect(self) -> None:
        await self.accept()
        await self.send_json(os.getpid())

    async def receive_json(self, content: object) -> None:
        await self.channel_layer.send(GROUP, {"type": "job", "n": content})

    async def disconnect(self, code: int) -> None:
        if self.scope["path"] == "/farewell":
            await self.channel_layer.group_send(GROUP, {"type": "note", "n": "left", "state": bytes(6 << 20)})

    async def note(self, event: dict[str, Any]) -> None:
        await self.send_json(event["n"])


class Worker(AsyncConsumer):  # type: ignore[misc]
    async def job(self, event: dict[str, Any]) -> None:
        await self.channel_layer.group_send(GROUP, {"type": "note", "n": event["n"]})


application = ProtocolTypeRouter(
    {
        "websocket": SwitchboardMiddleware(Chat.as_asgi(), user=lambda _: GROUP),
        "channel": ChannelNameRouter({GROUP: Worker.as_asgi()}),
    }
)


def fork() -> None:
    """Prints what a parent and its children get, each on a channel of its own."""
    layer = get_channel_layer()
    of_parent = async_to_sync(layer.new_channel)()
    async_to_sync(layer.group_add)(GROUP, of_parent)
    for number in range(3):
        if (child := os.fork()) == 0:
            if number:
                async_to_sync(layer.group_add)(GROUP, own := async_to_sync(layer.new_channel)())
            async_to_sync(layer.group_send)(GROUP, {"type": "note", "n": number})
            if number:
                print("child", async_to_sync(layer.receive)(own)["n"], flush=True)
            os._exit(0)
        if os.waitpid(child, 0)[1]:
            sys.exit("a child has failed")
        print("parent", async_to_sync(layer.receive)(of_parent)["n"], flush=True)
