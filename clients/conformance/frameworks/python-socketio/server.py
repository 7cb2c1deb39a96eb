"""Server of python-socketio that carries out the commands of its clients.

MODES names the kind of the servers a, b and c: `asyncio` with uvicorn, and `threading` or `gevent`
with Flask-SocketIO.
"""
# ruff: noqa: E402

import os

MODE = os.environ["MODES"].split(",")["abc".index(os.environ["SERVER_NAME"])]
# Unlike the patched function, this one stops all greenlets.
from time import sleep as block

if MODE == "gevent":
    from gevent import monkey

    monkey.patch_all()

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path
from typing import Any

import socketio
from managers import manager_of

from switchboard_service import SwitchboardError
from switchboard_service._socketio import peers
from switchboard_service._socketio.modes import AsyncMode, BlockingMode, settled

IS_ASYNC = MODE == "asyncio"
NAMESPACES = ["/", "/chat", "/control"]
OPTIONS = {"namespaces": NAMESPACES, "ping_interval": 3600, "ping_timeout": 3600, "max_http_buffer_size": 1 << 24}
HOST, _, PORT = os.environ["LISTEN"].rpartition(":")

# On a busy machine, packets would overtake their joins.
if os.environ["TIMEOUTS"] == "patient":
    vars(peers).update(JOIN_WAIT=3600)

mode = AsyncMode() if IS_ASYNC else BlockingMode()
sio: Any
writer = manager_of(IS_ASYNC, write_only=True)
manager = manager_of(
    IS_ASYNC,
    user=(lambda socket: socket.session.get("user")) if os.environ.get("USERS") else None,
    on_missed=lambda socket: sio.emit("missed", to=socket.sid, namespace=socket.namespace, ignore_queue=True),
)

if IS_ASYNC:
    sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager, **OPTIONS)
else:
    from flask import Flask
    from flask_socketio import SocketIO

    app = Flask(__name__)
    extension = SocketIO(app, async_mode=MODE, client_manager=manager, **OPTIONS)
    sio = extension.server

tasks: set[asyncio.Task[None]] = set()


def on(event: str) -> Callable[[Any], None]:
    """Registers a coroutine function, whose first argument is the namespace, in either mode."""
    return lambda handler: sio.on(event, namespace="*", handler=mode.expose(handler))


@on("connect")
async def connect(namespace: str, sid: str, _: object, auth: Any = None) -> None:
    auth = auth or {}
    await settled(sio.save_session(sid, {"user": auth.get("user")}, namespace))
    for room in auth.get("rooms", []):
        await enter_unawaited(sid, room, namespace)
    if auth.get("isUnwanted"):
        raise socketio.exceptions.ConnectionRefusedError("unwanted", {"why": 7})


@on("disconnect")
async def disconnect(namespace: str, sid: str, reason: str) -> None:
    rooms = [room for room in sio.rooms(sid, namespace) if room != sid]
    await settled(sio.emit("left", (reason, rooms), namespace="/control", ignore_queue=True))


@on("do")
async def do(namespace: str, sid: str, commands: list[dict[str, Any]]) -> list[Any]:
    """Carries out commands, and returns their results."""
    results = []
    for command in commands:
        try:
            results.append(await carry_out(**command))
        except (ValueError, SwitchboardError, socketio.exceptions.TimeoutError) as error:
            results.append(f"{type(error).__name__}: {error}")
    return results


@on("block")
async def block_loop(namespace: str, sid: str, name: str) -> None:
    path = Path(name)
    path.touch()  # noqa: ASYNC240
    while path.exists():  # noqa: ASYNC240
        block(0.02)  # noqa: ASYNC251


async def carry_out(method: str, by: str = "server", **arguments: Any) -> Any:
    """Calls a method of the server or of the write-only manager. JSON has no tuples, so `values`
    stands for several arguments of an event."""
    if "values" in arguments:
        arguments["data"] = tuple(arguments.pop("values"))
    if "hex" in arguments:
        arguments["data"] = bytes.fromhex(arguments.pop("hex"))
    if method == "enter_unawaited":
        return await enter_unawaited(**arguments)
    if method == "members":
        return [[one.sid, one.user] for one in await settled(manager.members(**arguments))]
    if method == "local_members":
        return [[sid] for sid, _ in manager.get_participants(arguments["namespace"], arguments["room"])]
    if method == "burst":
        for number in range(arguments.pop("count")):
            await carry_out("emit", by, data=number, **arguments)
        return None
    if by == "writer":
        arguments = {"namespace": "/", **({"data": None} if method == "emit" else {}), **arguments}
    result = await settled(getattr(writer if by == "writer" else sio, method)(**arguments))
    return list(result) if isinstance(result, tuple) else result


async def enter_unawaited(sid: str, room: object, namespace: str = "/") -> None:
    if IS_ASYNC:
        tasks.add(task := asyncio.create_task(sio.enter_room(sid, room, namespace)))
        task.add_done_callback(tasks.discard)
    else:
        manager.basic_enter_room(sid, namespace, room)


if IS_ASYNC:
    import uvicorn

    uvicorn.run(socketio.ASGIApp(sio), host=HOST, port=int(PORT), log_level="warning", ws_ping_interval=None)
else:
    logging.getLogger("werkzeug").setLevel(logging.ERROR)
    extension.run(app, HOST, int(PORT), **({"allow_unsafe_werkzeug": True} if MODE == "threading" else {}))
