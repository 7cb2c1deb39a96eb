"""Processes of `channels_signals`. Each prints a line when the jobs 1 to 5 wait in it."""

import asyncio
import os
import signal
import sys
import time
from typing import Any

import uvicorn
from asgiref.sync import async_to_sync
from channels.worker import Worker

from switchboard_service import _session
from switchboard_service._relay import thread
from switchboard_service.channels import SwitchboardChannelLayer, _dispatch, _exchange, _layer

KIND, BASE, NAME = sys.argv[1:]

vars(_layer).update(BASE=BASE)
# On a busy machine, an ending layer would give up its jobs.
vars(_dispatch).update(OUTAGE=600)
vars(_exchange).update(HAND_OVER=600)
vars(_session).update(OUTAGE=600)
vars(thread).update(CLOSE_WAIT=600)

layer = SwitchboardChannelLayer(os.environ["SWITCHBOARD_APIS"], lease=60, reattach=60, expiry=600, deadline=600)


async def send_jobs() -> None:
    for number in range(1, 6):
        await layer.send(NAME, {"type": "job", "n": number})


async def slow_consumer(scope: Any, receive: Any, send: Any) -> None:
    await receive()
    await send_jobs()
    # The worker moves the jobs into its own queue.
    await asyncio.sleep(0)
    print("waiting", flush=True)
    await asyncio.sleep(600)


async def site(scope: Any, receive: Any, send: Any) -> None:
    await receive()
    await send_jobs()
    await send({"type": "lifespan.startup.complete"})
    await receive()
    await send({"type": "lifespan.shutdown.complete"})


class Server(uvicorn.Server):
    async def main_loop(self) -> None:
        print("waiting", flush=True)
        await super().main_loop()


def terminate_new_child() -> None:
    child = os.fork()
    if child == 0:
        time.sleep(120)
        os._exit(0)

    os.kill(child, signal.SIGTERM)
    assert os.waitpid(child, 0)[1] == signal.SIGTERM


def deserialize_amid_signal(payload: bytes) -> dict[str, Any]:
    """The last job has left the layer, and is not yet in the queue of the worker."""
    job = SwitchboardChannelLayer.deserialize(layer, payload)
    if job["n"] == 5:
        print("waiting", flush=True)
        signal.raise_signal(signal.SIGTERM)
    return job


def worker() -> None:
    asyncio.run(layer.send(NAME, {"type": "job", "n": 0}))
    asyncio.set_event_loop(asyncio.new_event_loop())
    Worker(slow_consumer, [NAME], layer).run()


def command(children: int = 0) -> None:
    async_to_sync(send_jobs)()
    for _ in range(children):
        terminate_new_child()

    print("waiting", flush=True)
    for _ in range(6000):
        time.sleep(0.1)


# A shell starts its background jobs without this handler.
signal.signal(signal.SIGINT, signal.default_int_handler)

match KIND:
    case "worker":
        worker()
    case "receiving":
        layer.__dict__.update(deserialize=deserialize_amid_signal)
        worker()
    case "uvicorn":
        Server(uvicorn.Config(site, host="127.0.0.1", port=0, log_level="warning")).run()
    case "command":
        command(children=5)
    case "handler":
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
        command()
