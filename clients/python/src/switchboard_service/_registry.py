"""Registry of the users of a WebSocket server of your own: its methods, and its start."""

import asyncio
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Literal, Unpack, overload

from . import _calls
from ._calls import CallResult
from ._clients import Client
from ._deliveries import MessageHandler
from ._description import application_name
from ._encoding import Encoder, Json, listed, milliseconds, present
from ._errors import SwitchboardError
from ._failover import ATTEMPT, Cluster
from ._options import ConnectionCallOptions, RegistryPushOptions, UserCallOptions, check
from ._pools import Authorities
from ._processes import Process, abandon, this_process
from ._pushes import PushResult
from ._registrations import Registration, checked
from ._reporting import log
from ._runtime import Runtime, Settings
from ._session import Session
from ._status import ClusterHandlers, Status
from ._topics import APP_TOPIC_BYTES_MAX, TOPIC_BYTES_MAX, check_topic
from ._transport import AsyncTransport
from ._users import UserId, user_name
from ._waiting import in_time, running_loop

LEASE = 10.0
"""Default lease, in seconds. A direct stream shows a death at once, so the lease can be long."""

CLOSE_WAIT = 1.0
"""Longest wait for the `close` of a refused client, in seconds."""

CALLS_MAX = 10_000
"""Default maximum of open calls to all sockets."""


