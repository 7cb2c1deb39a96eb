"""Gathering of concurrent pushes, seen by a proxy and by clients.

`API` is the URL of a cluster, and `CLIENTS` the address for clients of a gateway. `LIMITED_API`
takes 3 items in a batch.
"""

import asyncio
import http.client
import json
import os
import pickle
import re
import socket
import threading
import time
import unittest
import uuid
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest.mock import patch

from sharing import API, PATIENCE, children

from switchboard_service import AsyncService, Service, SwitchboardError, _gathering

CLIENTS = os.environ["CLIENTS"]
LIMITED_API = os.environ["LIMITED_API"]

TIMES: dict[str, Any] = {"deadline": 2 * PATIENCE, "attempt": PATIENCE}

QUICK: dict[str, Any] = {"consistency": "cached", "timeout": 30}
"""Options with which a busy machine causes neither `stale` nor a timeout of the write."""

Answer = tuple[int, Any]
"""Status, and the body or its parts."""

Push = Callable[[Any], Any]
"""Call to a service of either kind."""


def send(api: str, method: str, path: str, body: bytes = b"", headers: dict[str, str] | None = None) -> Answer:
    with closing(http.client.HTTPConnection(api.removeprefix("http://"), timeout=PATIENCE)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.read()


@dataclass
class Seen:
    path: str
    body: bytes
    headers: dict[str, str]

    @property
    def size(self) -> int:
        """Number of gathered pushes, or 1."""
        return len(json.loads(self.body).get("independent", [None]))

    def forward(self, api: str = API) -> Answer:
        return send(api, "POST", self.path, self.body, self.headers)


class Proxy(ThreadingHTTPServer):
    """Proxy that notes each request."""

    request_queue_size = 1024

    def __init__(self, answer: Callable[[Seen], Answer]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.answer = answer
        self.seen: list[Seen] = []
        self.arrivals = threading.Semaphore(0)

    def sizes(self) -> list[int]:
        seen = self.seen
        self.seen = []
        return [request.size for request in seen]


class Handler(BaseHTTPRequestHandler):
    server: Proxy

    def do_POST(self) -> None:
        request = Seen(self.path, self.rfile.read(int(self.headers["Content-Length"])), dict(self.headers))
        self.server.seen.append(request)
        self.server.arrivals.release()
        status, body = self.server.answer(request)
        with suppress(OSError):
            if isinstance(body, bytes):
                self.wfile.write(b"HTTP/1.0 %d -\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))
            else:
                self.wfile.write(b"HTTP/1.0 %d -\r\n\r\n" % status)
                self.wfile.writelines(body)


class Client:
    """Client of a new user."""

    def __init__(self) -> None:
        self.user = uuid.uuid4().hex
        self.stream = http.client.HTTPConnection(CLIENTS, timeout=PATIENCE)
        self.stream.request("GET", f"/sse?user={self.user}")
        lines = self.stream.getresponse()
        self._frames = (json.loads(line.removeprefix(b"data:")) for line in lines if line.startswith(b"data:"))
        self.connection = next(self._frames)["connection"]
        # A push through the same process then finds the client also with `cached`.
        for api in API, LIMITED_API:
            send(api, "GET", f"/v1/users/{self.user}")

    def pushes(self) -> list[dict[str, Any]]:
        """All messages since the last call."""
        send(API, "POST", f"/v1/users/{self.user}/push", b'{"data":"end"}')
        frames = []
        while (frame := next(self._frames)).get("data") != "end":
            frames.append(frame)
        return [frame for frame in frames if frame["type"] == "push"]

    def data(self) -> list[int]:
        return sorted(frame["data"] for frame in self.pushes())


def to(user: str, data: object = 1, **options: Any) -> Push:
    return lambda service: service.push_to_user(user, data, **QUICK | options)


def burst(user: str, count: int) -> list[Push]:
    return [to(user, data) for data in range(count)]


def outcomes(results: Iterable[Any]) -> set[str]:
    return {result.outcome for result in results}


def in_tasks(service: AsyncService, pushes: list[Push]) -> Any:
    async def run() -> Any:
        return await asyncio.gather(*(push(service) for push in pushes), return_exceptions=True)

    return run()


def in_threads(service: Service, pushes: list[Push]) -> list[Any]:
    with ThreadPoolExecutor(len(pushes)) as threads:
        calls = [threads.submit(push, service) for push in pushes]
    return [call.exception() or call.result() for call in calls]


class LineByLine:
    """Proxy's answer in which each result follows the return of the call before it."""

    def __init__(self) -> None:
        self.returns = threading.Semaphore(0)
        self.lines = 0

    def __call__(self, request: Seen) -> Answer:
        status, body = request.forward()
        return status, self._parts(body)

    def _parts(self, body: bytes) -> Iterator[bytes]:
        for line in body.splitlines(keepends=True):
            if self.lines > 0 and not self.returns.acquire(timeout=PATIENCE):
                return
            self.lines += 1
            yield from (line[:9], line[9:])

    def returned(self, result: Any) -> Any:
        self.returns.release()
        return result


class Case(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(patch.object(_gathering, "TIMEOUT_MS", QUICK["timeout"] * 1000))

    def proxy(self, answer: Callable[[Seen], Answer] = Seen.forward) -> Proxy:
        proxy = self.enterContext(Proxy(answer))
        threading.Thread(target=proxy.serve_forever, args=[0.01]).start()
        self.addCleanup(proxy.shutdown)
        return proxy

    def client(self) -> Client:
        client = Client()
        self.addCleanup(client.stream.close)
        return client

    def gate(self) -> threading.Event:
        gate = threading.Event()
        self.addCleanup(gate.set)
        return gate


class Tasks(Case):
    """`AsyncService`, in which the calls of one turn of the loop make exactly one batch."""

    def serve(self, answer: Callable[[Seen], Answer] = Seen.forward) -> Proxy:
        proxy = self.proxy(answer)
        self.service = AsyncService(proxy.url, **TIMES)
        self.runner = self.enterContext(asyncio.Runner())
        return proxy

    def together(self, pushes: list[Push]) -> Any:
        return self.runner.run(in_tasks(self.service, pushes))

    def test_calls_share_a_request_arrive_in_order_and_get_their_own_results(self) -> None:
        proxy = self.serve()
        client = self.client()
        pushes = burst(client.user, 64)
        pushes[7] = lambda service: service.push_to_connection(client.connection, 7, **QUICK)
        results = self.together(pushes)
        self.assertEqual((proxy.sizes(), outcomes(results)), ([64], {"delivered"}))
        arrived = [(frame["data"], frame["id"]) for frame in client.pushes()]
        self.assertEqual(arrived, list(enumerate(result.id for result in results)))

    def test_a_call_returns_before_the_others_have_their_results(self) -> None:
        answer = LineByLine()
        proxy = self.serve(answer)

        async def push(service: AsyncService) -> Any:
            return answer.returned(await to("nobody")(service))

        self.assertEqual(outcomes(self.together([push] * 8)), {"offline"})
        self.assertEqual((proxy.sizes(), answer.lines), ([8], 8))

    def test_a_burst_is_split_and_callers_in_a_loop_keep_sharing_requests(self) -> None:
        proxy = self.serve()
        self.assertEqual(outcomes(self.together(burst("nobody", 6400))), {"offline"})
        self.assertEqual(proxy.sizes(), [100] * 64)

        async def loop(service: AsyncService) -> None:
            for push in burst("nobody", 10):
                await push(service)

        self.together([loop] * 64)
        self.assertEqual(proxy.sizes(), [64] * 10)

    def test_lone_calls_take_their_own_route_without_a_wait(self) -> None:
        proxy = self.serve()
        with patch.object(_gathering, "HOLD", 10 * PATIENCE):
            began = time.monotonic()
            for _ in range(3):
                self.assertEqual(outcomes(self.together([to("nobody")])), {"offline"})
        self.assertLess(time.monotonic() - began, PATIENCE)
        self.assertEqual([request.path for request in proxy.seen], ["/v1/users/nobody/push?consistency=cached"] * 3)

    def test_a_slow_request_does_not_hold_later_calls_back(self) -> None:
        gate = self.gate()
        proxy = self.serve(lambda request: (request.size == 2 and gate.wait(), request.forward())[1])

        async def run() -> None:
            slow = asyncio.create_task(in_tasks(self.service, burst("nobody", 2)))
            self.assertTrue(await asyncio.to_thread(proxy.arrivals.acquire, timeout=PATIENCE))
            self.assertEqual(outcomes(await in_tasks(self.service, burst("nobody", 3))), {"offline"})
            gate.set()
            self.assertEqual(outcomes(await slow), {"offline"})

        self.runner.run(run())
        self.assertEqual(sorted(proxy.sizes()), [2, 3])

    def test_results_and_errors_equal_those_of_lone_calls(self) -> None:
        proxy = self.serve()
        client = self.client()
        user = client.user
        self.together([to(user, "first", idempotency_key="used")])
        pushes = [
            to(user, {"a": '"🙂'}, event="e", idempotency_key="clé 🙂"),
            to(user, b"\0\xff", idempotency_key=" padded "),
            to(user, None, exclude=[client.connection], idempotency_key="exclude"),
            lambda service: service.push_to_connection("no such", 1, **QUICK),
            to('a/../b "🙂"'),
            to("long" * 100),
            to(user, exclude=["wrong"]),
            to(user, idempotency_key="long" * 100),
            to(user, "second", idempotency_key="used"),
        ]

        def comparable(result: Any) -> str:
            return re.sub(r"revision\W+\d+", "", f"{result!r} {vars(result)}")

        proxy.sizes()
        gathered = self.together(pushes)
        self.assertEqual(proxy.sizes(), [len(pushes)])
        self.assertEqual([comparable(self.together([push])[0]) for push in pushes], list(map(comparable, gathered)))
        kinds = [one.status if isinstance(one, SwitchboardError) else one.outcome for one in gathered]
        self.assertEqual(kinds, ["delivered"] * 3 + ["offline"] * 2 + [400] * 3 + [422])

    def test_data_arrives_as_from_a_lone_call(self) -> None:
        self.serve()
        client = self.client()
        for data in {"z": 1.0, "a": 10**30 + 1}, "half an emoji: \ud83d", json.loads("[" * 200 + "]" * 200):
            self.together([to(client.user, data)] * 2)
            self.assertEqual(repr([frame["data"] for frame in client.pushes()]), repr([data, data]))

    def test_a_malformed_push_fails_alone_and_gathering_goes_on(self) -> None:
        proxy = self.serve()
        client = self.client()
        error, *results = self.together([to(client.user, ttl=-1), *burst(client.user, 3)])
        self.assertRegex(str(error), "^ttl_ms")
        self.assertEqual((outcomes(results), proxy.sizes()), ({"delivered"}, [4, 1, 1, 1, 1]))
        self.together(burst(client.user, 3))
        self.assertEqual((proxy.sizes(), client.data()), ([3], [0, 0, 1, 1, 2, 2]))

    def test_pushes_that_wait_for_different_things_do_not_share_a_request(self) -> None:
        proxy = self.serve()
        self.enterContext(patch.object(_gathering, "MARGIN", PATIENCE / 2))
        alone: list[Push] = [
            to("nobody", ack="client"),
            to("nobody", timeout=QUICK["timeout"] + 0.001),
            to("nobody", "x" * 8192),
            to("nobody", deadline=PATIENCE / 4),
            lambda service: service.push_to_topic("nowhere", 1, ack="none", rate_per_s=10, **QUICK),
            lambda service: service.broadcast(1, devices=["none"]),
        ]
        apart: list[Push] = [
            to("nobody"),
            to("nobody", ack="none"),
            to("nobody", timeout=1),
            to("nobody", store=True),
            to("nobody", consistency="linearizable"),
            to("nobody", deadline=PATIENCE - 0.001),
            lambda service: service.push_to_topic("nowhere", 1, **QUICK),
            lambda service: service.push_to_topic("elsewhere", 1, **QUICK),
            lambda service: service.push_to_topic(uuid.uuid4().hex, 1, store=False, **QUICK),
        ]
        self.together((alone + apart) * 2)
        self.assertEqual(sorted(proxy.sizes()), [1] * 2 * len(alone) + [2] * len(apart))

    def test_after_a_lost_response_each_message_is_written_once_and_nobody_counts_as_offline(self) -> None:
        proxy = self.serve(lose_gathered)
        client = self.client()
        absent, *results = self.together([to("nobody"), *burst(client.user, 20)])
        self.assertEqual((absent.outcome, outcomes(results)), ("unknown", {"delivered"}))
        self.assertEqual((proxy.sizes(), client.data()), ([21] + [1] * 21, list(range(20))))

    def test_calls_go_on_to_the_next_address_and_an_unsent_request_loses_nothing(self) -> None:
        proxy = self.serve()
        deaf = self.enterContext(socket.socket())
        deaf.bind(("127.0.0.1", 0))
        self.service = AsyncService([f"http://127.0.0.1:{deaf.getsockname()[1]}", proxy.url], **TIMES)
        for sizes in [1, 1, 1], [3]:
            self.assertEqual((outcomes(self.together(burst("nobody", 3))), proxy.sizes()), ({"offline"}, sizes))

    def test_an_item_beyond_the_rate_limit_is_repeated_alone_after_the_pause_of_the_api(self) -> None:
        def limit(request: Seen) -> Answer:
            status, body = request.forward()
            if request.size == 1:
                return status, body

            refusal = {"index": 0, "error": {"code": "rate_limited", "message": "too many"}, "status": 429}
            lines = [refusal if line["index"] == 0 else line for line in map(json.loads, body.splitlines())]
            return status, "".join(f"{json.dumps(line)}\n" for line in lines).encode()

        proxy = self.serve(limit)
        began = time.monotonic()
        self.assertEqual((outcomes(self.together(burst("nobody", 3))), proxy.sizes()), ({"offline"}, [3, 1]))
        self.assertGreater(time.monotonic() - began, 0.99)

    def test_a_silent_process_ends_each_call_at_its_deadline(self) -> None:
        gate = self.gate()
        proxy = self.serve(lambda _: (gate.wait(), (502, b""))[1])
        clock = time.monotonic

        async def run() -> None:
            pushes = asyncio.create_task(in_tasks(self.service, [to("nobody", timeout=1, deadline=PATIENCE)] * 2))
            self.assertTrue(await asyncio.to_thread(proxy.arrivals.acquire, timeout=PATIENCE))
            self.assertFalse(pushes.done())

            # The deadline passes only after the request has arrived.
            with patch("time.monotonic", lambda: clock() + PATIENCE + 1):
                self.assertEqual(outcomes(await asyncio.wait_for(pushes, PATIENCE / 2)), {"unknown"})

        self.runner.run(run())
        self.assertEqual(proxy.sizes(), [2])

    def test_a_cancellation_ends_only_its_call_and_the_last_one_ends_the_request(self) -> None:
        gate = self.gate()
        proxy = self.serve(lambda request: (gate.wait(), request.forward())[1])
        client = self.client()

        async def start(user: str, count: int) -> list[asyncio.Task[Any]]:
            tasks = [asyncio.create_task(push(self.service)) for push in burst(user, count)]
            self.assertTrue(await asyncio.to_thread(proxy.arrivals.acquire, timeout=PATIENCE))
            return tasks

        async def run() -> None:
            first, *others = await start(client.user, 3)
            first.cancel()
            await asyncio.wait([first], timeout=PATIENCE)
            gate.set()
            self.assertEqual((first.cancelled(), outcomes(await asyncio.gather(*others))), (True, {"delivered"}))
            gate.clear()
            for task in await start("nobody", 2):
                task.cancel()
            _, pending = await asyncio.wait(asyncio.all_tasks() - {asyncio.current_task()}, timeout=PATIENCE / 2)
            self.assertEqual(pending, set())

        self.runner.run(run())
        self.assertEqual((proxy.sizes(), client.data()), ([3, 2], [0, 1, 2]))

    def test_a_closed_service_refuses_concurrent_calls(self) -> None:
        self.serve()
        self.runner.run(self.service.close())
        self.assertEqual({type(error) for error in self.together(burst("nobody", 3))}, {RuntimeError})

    def test_a_limit_of_items_makes_the_requests_smaller(self) -> None:
        proxy = self.serve(lambda request: request.forward(LIMITED_API))
        client = self.client()
        for sizes in [12], [6, 6], [3, 3, 3, 3]:
            self.assertEqual(outcomes(self.together(burst(client.user, 12))), {"delivered"})
            self.assertEqual([size for size in proxy.sizes() if size > 1], sizes)
        self.assertEqual(client.data(), sorted([*range(12)] * 3))

    def test_a_proxy_that_forbids_the_route_gets_single_requests(self) -> None:
        proxy = self.serve(forbid_gathered)
        client = self.client()
        for sizes in [4, 1, 1, 1, 1], [1, 1, 1, 1]:
            self.assertEqual((outcomes(self.together(burst(client.user, 4))), proxy.sizes()), ({"delivered"}, sizes))
        self.assertEqual(client.data(), sorted([*range(4)] * 2))

    def test_loops_of_several_threads_gather_their_own_calls(self) -> None:
        proxy = self.serve()
        client = self.client()
        with ThreadPoolExecutor(4) as threads:
            for results in threads.map(asyncio.run, [in_tasks(self.service, burst(client.user, 10)) for _ in range(8)]):
                self.assertEqual(outcomes(results), {"delivered"})
        self.assertEqual((proxy.sizes(), client.data()), ([10] * 8, sorted([*range(10)] * 8)))


def forbid_gathered(request: Seen) -> Answer:
    return (403, b"Forbidden") if request.size > 1 else request.forward()


def lose_gathered(request: Seen) -> Answer:
    answer = request.forward()
    return (502, b"Bad Gateway") if request.size > 1 else answer


class Threads(Case):
    """`Service`, in which calls gather only behind requests in flight."""

    def behind_two(self, count: int, answer: Callable[[Seen], Answer] = Seen.forward) -> tuple[Service, Proxy]:
        """Service with two requests in flight, behind which `count` calls make one batch."""
        gate = threading.Event()
        threads = self.enterContext(ThreadPoolExecutor(2))
        proxy = self.proxy(lambda request: (gate.wait(), (404, b""))[1] if "slow" in request.path else answer(request))
        self.addCleanup(gate.set)
        self.enterContext(patch.multiple(_gathering, HOLD=10 * PATIENCE, ITEMS_MAX=count))
        service = Service(proxy.url, **TIMES)
        for _ in range(2):
            threads.submit(to("slow"), service)
            self.assertTrue(proxy.arrivals.acquire(timeout=PATIENCE))
        self.assertEqual(proxy.sizes(), [1, 1])
        return service, proxy

    def test_many_threads_share_requests_and_get_their_own_results(self) -> None:
        proxy = self.proxy()
        client = self.client()
        service = Service(proxy.url, **TIMES)
        with patch.object(_gathering, "HOLD", PATIENCE), ThreadPoolExecutor(64) as threads:
            ids = [result.id for result in threads.map(lambda push: push(service), burst(client.user, 640))]
        self.assertEqual(sorted((frame["data"], frame["id"]) for frame in client.pushes()), list(enumerate(ids)))
        self.assertLess(len(proxy.seen), 640)

    def test_a_thread_with_its_result_leaves_the_response_to_the_others(self) -> None:
        answer = LineByLine()
        service, proxy = self.behind_two(8, answer)

        results = in_threads(service, [lambda service: answer.returned(to("nobody")(service))] * 8)

        self.assertEqual((outcomes(results), proxy.sizes(), answer.lines), ({"offline"}, [8], 8))

    def test_one_caller_never_waits(self) -> None:
        proxy = self.proxy()
        service = Service(proxy.url, **TIMES)
        began = time.monotonic()
        with patch.object(_gathering, "HOLD", 10 * PATIENCE):
            self.assertEqual(outcomes(push(service) for push in burst("nobody", 5)), {"offline"})
        self.assertLess(time.monotonic() - began, PATIENCE)
        self.assertEqual(proxy.sizes(), [1] * 5)

    def test_slow_requests_do_not_hold_later_calls_back(self) -> None:
        hold = _gathering.HOLD
        service, _ = self.behind_two(100)
        with patch.object(_gathering, "HOLD", hold):
            self.assertEqual(outcomes(in_threads(service, burst("nobody", 3))), {"offline"})

    def test_an_error_goes_to_its_own_thread(self) -> None:
        service, proxy = self.behind_two(4)
        client = self.client()
        error, absent, *results = in_threads(service, [to("long" * 100), to("nobody"), *burst(client.user, 2)])
        self.assertEqual((error.status, absent.outcome, outcomes(results)), (400, "offline", {"delivered"}))
        self.assertEqual(proxy.sizes(), [4])

    def test_after_a_lost_response_each_message_is_written_once(self) -> None:
        service, proxy = self.behind_two(8, lose_gathered)
        client = self.client()
        self.assertEqual(outcomes(in_threads(service, burst(client.user, 8))), {"delivered"})
        self.assertEqual((proxy.sizes(), client.data()), ([8] + [1] * 8, list(range(8))))

    def test_a_proxy_that_forbids_the_route_gets_single_requests(self) -> None:
        service, proxy = self.behind_two(3, forbid_gathered)
        client = self.client()
        for sizes in [3, 1, 1, 1], [1, 1, 1]:
            self.assertEqual(outcomes(in_threads(service, burst(client.user, 3))), {"delivered"})
            self.assertEqual(proxy.sizes(), sizes)

    def test_the_others_go_on_if_the_sending_thread_is_interrupted(self) -> None:
        service, _ = self.behind_two(3)
        client = self.client()
        with patch.object(_gathering.Batch, "read", side_effect=KeyboardInterrupt):
            results = in_threads(service, burst(client.user, 3))
        kinds = sorted(getattr(result, "outcome", "interrupted") for result in results)
        self.assertEqual((kinds, client.data()), (["delivered", "delivered", "interrupted"], [0, 1, 2]))

    def test_children_and_copies_neither_wait_for_the_parent_nor_send_its_calls(self) -> None:
        service, proxy = self.behind_two(2)
        client = self.client()
        with ThreadPoolExecutor(1) as threads:
            waiting = threads.submit(to(client.user, 0), service)
            for data in 1, 2:
                with children(partial(to(client.user, data), service)):
                    pass
            to(client.user, 3)(pickle.loads(pickle.dumps(service)))
            self.assertEqual(outcomes([to(client.user, 4)(service), waiting.result()]), {"delivered"})
        self.assertEqual((proxy.sizes(), client.data()), ([1, 1, 1, 2], [0, 1, 2, 3, 4]))


if __name__ == "__main__":
    unittest.main(verbosity=2, warnings="ignore")
