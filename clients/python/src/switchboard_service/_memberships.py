"""Users in the topics of member rules, and the difference to what the directory knows.

The directory takes the lists of this process for complete when it has reported the version of the
rules. So a report follows the memberships of all subscriptions that exist already.
"""

import contextlib
import itertools
import random
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from ._encoding import Json
from ._errors import SwitchboardError
from ._known_rules import KnownRules
from ._registrations import Registration
from ._topics import Topics

SCAN_STEPS = 4000
"""Subscriptions that are compared with new rules before one request, which blocks the loop."""

PROBE_PAUSE = 3.0
"""Longest pause between two attempts to join a refused membership, in seconds."""

Scan = Iterator[tuple[Registration, str] | None]
"""Steps of a search. Each may find a socket and a topic that new rules concern."""


class Membership(NamedTuple):
    topic: str
    user: str


@dataclass
class NewSubscription:
    """Subscription whose caller still waits, and so can take a refusal."""

    refusal: SwitchboardError | None = None


class Memberships:
    """Memberships of one process. Only the event loop of the registry changes them."""

    def __init__(self, topics: Topics) -> None:
        self.scan_rooms: Callable[[], Scan] | None = None
        """Search of an adapter through its rooms that are no topics."""
        self._topics = topics
        self._new: dict[tuple[Registration, str], NewSubscription] = {}
        self._unregistered: set[int] = set()
        """Sockets from before this session whose registrations have no result yet."""
        self._forget()

    def _forget(self) -> None:
        """Drops the rules and all memberships."""
        self.rules = KnownRules()
        self.unsent: dict[Membership, None] = {}
        self.refused: dict[Membership, None] = {}
        """Memberships beyond the limit whose subscriptions stay, in the order of their probes."""

        self._holders: dict[Membership, set[Registration]] = {}
        self._sent: set[Membership] = set()
        """Memberships whose latest operation in a batch is a join, unless that was refused."""
        self._confirmed: set[Membership] = set()

        self._scan: Scan | None = None
        self._owed: set[Membership] = set()
        """Joins that precede the report. New subscriptions are not here, and can't starve it."""
        self._report_sent = 0
        self._report_confirmed = 0

        self._probe: Membership | None = None
        self._probe_at = 0.0

    def restart(self, serials: Iterable[int]) -> None:
        """Begins a new session, in which these sockets are registered again."""
        self._forget()
        self._unregistered = set(serials)

    def adopt(self, field: Json | None) -> None:
        if self.rules.adopt(field):
            self._scan = self._scan_all()

    # Sockets

    def follow(self, registration: Registration, topic: str, is_owed: bool = False) -> None:
        """Makes a membership agree with the present state of a socket."""
        if not (self.rules.pattern or self._holders) or registration._is_guest:
            return

        membership = _membership_of(registration, topic)
        if registration.connection and self._applies(registration, topic):
            self._hold(membership, registration, is_owed)
        elif membership in self._holders:
            self._release(membership, registration)

    def follow_grant(self, registration: Registration) -> None:
        if self.rules.pattern:
            is_owed = registration._served or registration.serial in self._unregistered
            for topic in registration._topics_and_rooms():
                self.follow(registration, topic, is_owed)

    def stop_expecting(self, serial: int) -> None:
        """Notes that a registration has a result, or that its socket is closed."""
        self._unregistered.discard(serial)

    def is_settled(self, registration: Registration, topic: str) -> bool:
        """Whether a topic's list has the user, is incomplete, or should not have the user."""
        if self.rules.is_behind:
            # The patterns of the next response may cover the topic.
            return not registration._has_user_in(topic)
        if not self._applies(registration, topic):
            return True

        membership = _membership_of(registration, topic)
        if membership in self.refused:
            return self._report_confirmed == 0 and (registration, topic) not in self._new
        return membership in self._confirmed

    @contextlib.contextmanager
    def refusable(self, registration: Registration, topic: str) -> Iterator[NewSubscription]:
        """Lets the limit refuse a subscription that begins within."""
        key = registration, topic
        if topic in registration._topics:
            yield self._new.get(key) or NewSubscription()
            return

        subscription = self._new[key] = NewSubscription()
        try:
            yield subscription
        finally:
            if self._new.get(key) is subscription:
                del self._new[key]

    # Requests

    @property
    def has_work(self) -> bool:
        return bool(self.unsent or self._scan or self.rules.is_behind) or self._report() != self._report_sent

    def take(self, most: int) -> list[Json]:
        """Operations for the next batch."""
        if not self.rules.version or not most:
            return []

        self._advance_scan(most)
        self._probe_if_due()

        operations: list[Json] = []
        if (version := self._report()) != self._report_sent:
            self._report_sent = version
            operations.append({"op": "members_reported", "version": version})

        for membership in list(itertools.islice(self.unsent, most - len(operations))):
            del self.unsent[membership]
            if self._differs(membership):
                operations.append(self._send(membership))

        return operations

    def confirm_report(self, version: int) -> None:
        self._report_confirmed = version

    def confirm(self, membership: Membership) -> None:
        self._confirmed.add(membership)
        self._owed.discard(membership)
        self.refused.pop(membership, None)

        if membership == self._probe:
            self._probe = None
            self.unsent.update(self.refused)

    def refuse(self, membership: Membership, refusal: SwitchboardError) -> list[Registration]:
        """Notes the failure of a join. Returns the sockets whose subscriptions must be undone."""
        self._sent.discard(membership)
        self._owed.discard(membership)
        self.unsent.pop(membership, None)
        if membership not in self._holders:
            return []

        if not self.refused:
            self._delay_probe()
        self.refused.pop(membership, None)
        self.refused[membership] = None

        undone = []
        for registration in self._holders[membership]:
            if subscription := self._new.get((registration, membership.topic)):
                subscription.refusal = refusal
                undone.append(registration)
        return undone

    def _applies(self, registration: Registration, topic: str) -> bool:
        return self.rules.covers(topic) and registration._has_user_in(topic)

    def _differs(self, membership: Membership) -> bool:
        return (membership in self._holders) != (membership in self._sent)

    def _hold(self, membership: Membership, registration: Registration, is_owed: bool) -> None:
        self._holders.setdefault(membership, set()).add(registration)
        if is_owed and membership not in self._confirmed:
            self._owed.add(membership)
        self._queue(membership)

    def _release(self, membership: Membership, registration: Registration) -> None:
        holders = self._holders[membership]
        holders.discard(registration)
        if not holders:
            del self._holders[membership]
            self._owed.discard(membership)
            self.refused.pop(membership, None)
            self._queue(membership)

    def _queue(self, membership: Membership) -> None:
        """A change and its reversal leave nothing in the queue."""
        if self._differs(membership):
            self.unsent[membership] = None
        else:
            self.unsent.pop(membership, None)

    def _send(self, membership: Membership) -> Json:
        if membership in self._holders:
            self._sent.add(membership)
            return {"op": "join_member", **membership._asdict()}

        self._sent.remove(membership)
        self._confirmed.discard(membership)
        return {"op": "leave_member", **membership._asdict()}

    def _report(self) -> int:
        """Version that the directory should have."""
        if self.refused:
            return 0
        return self._report_sent if self._scan or self._owed or self._unregistered else self.rules.version

    def _probe_if_due(self) -> None:
        if self.refused and time.monotonic() >= self._probe_at:
            self._delay_probe()
            self._probe = next(iter(self.refused))
            self._queue(self._probe)

    def _delay_probe(self) -> None:
        self._probe_at = time.monotonic() + PROBE_PAUSE * random.uniform(0.5, 0.9)

    def _advance_scan(self, most: int) -> None:
        """Finds at most one batch, so that new subscriptions wait behind no backlog."""
        for steps, found in enumerate(self._scan or (), start=1):
            if found:
                self.follow(*found, is_owed=True)
            if steps >= SCAN_STEPS or len(self.unsent) >= most:
                return
        self._scan = None

    def _scan_all(self) -> Scan:
        for membership in list(self._holders):
            yield None
            if not self.rules.covers(membership.topic):
                yield from ((one, membership.topic) for one in list(self._holders.get(membership, ())))

        if not self.rules.pattern:
            return

        for topic in list(self._topics.rooms):
            yield None
            if self.rules.covers(topic):
                yield from ((one, topic) for one in self._topics.members(topic))

        if self.scan_rooms:
            yield from self.scan_rooms()


def _membership_of(registration: Registration, topic: str) -> Membership:
    return Membership(topic, registration._fields["user"])
