"""Settings of a relay, and the names of its topics."""

import base64
import hashlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from .._description import application_name
from .._errors import SwitchboardError
from .._failover import ATTEMPT, Cluster
from .._pools import Authorities
from .._topics import NO_TEXT, TOPIC_BYTES_MAX


@dataclass(frozen=True)
class RelaySettings:
    base: str
    """Topic of all processes, which begins with `$`."""
    apis: str | Iterable[str] = field(repr=False)
    key: str | None = field(default=None, repr=False)
    app: str | None = None
    ca: Authorities = field(default=None, repr=False)
    lease: float | None = None
    reattach: float | None = None
    application: str | None = None
    gateway: str | None = None
    on_error: Callable[[SwitchboardError], object] | None = None
    on_cluster_lost: Callable[[SwitchboardError], object] | None = None
    on_cluster_regained: Callable[[], object] | None = None
    deadline: float | None = None
    """Time for all attempts of a request of a process without a session."""

    def __post_init__(self) -> None:
        object.__setattr__(self, "application", application_name(self.application))
        if not isinstance(self.apis, str):
            object.__setattr__(self, "apis", tuple(self.apis))
        if self.deadline is not None and not self.deadline > 0:
            raise ValueError("deadline: not a positive number of seconds")

        # This finds an invalid address at once.
        self.cluster()

    @property
    def event(self) -> str:
        """Event of all envelopes."""
        return self.base.removeprefix("$")

    def cluster(self, deadline: float | None = None) -> Cluster:
        return Cluster(self.apis, self.key, self.app, deadline, ATTEMPT)

    def topic(self, suffix: str) -> str:
        """Topic of the adapter itself, which no room can have."""
        name = self.base + suffix
        return name if _is_valid(name) else _hashed(name)

    def address(self, name: str) -> str:
        """Topic of one relay. Unlike the ID of a session, it outlasts a lost lease."""
        return self.topic(f"@{name}")


def topic_of(name: str) -> str:
    """Topic of a room or group."""
    return name if _is_valid(name) and not name.startswith("$") else _hashed(name)


def _is_valid(name: str) -> bool:
    return not NO_TEXT.search(name) and 0 < len(name.encode()) <= TOPIC_BYTES_MAX


def _hashed(name: str) -> str:
    digest = hashlib.sha256(name.encode(errors="surrogatepass")).digest()
    return "#" + base64.urlsafe_b64encode(digest).decode().rstrip("=")
