"""Back end of everything.py: authorization, pushes, churn, and the readers of events."""

import http.client
import itertools
import json
import threading
import time
import urllib.error
import urllib.request
from collections import deque
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from ledger import Event, Ledger, Reader
from sandbox import STEP_LIMIT, background, expect, run

ADDRESS = ("127.0.0.1", 9000)
URL = f"http://{ADDRESS[0]}:{ADDRESS[1]}"
REDIS = ["redis-cli", "-h", "127.0.0.1", "-p", "6379"]

TYPES = ["user.online", "user.offline", "member.joined", "member.left", "gateway.down"]

# Grace period of the manual, in seconds.
GRACE = 30

# Seconds between two pushes of a channel, and between two batches of the churn.
PAUSE = 0.25

# Connections of the churn, and those that each batch replaces.
CONNECTIONS = 5000
REPLACED = 60


class Api:
    """API at one address, for a caller that repeats a request with an unknown outcome."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.headers = {"Authorization": f"Bearer {Path('secrets/first.key').read_text().strip()}"}

    def attempt(self, path: str, body: object, key: str) -> Event | None:
        headers = self.headers | ({"Idempotency-Key": key} if key else {})
        request = urllib.request.Request(self.url + path, json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                return dict(json.load(response))
        except urllib.error.HTTPError as error:
            expect(error.code == 404 or error.code >= 500, f"{path}: {error.code} {error.read()!r}")
        except (OSError, http.client.HTTPException):
            pass
        return None

    def post(self, path: str, body: object, key: str = "") -> Event:
        deadline = time.monotonic() + STEP_LIMIT
        while (answer := self.attempt(path, body, key)) is None or is_unsure(answer):
            expect(time.monotonic() < deadline, f"{path}: {answer}")
            with Path("logs/requests").open("a") as log:
                print(time.strftime("%X"), path, key, answer, file=log)
            time.sleep(PAUSE)
        return answer

    def watch(self, mark: str, grace: int) -> Iterator[Event]:
        """Lines after a mark, through all ends of the stream. Ends with `compacted`."""
        while True:
            query = f"types={','.join(TYPES)}&offline_after_ms={grace * 1000}&from_revision={mark}"
            headers = self.headers | {"Accept": "application/x-ndjson"}
            request = urllib.request.Request(f"{self.url}/v1/watch?{query}", headers=headers)
            try:
                with urllib.request.urlopen(request, timeout=15) as lines:
                    for event in (json.loads(line) for line in lines if line.endswith(b"}\n")):
                        place = ".".join(str(event[part]) for part in ("revision", "n") if part in event)
                        mark = event.get("mark", place)
                        yield event
            except (OSError, http.client.HTTPException) as error:
                if isinstance(error, urllib.error.HTTPError) and error.code == 410:
                    yield {"type": "compacted"}
                    return
            time.sleep(PAUSE)


def is_unsure(answer: Event) -> bool:
    """Whether an answer asks its caller to send the request again."""
    outcomes = {user["outcome"] for user in answer.get("results", []) if "outcome" in user}
    has_failed = any(answer.get(field) for field in ("error", "failed", "stale"))
    return has_failed or not outcomes <= {"delivered", "accepted", "offline"}


def authorize(request: Event) -> tuple[int, Event]:
    if request.get("query", {}).get("tenant") != "acme":
        return 403, {"error": {"message": "no such tenant"}}

    claims = {"sub": request["user"], "subscribe": ["room:1", "stored"]}
    return 200, claims | ({"device": "web", "max": 10000} if request["user"] == "guest" else {})


def serve(ledger: Ledger) -> None:
    """Starts the authorization service, and the receiver of the webhooks."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            status, answer = authorize(body) if self.path == "/authorize" else (200, {})
            for event in body.get("events", []):
                ledger.note_event(self.path[1:], event)

            text = json.dumps(answer).encode()
            self.send_response_only(status)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

    class Server(ThreadingHTTPServer):
        request_queue_size = 256

        def handle_error(self, request: Any, client_address: Any) -> None:
            """A process that stops leaves its requests unfinished."""

    background(Server(ADDRESS, Handler).serve_forever)


