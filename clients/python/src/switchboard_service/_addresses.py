"""Addresses of a host: their lookup, their order, and the attempt of one request to reach one."""

import asyncio
import concurrent.futures
import contextlib
import ipaddress
import math
import os
import socket
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Future
from functools import lru_cache, partial
from typing import Any, NamedTuple

from ._greenlets import start_thread
from ._processes import Process
from ._public_addresses import exposure_message, is_public

CONNECT_MAX = 1.5
"""Time for a connection while other addresses remain, in seconds. It covers one lost SYN."""

HOSTS_MAX = 256
"""Hosts whose failed addresses a process remembers."""


class Address(NamedTuple):
    ip: str
    port: int


class Host:
    """Knowledge of one process about a name. All its threads share this without a lock."""

    def __init__(self, name: str, port: int, is_private_only: bool) -> None:
        self.name = name
        self._port = port
        self._is_private_only = is_private_only
        """Whether lookups leave the public addresses out."""
        self._is_numeric = _is_numeric(name)
        self.addresses = [Address(name, port)] if self._is_numeric else []
        """Result of the latest lookup, in a random order that is stable in this process."""

        self._salt = os.urandom(8)
        self._failed_at: dict[Address, float] = {}
        self._lookup: Future[None] | None = None

    def look_up(self) -> Future[None] | None:
        """Renews the addresses in a thread, because the resolver has no timeout. Attempts share an
        open lookup, so a slow resolver takes one thread, and its answer serves a later attempt."""
        if self._is_numeric:
            return None
        if self._lookup and not self._lookup.done():
            return self._lookup

        lookup: Future[None] = Future()
        lookup.set_running_or_notify_cancel()
        try:
            start_thread(partial(self._resolve, lookup))
        except RuntimeError:
            # A process that exits may get no further thread.
            self._resolve(lookup)

        self._lookup = lookup
        return lookup

    def in_turn(self) -> list[Address]:
        return sorted(self.addresses, key=lambda address: self._failed_at.get(address, -math.inf))

    def avoid(self, address: Address) -> None:
        self._failed_at[address] = time.monotonic()

    def is_avoided(self, address: Address, since: float) -> bool:
        """Whether an address has failed since a time, and another one is preferred."""
        return self._failed_at.get(address, -math.inf) >= since and self.in_turn()[:1] != [address]

    def _resolve(self, lookup: Future[None]) -> None:
        try:
            entries = self._allowed(socket.getaddrinfo(self.name, self._port, type=socket.SOCK_STREAM))
        except Exception as error:
            lookup.set_exception(error)
            return

        # The resolver begins with the family for which this machine has a route.
        is_fallback = {_address_of(*entry[4]): entry[0] != entries[0][0] for entry in entries}
        for address in self._failed_at.copy().keys() - is_fallback.keys() - set(self.addresses):
            self._failed_at.pop(address, None)

        self.addresses = sorted(is_fallback, key=lambda one: (is_fallback[one], hash(self._salt + repr(one).encode())))
        lookup.set_result(None)

    def _allowed(self, entries: Sequence[Any]) -> Sequence[Any]:
        if not self._is_private_only:
            return entries

        allowed = [entry for entry in entries if not is_public(entry[4][0])]
        if entries and not allowed:
            raise PermissionError(exposure_message(entries[0][4][0]))
        return allowed


@lru_cache(HOSTS_MAX)
def host_of(name: str, port: int, is_private_only: bool, _process: Process) -> Host:
    return Host(name, port, is_private_only)


class Attempt:
    """Time and address of one request, or of the opening of one stream."""

    def __init__(self, host: Host, tried: set[Address], within: float, response: float | None = None) -> None:
        """`tried` has the addresses of this round, and grows. `within` is the time for the whole
        attempt, unless the `response` has a time of its own, which begins with the request."""
        self.host = host
        self.ends_at = time.monotonic() + within
        self.address: Address | None = None
        self._response = response
        self._tried = tried
        self._tried_before = len(tried)

    @property
    def leaves_addresses(self) -> bool:
        """Whether a further attempt of this round would reach another address."""
        return len(self._tried) > self._tried_before and not self._tried.issuperset(self.host.addresses)

    def left(self, most: float | None = None) -> float:
        """Time for the next step. Raises `TimeoutError` if the attempt is over."""
        left = self.ends_at - time.monotonic()
        if left <= 0:
            raise TimeoutError("timed out")
        return left if most is None else min(left, most)

    def resolve(self) -> None:
        if lookup := self.host.look_up():
            concurrent.futures.wait([lookup], self.left())
            self._check(lookup)

    async def resolve_in_loop(self) -> None:
        if lookup := self.host.look_up():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(self.left()):
                    await asyncio.wrap_future(lookup)
            self._check(lookup)

    def candidates(self) -> Iterator[tuple[Address, float]]:
        """Addresses to connect to, each with its time. The caller goes on only after a failure."""
        in_turn = self.host.in_turn()
        untried = [address for address in in_turn if address not in self._tried] or in_turn

        seconds = min(self.left() / 2, CONNECT_MAX)
        for address in untried:
            limit = self.left(None if address == untried[-1] else seconds)
            self._use(address)
            yield address, limit
            self.fail()

    def begin_request(self, address: Address) -> None:
        self._use(address)
        if self._response is not None:
            self.ends_at = time.monotonic() + self._response
            self._response = None

    def fail(self) -> None:
        """Makes later connections begin at another address."""
        if self.address:
            self.host.avoid(self.address)

    def _use(self, address: Address) -> None:
        self.address = address
        self._tried.add(address)

    def _check(self, lookup: Future[None]) -> None:
        if not lookup.done():
            raise TimeoutError(f"no answer to the lookup of {self.host.name}")
        lookup.result()


def _address_of(ip: object, port: Any, _flow: int = 0, scope: int = 0) -> Address:
    return Address(f"{ip}%{scope}" if scope else str(ip), port)


def _is_numeric(name: str) -> bool:
    try:
        ipaddress.ip_address(name)
    except ValueError:
        return False
    return True
