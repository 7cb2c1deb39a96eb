"""Threads and event loops that also work as greenlets, under gevent and eventlet.

asyncio keeps the running loop in the state of the real thread, and since Python 3.14 also the
running task. All greenlets share that state. A greenlet that sees the loop of another one can't run
a task, `asyncio.run`, or a query of Django. So each wait here puts the caller's state aside.
"""

import asyncio
import selectors
import sys
import threading
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from ._processes import this_process
from ._waiting import running_loop

_traced_hubs: weakref.WeakSet[Any] = weakref.WeakSet()


class _ThreadState(NamedTuple):
    loop: asyncio.AbstractEventLoop | None = None
    task: asyncio.Task[Any] | None = None
    generator_hooks: tuple[Any, Any] = (None, None)


def _swap(state: _ThreadState) -> _ThreadState:
    """Installs a state in the real thread, and returns the former one."""
    loop = running_loop()
    task = asyncio.current_task(loop) if loop else None
    former = _ThreadState(loop, task, sys.get_asyncgen_hooks())
    if loop and task:
        asyncio._leave_task(loop, task)

    asyncio._set_running_loop(state.loop)
    sys.set_asyncgen_hooks(*state.generator_hooks)
    if state.loop and state.task:
        asyncio._enter_task(state.loop, state.task)
    return former


def _hide(loop: asyncio.AbstractEventLoop) -> _ThreadState:
    return _swap(loop.displaced if isinstance(loop, HiddenLoop) else _ThreadState())


def _restore(own: _ThreadState) -> None:
    displaced = _swap(own)
    if isinstance(own.loop, HiddenLoop):
        own.loop.displaced = displaced


@contextmanager
def loop_hidden() -> Iterator[None]:
    """Block in which the caller may wait, and other greenlets may run."""
    loop = running_loop()
    own = _hide(loop) if loop else None
    try:
        yield
    finally:
        if own:
            _restore(own)


def _hide_at_switches(greenlet: Any) -> None:
    """Also hides a `HiddenLoop` where foreign code waits in it, as httpcore and log handlers do."""
    hub = greenlet.getcurrent().parent
    if hub in _traced_hubs:
        return

    suspended: dict[object, _ThreadState] = {}

    def trace(event: str, greenlets: tuple[object, object]) -> None:
        origin, target = greenlets
        if isinstance(loop := asyncio._get_running_loop(), HiddenLoop):
            suspended[origin] = _hide(loop)
        if target in suspended:
            _restore(suspended.pop(target))
        if former:
            former(event, greenlets)

    former = greenlet.settrace(trace)
    _traced_hubs.add(hub)


def start_thread(main: Callable[[], object]) -> threading.Thread:
    """Starts a daemon."""
    thread = threading.Thread(target=main, name="switchboard", daemon=True)
    with loop_hidden():
        thread.start()
    return thread


class HiddenLoop(asyncio.SelectorEventLoop):
    """Event loop that other greenlets do not see."""

    def __init__(self) -> None:
        self._hiding = _Selector()
        super().__init__(self._hiding)
        self.displaced = _ThreadState()
        """State of the other greenlets, while this loop works."""

    def run_and_close(self, until: asyncio.Future[None]) -> None:
        greenlet = sys.modules.get("greenlet")
        if greenlet and greenlet.getcurrent().parent is not None:
            self._hiding.is_in_greenlet = True
            _hide_at_switches(greenlet)

        self.displaced = _swap(_ThreadState())
        try:
            with asyncio.Runner(loop_factory=lambda: self):
                # `Runner.run` would take a greenlet for the main thread, and catch its signals.
                self.run_until_complete(until)
        finally:
            _swap(self.displaced)


class _Selector(selectors.BaseSelector):
    def __init__(self) -> None:
        self.is_in_greenlet = False
        self._inner = selectors.DefaultSelector()
        self._process = this_process()

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if not self.is_in_greenlet:
            return self._inner.select(timeout)

        # This does not rest on the trace function, which a profiler can replace.
        with loop_hidden():
            try:
                return self._inner.select(timeout)
            finally:
                if self._process != this_process():
                    # A greenlet outlives a fork, and would send the messages of the parent again.
                    threading.Event().wait()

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
