"""Server under test of the suite in `clients/conformance`, which describes its protocol.

It creates the registry at import, and then forks its workers, as `gunicorn --preload` does.
"""

import asyncio
import base64
import json
import os
import re
import signal
import socket
from collections.abc import Coroutine
from contextlib import suppress
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from websockets.asyncio.server import ServerConnection, serve
from websockets.exceptions import ConnectionClosed

from switchboard_service import (
    CallError,
    HandlerError,
    IncomingCall,
    MemberEvent,
    Message,
    PushResult,
    Registration,
    Registry,
    Sent,
    SwitchboardError,
    trace_of,
)

Json = dict[str, Any]

RESTART = 1012

clients: set["Client"] = set()

tasks: set[asyncio.Task[Any]] = set()

events: list[str] = []


def start(work: Coroutine[Any, Any, object]) -> None:
    task = asyncio.create_task(work)
    tasks.add(task)
    task.add_done_callback(tasks.discard)


def tell_everybody(message: Message) -> None:
    for client in clients:
        start(client.write("message", message))


registry = Registry(
    os.environ["SWITCHBOARD_APIS"],
    key=os.environ.get("SWITCHBOARD_KEY"),
    app=os.environ.get("SWITCHBOARD_APP") or None,
    lease=int(os.environ.get("LEASE_MS", "10000")) / 1000,
    reattach=int(os.environ["REATTACH_MS"]) / 1000 if "REATTACH_MS" in os.environ else None,
    on_message=tell_everybody,
    on_cluster_lost=lambda _: events.append("lost"),
    on_cluster_regained=lambda: events.append("regained"),
)


class Client:
    def __init__(self, websocket: ServerConnection) -> None:
        self.websocket = websocket
        self.answers: dict[str, asyncio.Future[Json]] = {}
        self.is_blocked = False

    async def send(self, frame: Json | bytes) -> bool:
        with suppress(ConnectionClosed):
            await self.websocket.send(frame if isinstance(frame, bytes) else json.dumps(frame))
            return True
        return False

    async def write(self, kind: str, message: Message) -> bool:
        if isinstance(message["data"], bytes):
            return await self.send(message["data"])
        return await self.send({"type": kind, **message, **trace_of(message)})

    async def push(self, message: Message) -> bool:
        if self.is_blocked:
            await self.websocket.wait_closed()
        return await self.write("push", message)

    async def published(self, message: Message) -> bool:
        return await self.write("published", message)

    async def close(self, code: int, reason: str) -> None:
        await self.websocket.close(code, reason)

    async def missed(self) -> None:
        await self.send({"type": "missed"})

    async def member(self, event: MemberEvent) -> None:
        await self.send({**event})

    async def answer_call(self, call: IncomingCall) -> object:
        self.answers[call.id] = asyncio.Future()
        try:
            await self.send({"type": "call", "id": call.id, "event": call.event, "data": call.data, **call.trace})
            answer = await self.answers[call.id]
        except asyncio.CancelledError:
            start(self.send({"type": "cancel", "id": call.id}))
            raise
        finally:
            del self.answers[call.id]
        if "error" in answer:
            raise HandlerError(**answer["error"])
        return answer.get("data")

    async def obey(self, registration: Registration, command: Json) -> None:
        if command["do"] == "answer":
            if (answer := self.answers.get(command["re"])) and not answer.done():
                answer.set_result(command)
            return
        try:
            result = await carry_out(self, registration, command)
        except (SwitchboardError, ValueError, TypeError, RuntimeError) as error:
            result = {"error": str(error)}
        await self.send({"type": "done", "re": command["id"], **result})


