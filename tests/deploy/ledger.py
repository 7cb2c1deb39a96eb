"""Ledger of everything.py: all that was sent, and all that clients and readers of events have got."""

import threading
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

from sandbox import step

Event = dict[str, Any]

# Type of an event, and its user.
Change = tuple[str, str]

# Kinds of clients whose sockets end with a worker.
OF_WORKERS = ("chat", "io")


def kind_of(name: str) -> str:
    return name.split("-")[0]


@dataclass
class Client:
    """Client that stays. Each channel of pushes has consecutive numbers."""

    # Latest number of each channel, since the client has begun anew.
    latest: dict[str, int] = field(default_factory=dict)
    connections: int = 0


@dataclass
class Reader:
    """Webhook, watch or bridge."""

    has_grace: bool
    # A webhook may get an event again, with the same revision and number.
    may_repeat: bool
    digests: dict[tuple[int, int], int] = field(default_factory=dict)
    changes: Counter[Change] = field(default_factory=Counter)


class Ledger:
    """Collects findings instead of failing at the first, so that one run shows all kinds."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.findings: set[str] = set()
        self.clients: defaultdict[str, Client] = defaultdict(Client)
        self.readers: dict[str, Reader] = {}
        self.pushes = 0
        # Changes of the churn, without and with a grace.
        self.changes: dict[bool, Counter[Change]] = {False: Counter(), True: Counter()}
        self.deploys = 0

    def find(self, finding: str) -> None:
        if finding not in self.findings:
            self.findings.add(finding)
            step(f"finding: {finding}")

    def note_change(self, change: Change, *, is_reload: bool) -> None:
        with self.lock:
            self.changes[False][change] += 1
            self.changes[True][change] += not is_reload

    def note_client(self, line: Event) -> None:
        name = line["name"]
        client = self.clients[name]

        if line["event"] == "push":
            channel, number = line["data"]
            expected = client.latest.get(channel, number - 1) + 1
            if number != expected:
                self.find(f"{name} has got {number} in place of {expected} on the channel {channel}")
            client.latest[channel] = number
            self.pushes += 1
        elif line["event"] == "began":
            if client.connections > self.allowed_departures(name):
                self.find(f"{name} has lost its connection without a resume")
            client.connections += 1
            client.latest.clear()
        elif line["event"] == "connected":
            client.connections += 1
        else:
            self.find(f"{name} {line['what']}")

    def allowed_departures(self, name: str) -> int:
        return self.deploys if kind_of(name) in OF_WORKERS else 0

    def note_event(self, name: str, event: Event) -> None:
        reader = self.readers[name]
        if event["type"] in ("compacted", "gap"):
            self.find(f"{name} is told of lost events")
            return

        user = event.get("user", "")
        change = (event["type"], user)
        digest = hash(frozenset(event.items()))
        place = (int(event["revision"]), int(event["n"]))

        with self.lock:
            if place not in reader.digests:
                reader.digests[place] = digest
                reader.changes[change] += 1
            elif reader.digests[place] != digest or not reader.may_repeat:
                self.find(f"{name} has got an event twice")

            if user and reader.changes[change] > self.allowed(change, reader):
                self.find(f"{name} has a false {event['type']} of the kind {kind_of(user)}")

        if event.get("cause", "closed") != "closed":
            self.find(f"a worker has lost its session as {event['cause']}")

    def lacking(self, name: str) -> Counter[Change]:
        reader = self.readers[name]
        with self.lock:
            return self.changes[reader.has_grace] - reader.changes

    def judge_reader(self, name: str) -> None:
        """Finds the events that a reader lacks."""
        for kind, count in Counter(kind for kind, _ in self.lacking(name).elements()).items():
            self.find(f"{name} lacks {kind}: {count} events")

        for user in {"guest" if kind_of(client) == "guest" else client for client in self.clients}:
            if not self.readers[name].changes["member.joined", user]:
                self.find(f"{name} lacks member.joined of a client")

    def allowed(self, change: Change, reader: Reader) -> float:
        """Most events of a type about a user."""
        kind, user = change
        if kind_of(user) == "churn":
            return self.changes[reader.has_grace][change]

        arrival = int(kind in ("user.online", "member.joined"))
        if reader.has_grace or kind.startswith("member."):
            return arrival
        return float("inf") if kind_of(user) == "page" else arrival + self.allowed_departures(user)