class Registry:
    """Session of one server process in the directory. It can be created at import, starts in the
    event loop that first uses it, and lasts until `close`. It starts anew in a forked child, and
    after the end of its loop."""

    _runtime: Runtime | None = None

    def __init__(
        self,
        apis: str | Iterable[str],
        *,
        application: str | None = None,
        gateway: str | None = None,
        key: str | None = None,
        app: str | None = None,
        ca: Authorities = None,
        lease: float | None = None,
        reattach: float | None = None,
        url: str | None = None,
        calls_max: int = CALLS_MAX,
        on_message: MessageHandler | None = None,
        on_cluster_lost: Callable[[SwitchboardError], object] | None = None,
        on_cluster_regained: Callable[[], object] | None = None,
        encoder: Encoder | None = None,
    ) -> None:
        """`apis` are URLs of some gateways. `gateway` is the name of this process, unique in the
        cluster; default: host, process ID and a random part. A silent process leaves the directory
        after `lease` seconds, 3 to 60. A closed stream ends the session after `reattach` seconds;
        default: 0.25 on a direct connection to a gateway, and the lease behind a proxy.

        Operators see all processes of a program under its `application`; default:
        `OTEL_SERVICE_NAME`, or the name of the project, package or script.

        `url` is for clients: other servers get it as that of an `owner`. `calls_max` limits the
        open calls to all sockets. `on_message`, a function or a coroutine function, gets the pushes
        to the session. `encoder` replaces values that JSON lacks: in the data of pushes and calls,
        in replies, and in `meta`.

        `on_cluster_lost` and `on_cluster_regained`, functions or coroutine functions, are called by
        turns when the `state` of `status` changes between `connected` and `disconnected`."""
        if calls_max < 1:
            raise ValueError("calls_max: not a positive integer")

        if lease is None:
            lease = LEASE
        apis = apis if isinstance(apis, str) else list(apis)

        # Half a lease leaves time for a second request.
        link = AsyncTransport(Cluster(apis, key, app, deadline=lease, attempt=lease / 2, encoder=encoder), ca)
        self._caller = link.with_cluster(Cluster(apis, key, app, deadline=None, attempt=ATTEMPT, encoder=encoder))

        opening = {
            "gateway": gateway,
            "url": url,
            "lease_ms": milliseconds(lease),
            "reattach_ms": milliseconds(reattach),
        }
        handlers = ClusterHandlers(on_cluster_lost, on_cluster_regained)
        application = application_name(application)
        self._settings = Settings(link, application, present(opening), calls_max, on_message, handlers)
        self._encoder = encoder
        # A key can belong to an app. The cluster then has the last word.
        self._topic_bytes_max = APP_TOPIC_BYTES_MAX if key or app else TOPIC_BYTES_MAX

        self._draining = asyncio.Event()
        self._has_warned_of_pattern = False
        self._closed_in: Process | None = None
        self._locks: dict[Process, threading.Lock] = {}
        """Lock of the start in each process, because a fork can copy a taken one."""

    def __del__(self) -> None:
        # `on_message` still has a use for the session.
        if self._runtime and not self._settings.on_message:
            self._runtime.close_when_unused()

    @property
    def session(self) -> str | None:
        """ID of the current session, such as `s-812`; `None` before the first one."""
        runtime = self._started()
        return runtime.session.id if runtime and not runtime.session.is_closing else None

    @property
    def draining(self) -> asyncio.Event:
        """Set while an operator drains this server, which then should send all clients away."""
        self._started()
        return self._draining

    def status(self) -> Status:
        """Snapshot for a health check, from any thread. It does not start the registry."""
        runtime = self._runtime
        is_closed = self._closed_in == this_process()
        if runtime is None or runtime.process != this_process():
            return Status("closed" if is_closed else "connecting")
        return runtime.status()

    def start(self) -> None:
        """Starts the registry in the running event loop. Any other first use does so, too."""
        self._start()

    async def ready(self) -> None:
        """Starts the registry, and waits through any outage until it has a session."""
        runtime = self._start()
        await runtime.in_loop(runtime.session.until(lambda: runtime.session.id is not None))
        if runtime.session.is_closing:
            raise RuntimeError("the registry is closed")

    def register(
        self,
        user: UserId,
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
        fields = {"user": user, "device": device, "remote": remote, "meta": meta}
        limits = {"policy": policy, "per": per, "max": max}
        session = self._start().session
        return session.register(client, checked(present({**fields, **limits}), self._encoder))

    def unregister(self, registration: Registration) -> None:
        """Unregisters a closed socket, which leaves all its topics. Can be repeated."""
        if runtime := self._started():
            runtime.session.unregister(registration)

    async def may_serve(self, registration: Registration) -> bool:
        """Waits until the user is registered, so that every later push finds the socket, and this
        server may serve the user. Call this before you greet a client, and before you handle its
        messages. Returns False if the socket is closed or refused, or the user is elsewhere.

        If the cluster decides nothing for 3 s, a user with the policy `multi` is served
        unregistered, and the client gets `missed` after its registration. While the cluster refuses
        the key, a socket that it has never granted waits."""
        return await self._until(registration, Session.may_serve)

    async def registered(self, registration: Registration) -> bool:
        """Waits like `may_serve`, but through any outage: True only for a registered user."""
        return await self._until(registration, Session.holds)

    @overload
    async def join(self, registration: Registration, topic: str, *, members: Literal[False] = False) -> bool: ...

    @overload
    async def join(self, registration: Registration, topic: str, *, members: Literal[True]) -> list[str] | None: ...

    async def join(self, registration: Registration, topic: str, *, members: bool = False) -> bool | list[str] | None:
        """Subscribes a socket to a topic, and waits until every later push to the topic finds it,
        and `may_serve` is true. Returns False if the socket is closed or leaves first. Raises
        `ValueError` for an invalid topic, and `SwitchboardError` if the cluster refuses it. Under a
        member rule it also waits for the membership, which the cluster refuses beyond its limit.

        In an outage it returns like `may_serve`, and the client gets `missed` afterwards.

        With `members`, it returns the members that came before this user, the oldest first, and the
        method `member` of the client continues that list. After `missed`, join again. The result is
        `None` if the socket is closed or leaves first, or if a later such join replaces this one.
        The cluster refuses a room without a member rule, or with more than 1,000 members."""
        since = time.monotonic()
        runtime = self._holder(registration)
        try:
            check_topic(topic, self._topic_bytes_max)
        except ValueError as error:
            if runtime:
                runtime.session.reporter.note("topic", f"a socket can't join its {error}")
            raise

        if "*" in topic and not self._has_warned_of_pattern:
            self._has_warned_of_pattern = True
            effect = "its subscribers get only the pushes to exactly this name"
            log.warning("Switchboard: the topic %r is no pattern: %s", topic, effect)

        if runtime and members:
            session = runtime.session
            if watch := await runtime.in_loop(session.join_room(registration, topic, since)):
                session.in_loop(partial(session.rooms.release, watch))
                return watch.earlier.result()
        elif runtime is not None and await runtime.in_loop(runtime.session.join(registration, topic, since)):
            return True

        await self._await_close(registration)
        return None if members else False

    def leave(self, registration: Registration, topic: str) -> None:
        """Ends a subscription at once. Can be repeated."""
        if (runtime := self._started()) and runtime.session.is_open(registration):
            runtime.session.in_loop(lambda: runtime.session.leave(registration, topic))

    async def push_to_user(self, user: UserId, data: object, **options: Unpack[RegistryPushOptions]) -> PushResult:
        """Pushes a JSON value, or bytes, to all connections of a user. The key needs the role
        `push`. Pushes arrive in the order in which their coroutines start."""
        return await self._push({"user": user_name(user)}, data, options)

    async def push_to_connection(
        self, connection: str, data: object, **options: Unpack[RegistryPushOptions]
    ) -> PushResult:
        """Pushes to one connection."""
        return await self._push({"connection": connection}, data, options)

    async def push_to_topic(self, topic: str, data: object, **options: Unpack[RegistryPushOptions]) -> PushResult:
        """Pushes to the subscribers of a topic."""
        return await self._push({"topic": topic}, data, options)

    async def push_to_topics(
        self, topics: Iterable[str], data: object, **options: Unpack[RegistryPushOptions]
    ) -> PushResult:
        """Pushes to the subscribers of up to 256 topics, once to each."""
        return await self._push({"topics": listed(topics)}, data, options)

    async def push_to_session(self, session: str, data: object, **options: Unpack[RegistryPushOptions]) -> PushResult:
        """Pushes to the `on_message` of the process that has this session."""
        return await self._push({"session": session}, data, options)

    async def broadcast(self, data: object, **options: Unpack[RegistryPushOptions]) -> PushResult:
        """Pushes to every connection."""
        return await self._push({"all": True}, data, options)

    async def call(
        self, user: UserId, event: str, data: object = None, **options: Unpack[UserCallOptions]
    ) -> CallResult:
        """Calls the one connection of a user, and returns its answer, or the reason why there is
        none. The key needs the role `push`."""
        return await self._caller.call_client(_calls.to_user(self._caller.cluster, user, event, data, options))

    async def call_connection(
        self, connection: str, event: str, data: object = None, **options: Unpack[ConnectionCallOptions]
    ) -> CallResult:
        """Calls one connection, like `call`."""
        call = _calls.to_connection(self._caller.cluster, connection, event, data, options)
        return await self._caller.call_client(call)

    async def close(self) -> None:
        """Stops serving everybody, and takes this process out of the directory. After a fork, the
        session stays with the parent."""
        self._closed_in = this_process()
        if runtime := self._started():
            if runtime.has_ended:
                runtime.session.sockets.clear()
            else:
                await runtime.in_loop(runtime.close())

    def _started(self) -> Runtime | None:
        """Runtime of this process. This forgets one that can't go on."""
        runtime = self._runtime
        if runtime is None:
            return None

        if runtime.process != this_process():
            abandon(runtime)
        elif runtime.has_ended or runtime.is_stranded:
            runtime.drop()
        else:
            return runtime

        if self._runtime is runtime:
            draining = asyncio.Event()
            self._runtime = None
            self._draining = draining
        return None

    def _start(self) -> Runtime:
        if self._closed_in == this_process():
            raise RuntimeError("the registry is closed")

        if runtime := self._started():
            if runtime.has_ended:
                raise RuntimeError("the event loop of the registry has ended")
            return runtime

        if running_loop() is None:
            raise RuntimeError("the first use of the registry needs a running event loop")

        with self._locks.setdefault(this_process(), threading.Lock()):
            self._runtime = runtime = self._runtime or Runtime(self._settings, self._draining)
        return runtime

    def _holder(self, registration: Registration) -> Runtime | None:
        """Runtime in which a socket is open."""
        if self._closed_in == this_process():
            return None
        runtime = self._started()
        return runtime if runtime and runtime.session.is_open(registration) else None

    async def _until(self, registration: Registration, holds: Callable[[Session, Registration], bool]) -> bool:
        """Waits until a condition holds. Returns False if the socket is closed before that."""
        while runtime := self._holder(registration):
            session = runtime.session
            if holds(session, registration):
                return True
            await runtime.in_loop(session.until(partial(_is_settled, session, registration, holds)))

        await self._await_close(registration)
        return False

    async def _await_close(self, registration: Registration) -> None:
        """Lets a client get its close code before the caller gives the socket up."""
        closing = registration._closing
        runtime = self._started()
        if closing and not closing.done() and runtime and closing.get_loop() is runtime.session.loop:
            await runtime.in_loop(in_time(closing, CLOSE_WAIT))

    async def _push(self, receiver: Json, data: object, options: RegistryPushOptions) -> PushResult:
        check(options, RegistryPushOptions)
        if not all(receiver.values()):
            raise ValueError("a name is missing or empty")

        runtime = self._start()
        return await runtime.in_loop(runtime.link.pushes.push(receiver, data, options, time.monotonic()))


def _is_settled(session: Session, registration: Registration, holds: Callable[[Session, Registration], bool]) -> bool:
    return not session.is_open(registration) or holds(session, registration)
