"""Runner of the calls of `tests/cluster/service_libraries`: one line of JSON in, one line out.

The argument `asyncio` selects `AsyncService`. Times in the lines are in ms.
"""

import asyncio
import inspect
import json
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from switchboard_service import (
    AsyncService,
    HandlerError,
    IncomingCall,
    Message,
    Registration,
    Registry,
    Service,
    SwitchboardError,
    TokenSigner,
    WebhookVerifier,
)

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

registrations: dict[str, Registration] = {}
"""Latest registration of each user."""

background: list[asyncio.Future[Any]] = []
"""Calls that run beside later ones."""

threads = ThreadPoolExecutor(1000)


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


class AnsweringClient(PlainClient):
    async def answer_call(self, call: IncomingCall) -> object:
        """Does what the event of the call says."""
        calls.append([self.user, "call", call.event])
        match call.event:
            case "fail":
                raise HandlerError("full", "no room", call.data)
            case "crash":
                raise ConnectionError("the socket broke, as the test asked")
            case "odd":
                return {1}
            case "hang":
                with suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()
                calls.append([self.user, "aborted"])
        return {"id": call.id, "data": call.data, "granted": call.granted}


CLIENTS = {"plain": PlainClient, "acks": AckingClient, "answers": AnsweringClient}


def start(call: str, args: list[Any], options: dict[str, Any]) -> asyncio.Future[Any]:
    if IS_ASYNC:
        return asyncio.create_task(run(call, args, options))
    method = getattr(objects["service"], call.removeprefix("service."))
    return asyncio.wrap_future(threads.submit(partial(method, *args, **dict(map(option, options.items())))))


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
            registry = objects["registry"]
            wait = registry.may_serve if how == "connect" else registry.registered
            registrations[user] = registry.register(user, CLIENTS[kind](user), **named)
            return await wait(registrations[user])
        case ["registry", "owner"]:
            return registrations[args[0]].owner
        case ["background", "start"]:
            background.append(start(args[0], args[1], options))
            return len(background) - 1
        case ["background", "result"]:
            return await background[args[0]]
        case ["background", "cancel"]:
            background[args[0]].cancel()
            await asyncio.wait([background[args[0]]])
            return "cancelled" if background[args[0]].cancelled() else background[args[0]].result()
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
    if isinstance(value, HandlerError):
        return vars(value)
    if isinstance(value, Exception):
        return {"code": getattr(value, "code", "argument"), "message": str(value)}
    return {"$bytes": list(value)} if isinstance(value, bytes) else vars(value)


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        command = json.loads(line, object_hook=lambda value: bytes(value["$bytes"]) if "$bytes" in value else value)
        try:
            answer = {"value": await run(**command)}
        except (SwitchboardError, ValueError, TypeError) as error:
            answer = {"error": error}
        print(json.dumps(answer, default=write), flush=True)


asyncio.run(main())
