"""Order and timing of the attempts of a call. The transports do the waiting and the sending."""

import base64
import random
import re
import secrets
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

import httpx

from ._addresses import Address, Attempt, Host, host_of
from ._connections import EXTENSION
from ._encoding import Encoder, present
from ._errors import SwitchboardError, is_transient
from ._processes import this_process
from ._public_addresses import exposure_message, is_public
from ._secret_file import key_in

DEADLINE = 10.0
"""Default time for all attempts of a call, in seconds."""

ATTEMPT = 4.0
"""Default time for one attempt, in seconds."""

PUSH_DEADLINE = 20.0
"""Default time for all attempts of a push. It outlasts a planned restart of the message store."""

PAUSE_FIRST = 0.05
"""First pause after all processes have failed, in seconds."""

PAUSE_MAX = 2.0
"""Longest such pause, in seconds."""

SILENCE_MAX = 20.0
"""Maximum silence of a stream, which has a line at least every 10 s."""

DEFAULT_PORTS = {"http": 80, "https": 443}

_CONTROL = re.compile("[\x00-\x1f\x7f]")

T = TypeVar("T")


def _rethrow(error: SwitchboardError) -> Any:
    raise error


@dataclass(slots=True)
class Call(Generic[T]):
    """Request that is safe to repeat, and the meaning of its response."""

    method: str
    path: str | Callable[[], str]
    """Path and query. A request that may travel as a frame builds them only for its route."""
    read: Callable[[Any, bool], T]
    """Result of an answer. The flag says that an earlier attempt may have taken effect."""
    recover: Callable[[SwitchboardError], T] = _rethrow
    """Result of a call without an answer."""
    body: bytes | None = None
    headers: Mapping[str, bytes] = field(default_factory=dict)
    changes: bool = False
    """Whether the request can have an effect."""
    streams: bool = False
    """Whether the answer is the open response instead of its JSON."""
    is_endless: bool = False
    """Whether the attempt ends with the head of a successful response."""
    wait: float = 0
    """Time that the request asks the cluster to wait."""
    deadline: float | None = None
    is_push: bool = False
    frame: bytes | None = None
    """Form in which an attempt may travel on a stream."""


@dataclass(frozen=True, eq=False)
class Endpoint:
    """HTTP API of one process. Credentials move from the URL to a header, out of all logs."""

    url: str
    headers: Mapping[str, bytes] = field(repr=False)
    host: str
    port: int
    is_private_only: bool
    """Whether requests have credentials, and no TLS."""

    @staticmethod
    def parse(address: str, headers: Mapping[str, bytes]) -> "Endpoint":
        url = httpx.URL(address)
        if url.scheme not in DEFAULT_PORTS:
            raise ValueError("apis: each begins with http:// or https://")

        if url.userinfo:
            credentials = base64.b64encode(f"{url.username}:{url.password}".encode())
            headers = {**headers, "Authorization": b"Basic " + credentials}

        host = url.raw_host.decode()
        is_private_only = url.scheme == "http" and ("X-API-Key" in headers or "Authorization" in headers)
        # An address has no lookup that would refuse it.
        if is_private_only and is_public(host):
            raise ValueError(f"apis: {exposure_message(host)}")

        plain = str(url.copy_with(username="", password="")).rstrip("/")
        port = DEFAULT_PORTS[url.scheme] if url.port is None else url.port
        return Endpoint(plain, headers, host, port, is_private_only)

    @property
    def has_tls(self) -> bool:
        return self.url.startswith("https:")

    def shared_host(self) -> Host:
        return host_of(self.host, self.port, self.is_private_only, this_process())

    def url_of(self, call: Call[Any]) -> str:
        return self.url + (call.path if isinstance(call.path, str) else call.path())

    def request(self, call: Call[Any], attempt: Attempt) -> httpx.Request:
        headers = [(name.encode(), value) for name, value in {**self.headers, **call.headers}.items()]
        # The attempt limits all other waits.
        timeout = {"read": SILENCE_MAX if call.is_endless else None}
        extensions = {"timeout": timeout, EXTENSION: attempt}
        return httpx.Request(call.method, self.url_of(call), content=call.body, headers=headers, extensions=extensions)


class Cluster:
    """HTTP APIs of one cluster."""

    def __init__(
        self,
        apis: str | Iterable[str],
        key: str | None,
        app: str | None,
        deadline: float | None,
        attempt: float,
        encoder: Encoder | None = None,
    ) -> None:
        # `X-API-Key` leaves `Authorization` to the credentials of a proxy in the URL.
        texts = {"Content-Type": "application/json", "X-API-Key": key_in(key) if key else None, "Switchboard-App": app}
        headers = {name: header_value(name, text) for name, text in present(texts).items()}

        addresses = map(str.strip, apis.split(",") if isinstance(apis, str) else apis)
        self._endpoints = [Endpoint.parse(address, headers) for address in addresses if address]
        if not self._endpoints:
            raise ValueError("apis: at least one URL is needed")

        self.deadline = deadline
        self.attempt = attempt
        self.encoder = encoder
        """Encoder for the data of pushes and calls."""
        self._preferred = 0

    @property
    def preferred(self) -> Endpoint:
        """Endpoint for the next request. It stays until it fails."""
        return self._endpoints[self._preferred]

    @property
    def has_tls(self) -> bool:
        return any(endpoint.has_tls for endpoint in self._endpoints)

    def prefer_any(self) -> None:
        """Begins at a random process, also in workers that seed `random` alike."""
        self._preferred = secrets.randbelow(len(self._endpoints))

    def in_turn(self, start: Endpoint | None = None) -> list[Endpoint]:
        first = self._endpoints.index(start) if start else self._preferred
        return self._endpoints[first:] + self._endpoints[:first]

    def avoid(self, endpoint: Endpoint) -> None:
        """Sends the next request to another process than this one."""
        if self.preferred is endpoint:
            self._preferred = (self._preferred + 1) % len(self._endpoints)


