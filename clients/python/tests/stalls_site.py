"""ASGI applications of `stalls`: the consumer that the manual prints, and a server of Socket.IO."""

import os
import re
from pathlib import Path
from typing import Any

import socketio
from channels.generic.websocket import AsyncJsonWebsocketConsumer
from channels.routing import ProtocolTypeRouter
from channels.sessions import SessionMiddlewareStack
from django.conf import settings

from switchboard_service.channels import SwitchboardMiddleware
from switchboard_service.socketio import AsyncSwitchboardManager

APIS = os.environ["SWITCHBOARD_APIS"]

LAYER = {
    "BACKEND": "switchboard_service.channels.SwitchboardChannelLayer",
    "CONFIG": {"apis": APIS, "lease": 60, "expiry": 600, "on_error": lambda _: None},
}

settings.configure(
    SECRET_KEY="of a test",
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    CHANNEL_LAYERS={"default": LAYER},
)


def printed_consumer() -> Any:
    page = Path(os.environ["MANUAL"], "migrate/django-channels.md").read_text()
    (code,) = re.findall(r"```python\n(class Chat.*?)```", page, re.DOTALL)

    names = {"AsyncJsonWebsocketConsumer": AsyncJsonWebsocketConsumer}
    exec(code, names)
    return names["Chat"]


class Chat(printed_consumer()):  # type: ignore[misc]
    """The path names the group, and the query the user."""

    async def connect(self) -> None:
        await self.channel_layer.group_add(self.scope["path"].removeprefix("/"), self.channel_name)
        await self.accept()


# Like `AuthMiddlewareStack`, the middleware for sessions hides the `send` of the server.
chat = SwitchboardMiddleware(Chat.as_asgi(), user=lambda scope: scope["query_string"].decode() or None)
channels = ProtocolTypeRouter({"websocket": SessionMiddlewareStack(chat)})

manager = AsyncSwitchboardManager(APIS, lease=60, channel="stalls", user=lambda socket: socket.auth["user"])
socket_io = socketio.ASGIApp(socketio.AsyncServer(async_mode="asgi", client_manager=manager, ping_interval=3600))
