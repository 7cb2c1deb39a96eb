"""Started registry: its session and link, which belong to one process and one event loop."""

import asyncio
import contextlib
import contextvars
import os
import socket
import time
import uuid
from collections.abc import Coroutine
from dataclasses import dataclass, replace
from typing import Any, TypeVar

from ._deliveries import Deliveries, MessageHandler
from ._description import description_header
from ._encoding import Json
from ._processes import this_process
from ._reporting import log
from ._session import Session
from ._status import ClusterHandlers, Status
from ._stream_link import StreamLink
from ._transport import AsyncTransport
from ._waiting import running_loop

TICK = 0.25
"""Interval at which the event loop is checked for blocks, in seconds."""

HOST_LENGTH_MAX = 48
"""Characters of the host's name in the default name of a process."""

T = TypeVar("T")


@dataclass(frozen=True)
class Settings:
    transport: AsyncTransport
    application: str
    opening: Json
    """Fields of the request that opens a session, without the nonce."""
    calls_max: int
    on_message: MessageHandler | None
    handlers: ClusterHandlers


class Runtime:
    def __init__(self, settings: Settings, draining: asyncio.Event) -> None:
        self.process = this_process()
        self.session = Session(draining, settings.calls_max, settings.transport.cluster.encoder, settings.handlers)
        self.deliveries = Deliveries(self.session, settings.on_message)

        identity = {"gateway": _default_name(), "nonce": uuid.uuid4().hex, **settings.opening}
        headers = description_header(settings.application)
        self.link = StreamLink(self.session, self.deliveries, settings.transport, identity, headers)

        self._transport = settings.transport
        self._lease = identity["lease_ms"] / 1000
        # The request that happens to come first must not lend its trace to all deliveries.
        self._task = asyncio.create_task(self._run(), context=contextvars.Context())

    @property
    def has_ended(self) -> bool:
        return self._task.done() or self.session.loop.is_closed()

    @property
    def is_stranded(self) -> bool:
        """Whether the caller runs in a loop that has taken the place of an idle one."""
        loop = self.session.loop
        return not loop.is_running() and not self.session.sockets and running_loop() is not None

    def status(self) -> Status:
        link = self.link
        return replace(
            self.session.status(),
            carrier=link.carrier,
            queued_pushes=link.pushes.count,
            queued_push_bytes=link.pushes.size,
            reconnects=link.reconnects,
        )

    async def in_loop(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs a coroutine in the loop of the session, from any loop."""
        if asyncio.get_running_loop() is self.session.loop:
            return await work
        return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, self.session.loop))

    async def close(self) -> None:
        self.session.close()
        await asyncio.shield(self._task)

    def close_when_unused(self) -> None:
        """Ends the session after its last socket. The garbage collector may call this anywhere."""
        if not self.has_ended and self.process == this_process():
            with contextlib.suppress(RuntimeError):
                self.session.loop.call_soon_threadsafe(self.session.close_when_unused)

    def drop(self) -> None:
        """Gives up the session while its loop does not run."""
        self.session.health.close()
        self.link.drop()
        if not self.session.loop.is_closed():
            self.session.loop.call_soon_threadsafe(self._task.cancel)

    async def _run(self) -> None:
        watch = asyncio.create_task(self._report_blocks())
        try:
            await self.link.run()
            await self.link.losses.close()
            await self._transport.close()
        except asyncio.CancelledError:
            # The end of the loop waits for this task, so the last notices can still leave.
            self.session.fence()
            await self.link.losses.close()
            raise
        except Exception:
            log.exception("Switchboard: the registry has stopped")
            self.session.close()
        finally:
            watch.cancel()
            self.session.health.close()
            self.session.fence()

    async def _report_blocks(self) -> None:
        while True:
            before = time.monotonic()
            await asyncio.sleep(TICK)
            # A renewal is due after a fifth of the lease.
            if (blocked := time.monotonic() - before) >= 0.8 * self._lease:
                text = f"the event loop was blocked, or the process frozen, for {blocked:.1f} s"
                self.session.reporter.report(
                    "blocked", f"{text}; its users go offline after the lease of {self._lease:g} s"
                )


def _default_name() -> str:
    return f"{socket.gethostname()[:HOST_LENGTH_MAX]}-{os.getpid()}-{uuid.uuid4().hex[:8]}"
