"""Consumer of the application, and the commands of the benchmark, as in `socket-io/rooms.js`."""

import asyncio
import itertools
import json
import math
import os
import random
import socket
import struct
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from channels.generic.websocket import AsyncWebsocketConsumer
from channels.layers import get_channel_layer

Body = dict[str, Any]

# `struct tcp_info` of Linux up to `tcpi_bytes_received`.
TCP_INFO = struct.Struct("128xQ")

# Channel of each user of this process.
channels: dict[str, str] = {}

ids = itertools.count(1)

# Sends of bursts that are still running or have failed.
sends: set[asyncio.Task[None]] = set()


class ChatConsumer(AsyncWebsocketConsumer):  # type: ignore[misc]
    async def connect(self) -> None:
        channels[parse_qs(self.scope["query_string"].decode())["user"][0]] = self.channel_name
        await self.accept()
        await self.send('{"type":"welcome"}')

    async def chat_message(self, event: Body) -> None:
        await self.send(json.dumps(event["message"]))


async def send_chat(room: str, sender: str) -> None:
    """Sends a chat message. Its text has the mark that clients count, the time, and the sender."""
    message = {
        "id": next(ids),
        "room": room,
        "from": {"id": 4711, "name": "Alice Example"},
        "text": f"~@{time.monotonic_ns()}@{sender}@".ljust(100, "x"),
        "sentAt": time.time_ns() // 1_000_000,
    }
    await get_channel_layer().group_send(f"room.{room}", {"type": "chat.message", "message": message})


async def at_rate(rate: float, count: int, act: Callable[[int], Coroutine[Any, Any, None]]) -> None:
    """Starts actions at a rate per second, whatever became of earlier ones, and waits for them."""
    # The random start keeps the servers from acting at the same moments.
    began, actions = time.monotonic() + random.random() / rate, []
    for n in range(count):
        if (early := began + n / rate - time.monotonic()) > 0:
            await asyncio.sleep(early)
        actions.append(asyncio.create_task(act(n)))
    await asyncio.gather(*actions)


async def pace(body: Body) -> int:
    """Sends to the rooms in turn at a fixed rate, and returns the number of messages."""
    rooms, count = body["users"], round(float(body["rate"] * body["ms"]) / 1000)
    await at_rate(body["rate"], count, lambda n: send_chat(rooms[n % len(rooms)], body["sender"]))
    return count


async def burst(body: Body) -> int:
    """Starts a send to each room, as that many consumers would. Fails if an earlier send has."""
    for task in [task for task in sends if task.done()]:
        sends.remove(task)
        task.result()
    sends.update(asyncio.create_task(send_chat(room, body["sender"])) for room in body["users"])
    return len(body["users"])


def memberships(body: Body) -> list[tuple[str, str]]:
    """Group and channel of each consumer."""
    return [(f"room.{body['name']}{'' if body['shared'] else user}", channel) for user, channel in channels.items()]


async def join(body: Body) -> int:
    """Adds each consumer to its group, and returns the sum of the waits in nanoseconds."""
    members, waits = memberships(body), []

    async def add(n: int) -> None:
        began = time.monotonic_ns()
        await get_channel_layer().group_add(*members[n])
        waits.append(time.monotonic_ns() - began)

    await at_rate(body.get("rate", math.inf), len(members), add)
    return sum(waits)


async def chain(body: Body) -> int:
    """Adds one consumer to groups, each after the one before, and returns the nanoseconds."""
    channel = next(iter(channels.values()))
    began = time.monotonic_ns()
    for room in body["rooms"]:
        await get_channel_layer().group_add(f"room.{room}", channel)
    return time.monotonic_ns() - began


async def leave(body: Body) -> int:
    """Takes each consumer out of its group, and returns the number of consumers."""
    members = memberships(body)
    for member in members:
        await get_channel_layer().group_discard(*member)
    return len(members)


def tcp_bytes_received() -> int:
    """Bytes that the open TCP connections have received. `/proc/self/io` leaves out `recv`."""
    total = 0
    for entry in list(Path("/proc/self/fd").iterdir()):
        # Other files have no TCP_INFO.
        with suppress(OSError):
            if str(entry.readlink()).startswith("socket:"):
                with socket.socket(fileno=os.dup(int(entry.name))) as copy:
                    total += TCP_INFO.unpack(copy.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO.size))[0]
    return total


async def read(_: Body) -> int:
    return tcp_bytes_received()


COMMANDS: dict[str, Callable[[Body], Awaitable[int]]] = {
    command.__name__: command for command in (burst, pace, join, chain, leave, read)
}