def add_webhook(ledger: Ledger, api: Api, name: str, grace: int) -> None:
    ledger.readers[name] = Reader(has_grace=grace > 0, may_repeat=True)
    api.post("/v1/webhooks", {"url": f"{URL}/{name}", "types": TYPES, "offline_after_ms": grace * 1000})


def add_watch(ledger: Ledger, api: Api, name: str, grace: int) -> None:
    """Follows all changes since the start of the cluster."""

    def read() -> None:
        for event in api.watch("0", grace):
            if event["type"] != "progress":
                ledger.note_event(name, event)

    ledger.readers[name] = Reader(has_grace=grace > 0, may_repeat=False)
    background(read)


def add_stream(ledger: Ledger, name: str) -> None:
    """Follows the Redis stream to which the bridge writes the changes."""

    def read() -> None:
        start = "-"
        while True:
            for entry, fields in json.loads(run(*REDIS, "--json", "XRANGE", name, start, "+")):
                ledger.note_event(name, dict(zip(fields[::2], fields[1::2], strict=True)))
                start = f"({entry}"
            time.sleep(1)

    ledger.readers[name] = Reader(has_grace=False, may_repeat=False)
    background(read)


def keep_sending(channel: str, send: Callable[[object, str], object], sent: dict[str, int]) -> None:
    """Sends the numbers of a channel, each with a key, and after the answer to the former one."""
    for number in itertools.count():
        send([channel, number], f"{channel}-{number}")
        sent[channel] = number
        time.sleep(PAUSE)


class Churn:
    """Custom gateway whose users come and go. In each batch, one of them also begins a reload."""

    def __init__(self, ledger: Ledger, api: Api) -> None:
        self.ledger = ledger
        self.api = api
        self.serials = itertools.count(1)
        self.connected: deque[tuple[int, str]] = deque()
        self.reloading: deque[str] = deque()
        self.ending = threading.Event()
        self.description = {"gateway": "churn", "nonce": "n", "lease_ms": 60_000}
        self.session = api.post("/v1/sessions:sync", self.description)["session"]

        while len(self.connected) < CONNECTIONS:
            self.sync([self.arrive() for _ in range(250)])
        self.thread = background(self.run)

    def sync(self, ops: list[Event]) -> None:
        answer = self.api.post("/v1/sessions:sync", self.description | {"session": self.session, "ops": ops})
        expect(answer["session"] == self.session, "the churn has lost its session")
        expect(all(result["ok"] for result in answer["results"]), f"the churn is refused: {answer}")

    def arrive(self, returning: str = "") -> Event:
        serial = next(self.serials)
        user = returning or f"churn-{serial}"
        self.connected.append((serial, user))
        self.ledger.note_change(("user.online", user), is_reload=bool(returning))
        return {"op": "register", "serial": serial, "user": user}

    def leave(self, *, is_reload: bool = False) -> Event:
        serial, user = self.connected.popleft()
        if is_reload:
            self.reloading.append(user)
        self.ledger.note_change(("user.offline", user), is_reload=is_reload)
        return {"op": "unregister", "serial": serial}

    def run(self) -> None:
        while not self.ending.wait(PAUSE):
            ops = [self.leave(is_reload=True)]
            for _ in range(REPLACED):
                ops += [self.leave(), self.arrive()]
            if len(self.reloading) > 2:
                ops.append(self.arrive(self.reloading.popleft()))
            self.sync(ops)

        self.sync([self.arrive(user) for user in self.reloading])
        while self.connected:
            self.sync([self.leave() for _ in range(min(250, len(self.connected)))])

    def end(self) -> None:
        """Lets all users leave."""
        self.ending.set()
        self.thread.join()
