"""Last work of a process that SIGTERM ends, which runs no handler of `atexit`."""

import contextlib
import os
import signal
import threading
import traceback
from collections.abc import Callable
from types import FrameType

from asgiref.sync import AsyncToSync

from .._processes import Process, this_process
from .._relay import outbox
from .._relay.web_server import WebServer
from .._reporting import log
from . import _inboxes

BUSY_MODULES = frozenset((_inboxes.__name__, outbox.__name__, "logging", "concurrent.futures._base", "channels.worker"))
"""Modules that may hold a lock or a job that the last work needs. A signal in one is repeated."""

REPEAT = 0.005
"""Pause before such a repetition, in seconds."""

REPEATS_MAX = 200


class Termination:
    def __init__(self, last_work: Callable[[], None]) -> None:
        self._last_work = last_work
        self._watched: Process | None = None
        self._repeats = 0
        self._forking = threading.local()
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._uninstall)
            os.register_at_fork(before=self._block, after_in_parent=self._unblock, after_in_child=self._unblock)

    def watch(self) -> None:
        """Prepares for the signal, unless the application or an unknown server handles it."""
        if self._watched == this_process():
            return

        if signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
            self._watched = this_process()
            WebServer().call_before_termination(self._last_work)
        elif threading.current_thread() is threading.main_thread():
            self._install()
        else:
            # Only the main thread can set a handler, and it may be the caller of `async_to_sync`.
            with contextlib.suppress(AttributeError, RuntimeError):
                AsyncToSync.executors.current.submit(self._install)

    @property
    def _is_installed(self) -> bool:
        return signal.getsignal(signal.SIGTERM) == self._handle

    def _install(self) -> None:
        with contextlib.suppress(ValueError):  # This is not the main thread.
            if _has_default_action():
                signal.signal(signal.SIGTERM, self._handle)
            self._watched = this_process()

    def _uninstall(self) -> None:
        if self._is_installed:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)

    def _block(self) -> None:
        """Python forgets a signal that a handler has caught in the first moments of a child."""
        if self._is_installed:
            self._forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def _unblock(self) -> None:
        if (mask := vars(self._forking).pop("mask", None)) is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def _handle(self, number: int, frame: FrameType | None) -> None:
        # A later handler may call its predecessor, and expects to go on.
        if not self._is_installed:
            return

        if _is_busy(frame) and self._repeats < REPEATS_MAX:
            self._repeats += 1
            threading.Timer(REPEAT, os.kill, (os.getpid(), number)).start()
            return

        # The main thread stays here, so it begins no further job. A second signal ends the wait.
        self._uninstall()
        try:
            self._last_work()
        except Exception:
            log.exception("Switchboard: the layer has failed to close at SIGTERM; its waiting jobs may be lost")
        finally:
            signal.raise_signal(number)
            # The first process of a container outlives the default action.
            os._exit(128 + number)


def _has_default_action() -> bool:
    """Asks the system, because `signal` misses the handler of a server in C, such as uWSGI."""
    try:
        import ctypes

        handler_of = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
    except (ImportError, AttributeError):
        return signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
    return handler_of(signal.SIGTERM) is None


def _is_busy(frame: FrameType | None) -> bool:
    return any(caller.f_globals.get("__name__") in BUSY_MODULES for caller, _ in traceback.walk_stack(frame))
