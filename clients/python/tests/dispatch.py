"""Deliveries to the sockets of a session, at limits that a cluster would apply first."""

import asyncio
import time
import unittest
from typing import Any

from kit import Recorder, eventually

from switchboard_service import IncomingCall, Message, Registration
from switchboard_service._deliveries import Deliveries
from switchboard_service._open_calls import PER_SOCKET_MAX
from switchboard_service._session import Session
from switchboard_service._status import ClusterHandlers

Json = dict[str, Any]

CALLS_MAX = PER_SOCKET_MAX + 2

LEASE = 600
"""Time of serving after a response, in seconds."""

RENEWAL = {"serve_ms": LEASE * 1000, "renew_every_ms": 10_000, "revision": 1, "requests": [], "draining": False}


class Acknowledger(Recorder):
    async def ask(self, message: Message) -> object:
        return "read"


class Silent(Recorder):
    async def ask(self, message: Message) -> object:
        return await asyncio.Event().wait()


class Answerer(Recorder):
    """Client that answers every call except `hang`."""

    calls = 0
    cancellations = 0

    async def answer_call(self, call: IncomingCall) -> None:
        self.calls += 1
        if call.event == "hang":
            try:
                await asyncio.Event().wait()
            finally:
                self.cancellations += 1


class Dispatch(unittest.IsolatedAsyncioTestCase):
    """Session without a cluster, in which every registration is granted."""

    async def asyncSetUp(self) -> None:
        asyncio.get_running_loop().set_debug(False)
        self.session = Session(asyncio.Event(), CALLS_MAX, None, ClusterHandlers(None, None))
        self.addCleanup(self.session.close)
        self.deliveries = Deliveries(self.session, None)
        self.sync()

    def sync(self, seconds_ago: float = 0) -> None:
        request = self.session.next_request()
        results = [{"granted": 1} for _ in request["ops"]]
        answer = {**RENEWAL, "session": "s-1", "results": results, "granted": []}
        self.session.renew(answer, time.monotonic() - seconds_ago, request)

    def connect(self, client: Recorder) -> Registration:
        registration = self.session.register(client, {"user": client.user, "policy": "oldest_wins"})
        self.sync()
        return registration

    async def deliver(self, **fields: object) -> Json:
        return await self.deliveries.start({"id": "m-1", "data": 1, **fields})

    async def call(self, to: Registration, event: str, timeout_ms: int = 300_000) -> object:
        """Status of a call."""
        answer = await self.deliver(
            kind="call", connection=to.connection, granted=1, event=event, timeout_ms=timeout_ms
        )
        return answer["call"]["status"]

    async def test_a_broadcast_counts_each_client_that_has_not_acknowledged_it_in_time_as_failed(self) -> None:
        for client in Recorder(), Acknowledger(), Silent():
            self.connect(client)

        counts = await self.deliver(kind="all", all=True, ack="client", timeout_ms=50)

        self.assertEqual(counts, {"delivered": 2, "acked": 1, "failed": 1, "excepted": 0})

    async def test_a_call_ends_at_its_timeout(self) -> None:
        client = Answerer()

        status = await self.call(self.connect(client), "hang", timeout_ms=50)

        self.assertEqual((status, client.cancellations), ("timeout", 1))

    async def test_calls_fill_one_socket_and_then_the_server_and_an_unregistration_makes_room(self) -> None:
        first = Answerer()
        second = Answerer()
        one = self.connect(first)
        two = self.connect(second)

        at_one = asyncio.gather(*(self.call(one, "hang") for _ in range(PER_SOCKET_MAX)))
        await eventually(lambda: first.calls == PER_SOCKET_MAX)
        self.assertEqual(await self.call(one, "echo"), "busy")
        at_two = asyncio.gather(*(self.call(two, "hang") for _ in range(CALLS_MAX - PER_SOCKET_MAX)))
        await eventually(lambda: first.calls + second.calls == CALLS_MAX)
        self.assertEqual(await self.call(two, "echo"), "busy")

        self.session.unregister(one)
        self.assertEqual((set(await at_one), first.cancellations), ({"disconnected"}, PER_SOCKET_MAX))
        self.assertEqual(await self.call(one, "echo"), "gone")
        self.assertEqual(await self.call(two, "echo"), "answered")

        self.session.close()
        self.assertEqual(await at_two, ["disconnected"] * 2)

    async def test_an_exclusive_user_gets_no_call_after_the_lease_because_another_server_may_have_it(self) -> None:
        client = Answerer()
        registration = self.connect(client)
        self.assertEqual(await self.call(registration, "echo"), "answered")

        self.sync(seconds_ago=LEASE)

        self.assertEqual((await self.call(registration, "echo"), client.calls), ("fenced", 1))