async def carry_out(client: Client, registration: Registration, command: Json) -> Json:
    match command["do"]:
        case "join" if command.get("members"):
            return {"users": await registry.join(registration, command["topic"], members=True)}
        case "join":
            return {} if await registry.join(registration, command["topic"]) else {"joined": False}
        case "leave":
            registry.leave(registration, command["topic"])
            return {}
        case "push":
            pushed = await push(command)
            receipts = pushed.results if isinstance(pushed, Sent) else []
            return {"outcome": pushed.outcome, "replies": sum(receipt.reply is not None for receipt in receipts)}
        case "call":
            times = {name: command[f"{name}_ms"] / 1000 for name in ("wait", "timeout") if f"{name}_ms" in command}
            result = await registry.call(command["user"], command["event"], command.get("data"), **times)
            fields = {name: value for name, value in vars(result).items() if name in ("outcome", "reply", "reason")}
            return fields | ({"reason": result.error.code} if isinstance(result, CallError) else {})
        case "serve":
            return {"may": await registry.may_serve(registration)}
        case "status":
            return {"status": status(), "events": events}
        case "block":
            client.is_blocked = True
            return {}
    raise ValueError(f"unknown command {command['do']}")


def status() -> Json:
    snapshot = registry.status()
    fields = vars(snapshot) | {"error": str(snapshot.error or "")}
    return {re.sub("_(.)", lambda match: match[1].upper(), name): value for name, value in fields.items()}


async def push(command: Json) -> PushResult:
    data = base64.b64decode(command["data_b64"]) if "data_b64" in command else command.get("data")
    options: Any = {name: command[name] for name in ("event", "ack") if name in command}
    if "timeout_ms" in command:
        options["timeout"] = command["timeout_ms"] / 1000

    for kind in "user", "connection", "topic", "topics", "session":
        if kind in command:
            result: PushResult = await getattr(registry, f"push_to_{kind}")(command[kind], data, **options)
            return result
    return await registry.broadcast(data, **options)


async def welcome(client: Client, registration: Registration) -> None:
    if await registry.may_serve(registration):
        session = registry.session if registration.connection else None
        await client.send(
            {"type": "welcome", "pid": os.getpid(), "session": session, "connection": registration.connection}
        )


async def handle(websocket: ServerConnection) -> None:
    assert websocket.request
    client = Client(websocket)
    options = dict[str, Any](parse_qsl(urlsplit(websocket.request.path).query))
    if registry.draining.is_set():
        await client.close(RESTART, "draining")
        return
    try:
        if "max" in options:
            options["max"] = int(options["max"])
        registration = registry.register(options.pop("user", ""), client, **options)
    except ValueError as error:
        await client.close(4000, str(error))
        return
    clients.add(client)
    start(welcome(client, registration))
    try:
        with suppress(ConnectionClosed):
            async for text in websocket:
                start(client.obey(registration, json.loads(text)))
    finally:
        clients.discard(client)
        registry.unregister(registration)


async def send_away_when_drained() -> None:
    while True:
        await registry.draining.wait()
        await asyncio.gather(*(client.close(RESTART, "draining") for client in clients), asyncio.sleep(0.2))


async def work(listener: socket.socket) -> None:
    stopped = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopped.set)
    registry.start()
    start(send_away_when_drained())
    async with serve(handle, sock=listener, max_size=None, compression=None, ping_interval=None, close_timeout=1):
        await stopped.wait()
        await registry.close()


def run_worker() -> None:
    """With a listener for each worker, the kernel spreads the clients evenly."""
    host, _, port = os.environ["LISTEN"].rpartition(":")
    asyncio.run(work(socket.create_server((host, int(port)), reuse_port=True, backlog=1024)))


def main(count: int) -> None:
    if count == 1:
        return run_worker()
    workers: set[int] = set()
    for _ in range(count):
        if (worker := os.fork()) == 0:
            return run_worker()
        workers.add(worker)

    def stop(*_: object) -> None:
        for worker in workers:
            with suppress(ProcessLookupError):
                os.kill(worker, signal.SIGTERM)

    signal.signal(signal.SIGTERM, stop)
    while workers:
        workers.discard(os.wait()[0])
    return None


if __name__ == "__main__":
    main(int(os.environ.get("WORKERS", "1")))
