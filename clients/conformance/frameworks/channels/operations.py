"""Settings of Django for either layer, and the operations that scripts ask for."""

import ast
import hashlib
import os
import sys
from typing import Any

import django
from channels.layers import get_channel_layer
from django.conf import settings

# The one buffer of channels_redis drops the messages of a burst beyond its capacity.
LIMITS = {"capacity": 100_000, "channel_capacity": {"tiny*": 2}, "expiry": 3600}

SHOWN_MAX = 400
"""Length at which a digest stands for a value."""


def configure() -> None:
    config: dict[str, Any]
    if os.environ["ADAPTER"] == "redis":
        # The default timeout of redis-py is no longer than the layer's blocking read.
        backend = "channels_redis.core.RedisChannelLayer"
        config = {"hosts": [{"address": os.environ["REDIS_URL"], "socket_timeout": None}]}
    else:
        backend = "switchboard_service.channels.SwitchboardChannelLayer"
        config = {
            "apis": os.environ["SWITCHBOARD_APIS"],
            "key": os.environ["SWITCHBOARD_KEY"],
            "lease": int(os.environ["LEASE_MS"]) / 1000 if os.environ["TIMEOUTS"] == "patient" else None,
            "on_error": lambda error: print("LOSS", error, file=sys.stderr, flush=True),
        }
    settings.configure(CHANNEL_LAYERS={"default": {"BACKEND": backend, "CONFIG": config | LIMITS}})
    django.setup()


def shown(value: object) -> str:
    text = ascii(value)
    return text if len(text) <= SHOWN_MAX else f"{len(text)} {hashlib.sha256(text.encode()).hexdigest()}"


async def perform(operation: str, *arguments: Any) -> object:
    """Returns the result of an operation, or the name of its exception."""
    try:
        return await _perform(get_channel_layer(), operation, list(arguments))
    except Exception as error:
        return {"raised": type(error).__name__}


async def _perform(layer: Any, operation: str, arguments: list[Any]) -> object:
    match operation, arguments:
        case "send" | "group_send", [target, literal, *repetitions]:
            value = ast.literal_eval(literal)
            message = {"type": "test.value", "value": value * repetitions[0] if repetitions else value}
            await getattr(layer, operation)(target, message)
            # The receivers must get the message as it was at the call.
            message["value"] = "changed"
        case "text", [group, text]:
            await layer.group_send(group, {"type": "test.text", "text": text})
        case "burst", [group, channel, count]:
            for number in range(count):
                send, target = (layer.group_send, group) if number % 3 else (layer.send, channel)
                await send(target, {"type": "test.value", "value": number})
        case "barrier", [name, channels]:
            for channel in channels:
                await layer.send(channel, {"type": "test.barrier", "name": name})
        case "receive", [channel]:
            return shown(await layer.receive(channel))
        case "raw_send", [channel, literal]:
            await layer.send(channel, ast.literal_eval(literal))
        case _:
            return await getattr(layer, operation)(*arguments)
    return None
