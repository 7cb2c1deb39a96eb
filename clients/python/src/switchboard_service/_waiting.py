"""Waits that stay correct in an event loop that was blocked."""

import asyncio
import contextlib
from typing import Any

GRACE = 0.02
"""Second wait after a time limit, in seconds. A loop that wakes from a block may run its timers
first, but it reads its sockets before a new timer."""


async def in_time(future: asyncio.Future[Any], seconds: float) -> bool:
    """Whether a future is done within a time. The future is never cancelled."""
    for limit in seconds, GRACE:
        if not future.done():
            await asyncio.wait([future], timeout=limit)
    return future.done()


async def pause(seconds: float, unless: asyncio.Event) -> None:
    """Waits for a time, or until an event is set."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await unless.wait()


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
