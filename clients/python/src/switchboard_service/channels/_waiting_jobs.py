"""Jobs that wait in a process at its end: in the layer, or in the queues of `runworker`."""

import inspect
import traceback
import weakref
from collections.abc import Callable
from typing import Any

from channels.worker import Worker

from .._processes import Process, this_process
from .._relay import LoopThread
from .._relay.exits import call_at_exit
from .._relay.thread import close_all
from ._exchange import Exchange
from ._signals import Termination

_guarded: list["weakref.ref[WaitingJobs]"] = []


class WaitingJobs:
    """Those of one layer, whose close passes them on."""

    def __init__(self, thread: LoopThread[Exchange], serialize: Callable[[dict[str, Any]], bytes]) -> None:
        self._thread = thread
        self._serialize = weakref.WeakMethod(serialize)
        self._workers: dict[tuple[Process, str], Any] = {}
        """Worker of each channel. It takes all jobs at once, and queues them for its consumer."""
        _guarded.append(weakref.ref(self, _guarded.remove))

    def guard(self) -> None:
        """Notes that jobs may wait here from now on."""
        _termination.watch()

    def note_reader(self, channel: str) -> None:
        """Channels does not tell a layer of its worker. Only the stack of `receive` leads there."""
        for frame, _ in traceback.walk_stack(inspect.currentframe()):
            if frame.f_code is Worker.listener.__code__:
                self._workers[this_process(), channel] = frame.f_locals["self"]
                call_at_exit(_pass_on_all, this_process())

    def take_back(self) -> None:
        exchange = self._thread.current
        serialize = self._serialize()
        if not (exchange and serialize):
            return

        exchange.inboxes.withholds_jobs = True
        for (process, channel), worker in self._workers.items():
            if process == this_process() and (instance := worker.application_instances.get(channel)):
                queue = instance["input_queue"]
                exchange.put_back(channel, [serialize(queue.get_nowait()) for _ in range(queue.qsize())])


def _pass_on_all() -> None:
    try:
        for reference in _guarded.copy():
            if jobs := reference():
                jobs.take_back()
    finally:
        close_all()


_termination = Termination(_pass_on_all)
