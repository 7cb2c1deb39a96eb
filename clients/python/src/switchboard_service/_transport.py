"""Execution of calls with httpx, blocking and in asyncio."""

import asyncio
import ssl
import time
from typing import Any, TypeVar

import httpx

from ._errors import SwitchboardError, no_answer, refusal
from ._failover import Attempts, Call, Cluster

T = TypeVar("T")


class Transport:
    """Blocking connections to one cluster."""

    def __init__(self, cluster: Cluster, ca: str | None) -> None:
        self.cluster = cluster
        self.http = httpx.Client(**_client_settings(ca))

    def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(self._send(call, attempts.request()), attempts.lost)
                except SwitchboardError as error:
                    time.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            response = self.http.send(request, stream=call.streams)
            if not response.is_success:
                response.read()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


class AsyncTransport:
    """Connections to one cluster, for one event loop."""

    def __init__(self, cluster: Cluster, ca: str | None) -> None:
        self.cluster = cluster
        self.http = httpx.AsyncClient(**_client_settings(ca))

    async def run(self, call: Call[T]) -> T:
        """Repeats a call until a process answers or refuses it."""
        attempts = Attempts(self.cluster, call)
        try:
            while True:
                try:
                    return call.read(await self._send(call, attempts.request()), attempts.lost)
                except SwitchboardError as error:
                    await asyncio.sleep(attempts.failed(error))
        except SwitchboardError as error:
            return call.recover(error)

    async def attempt(self, call: Call[T]) -> T:
        """Sends a call once, to the preferred process."""
        return call.read(await self._send(call, self.cluster.preferred.request(call, self.cluster.attempt)), False)

    async def _send(self, call: Call[T], request: httpx.Request) -> object:
        try:
            response = await self.http.send(request, stream=call.streams)
            if not response.is_success:
                await response.aread()
            return _answer(call, response)
        except (httpx.RequestError, OSError, ValueError) as error:
            raise no_answer(error, call.changes) from error


def _client_settings(ca: str | None) -> dict[str, Any]:
    # With a limit of connections, requests to a frozen process would hold up all others.
    limits = httpx.Limits(max_connections=None, max_keepalive_connections=20)
    return {"verify": ssl.create_default_context(cadata=ca), "limits": limits, "trust_env": False}


def _answer(call: Call[T], response: httpx.Response) -> object:
    if not response.is_success:
        raise refusal(response, call.changes)
    if call.streams:
        return response
    return {} if response.status_code == httpx.codes.NO_CONTENT else response.json()
