"""First registrations with `newest_wins`, which the directory takes for the newest socket.

A client that gets no answer connects elsewhere, and may leave its first socket open. So a
registration that is late asks only for a free place. A request can't be recalled from a network
that holds it up, so a takeover leaves only after the cluster has answered since its arrival.
"""

import time
from collections import defaultdict
from collections.abc import Iterable

from ._registrations import Registration

TAKEOVER = 2.0
"""Age of a socket up to which its registration may displace another connection, in seconds."""


def is_takeover(registration: Registration) -> bool:
    """Whether the registration of a socket would displace other connections."""
    return registration._fields["policy"] == "newest_wins" and registration.since is None


def is_late(registration: Registration) -> bool:
    return time.monotonic() - registration._arrived > TAKEOVER


class SocketsByUser:
    """Sockets of this process by user. Their order is certain, however late they are."""

    def __init__(self, registrations: Iterable[Registration]) -> None:
        self._by_user: defaultdict[str | None, list[Registration]] = defaultdict(list)
        for registration in registrations:
            self._by_user[registration._fields.get("user")].append(registration)

    def older_than(self, registration: Registration) -> list[Registration]:
        """Earlier sockets whose place a socket takes."""
        fields = registration._fields
        older = [other for other in self._by_user[fields["user"]] if other.serial < registration.serial]
        if fields["per"] != "device":
            return older

        return [other for other in older if other._fields.get("device", "") == fields.get("device", "")]
