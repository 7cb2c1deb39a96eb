"""Ways to wait and to start work: in asyncio, or in threads and greenlets."""

import asyncio
import concurrent.futures
import contextvars
import inspect
import threading
import time
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, ParamSpec, TypeVar

from .._greenlets import start_thread
from .._reporting import log

P = ParamSpec("P")
T = TypeVar("T")

Work = Coroutine[Any, Any, T]


async def settled(result: Any) -> Any:
    """Result of a call of the framework or the application, which may be a coroutine."""
    return await result if inspect.isawaitable(result) else result


def run(work: Work[T]) -> T:
    """Runs a coroutine that blocks wherever it would wait."""
    try:
        work.send(None)
    except StopIteration as end:
        result: T = end.value
        return result

    work.close()
    raise RuntimeError("a function for SwitchboardManager has awaited something; use AsyncSwitchboardManager")


class AsyncMode:
    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[None]] = set()

    def expose(self, function: Callable[P, Work[Any]]) -> Callable[P, Any]:
        """Function in the form in which the server calls its own."""
        return function

    def event(self) -> asyncio.Event | threading.Event:
        return asyncio.Event()

    def spawn(self, work: Work[None]) -> None:
        # The request that happens to start the work must not lend it its context.
        task = asyncio.create_task(work, context=contextvars.Context())
        self._tasks.add(task)
        task.add_done_callback(self._finished)

    async def wait(self, future: Future[Any], seconds: float | None = None) -> None:
        if not future.done():
            await asyncio.wait([asyncio.wrap_future(future)], timeout=seconds)

    async def result(self, future: Future[T]) -> T:
        return await asyncio.wrap_future(future)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def is_task_of(self, function: str) -> bool:
        """Whether the current task runs only a call of this name, so that its caller may go on."""
        task = asyncio.current_task()
        return task is not None and getattr(task.get_coro(), "__name__", None) == function

    def _finished(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.error("Switchboard: a task of the manager has failed", exc_info=error)


class BlockingMode:
    def expose(self, function: Callable[P, Work[Any]]) -> Callable[P, Any]:
        return lambda *arguments, **options: run(function(*arguments, **options))

    def event(self) -> asyncio.Event | threading.Event:
        return threading.Event()

    def spawn(self, work: Work[None]) -> None:
        start_thread(lambda: run(work))

    async def wait(self, future: Future[Any], seconds: float | None = None) -> None:
        if not future.done():
            concurrent.futures.wait([future], seconds)

    async def result(self, future: Future[T]) -> T:
        return future.result()

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251

    def is_task_of(self, function: str) -> bool:
        return False


Mode = AsyncMode | BlockingMode


def check_patches(async_mode: str) -> None:
    """Refuses greenlets without monkey patching, where each wait would stop the whole server."""
    if async_mode == "eventlet":
        from eventlet.patcher import is_monkey_patched

        is_patched = all(map(is_monkey_patched, ("socket", "select", "thread")))
    elif async_mode.startswith("gevent"):
        from gevent.monkey import is_module_patched

        is_patched = all(map(is_module_patched, ("socket", "select", "threading")))
    else:
        return

    if not is_patched:
        raise RuntimeError(f"with {async_mode}, Switchboard needs monkey patched socket, select and thread modules")