class Round:
    """One attempt at each address of each endpoint. The endpoints take turns."""

    def __init__(self, cluster: Cluster, start: Endpoint | None = None) -> None:
        self._cluster = cluster
        self._turn = cluster.in_turn(start)
        self._tried: dict[str, set[Address]] = {}
        self._attempt: Attempt | None = None

    @property
    def is_over(self) -> bool:
        return not self._turn

    @property
    def endpoint(self) -> Endpoint:
        return self._turn[0]

    @property
    def target(self) -> str:
        """URL of the current attempt, with the address if its name has several."""
        attempt = self._attempt
        if attempt and attempt.address and len(attempt.host.addresses) > 1:
            return f"{self.endpoint.url} at {attempt.address.ip}"
        return self.endpoint.url

    def attempt(self, within: float, response: float | None = None) -> Attempt:
        endpoint = self.endpoint
        self._attempt = Attempt(endpoint.shared_host(), self._tried.setdefault(endpoint.url, set()), within, response)
        return self._attempt

    def request(self, call: Call[Any], within: float, response: float | None = None) -> httpx.Request:
        return self.endpoint.request(call, self.attempt(within, response))

    def fail(self) -> None:
        """Ends the current attempt, and makes later requests begin elsewhere."""
        self.avoid()
        self.advance()

    def avoid(self) -> None:
        self._cluster.avoid(self.endpoint)
        if self._attempt:
            self._attempt.fail()

    def advance(self) -> None:
        endpoint = self._turn.pop(0)
        if self._attempt and self._attempt.leaves_addresses:
            self._turn.append(endpoint)
        self._attempt = None


class Attempts:
    """Attempts of one call: each process in turn, then a pause, until the deadline."""

    def __init__(self, cluster: Cluster, call: Call[Any]) -> None:
        self.cluster = cluster
        self.lost = False
        """Whether an attempt may have taken effect."""
        self._call = call

        deadline = cluster.deadline if call.deadline is None else call.deadline
        if deadline is None:
            deadline = PUSH_DEADLINE if call.is_push else DEADLINE
        now = time.monotonic()
        self._end = now + call.wait + deadline

        self._round: Round | None = None
        """Current round. An attempt that succeeds on a stream needs none."""
        self._rounds = 0
        self._retry_after = 0.0
        self._reasons: dict[str, str] = {}
        self._begin(cluster.preferred, now)

    @property
    def round(self) -> Round:
        self._round = self._round or Round(self.cluster, self.endpoint)
        return self._round

    @property
    def left(self) -> float:
        """Rest of the time of the current attempt."""
        return max(self.attempt_ends_at - time.monotonic(), 0.001)

    def request(self) -> httpx.Request:
        return self.round.request(self._call, self.left)

    def failed(self, error: SwitchboardError) -> float:
        """Returns the pause before the next attempt, or raises the error of the whole call."""
        if not is_transient(error) and not self.lost:
            raise error
        if self.stream_address:
            self.round.attempt(0).begin_request(self.stream_address)

        target = self.round.target
        self._reasons[target] = f"{target}: {error}"
        if not is_transient(error):
            # After a lost response, not even `offline` proves that the request had no effect.
            raise self._summary()

        self.round.fail()
        self.lost |= error.code == "unknown"
        self._retry_after = max(self._retry_after, error.retry_after or 0)

        pause = max(backoff(self._rounds), self._retry_after) if self.round.is_over else 0
        if time.monotonic() + pause >= self._end:
            raise self._summary()

        if self.round.is_over:
            self._round = Round(self.cluster)
            self._rounds = self._rounds + 1
            self._retry_after = 0
        self._begin(self.round.endpoint, time.monotonic() + pause)
        return pause

    def _begin(self, endpoint: Endpoint, moment: float) -> None:
        self.endpoint = endpoint
        self.attempt_began = moment
        self.attempt_ends_at = min(self._end, moment + self.cluster.attempt + self._call.wait)
        self.stream_address: Address | None = None
        """Address of the stream that carries the current attempt."""

    def _summary(self) -> SwitchboardError:
        reasons = "; ".join(self._reasons.values())
        retry_after = self._retry_after or None
        if self.lost:
            return SwitchboardError("unknown", f"{reasons}; the request may have taken effect", retry_after=retry_after)
        return SwitchboardError("unavailable", reasons, retry_after=retry_after)


def backoff(failures: int) -> float:
    """Pause after a number of earlier failures, with jitter."""
    return min(PAUSE_FIRST * (1 << min(failures, 16)), PAUSE_MAX) * random.uniform(0.5, 1)


def header_value(name: str, text: str) -> bytes:
    if _CONTROL.search(text):
        raise ValueError(f"{name}: control characters are not allowed")

    # HTTP ignores spaces around a value, and httpx refuses them.
    return text.encode().strip(b" ")
