"""Process with a layer whose `on_error` makes a blocking call of a manager. Prints its result."""

import asyncio
import queue
import sys
import uuid

import socketio

from switchboard_service.channels import SwitchboardChannelLayer
from switchboard_service.socketio import SwitchboardManager

manager = SwitchboardManager(sys.argv[1], channel=uuid.uuid4().hex, lease=60, reattach=60)
server = socketio.Server(async_mode="threading", client_manager=manager)
results = queue.Queue[object]()


def on_error(_: object) -> None:
    manager.ready()
    results.put("ready")


async def overflow() -> None:
    group = uuid.uuid4().hex
    await layer.group_add(group, await layer.new_channel())
    for _ in range(2):
        await layer.group_send(group, {})


layer = SwitchboardChannelLayer(sys.argv[1], lease=60, reattach=60, expiry=600, capacity=1, on_error=on_error)
asyncio.run(overflow())
print("the manager is", results.get())
