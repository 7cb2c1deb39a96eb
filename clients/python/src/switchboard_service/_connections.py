"""Connections below httpx, which follow the `Attempt` of each request.

httpx limits each read, so a peer that trickles could hold a request for ever. It also knows only
the name of a host, and would return to an address that accepts connections and never answers.
"""

import logging
import ssl
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any, Generic, Self, TypeVar, cast

import httpcore
import httpx

from ._addresses import Address, Attempt
from ._reporting import log

EXTENSION = "switchboard_attempt"
"""Key of the `Attempt` in the extensions of a request."""

WRITE_BYTES = 64 << 10
"""Size of a blocking write. With TLS under gevent, a timeout limits only each wait of a write."""

# With a limit of connections, requests to a frozen process would hold up all others.
LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=20)

# httpcore exports its base classes only since 0.17.3, so the classes here derive from none.
Inner = TypeVar("Inner", "httpcore.NetworkStream", "httpcore.AsyncNetworkStream")

_current: ContextVar[Attempt] = ContextVar("switchboard_attempt")


def _is_wanted(_: logging.LogRecord) -> bool:
    """httpx logs each request at the level INFO. Those of this library are only for debugging."""
    return _current.get(None) is None or log.isEnabledFor(logging.DEBUG)


logging.getLogger("httpx").addFilter(_is_wanted)


def _require_backends() -> None:
    """Refuses an httpx without the private attribute below. No request would have a deadline."""
    for kind in httpx.HTTPTransport, httpx.AsyncHTTPTransport:
        transport = kind(verify=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), trust_env=False)
        if not hasattr(getattr(transport, "_pool", None), "_network_backend"):
            raise ImportError(
                f"switchboard-service does not work with httpx {httpx.__version__} and httpcore "
                f"{httpcore.__version__}; upgrade it, or install httpx 0.28 and httpcore 1.0"
            )


_require_backends()


def attempt_of(request: httpx.Request) -> Attempt:
    return cast(Attempt, request.extensions[EXTENSION])


@contextmanager
def sending(request: httpx.Request) -> Iterator[None]:
    """Block in which httpx sends a request. It passes no request on to a connection."""
    token = _current.set(attempt_of(request))
    try:
        yield
    finally:
        # The garbage collector ends the task of a closed loop in another context.
        with suppress(ValueError):
            _current.reset(token)


def blocking_connections(tls: ssl.SSLContext) -> httpx.HTTPTransport:
    transport = httpx.HTTPTransport(verify=tls, limits=LIMITS, trust_env=False)
    # httpx has no argument for this, and instrumentation sees only the transports of httpx.
    transport._pool._network_backend = cast(Any, _Backend(transport._pool._network_backend))
    return transport


def async_connections(tls: ssl.SSLContext) -> httpx.AsyncHTTPTransport:
    transport = httpx.AsyncHTTPTransport(verify=tls, limits=LIMITS, trust_env=False)
    transport._pool._network_backend = cast(Any, _AsyncBackend(transport._pool._network_backend))
    return transport


class _Backend:
    def __init__(self, inner: "httpcore.NetworkBackend") -> None:
        self._inner = inner

    def connect_tcp(self, *_: Any, **__: Any) -> "_BlockingConnection":
        attempt = _current.get()
        failure: Exception = OSError("the name has no address")
        with _connecting():
            attempt.resolve()
            for address, seconds in attempt.candidates():
                try:
                    return _BlockingConnection(self._inner.connect_tcp(*address, seconds), address, attempt)
                except (httpcore.ConnectError, httpcore.ConnectTimeout) as error:
                    failure = error
            raise failure


class _AsyncBackend:
    def __init__(self, inner: "httpcore.AsyncNetworkBackend") -> None:
        self._inner = inner

    async def connect_tcp(self, *_: Any, **__: Any) -> "_AsyncConnection":
        attempt = _current.get()
        failure: Exception = OSError("the name has no address")
        with _connecting():
            await attempt.resolve_in_loop()
            for address, seconds in attempt.candidates():
                try:
                    return _AsyncConnection(await self._inner.connect_tcp(*address, seconds), address, attempt)
                except (httpcore.ConnectError, httpcore.ConnectTimeout) as error:
                    failure = error
            raise failure


@contextmanager
def _connecting() -> Iterator[None]:
    """Block whose failures prove that the request was not sent."""
    try:
        yield
    except TimeoutError as error:
        raise httpcore.ConnectTimeout(error) from error
    except (OSError, UnicodeError) as error:
        raise httpcore.ConnectError(error) from error


class _Connection(Generic[Inner]):
    def __init__(self, inner: Inner, address: Address, attempt: Attempt) -> None:
        self._inner: Inner = inner
        self._address = address
        self._opened_at = time.monotonic()
        self._attempt = attempt
        """Attempt of the latest request. Another thread or task may read its response."""

    def get_extra_info(self, info: str) -> Any:
        # The pool discards an idle connection that is readable.
        if info == "is_readable" and self._attempt.host.is_avoided(self._address, self._opened_at):
            return True
        return self._inner.get_extra_info(info)

    def _follow_request(self) -> None:
        self._attempt = _current.get()
        self._attempt.begin_request(self._address)

    def _handshake_time(self) -> float:
        """Always positive, because only a handshake that fails closes its socket."""
        return max(self._attempt.ends_at - time.monotonic(), 0.001)


class _BlockingConnection(_Connection["httpcore.NetworkStream"]):
    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return self._inner.read(max_bytes, self._attempt.left(timeout))

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        self._follow_request()

        # httpcore would allow the whole time for each part that the peer takes.
        socket = self._inner.get_extra_info("socket")
        rest = memoryview(buffer)
        try:
            while rest:
                socket.settimeout(self._attempt.left())
                rest = rest[socket.send(rest[:WRITE_BYTES]) :]
        except TimeoutError as error:
            raise httpcore.WriteTimeout(error) from error
        except OSError as error:
            raise httpcore.WriteError(error) from error

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> Self:
        self._inner = self._inner.start_tls(ssl_context, server_hostname, self._handshake_time())
        return self

    def close(self) -> None:
        self._inner.close()


class _AsyncConnection(_Connection["httpcore.AsyncNetworkStream"]):
    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        return await self._inner.read(max_bytes, self._attempt.left(timeout))

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:
        self._follow_request()
        await self._inner.write(buffer, self._attempt.left())

    async def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> Self:
        self._inner = await self._inner.start_tls(ssl_context, server_hostname, self._handshake_time())
        return self

    async def aclose(self) -> None:
        await self._inner.aclose()
