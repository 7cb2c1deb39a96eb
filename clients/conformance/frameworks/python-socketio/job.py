"""Job that emits to a room and ends without any cleanup, as in a worker of Celery or RQ."""

import asyncio
import os

from flask_socketio import SocketIO
from managers import manager_of

room = os.environ["ROOM"]
extension = SocketIO(message_queue=None, async_mode="threading", client_manager=manager_of(False, write_only=True))
extension.emit("flask", {"bytes": b"\x00\xff"}, to=room)
manager_of(False, write_only=True).emit("blocking", (1, 2), room=room)
asyncio.run(manager_of(True, write_only=True).emit("asyncio", None, room=room))
# This manager has no client, so it has never listened.
manager_of(False).emit("idle", "server", room=room)
os._exit(0)
