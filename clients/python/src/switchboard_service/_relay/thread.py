"""Event loop in a thread of its own, for blocking callers and for callers whose loops end soon.

Under gevent and eventlet the thread is a greenlet. All locks and threads are created at the first
use, because a worker of gunicorn patches the standard library after the import of the application.
"""

import asyncio
import atexit
import contextlib
import selectors
import socket
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, Generic, Protocol, TypeVar

from .._pools import Process, abandon, this_process
from .._waiting import running_loop

CLOSE_WAIT = 30.0
"""Longest wait for the end of the thread, in seconds."""


class _Closable(Protocol):
    async def close(self) -> None: ...


T = TypeVar("T", bound=_Closable)
R = TypeVar("R")


def start_thread(main: Callable[[], object]) -> threading.Thread:
    """Starts a daemon. Other greenlets run meanwhile, and must not see the loop of the caller."""
    thread = threading.Thread(target=main, name="switchboard", daemon=True)
    loop = running_loop()

    asyncio._set_running_loop(None)
    try:
        thread.start()
    finally:
        asyncio._set_running_loop(loop)
    return thread


class LoopThread(Generic[T]):
    """Object that lives in the loop. Each process gets its own at the first use."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._run: _Run[T] | None = None
        self._locks: dict[Process, threading.Lock] = {}
        """Lock of the start in each process, because a fork can copy a taken one."""

    @property
    def current(self) -> T | None:
        run = self._own()
        return run.value if run else None

    def get(self) -> T:
        return self._start().value

    def submit(self, work: Coroutine[Any, Any, R]) -> Future[R]:
        return asyncio.run_coroutine_threadsafe(work, self._start().loop)

    def close(self) -> None:
        """Closes the object, and ends the thread. A later use starts anew."""
        if run := self._own():
            self._run = None
            atexit.unregister(self.close)
            run.stop()

    def _own(self) -> "_Run[T] | None":
        run = self._run
        return run if run and run.process == this_process() else None

    def _start(self) -> "_Run[T]":
        if run := self._own():
            return run

        with self._locks.setdefault(this_process(), threading.Lock()):
            if not (run := self._own()):
                if self._run:
                    abandon(self._run)
                self._run = run = _Run(self._make)
                atexit.register(self.close)
            return run


class _Run(Generic[T]):
    def __init__(self, make: Callable[[], T]) -> None:
        self.process = this_process()
        started: Future[T] = Future()
        self._thread = start_thread(lambda: self._main(make, started))
        self.value = started.result()

    def stop(self) -> None:
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self._stopping.set)
        if running_loop() is not self.loop:
            self._thread.join(CLOSE_WAIT)

    def _main(self, make: Callable[[], T], started: Future[T]) -> None:
        try:
            selector = _Selector()
            with asyncio.Runner(loop_factory=lambda: _Loop(selector)) as runner:
                self.loop = runner.get_loop()
                # `Runner.run` would take a greenlet for the main thread, and catch its signals.
                self.loop.run_until_complete(self._serve(make, started))
            selector.step_aside()
        except Exception as error:
            if started.done():
                raise
            started.set_exception(error)

    async def _serve(self, make: Callable[[], T], started: Future[T]) -> None:
        self._stopping = asyncio.Event()
        value = make()
        started.set_result(value)

        await self._stopping.wait()
        await value.close()


class _Loop(asyncio.SelectorEventLoop):
    async def getaddrinfo(self, host: Any, port: Any, **options: int) -> Any:
        """Resolves a name without an executor, which takes no work while the process exits."""
        addresses: Future[Any] = Future()

        def resolve() -> None:
            if addresses.set_running_or_notify_cancel():
                try:
                    addresses.set_result(socket.getaddrinfo(host, port, **options))
                except Exception as error:
                    addresses.set_exception(error)

        start_thread(resolve)
        return await asyncio.wrap_future(addresses)


class _Selector(selectors.BaseSelector):
    """Selector that hides its loop while it waits.

    Greenlets share the running loop of their thread. Other greenlets run only during `select`, and
    must not see this loop: `asyncio.run` and the database of Django would refuse to work.
    """

    def __init__(self) -> None:
        self._inner = selectors.DefaultSelector()
        self._process = this_process()
        self._other_loop = running_loop()
        asyncio._set_running_loop(None)

    def step_aside(self) -> None:
        asyncio._set_running_loop(self._other_loop)

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        loop = running_loop()
        self.step_aside()
        try:
            return self._inner.select(timeout)
        finally:
            if self._process != this_process():
                # A greenlet outlives a fork, and would send the messages of the parent again.
                threading.Event().wait()
            self._other_loop = running_loop()
            asyncio._set_running_loop(loop)

    def register(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return self._inner.register(fileobj, events, data)

    def unregister(self, fileobj: Any) -> selectors.SelectorKey:
        return self._inner.unregister(fileobj)

    def modify(self, fileobj: Any, events: int, data: Any = None) -> selectors.SelectorKey:
        return self._inner.modify(fileobj, events, data)

    def get_map(self) -> Any:
        return self._inner.get_map()

    def close(self) -> None:
        self._inner.close()
