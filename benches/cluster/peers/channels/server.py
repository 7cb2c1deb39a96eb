"""Application of Django Channels on one of three layers.

It adds its consumers to groups and sends to groups on the commands of the benchmark, which arrive
at the port of the clients. Clients connect to `/ws?user=NAME`.

Usage: python server.py HOST PORT switchboard|core|pub-sub BACKEND_ADDRESS
"""

import json
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import django
import uvicorn
from channels.routing import ProtocolTypeRouter
from django.conf import settings

from commands import COMMANDS, ChatConsumer

Message = dict[str, Any]


def layer(kind: str, backend: str) -> dict[str, Any]:
    """Settings of the channel layer."""
    if kind == "switchboard":
        name = "switchboard_service.channels.SwitchboardChannelLayer"
        return {"BACKEND": name, "CONFIG": {"apis": f"http://{backend}"}}
    # Each concurrent call takes a connection of the pool. redis-py's default timeout is no longer
    # than the layer's wait for a message.
    hosts = [{"address": f"redis://{backend}", "max_connections": 1000, "socket_timeout": None}]
    if kind == "pub-sub":
        return {"BACKEND": "channels_redis.pubsub.RedisPubSubChannelLayer", "CONFIG": {"hosts": hosts}}
    # All consumers of a process share this capacity, and the default of 100 drops messages.
    return {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": {"hosts": hosts, "capacity": 10_000}}


async def serve_command(
    scope: Message, receive: Callable[[], Awaitable[Message]], send: Callable[[Message], Awaitable[None]]
) -> None:
    """Runs a command. It has its name as the path, a JSON body, and a number as its result."""
    parts = [await receive()]
    while parts[-1].get("more_body"):
        parts.append(await receive())
    try:
        status, result = 200, str(await COMMANDS[scope["path"][1:]](json.loads(b"".join(p["body"] for p in parts))))
    except Exception as error:
        status, result = 500, repr(error)
    body = result.encode()
    await send({"type": "http.response.start", "status": status, "headers": [(b"content-length", b"%d" % len(body))]})
    await send({"type": "http.response.body", "body": body})


def main() -> None:
    host, port, kind, backend = sys.argv[1:]
    settings.configure(CHANNEL_LAYERS={"default": layer(kind, backend)})
    django.setup()
    application = ProtocolTypeRouter({"http": serve_command, "websocket": ChatConsumer.as_asgi()})
    # The clients of the benchmark answer no pings.
    uvicorn.run(
        application, host=host, port=int(port), loop="uvloop", lifespan="off", ws_ping_interval=None, log_level="error"
    )


if __name__ == "__main__":
    main()
