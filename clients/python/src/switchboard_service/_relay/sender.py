"""Outbox of a process without a session, which sends one HTTP batch at a time."""

import asyncio
import base64
import time

from .._encoding import Json, encode
from .._errors import SwitchboardError, error_of
from .._failover import DEADLINE, Call
from .._pushes import Push
from .._transport import AsyncTransport
from .outbox import Outbox, Parcel
from .settings import RelaySettings

BATCH_TOPICS_MAX = 30_000
"""Topics at which a batch ends. With the payloads, their names stay below the limit of 16 MiB."""


class Sender(Outbox):
    def __init__(self, settings: RelaySettings) -> None:
        super().__init__(settings)
        self._transport = AsyncTransport(settings.cluster(DEADLINE), settings.ca)
        self._task: asyncio.Task[None] | None = None

    async def close(self) -> None:
        """Sends the waiting messages, and reports those that the cluster does not take in time."""
        await self._flush()
        self._shut()
        if self._task:
            self._task.cancel()
            await asyncio.wait([self._task])
        self._losses.report()
        await self._transport.close()

    def _transmit(self) -> None:
        if self._task is None and (parcels := self._take()):
            self._task = asyncio.create_task(self._post_all(parcels))

    async def _post_all(self, parcels: list[Parcel]) -> None:
        try:
            while parcels:
                batch = _first_batch(parcels)
                responses = await self._post(batch)
                del parcels[: len(batch)]
                for parcel, response in zip(batch, responses, strict=True):
                    self._settle(parcel, response)
        finally:
            for parcel in parcels:
                self._settle(parcel, SwitchboardError("unknown", "no response before the sender was closed"))
            self._task = None
            self._feed_soon()

    async def _post(self, parcels: list[Parcel]) -> list[Json | SwitchboardError]:
        items = [self._fields(one) | {"data_b64": base64.b64encode(b"".join(one.records)).decode()} for one in parcels]
        call: Call[list[Json]] = Call(
            "POST",
            "/v1/push:batch",
            lambda answer, _: answer["results"],
            body=encode({"items": items}),
            headers={"Idempotency-Key": Push({}).key.encode()},
            changes=True,
            wait=max(one.terms.get("timeout_ms", 0) for one in parcels) / 1000,
        )
        try:
            return [error_of(one, changes=True) if "error" in one else one for one in await self._transport.run(call)]
        except SwitchboardError as error:
            self._drop_waiting(time.monotonic() - DEADLINE, error)
            return [error] * len(parcels)


def _first_batch(parcels: list[Parcel]) -> list[Parcel]:
    topics = 0
    for index, parcel in enumerate(parcels):
        if (topics := topics + len(parcel.topics)) > BATCH_TOPICS_MAX:
            return parcels[:index]
    return parcels[:]
