"""Runner of the calls of `tests/cluster/service_libraries`: one line of JSON in, one line out.

The argument `asyncio` selects `AsyncService`. Times in the lines are in ms.
"""

import asyncio
import inspect
import json
import sys
from typing import Any

from switchboard_service import AsyncService, Message, Registry, Service, SwitchboardError, TokenSigner, WebhookVerifier

IS_ASYNC = sys.argv[1] == "asyncio"

CLASSES: dict[str, Any] = {
    "service": AsyncService if IS_ASYNC else Service,
    "signer": TokenSigner,
    "verifier": WebhookVerifier,
    "registry": Registry,
}

objects: dict[str, Any] = {}

calls: list[object] = []
"""Calls that the registry has made to its clients."""


class PlainClient:
    def __init__(self, user: str) -> None:
        self.user = user

    async def push(self, message: Message) -> bool:
        calls.append([self.user, "push", message["data"]])
        return True

    async def close(self, code: int, reason: str) -> None:
        calls.append([self.user, "close", code, reason])

    async def missed(self) -> None:
        calls.append([self.user, "missed"])


class AckingClient(PlainClient):
    async def ask(self, message: Message) -> object:
        calls.append([self.user, "ask", message["data"]])
        return {"read": message["data"]}


class SilentClient(AckingClient):
    async def ask(self, message: Message) -> object:
        await super().ask(message)
        return await asyncio.Event().wait()


async def run(call: str, args: list[Any], options: dict[str, Any]) -> object:
    named = dict(map(option, options.items()))
    match call.split("."):
        case [name, "new"]:
            objects[name] = CLASSES[name](*args, **named)
        case ["service", "watch"]:
            watch = await settled(objects["service"].watch(**named))
            objects["watch"] = aiter(watch) if IS_ASYNC else iter(watch)
        case ["watch", "next"]:
            return await anext(objects["watch"]) if IS_ASYNC else next(objects["watch"])
        case ["registry", "calls"]:
            return [calls.pop(0) for _ in range(len(calls))]
        case ["registry", "connect" | "connect_strictly" as how]:
            user, kind = args
            client = {"plain": PlainClient, "acks": AckingClient, "silent": SilentClient}[kind](user)
            registry = objects["registry"]
            wait = registry.may_serve if how == "connect" else registry.registered
            return await wait(registry.register(user, client, **named))
        case [name, method]:
            return await settled(getattr(objects[name], method)(*args, **named))
    return None


async def settled(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


def option(item: tuple[str, Any]) -> tuple[str, Any]:
    name, value = item
    if name.endswith("_ms"):
        return name.removesuffix("_ms"), value / 1000
    return "exclude" if name == "except" else name, value


def write(value: object) -> object:
    if isinstance(value, Exception):
        return {"code": getattr(value, "code", "argument"), "message": str(value)}
    return {"$bytes": list(value)} if isinstance(value, bytes) else vars(value)


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        command = json.loads(line, object_hook=lambda value: bytes(value["$bytes"]) if "$bytes" in value else value)
        try:
            answer = {"value": await run(**command)}
        except (SwitchboardError, ValueError) as error:
            answer = {"error": error}
        print(json.dumps(answer, default=write), flush=True)


asyncio.run(main())
