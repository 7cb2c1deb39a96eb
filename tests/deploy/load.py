"""Real clients, numbered pushes to them, and a watch for users that go offline."""

import http.client
import itertools
import json
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from sandbox import STEP_LIMIT, background, expect, faults, step, wait_for

USERS = [f"user-{number}" for number in range(6)]

# User who follows a topic. If a broadcast passes a client by while it moves, its new gateway closes
# it with 4201, so this user may be offline for a moment.
READER = "reader"

# Seconds between two pushes.
PAUSE = 0.04


class Load:
    """Clients that stay connected until the test ends."""

    def __init__(self, url: str, api: str, key: str, tokens: list[str], clients: str = "clients.mjs") -> None:
        self.api, self.headers = api, {"Authorization": f"Bearer {key}"}
        self.numbers = itertools.count()
        self.received: Counter[tuple[str, int]] = Counter()
        self.gateways: dict[str, list[str]] = {user: [] for user in USERS}
        self.is_judged = False
        script = ["node", "--experimental-websocket", str(Path(__file__).with_name(clients)), url]
        with Path("logs/clients").open("wb") as log:
            users = [f"{user}={token}" for user, token in zip(USERS, tokens, strict=True)]
            self.clients = subprocess.Popen([*script, *users], stdout=subprocess.PIPE, stderr=log)
        background(self.listen)
        wait_for("the clients", lambda: all(self.gateways.values()))

    def listen(self) -> None:
        for line in self.clients.stdout or ():
            event = json.loads(line)
            if event["event"] == "push":
                self.received[event["user"], event["data"]] += 1
            elif event["event"] == "connected" and not (event["missed"] and self.is_judged):
                self.gateways[event["user"]].append(event["gateway"])
            else:
                faults.append(f"a client reports {event}")
        faults.append("the clients have ended")

    def push(self, api: str, user: str, number: int) -> tuple[int, Any]:
        """Status and body of one attempt. The status is 0 without a response."""
        headers = self.headers | {"Idempotency-Key": str(number)}
        request = urllib.request.Request(f"{api}/v1/users/{user}/push", b'{"data":%d}' % number, headers)
        try:
            with urllib.request.urlopen(request, timeout=10) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            return error.code, error.read()
        except (OSError, http.client.HTTPException) as error:
            return 0, error

    def deliver(self, api: str, user: str) -> tuple[tuple[str, int], int]:
        """Repeats a push until it is acknowledged. Returns it, and its repetitions."""
        number, deadline = next(self.numbers), time.monotonic() + STEP_LIMIT
        repetitions = 0
        while True:
            status, body = self.push(api, user, number)
            if status == 200 and body["delivered"]:
                return (user, number), repetitions
            is_temporary = status in (0, 200) or status >= 500 or (status == 404 and not self.is_judged)
            expect(is_temporary and time.monotonic() < deadline, f"push {number} to {user}: {status} {body}")
            with Path("logs/pushes").open("a") as log:
                print(time.strftime("%X"), number, user, status, body, file=log)
            repetitions += 1
            time.sleep(0.2)

    def expect_once(self, pushes: list[tuple[str, int]]) -> None:
        wait_for("all acknowledged pushes", lambda: all(push in self.received for push in pushes))
        repeated = [push for push, count in list(self.received.items()) if count > 1]
        expect(not repeated, f"pushes arrived twice: {repeated[:10]}")

    def reach_everybody(self, api: str = "") -> None:
        self.expect_once([self.deliver(api or self.api, user)[0] for user in USERS])

    def history(self, user: str) -> str:
        request = urllib.request.Request(f"{self.api}/v1/users/{user}/history?limit=8", headers=self.headers)
        try:
            with urllib.request.urlopen(request, timeout=10) as response:
                return f"this history: {json.load(response)}"
        except (OSError, http.client.HTTPException) as error:
            return f"an unknown history: {error}"

    def watch(self, marks: list[str]) -> None:
        """Follows `user.offline` without a gap, and notes the mark of each line."""
        while self.is_judged:
            url = f"{self.api}/v1/watch?types=user.offline" + (f"&from_revision={marks[-1]}" if marks else "")
            request = urllib.request.Request(url, headers=self.headers | {"Accept": "application/x-ndjson"})
            with suppress(OSError, http.client.HTTPException), urllib.request.urlopen(request, timeout=15) as lines:
                for event in (json.loads(line) for line in lines if line.strip()):
                    if not self.is_judged:
                        return
                    if event["type"] != "progress" and event.get("user") != READER:
                        expect(False, f"the watch shows {event}, after {self.history(event.get('user', ''))}")
                    marks.append(str(event["revision"]))
            time.sleep(0.2)

    @contextmanager
    def pushing(self) -> Iterator[list[tuple[tuple[str, int], int]]]:
        """Pushes without a pause, and lists the results of `deliver`. Each push has to arrive once."""
        results: list[tuple[tuple[str, int], int]] = []
        done = threading.Event()

        def send() -> None:
            users = itertools.cycle(USERS)
            while not done.wait(PAUSE):
                results.append(self.deliver(self.api, next(users)))

        sender = background(send)
        yield results
        done.set()
        sender.join()
        self.expect_once([push for push, _ in results])

    @contextmanager
    def judged(self, *, moves_all: bool = True) -> Iterator[None]:
        """Pushes without a pause. Each push has to arrive once, and no user may appear offline.

        With `moves_all`, the work has to last, and to move every client.
        """
        self.is_judged = True
        marks: list[str] = []
        background(self.watch, marks)
        wait_for("the watch", lambda: marks)
        with self.pushing() as results:
            yield
        _, last = self.push(self.api, USERS[0], next(self.numbers))
        wait_for("the watch to catch up", lambda: int(marks[-1]) >= last["revision"])
        self.is_judged = False
        expect(len(results) > (100 if moves_all else 0), f"only {len(results)} pushes")
        moves = sum(len(gateways) - 1 for gateways in self.gateways.values())
        have_moved = all(len(gateways) > 1 for gateways in self.gateways.values())
        expect(have_moved or not moves_all, "a client never moved")
        repeated = sum(1 for _, repetitions in results if repetitions)
        step(f"{len(results)} pushes arrived once, {repeated} after a retry; clients moved {moves} times")
