"""Short attempts beside one that is late. A slow gateway needs a long wait, but behind a balancer
only many new connections lead past one that hangs."""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, TypeVar

from ._failover import Cluster, Round

T = TypeVar("T")


def endless_turns(cluster: Cluster) -> Iterator[Round]:
    """Rounds without a pause. Each step leads to the next address."""
    while True:
        turn = Round(cluster)
        while not turn.is_over:
            yield turn
            turn.advance()


async def race(
    main: asyncio.Future[Any], pauses: Iterator[float], spare: Callable[[], Coroutine[Any, Any, T | None]]
) -> T | None:
    """Starts a `spare` attempt after each pause, until one has a result or `main` is done. Returns
    that result, and cancels the other spare attempts."""
    loop = asyncio.get_running_loop()
    running = set[asyncio.Task[T | None]]()
    due = loop.time() + next(pauses)

    try:
        while not main.done():
            if loop.time() >= due:
                running.add(asyncio.create_task(spare()))
                due = loop.time() + next(pauses)

            await asyncio.wait([main, *running], timeout=due - loop.time(), return_when=asyncio.FIRST_COMPLETED)
            for task in [task for task in running if task.done()]:
                running.remove(task)
                if (result := task.result()) is not None:
                    return result
        return None
    finally:
        for task in running:
            task.cancel()


def abandon(task: asyncio.Task[Any]) -> None:
    """Cancels a task whose result or failure is of no interest any more."""
    task.cancel()
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
