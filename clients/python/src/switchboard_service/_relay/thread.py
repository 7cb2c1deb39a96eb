"""Event loop in a thread, for blocking callers and for callers whose loops end soon.

The adapters of a process share the thread. A dropped adapter is often part of a reference cycle,
and hundreds of those can wait for the garbage collector.

Under gevent and eventlet the thread is a greenlet. It is created at the first use, because a worker
of gunicorn patches the standard library after the import of the application. No finalizer takes a
lock, because the garbage collector can interrupt the holder.
"""

import asyncio
import concurrent.futures
import contextlib
import contextvars
import weakref
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from functools import partial
from typing import Any, Generic, Protocol, TypeVar

from .._greenlets import HiddenLoop, loop_hidden, start_thread
from .._processes import Process, this_process
from .._reporting import log
from .._waiting import running_loop
from .exits import call_at_exit

START_WAIT = 60.0
"""Longest wait for the loop to make an object, in seconds."""

CLOSE_WAIT = 30.0
"""Longest wait for the close of an object, in seconds."""


class _Closable(Protocol):
    async def close(self) -> None: ...


T = TypeVar("T", bound=_Closable)
R = TypeVar("R")

_hosts: weakref.WeakValueDictionary[Process, "_Host"] = weakref.WeakValueDictionary()

_tenants: set["_Tenant[Any]"] = set()
"""Objects that are not closed. Those of a parent process stay, so that nothing finalizes them."""


class LoopThread(Generic[T]):
    """Owner of an object that lives in the loop. Each process gets its own at the first use.

    The object is closed when this owner is dropped, so it must not refer to the owner. Its `close`
    ends its tasks, because the loop may go on."""

    def __init__(self, make: Callable[[], T], *, may_block: bool = False) -> None:
        """An object that `may_block` gets its own thread, because it could wait for another one."""
        self._make = make
        self._may_block = may_block
        self._tenants: dict[Process, _Tenant[T]] = {}

    def __del__(self) -> None:
        for tenant in self._tenants.values():
            tenant.close_soon()

    @property
    def current(self) -> T | None:
        tenant = self._tenants.get(this_process())
        return tenant.value if tenant and tenant.is_open else None

    def get(self) -> T:
        """Raises the error of a start that fails. The next use tries again."""
        return self._tenant().get(self._make)

    def submit(self, work: Coroutine[Any, Any, R]) -> Future[R]:
        tenant = self._tenant()
        tenant.get(self._make)
        return tenant.submit(work)

    def close(self) -> None:
        """Closes the object. The thread ends with its last one. A later use starts anew."""
        if tenant := self._tenants.pop(this_process(), None):
            tenant.close_soon()
            tenant.await_close()

    def _tenant(self) -> "_Tenant[T]":
        process = this_process()
        if tenant := self._tenants.get(process):
            if tenant.is_open:
                return tenant
            self._tenants.pop(process, None)

        call_at_exit(close_all, process)
        host = _private_host() if self._may_block else _shared_host()
        return self._tenants.setdefault(process, _Tenant(host))


class _Host:
    """Claim on the thread, which ends when the last tenant has dropped this object."""

    def __init__(self, loop: HiddenLoop) -> None:
        self.loop = loop
        self.ended: Future[None] = Future()
        self._stop = loop.create_future()
        self._process = this_process()

    def __del__(self) -> None:
        _call_soon(self.loop, self._process, partial(self._stop.set_result, None))

    def start(self) -> None:
        try:
            start_thread(partial(_run, self.loop, self._stop, self.ended))
        except RuntimeError as error:
            self.loop.close()
            self.ended.set_exception(error)
            raise


class _Tenant(Generic[T]):
    """One object in the loop, from its start to its close."""

    def __init__(self, host: _Host) -> None:
        self.value: T | None = None
        self.process = this_process()
        self._host: _Host | None = host
        self._weak_host = weakref.ref(host)
        self._loop = host.loop
        self._loop_ended = host.ended
        self._work: set[Future[Any]] = set()
        self._closing: asyncio.Task[None] | None = None
        self._closed: Future[None] = Future()

    @property
    def is_open(self) -> bool:
        return not self._closing and not self._loop.is_closed()

    def get(self, make: Callable[[], T]) -> T:
        if self.value is not None:
            return self.value

        # The request that happens to come first must not lend its context to the object.
        start = self._open if running_loop() is self._loop else self._open_from_outside
        return contextvars.Context().run(start, make)

    def submit(self, work: Coroutine[Any, Any, R]) -> Future[R]:
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        self._work.add(future)
        future.add_done_callback(self._work.discard)
        return future

    def close_soon(self) -> None:
        _call_soon(self._loop, self.process, self._begin_close)

    def await_close(self) -> None:
        if running_loop() is self._loop:
            return

        self._await(self._closed, CLOSE_WAIT)
        if self._closed.done() and self._weak_host() is None:
            self._await(self._loop_ended, CLOSE_WAIT)

    def _await(self, future: Future[Any], seconds: float) -> None:
        with loop_hidden():
            concurrent.futures.wait([future, self._loop_ended], seconds, concurrent.futures.FIRST_COMPLETED)

    def _open_from_outside(self, make: Callable[[], T]) -> T:
        async def in_task() -> T:
            return self._open(make)

        started = self.submit(in_task())
        self._await(started, START_WAIT)
        if started.cancel():
            cause = self._loop_ended.exception() if self._loop_ended.done() else None
            raise RuntimeError("the event loop in the thread of Switchboard does not run") from cause
        return started.result()

    def _open(self, make: Callable[[], T]) -> T:
        if self.value is None:
            if self._closing:
                raise RuntimeError("the adapter was closed during its start")
            self.value = make()
            _tenants.add(self)
        return self.value

    def _begin_close(self) -> None:
        self._closing = self._closing or asyncio.create_task(self._close())

    async def _close(self) -> None:
        try:
            if self.value is not None:
                await self.value.close()
        except Exception:
            log.exception("Switchboard: an adapter has failed to close")
        finally:
            for future in self._work.copy():
                future.cancel()

            _tenants.discard(self)
            self._host = None
            self._closed.set_result(None)


def _private_host() -> _Host:
    host = _Host(HiddenLoop())
    host.start()
    return host


def _shared_host() -> _Host:
    process = this_process()
    host = _hosts.get(process)
    if host and not (host.loop.is_closed() or host.ended.done()):
        return host

    # Other threads can get here while the loop opens its files.
    created = _Host(HiddenLoop())
    if (rival := _hosts.get(process)) and rival is not host:
        created.loop.close()
        return rival

    _hosts[process] = created
    created.start()
    return created


def _run(loop: HiddenLoop, stop: asyncio.Future[None], ended: Future[None]) -> None:
    try:
        loop.run_and_close(until=stop)
    except BaseException as error:
        ended.set_exception(error)
        raise
    ended.set_result(None)


def _call_soon(loop: HiddenLoop, owner: Process, callback: Callable[[], object]) -> None:
    if not loop.is_closed() and owner == this_process():
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(callback, context=contextvars.Context())


def close_all() -> None:
    awaited: set[_Tenant[Any]] = set()

    # The last `on_error` of one adapter can start another one.
    for _ in range(2):
        own = [tenant for tenant in _tenants.copy() if tenant.process == this_process() and tenant not in awaited]
        awaited.update(own)
        for tenant in own:
            tenant.close_soon()
        for tenant in own:
            tenant.await_close()
