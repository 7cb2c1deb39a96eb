"""Named channels in groups.

Such a channel belongs to no process, but must get each message of its group once. So one process
holds the membership, and forwards the messages to the readers: the process with the latest claim.
"""

import asyncio
import time
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from .._cutoffs import EARLIEST
from .._relay import Relay
from ._dispatch import Parcel
from ._envelope import CLAIM, MEMBERSHIP, pack
from ._inbox import Inbox
from ._member import Member

if TYPE_CHECKING:
    from ._exchange import Exchange


class Membership(NamedTuple):
    channel: str
    topic: str


class Claim(NamedTuple):
    added_ns: int
    """Time of the `group_add`. Clocks that differ change only which process wins."""
    exchange: str


class Memberships:
    """State in the thread of the layer."""

    def __init__(self, exchange: "Exchange") -> None:
        self.claims: dict[Membership, Claim] = {}
        self._exchange = exchange

    async def add(self, membership: Membership, added_ns: int) -> None:
        exchange = self._exchange
        # Another process may have held the membership until now, for an unknown time.
        inbox = exchange.inboxes.join(membership.channel, membership.topic, EARLIEST)
        assert inbox, "only the channel of a consumer ends"
        inbox.on_first_entry = partial(exchange.soon, partial(exchange.work.forward_soon, inbox.name))
        self.claims[membership] = Claim(added_ns, exchange.name)

        await exchange.add(inbox, membership.topic)
        await self.announce(membership)

    def discard(self, membership: Membership) -> None:
        if self.claims.pop(membership, None):
            self._exchange.discard(membership.channel, membership.topic)

    async def announce(self, membership: Membership) -> None:
        relay = self._exchange.relay
        if relay and (claim := self.claims.get(membership)):
            body = f"{membership.topic} {claim.added_ns} {claim.exchange}".encode()
            receipt = relay.request(pack(CLAIM, membership.channel, body), [membership.topic])
            if relay.is_attached:
                await asyncio.wrap_future(receipt)

    async def take_claim(self, channel: str, body: bytes) -> None:
        topic, added_ns, rival = body.decode().split(" ")
        membership = Membership(channel, topic)
        own = self.claims.get(membership)
        if own and own > Claim(int(added_ns), rival):
            await self.announce(membership)
        else:
            self.discard(membership)

    async def inherit(self, parcel: Parcel) -> None:
        topic, added_ns = parcel.payload.decode().split(" ")
        await self.add(Membership(parcel.channel, topic), int(added_ns) + 1)

    async def pass_on(self) -> None:
        """Gives all memberships to other processes, because this one ends."""
        await asyncio.gather(*(self._pass_one(membership, claim) for membership, claim in self.claims.items()))

    def expire(self) -> None:
        inboxes = self._exchange.inboxes
        oldest_ns = time.time_ns() - inboxes.limits.group_expiry * 1e9
        for membership, claim in list(self.claims.items()):
            if claim.added_ns < oldest_ns and not inboxes.is_read(membership.channel):
                self.discard(membership)

    async def _pass_one(self, membership: Membership, claim: Claim) -> None:
        payload = f"{membership.topic} {claim.added_ns}".encode()
        if await self._exchange.work.pass_on(Parcel(MEMBERSHIP, membership.channel, payload, time.monotonic())):
            self.discard(membership)


class NamedMember(Member):
    def __init__(self, relay: Relay, exchange: "Exchange", inbox: Inbox) -> None:
        super().__init__(relay, exchange.inboxes, inbox)
        self._memberships = exchange.memberships

    async def missed(self) -> None:
        """The claim of another process may be among the lost messages."""
        await super().missed()
        for topic in list(self._inbox.topics):
            await self._memberships.announce(Membership(self._inbox.name, topic))
