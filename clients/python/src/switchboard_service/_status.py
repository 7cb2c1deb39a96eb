"""State of a registry for a health check, and the events of a lost and a regained cluster."""

import asyncio
import inspect
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ._clients import Background
from ._errors import SwitchboardError
from ._reporting import log

State = Literal["connecting", "connected", "disconnected", "closed"]


@dataclass(frozen=True)
class Status:
    """Snapshot of a registry in this process."""

    state: State
    """`connecting` lasts until the first session, and `disconnected` while the cluster is lost."""
    healthy: bool = False
    """Whether the registry is connected, and its lease holds."""
    session: str | None = None
    carrier: str | None = None
    """Name of the gateway at the other end of the session stream."""
    error: SwitchboardError | None = None
    """Latest cause, while the registry is not connected."""
    registrations: int = 0
    pending_changes: int = 0
    """Registrations, joins and leaves without an answer."""
    queued_pushes: int = 0
    """Outgoing pushes on the stream that have no result."""
    queued_push_bytes: int = 0
    queued_writes: int = 0
    """Deliveries that wait for sockets."""
    reconnects: int = 0
    """Total of the session streams after the first one."""
    dropped_writes: int = 0
    """Total of the deliveries that found a socket too slow, or without a lease."""


@dataclass(frozen=True)
class AdapterStatus(Status):
    """Snapshot of a channel layer or a client manager in this process."""

    queued_messages: int = 0
    """Messages in the outbox."""
    queued_message_bytes: int = 0
    lost_messages: int = 0
    """Total of the messages that may be lost."""


class ClusterHandlers(NamedTuple):
    lost: Callable[[SwitchboardError], object] | None
    regained: Callable[[], object] | None


class Health:
    """State of one session's contact with the cluster. Only its event loop changes it."""

    def __init__(self, handlers: ClusterHandlers, background: Background) -> None:
        self.state: State = "connecting"
        self.error: SwitchboardError | None = None
        """Latest failure since the latest renewal."""
        self._handlers = handlers
        self._background = background
        self._lease_timer: asyncio.TimerHandle | None = None

    def renew(self, serve_until: float) -> None:
        left = serve_until - time.monotonic()
        if self.state == "closed" or left <= 0:
            return

        self._stop_timer()
        self._lease_timer = asyncio.get_running_loop().call_later(left, self._lapse)

        if self.state == "disconnected":
            self._tell(self._handlers.regained)
        self.state = "connected"
        self.error = None

    def lose(self, error: SwitchboardError) -> None:
        self.error = error
        if self.state == "connected":
            self.state = "disconnected"
            self._tell(self._handlers.lost, error)

    def close(self) -> None:
        self.state = "closed"
        self._stop_timer()

    def _lapse(self) -> None:
        self.lose(self.error or SwitchboardError("unavailable", "the lease has ended without a renewal"))

    def _stop_timer(self) -> None:
        if self._lease_timer:
            self._lease_timer.cancel()

    def _tell(self, handler: Callable[..., object] | None, *arguments: object) -> None:
        if handler:
            self._background.start(_call(handler, *arguments))


async def _call(handler: Callable[..., object], *arguments: object) -> None:
    try:
        if inspect.isawaitable(result := handler(*arguments)):
            await result
    except Exception:
        log.exception("Switchboard: on_cluster_lost or on_cluster_regained has failed")
