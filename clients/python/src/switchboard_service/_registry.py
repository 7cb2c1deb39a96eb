"""Registry of the users of a WebSocket server of your own.

One request at a time sends all changes, renews the lease, and brings back which sockets to close. A
failed request is sent again, so no change is lost, and none takes effect twice.
"""

import asyncio
import contextlib
import itertools
import json
import time
import uuid
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, Unpack

from . import _calls
from ._calls import CallResult
from ._deliveries import Background, Client, Deliveries, log
from ._encoding import Json, decode, encode, milliseconds, present
from ._errors import SwitchboardError, error_of
from ._failover import Call, Cluster
from ._open_calls import OpenCalls
from ._options import ConnectionCallOptions, UserCallOptions
from ._pools import this_process
from ._transport import AsyncTransport

RETRY = 0.1
"""Pause after an error, and while a user waits for another server, in seconds."""

OUTAGE = 3.0
"""Seconds without results after which users with the policy `multi` are served unregistered."""

CHANGES_MAX = 500
"""Maximum number of changes in one request."""

CALLS_MAX = 10_000
"""Default maximum of open calls to all sockets."""

NAME_BYTES_MAX, META_BYTES_MAX, REASON_BYTES_MAX = 255, 4096, 123
"""Maximum sizes: of a user, device or address, of metadata, and of a close reason."""


@dataclass(frozen=True)
class Owner:
    """Connection that has the place of a refused socket."""

    connection: str
    gateway: str
    granted: int
    live: bool
    """False if its session has ended, or if it waits for the place itself."""
    device: str | None = None
    url: str | None = None
    """`url` of its server, if that has one."""


@dataclass(eq=False)
class Registration:
    """Registered socket."""

    serial: int
    _client: Client = field(repr=False)
    _fields: Json
    since: int | None = None
    """Revision of the latest grant. Each new owner of a user has a higher one."""
    _granted: bool = False
    _served: bool = False
    """Whether the application may have confirmed the connection to its client."""
    owner: Owner | None = None
    """After a refusal with `conflict`: the connection that has the place."""

    def _operation(self) -> Json:
        # With `since`, a later session does not take the user from a newer socket.
        return present({"op": "register", "serial": self.serial, "since": self.since, **self._fields})


