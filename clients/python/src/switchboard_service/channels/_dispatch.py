"""Messages for exactly one of the processes that hold a topic.

A message goes to all of them, and names the session that is to take it. The receipt shows whether
that session got it, and lists the holders for the next message. Only a `Relay` always has such
receipts, so the sender needs a session.
"""

import asyncio
import itertools
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from .._errors import SwitchboardError
from .._failover import DEADLINE
from .._relay import Receipt, Relay
from .._relay.keys import raise_refusal
from .._session import OUTAGE, RETRY
from .._waiting import in_time
from ._envelope import ENDING, pack

ATTEMPTS = 4
"""Pushes for one message. The first one to a topic only finds its holders."""

TOPICS_MAX = 1024
"""Number of topics whose holders are remembered."""

ENDED_MAX = 256
"""Number of ending sessions that are remembered."""


class Parcel(NamedTuple):
    kind: bytes
    channel: str
    payload: bytes
    expires: float


class Dispatcher:
    """State in the thread of the layer."""

    def __init__(self, open_relay: Callable[[], Relay]) -> None:
        self._open_relay = open_relay
        self._holders: dict[str, list[str]] = {}
        self._ended = deque[str](maxlen=ENDED_MAX)
        self._in_flight: dict[asyncio.Future[Receipt], str] = {}
        """Pushes without a receipt, each with its chosen session."""
        self._turns = itertools.count(random.SystemRandom().randrange(1 << 16))

    async def connect(self) -> None:
        """Waits for a session stream as long as a `Sender` would, and then raises."""
        relay = self._open_relay()
        deadline = time.monotonic() + (relay.settings.deadline or DEADLINE)
        while not relay.is_attached:
            error = relay.registry.status().error
            raise_refusal(error)
            if time.monotonic() >= deadline:
                raise SwitchboardError("unavailable", f"no gateway takes the session stream: {error or 'no answer'}")
            await asyncio.sleep(RETRY)

    async def hand_over(self, parcel: Parcel, topic: str) -> bool:
        """Returns False if certainly no process has taken the parcel. Raises for a refused key."""
        relay = self._open_relay()
        await relay.ready()
        if not relay.is_attached:
            raise_refusal(relay.registry.status().error)
            return False

        for _ in range(ATTEMPTS):
            chosen = self._choose(topic)
            receipt = await self._push(parcel, topic, chosen)
            error = receipt.error
            raise_refusal(error)
            self._remember(topic, receipt.sessions)

            if chosen in receipt.sessions or (chosen and error and error.code == "unknown"):
                if error:
                    relay.lose(error.code, f"in the channel {parcel.channel}: {error}")
                return True
            if not receipt.sessions:
                break
        return False

    def unwrap(self, kind: bytes, channel: str, body: bytes) -> Parcel | None:
        """Parcel of another process, if it is for this one."""
        chosen, remaining, payload = body.split(b" ", 2)
        if chosen.decode() != self._open_relay().session:
            return None
        return Parcel(kind, channel, payload, time.monotonic() + float(remaining))

    async def announce_end(self) -> None:
        """Waits until no other process has a parcel on its way here, or chooses this one again."""
        relay = self._open_relay()
        if relay.is_attached and relay.session:
            receipt = relay.probe(pack(ENDING, relay.session), [relay.settings.base])
            await in_time(asyncio.wrap_future(receipt), OUTAGE)

    def note_end(self, session: str) -> Awaitable[object] | None:
        """Takes such an announcement. Returns the wait for the parcels to its sender."""
        self._ended.append(session)
        receipts = [receipt for receipt, chosen in self._in_flight.items() if chosen == session]
        return asyncio.wait(receipts) if receipts else None

    def _choose(self, topic: str) -> str:
        holders = self._holders.get(topic, [])
        for _ in holders:
            chosen = holders[next(self._turns) % len(holders)]
            if chosen not in self._ended:
                return chosen
        return ""

    async def _push(self, parcel: Parcel, topic: str, chosen: str) -> Receipt:
        remaining = parcel.expires - time.monotonic()
        body = b"%s %.3f %s" % (chosen.encode(), remaining, parcel.payload if chosen else b"")

        # The processes of the fallback would count as holders.
        probe = self._open_relay().probe(pack(parcel.kind, parcel.channel, body), [topic], falls_back=False)
        receipt = asyncio.wrap_future(probe)
        self._in_flight[receipt] = chosen
        try:
            return await receipt
        finally:
            del self._in_flight[receipt]

    def _remember(self, topic: str, holders: list[str]) -> None:
        self._holders.pop(topic, None)
        if holders:
            self._holders[topic] = sorted(holders)
        if len(self._holders) > TOPICS_MAX:
            del self._holders[next(iter(self._holders))]
