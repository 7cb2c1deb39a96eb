"""Stored messages of a cluster: their sender, a client that follows them, and what must be there."""

import http.client
import itertools
import json
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from sandbox import STEP_LIMIT, background, expect, faults, wait_for

TOPIC = "room"

# Paths of a topic with a client, and of the inbox of a user who never connects.
FOLLOWED, STREAMS = f"/v1/topics/{TOPIC}", (f"/v1/topics/{TOPIC}", "/v1/users/away")

# Arguments of `switchboard` for a rule that no test exhausts.
RULE = ["messages", "rules", "set", "all", f"--topics={TOPIC}", "--users=away", "--count=100000", "--bytes=64MiB"]

# Seconds between two pushes.
PAUSE = 0.1

# Data and position.
Message = tuple[int, str]

# Messages by the path of their stream.
Contents = dict[str, list[Message]]


class Messages:
    """Every message that the cluster has acknowledged."""

    def __init__(self, url: str, api: str, key: str, token: str) -> None:
        self.api, self.headers = api, {"Authorization": f"Bearer {key}"}
        self.numbers = itertools.count()
        self.retained: Contents = {stream: [] for stream in STREAMS}
        # Last position of each stream before a loss that no check has seen yet.
        self.lost_after: dict[str, str] = {}
        # Position of each stream after which no gap may show.
        self.whole_since: dict[str, str] = {}
        self.sent: list[Message] = []
        self.received: list[Message] = []
        self.gaps: list[str] = []
        self.is_synced = False
        script = ["node", "--experimental-websocket", str(Path(__file__).with_name("reader.mjs")), url, token, TOPIC]
        with Path("logs/reader").open("wb") as log:
            self.reader = subprocess.Popen(script, stdout=subprocess.PIPE, stderr=log)
        background(self.listen)
        wait_for("the reader", lambda: self.is_synced)

    def listen(self) -> None:
        for line in self.reader.stdout or ():
            match json.loads(line):
                case {"event": "push", "data": data, "position": position}:
                    self.received.append((data, position))
                case {"event": "synced"}:
                    self.is_synced = True
                case {"event": "gap", "reason": reason}:
                    self.gaps.append(reason)
                case event:
                    faults.append(f"the reader reports {event}")
        faults.append("the reader has ended")

    def call(self, path: str, number: int | None = None) -> tuple[int, Any]:
        """Status and body of a read, or of a push. The status is 0 unless a process has answered."""
        body = None if number is None else json.dumps({"data": number, "store": True}).encode()
        headers = self.headers | ({} if number is None else {"Idempotency-Key": f"stored-{number}"})
        try:
            with urllib.request.urlopen(urllib.request.Request(self.api + path, body, headers), timeout=60) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            return error.code if error.headers.get_content_type() == "application/json" else 0, error.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, error

    def insist(self, path: str, number: int | None = None, *, may_fail: bool = True) -> Any:
        """Repeats a call until it succeeds. A connection to a gateway that stops may always break."""
        deadline = time.monotonic() + STEP_LIMIT
        while True:
            status, body = self.call(path, number)
            if status in (200, 202):
                return body
            is_allowed = status == 0 or (may_fail and status >= 500)
            expect(is_allowed and time.monotonic() < deadline, f"{time.strftime('%X')} {path}: {status} {body}")
            time.sleep(0.2)

    def store(self, stream: str, *, may_fail: bool) -> None:
        number = next(self.numbers)
        message = (number, self.insist(f"{stream}/push", number, may_fail=may_fail)["position"])
        self.retained[stream].append(message)
        if stream == FOLLOWED:
            self.sent.append(message)

    @contextmanager
    def flowing(self, *, may_fail: bool = False) -> Iterator[None]:
        """Stores messages without a pause. Unless they may fail, no push may be refused."""
        done = threading.Event()

        def send() -> None:
            streams = itertools.cycle(STREAMS)
            while not done.wait(PAUSE):
                self.store(next(streams), may_fail=may_fail)

        sender = background(send)
        try:
            yield
        finally:
            done.set()
        sender.join()

    def contents(self) -> Contents:
        return {stream: list(messages) for stream, messages in self.retained.items()}

    def lose(self, saved: Contents | None = None) -> None:
        """Notes that the store has begun anew, with the messages of a backup or with none."""
        for stream in STREAMS:
            left = list(saved[stream]) if saved else []
            self.lost_after[stream] = (left or self.retained[stream])[-1][1]
            self.retained[stream] = left
        self.whole_since.clear()

    def read(self, stream: str, since: str = "") -> tuple[list[Message], bool]:
        """Messages after a position, or all of them, and whether no page has a gap."""
        found: list[Message] = []
        is_whole = True
        while True:
            page = self.insist(f"{stream}/messages?limit=1000" + (f"&since={since}" if since else ""))
            found += [(message["data"], message["position"]) for message in page["messages"]]
            since, is_whole = page["position"], is_whole and page["recovered"]
            if not page["more"]:
                return found, is_whole

    def check(self) -> None:
        """Stores a further message in each stream, and compares the store and the client."""
        for stream in STREAMS:
            self.store(stream, may_fail=True)
            expected = self.retained[stream]
            expect_equal(f"the store has in {stream}", self.read(stream)[0], expected)
            since = self.whole_since.setdefault(stream, expected[-1][1])
            expect(self.read(stream, since)[1], f"{stream} has a gap after {since}")
            if stream in self.lost_after:
                expect(not self.read(stream, self.lost_after[stream])[1], f"{stream} hides its loss")
        wait_for("the last message at the reader", lambda: self.sent[-1] in self.received)
        expect_equal("the reader has got", self.received, self.sent)
        expect(bool(self.gaps) == bool(self.lost_after), f"the reader has got these gaps: {self.gaps}")
        self.gaps.clear()
        self.lost_after.clear()


def expect_equal(what: str, found: list[Message], expected: list[Message]) -> None:
    differences = (pair for pair in itertools.zip_longest(found, expected) if pair[0] != pair[1])
    first = next(differences, None)
    expect(not first, f"{what} {len(found)} messages, not {len(expected)}. First found and expected: {first}")
