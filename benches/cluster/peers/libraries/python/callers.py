"""Callers of the Python library and of redis-py. `../service.rs` describes the protocol.

Several callers are tasks of asyncio. A lone caller uses the blocking clients."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable
from time import monotonic

import redis
import redis.asyncio
from switchboard_service import AsyncService, PushResult, Refused, Service

service = AsyncService(os.environ["SWITCHBOARD_API"], key=os.environ["SWITCHBOARD_KEY"])
store = redis.asyncio.Redis.from_url(os.environ["REDIS_URL"])
blocking_service = Service(os.environ["SWITCHBOARD_API"], key=os.environ["SWITCHBOARD_KEY"])
blocking_store = redis.Redis.from_url(os.environ["REDIS_URL"])


def online(value: object) -> int:
    return isinstance(value, bytes) and b'"online":true' in value


def delivered(result: PushResult | Refused) -> int:
    assert result.outcome == "delivered", result
    return result.delivered


async def get(names: list[str], _: str) -> int:
    return online(await store.get(names[0]))


async def user(names: list[str], _: str) -> int:
    return len((await service.user(names[0])).connections)


async def users(names: list[str], _: str) -> int:
    return sum(len(found.connections) for found in (await service.users(names)).values())


async def connection(names: list[str], _: str) -> int:
    found = await service.connection(names[0])
    return found is not None and found.id == names[0]


async def topic(names: list[str], _: str) -> int:
    return (await service.topic(names[0])).connections


async def push_to_user(names: list[str], data: str) -> int:
    return delivered(await service.push_to_user(names[0], data))


async def push_to_topic(names: list[str], data: str) -> int:
    return delivered(await service.push_to_topic(names[0], data))


async def push_to_users(names: list[str], data: str) -> int:
    return sum(map(delivered, (await service.push_to_users(names, data)).values()))


async def push_batch(names: list[str], data: str) -> int:
    return sum(map(delivered, await service.push_batch({"user": name, "data": data} for name in names)))


METHODS: dict[str, Callable[[list[str], str], Awaitable[int]]] = {
    "get": get,
    "user": user,
    "users": users,
    "connection": connection,
    "topic": topic,
    "pushToUser": push_to_user,
    "pushToTopic": push_to_topic,
    "pushToUsers": push_to_users,
    "pushBatch": push_batch,
}

BLOCKING_METHODS: dict[str, Callable[[list[str]], int]] = {
    "get": lambda names: online(blocking_store.get(names[0])),
    "user": lambda names: len(blocking_service.user(names[0]).connections),
}


async def take_turn(line: str) -> int:
    name, callers, ms, count, data, *words = line.split()
    lists = [word.split(",") for word in words]
    expected = int(count)
    end = monotonic() + int(ms) / 1000
    calls = 0

    def blocking_caller() -> None:
        nonlocal calls
        method = BLOCKING_METHODS[name]
        while calls == 0 or monotonic() < end:
            calls += 1
            got = method(lists[calls % len(lists)])
            assert got == expected, f"{name}: {got} instead of {expected}"

    async def caller() -> None:
        nonlocal calls
        method = METHODS[name]
        while calls == 0 or monotonic() < end:
            calls += 1
            got = await method(lists[calls % len(lists)], data)
            assert got == expected, f"{name}: {got} instead of {expected}"

    if callers == "1":
        await asyncio.to_thread(blocking_caller)
    else:
        await asyncio.gather(*(caller() for _ in range(int(callers))))
    return calls


async def main() -> None:
    print("ready", flush=True)
    # The event loop also runs between turns, as in a server.
    while line := await asyncio.to_thread(sys.stdin.readline):
        print(await take_turn(line), flush=True)


asyncio.run(main())
