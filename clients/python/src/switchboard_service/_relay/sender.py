"""Outbox of a process without a session, which sends one HTTP request at a time."""

import asyncio
import base64
import time
from typing import NamedTuple

from .._encoding import Json, encode
from .._errors import SwitchboardError, error_of
from .._failover import DEADLINE, Call
from .._pushes import Push
from .._transport import AsyncTransport
from .outbox import Outbox, OutgoingBatch
from .settings import RelaySettings

REQUEST_TOPICS_MAX = 30_000
"""Maximum topics of a request. With the payloads, their names stay below the limit of 16 MiB."""


class _SharedTransport(NamedTuple):
    transport: AsyncTransport
    senders: set["Sender"]


_shared: dict[object, _SharedTransport] = {}
"""Connections of the open senders with the same loop and settings."""


class Sender(Outbox):
    def __init__(self, settings: RelaySettings) -> None:
        super().__init__(settings)
        self.error: SwitchboardError | None = None
        """Failure of the latest request."""
        self._deadline = settings.deadline or DEADLINE
        self._task: asyncio.Task[None] | None = None

        self._key = self.loop, settings.apis, settings.key, settings.app, settings.ca, self._deadline
        if self._key not in _shared:
            transport = AsyncTransport(settings.cluster(self._deadline), settings.ca)
            _shared[self._key] = _SharedTransport(transport, set())

        self._transport, self._sharers = _shared[self._key]
        self._sharers.add(self)

    async def close(self) -> None:
        """Sends the waiting messages, and reports those that the cluster does not take in time."""
        await self._flush()
        self._shut()

        if self._task:
            self._task.cancel()
            await asyncio.wait([self._task])

        self._losses.report()

        is_last = self._sharers == {self}
        self._sharers.discard(self)
        if is_last:
            del _shared[self._key]
            await self._transport.close()

    def _transmit(self) -> None:
        if self._task is None and (batches := self._take()):
            self._task = asyncio.create_task(self._post_all(batches))

    async def _post_all(self, batches: list[OutgoingBatch]) -> None:
        try:
            while batches:
                request = _first_request(batches)
                responses = await self._post(request)
                del batches[: len(request)]
                for batch, response in zip(request, responses, strict=True):
                    self._settle(batch, response)
        finally:
            for batch in batches:
                self._settle(batch, SwitchboardError("unknown", "no response before the sender was closed"))
            self._task = None
            self._transmit_soon()

    async def _post(self, batches: list[OutgoingBatch]) -> list[Json | SwitchboardError]:
        items = [self._fields(one) | {"data_b64": base64.b64encode(b"".join(one.records)).decode()} for one in batches]
        call: Call[list[Json]] = Call(
            "POST",
            "/v1/push:batch",
            lambda answer, _: answer["results"],
            body=encode({"items": items}),
            headers={"Idempotency-Key": Push({}).key.encode()},
            changes=True,
            wait=max(one.options.get("timeout_ms", 0) for one in batches) / 1000,
        )

        try:
            results = await self._transport.run(call)
            self.error = None
            return [error_of(one, changes=True) if "error" in one else one for one in results]
        except SwitchboardError as error:
            self.error = error
            self._drop_waiting(time.monotonic() - self._deadline, error)
            return [error] * len(batches)


def _first_request(batches: list[OutgoingBatch]) -> list[OutgoingBatch]:
    topics = 0
    for index, batch in enumerate(batches):
        topics += len(batch.topics)
        if topics > REQUEST_TOPICS_MAX:
            return batches[:index]
    return batches[:]