class Registry:
    """Session of one server in the directory. It starts at once, and lasts until `close`. It
    belongs to the process that has created it, and ends with its event loop."""

    def __init__(
        self,
        apis: str | Iterable[str],
        *,
        gateway: str,
        deliver_url: str,
        key: str | None = None,
        ca: str | None = None,
        lease: float = 3,
        url: str | None = None,
        calls_max: int = CALLS_MAX,
    ) -> None:
        """`gateway` is the name of this server, unique in the cluster. The server passes POST
        requests at `deliver_url` to `deliver`. A silent server leaves the directory after `lease`
        seconds, 3 to 60. `url` is for clients: other servers get it as that of an `owner`.
        `calls_max` limits the open calls to all sockets."""
        self._calls = OpenCalls(calls_max)
        self.draining = asyncio.Event()
        """Set while an operator drains this server, which then should send all clients away."""
        # Half a lease leaves time for a second request.
        self._transport = AsyncTransport(Cluster(apis, key, None, deadline=lease, attempt=lease / 2), ca)
        self._identity: Json = {"gateway": gateway, "nonce": uuid.uuid4().hex, "deliver_url": deliver_url}
        self._identity |= {"url": url, "lease_ms": milliseconds(lease)}
        self._background = Background()
        self._deliveries = Deliveries(self._background)
        self._session: str | None = None
        self._serials = itertools.count(1)
        self._serve_until = 0.0
        self._closing = False
        self._process, self._loop = this_process(), asyncio.get_running_loop()
        self._is_outage = False
        """Whether requests have had no results for `OUTAGE`."""
        self._outage_timer: asyncio.TimerHandle | None = None
        self._open: dict[int, Registration] = {}
        self._pending: set[int] = set()
        """Serials that wait for another server to release their user."""
        self._unsent: dict[int, Json] = {}
        """Operations that no request has carried yet, by serial."""
        self._in_flight: list[Json] = []
        """Operations that are repeated until they have results."""
        self._changed = asyncio.Event()
        self._answered = asyncio.Event()
        self._running = asyncio.create_task(self._run())

    def register(
        self,
        user: str,
        client: Client,
        *,
        device: str | None = None,
        remote: str | None = None,
        meta: Mapping[str, object] | None = None,
        policy: Literal["multi", "newest_wins", "oldest_wins"] = "multi",
        per: Literal["user", "device"] = "user",
        max: int | None = None,  # noqa: A002
    ) -> Registration:
        """Registers the user of a new socket. Raises `ValueError` for an invalid user or option."""
        if self._closing:
            raise RuntimeError("the registry is closed")
        self._check_owner()
        fields = {
            "user": user,
            "device": device,
            "remote": remote,
            "meta": meta,
            "policy": policy,
            "per": per,
            "max": max,
        }
        registration = Registration(next(self._serials), client, _checked(present(fields)))
        self._open[registration.serial] = registration
        self._unsent[registration.serial] = registration._operation()
        self._wake()
        return registration

    def unregister(self, registration: Registration) -> None:
        """Unregisters a closed socket. Can be repeated."""
        serial = registration.serial
        if self._open.pop(serial, None) is None:
            return
        self._pending.discard(serial)
        self._disconnect_calls(serial)
        # A socket that comes and goes during an outage leaves nothing in the queue.
        if self._unsent.pop(serial, None) is None:
            self._unsent[serial] = {"op": "unregister", "serial": serial}
        self._wake()

    async def may_serve(self, registration: Registration) -> bool:
        """Waits until the user is registered, so that every later push finds the socket, and this
        server may serve the user. Call this before you greet a client, and before you handle its
        messages. Returns False if the socket is closed or refused, or the user is elsewhere.

        If the cluster decides nothing for 3 s, a user with the policy `multi` is served
        unregistered, and the client gets `missed` after its registration."""

        def holds() -> bool:
            may_serve = self._serves(registration) and (registration._served or self._is_outage)
            registration._served |= may_serve
            return may_serve

        return await self._until(registration, holds)

    async def registered(self, registration: Registration) -> bool:
        """Waits like `may_serve`, but through any outage: True only for a registered user."""
        return await self._until(registration, lambda: registration._granted and time.monotonic() < self._serve_until)

    async def deliver(self, body: Json) -> Json:
        """Handles the JSON of a request to `deliver_url`, and returns the JSON of the response.
        Cancel it when the connection of the request closes, which is how a caller gives up."""
        self._check_owner()
        if "call" in body:
            return {"call": await self._take_call(body["call"])}
        if body.get("type") == "release":
            self._release(body)
        elif "missed" in body:
            self._tell_missed(body["missed"])
        else:
            return await (self._broadcast(body) if body.get("all") or "topic" in body else self._push(body))
        return {"results": []}

    async def call(self, user: str, event: str, data: object = None, **options: Unpack[UserCallOptions]) -> CallResult:
        """Calls the one connection of a user, and returns its answer, or the reason why there is
        none. The key needs the role `push`."""
        return await self._transport.call_client(_calls.to_user(self._transport.cluster, user, event, data, options))

    async def call_connection(
        self, connection: str, event: str, data: object = None, **options: Unpack[ConnectionCallOptions]
    ) -> CallResult:
        """Calls one connection, like `call`."""
        call = _calls.to_connection(self._transport.cluster, connection, event, data, options)
        return await self._transport.call_client(call)

    async def close(self) -> None:
        """Stops serving everybody, and takes this server out of the directory. After a fork, the
        session stays with the parent."""
        self._closing = True
        self._open.clear()
        self._disconnect_calls()
        self._wake()
        if self._process == this_process():
            await self._running

    def _check_owner(self) -> None:
        # A second process would need a name and a `deliver_url` of its own.
        if self._process != this_process():
            raise RuntimeError("the registry belongs to another process: create one in each worker")
        if self._running.done() and not self._closing:
            raise RuntimeError("the event loop of the registry has ended")

    def _wake(self) -> None:
        """Starts the next request, from any thread."""
        if self._process == this_process() and not self._loop.is_closed():
            self._loop.call_soon_threadsafe(self._changed.set)

    def _disconnect_calls(self, serial: int | None = None) -> None:
        if self._process == this_process():
            self._calls.disconnect(serial)

    async def _until(self, registration: Registration, holds: Callable[[], bool]) -> bool:
        """Waits until a condition holds. Returns False if the socket is closed before that."""
        while registration.serial in self._open:
            self._check_owner()
            if holds():
                return True
            if asyncio.get_running_loop() is not self._loop:
                there = asyncio.run_coroutine_threadsafe(self._until(registration, holds), self._loop)
                return await asyncio.wrap_future(there)
            await self._answered.wait()
        return False

    async def _run(self) -> None:
        trouble = ""
        while not self._closing:
            try:
                await self._idle(await self._sync())
                trouble = ""
            except Exception as error:
                if trouble != (trouble := str(error)):
                    log.warning("Switchboard: %s", trouble)
                self._transport.cluster.avoid(self._transport.cluster.preferred)
                self._resume_waiters()
                await asyncio.sleep(RETRY)
        self._end_outage()
        self._resume_waiters()
        await self._leave()

    async def _leave(self) -> None:
        """Ends the session. Otherwise the users would be online until the lease is over."""
        try:
            if self._session:
                await self._transport.run(_call("DELETE", f"/v1/sessions/{self._session}", {"fenced": True}))
        except SwitchboardError as error:
            log.warning("Switchboard: %s", error)
        finally:
            await self._transport.close()

    async def _sync(self) -> float:
        """Sends one request, and acts on its response. Returns the time until the next renewal."""
        if not self._in_flight:
            self._in_flight = [self._unsent.pop(serial) for serial in list(itertools.islice(self._unsent, CHANGES_MAX))]
        pending = list(itertools.islice(self._pending, CHANGES_MAX))
        body = present({**self._identity, "session": self._session, "ops": self._in_flight, "pending": pending})
        self._outage_timer = self._outage_timer or self._loop.call_later(OUTAGE, self._begin_outage)
        sent = time.monotonic()  # the lease counts from here
        answer = await self._transport.attempt(_call("POST", "/v1/sessions:sync", body))
        self._serve_until = sent + answer["serve_ms"] / 1000
        if answer["session"] == self._session:
            self._apply(answer, pending)
        else:
            self._restart(answer["session"])
        (self.draining.set if answer["draining"] else self.draining.clear)()
        self._resume_waiters()
        if "error" in answer:
            raise error_of(answer, changes=True)
        return float(answer["renew_every_ms"]) / 1000

    def _begin_outage(self) -> None:
        self._is_outage = True
        self._resume_waiters()

    def _end_outage(self) -> None:
        if self._outage_timer:
            self._outage_timer.cancel()
        self._is_outage, self._outage_timer = False, None

    def _apply(self, answer: Json, pending: list[int]) -> None:
        if "error" not in answer:
            self._end_outage()
            done, self._in_flight = self._in_flight, []
            for operation, result in zip(done, answer["results"], strict=True):
                self._settle(operation["serial"], result)
        for serial, granted in zip(pending, answer["granted"], strict=True):
            self._settle(serial, {"granted": granted})
        for request in answer["requests"]:
            self._release(request)

    def _restart(self, session: str) -> None:
        """Registers all open sockets in a new session."""
        self._session = session
        if not self._open:
            self._end_outage()
        self._pending.clear()
        self._in_flight = []
        self._unsent = {serial: registration._operation() for serial, registration in self._open.items()}
        for registration in self._open.values():
            registration._granted = False
        # The connections of these calls have ended with their session.
        self._disconnect_calls()

    def _settle(self, serial: int, result: Json) -> None:
        """Notes the result of a registration."""
        registration = self._open.get(serial)
        if registration is None:
            return
        if error := result.get("error"):
            registration.owner = decode(Owner, error["owner"]) if error.get("owner") else None
            self._evict(registration, 1013 if error["temporary"] else 4004, error["code"])
        elif granted := result.get("granted"):
            # Between two sessions, and before the first grant, no push was sent here.
            if registration._served and not registration._granted:
                self._background.start(registration._client.missed())
            registration._granted, registration._served, registration.since = True, True, granted
            self._pending.discard(serial)
        elif result.get("pending"):
            self._pending.add(serial)

    async def _take_call(self, call: Json) -> Json:
        target = self._target(self._find(call["connection"]))
        return await self._calls.pass_on(call, *target) if isinstance(target, tuple) else target

    async def _push(self, push: Json) -> Json:
        names = push.get("connections", [])
        receipts = await self._deliveries.write(push, [self._target(self._find(name)) for name in names])
        return {"results": [{"connection": name, **receipt} for name, receipt in zip(names, receipts, strict=True)]}

    async def _broadcast(self, push: Json) -> Json:
        excepted, devices = set(map(self._find, push.get("except", []))), push.get("devices")
        # The registry joins no topics.
        everybody = self._open.values() if push.get("all") else ()
        meant = [one for one in everybody if not devices or one._fields.get("device", "") in devices]
        receipts = await self._deliveries.write(push, [self._target(one) for one in meant if one not in excepted])
        statuses = [receipt["status"] for receipt in receipts]
        acked = statuses.count("acked")
        delivered = acked + statuses.count("written")
        failed = len(statuses) - delivered
        return {"delivered": delivered, "acked": acked, "failed": failed, "excepted": len(meant) - len(statuses)}

    def _target(self, registration: Registration | None) -> tuple[int, Client] | Json:
        if registration is None:
            return {"status": "gone"}
        return (registration.serial, registration._client) if self._serves(registration) else {"status": "fenced"}

    def _tell_missed(self, notice: Json) -> None:
        named = map(self._find, notice.get("connections", []))
        for registration in self._open.values() if notice.get("all") else filter(None, named):
            self._background.start(registration._client.missed())

    def _serves(self, registration: Registration) -> bool:
        holds = registration._granted and time.monotonic() < self._serve_until
        return holds or registration._fields["policy"] == "multi"

    def _find(self, name: str) -> Registration | None:
        """Finds a socket by the ID of its connection: the number of the session, and the serial."""
        _, session, serial = name.split("-")
        return self._open.get(int(serial)) if self._session == f"s-{session}" else None

    def _release(self, request: Json) -> None:
        if registration := self._find(request["connection"]):
            self._evict(registration, request["code"], request.get("reason", ""))

    def _evict(self, registration: Registration, code: int, reason: str) -> None:
        """Stops serving a socket, and then closes it."""
        self.unregister(registration)
        text = reason.encode()[:REASON_BYTES_MAX].decode(errors="ignore")
        self._background.start(registration._client.close(code, text))

    def _resume_waiters(self) -> None:
        self._answered.set()
        self._answered = asyncio.Event()

    async def _idle(self, renew_every: float) -> None:
        """Waits for the next change, or until the next renewal is due."""
        if self._unsent or self._closing:
            return
        self._changed.clear()
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self._changed.wait(), RETRY if self._pending else renew_every)


def _call(method: str, path: str, body: Json) -> Call[Json]:
    return Call(method, path, lambda answer, _: answer, body=encode(body))


def _checked(fields: Json) -> Json:
    """Fields of a registration. The cluster refuses a whole request for one malformed operation,
    which would hold up all other users."""
    names = {
        name: str(fields[name]).encode(errors="replace") for name in ("user", "device", "remote") if name in fields
    }
    meta, most = encode(dict(fields.get("meta", {}))), fields.get("max", 1)
    validity = {name: len(text) <= NAME_BYTES_MAX for name, text in names.items()} | {
        "user": 0 < len(names.get("user", b"")) <= NAME_BYTES_MAX,
        "meta": len(meta) <= META_BYTES_MAX,
        "policy": fields.get("policy") in ("multi", "newest_wins", "oldest_wins"),
        "per": fields.get("per") in ("user", "device"),
        "max": type(most) is int and 0 < most < 1 << 32,
    }
    for name, is_valid in validity.items():
        if not is_valid:
            raise ValueError(f"{name}: invalid or too long")
    return fields | {name: text.decode() for name, text in names.items()} | {"meta": json.loads(meta) or None}
