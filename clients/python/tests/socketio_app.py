"""Application of Flask-SocketIO for `socketio_deployed`. As a script, it runs under eventlet."""

import os
import sys

if __name__ == "__main__":
    import eventlet

    eventlet.monkey_patch()

import asyncio
from typing import Any

from flask import Flask, request, session
from flask_socketio import SocketIO, join_room

from switchboard_service.socketio import SwitchboardManager


def user(_: object) -> str:
    return f"{session['prefix']}{request.headers['X-User']}"


manager = SwitchboardManager(os.environ["APIS"], channel=os.environ["CHANNEL"], lease=60, targeted=["t:*"], user=user)
app = Flask(__name__)
app.secret_key = os.urandom(16)
extension = SocketIO(app, async_mode=os.environ["MODE"], client_manager=manager, ping_interval=3600)


def connect(auth: Any) -> None:
    session["prefix"] = auth["prefix"]
    join_room(auth["room"])


def fork(room: str) -> int:
    """Emits from the parent, and from a child that has inherited the waiting message."""
    # The greenlets of Engine.IO would write a local message in both processes.
    extension.emit("forked", "parent", to=room, include_self=False)
    if not (child := os.fork()):
        # Local clients belong to the parent.
        manager.rooms.clear()
        extension.emit("forked", "child", to=room)
        os._exit(0)
    return os.waitpid(child, 0)[1]


def has_loop() -> bool:
    try:
        return bool(asyncio.get_running_loop())
    except RuntimeError:
        return False


extension.on_event("connect", connect)
extension.on_event("fork", fork)
extension.on_event("process", lambda: [os.getpid(), has_loop()])
extension.on_event("call", lambda sid: extension.call("ask", to=sid, timeout=60))
extension.on_event("members", lambda room: sorted(str(one.user) for one in manager.members(room, timeout=60)))

if __name__ == "__main__":
    import socket

    import eventlet.wsgi

    eventlet.wsgi.server(socket.socket(fileno=int(sys.argv[1])), app, log_output=False)
