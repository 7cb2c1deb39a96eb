"""Services and watches in other processes, threads and event loops.

`API` is the URL of a cluster, and `PATIENCE` the limit of each wait, in seconds.
"""

import asyncio
import copy
import gc
import multiprocessing
import os
import pickle
import socket
import subprocess
import sys
import threading
import unittest
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import httpx
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from switchboard_service import AsyncService, Change, Compacted, Service, TokenSigner, Unsettled
from switchboard_service._multiplexing import core, in_loop

API = os.environ["API"]
PATIENCE = float(os.environ["PATIENCE"])

TIMES: dict[str, Any] = {"deadline": PATIENCE, "attempt": PATIENCE}

PLAIN: dict[str, Any] = {"timeout": PATIENCE, "trust_env": False}
"""Settings of requests that bypass the library."""


def look_up(service: Service | AsyncService, count: int = 20) -> None:
    """Asserts that each lookup gets its own answer."""
    names = [uuid.uuid4().hex for _ in range(count)]

    async def in_loop(service: AsyncService) -> list[str]:
        return [(await service.user(name)).user for name in names]

    found = (
        [service.user(name).user for name in names] if isinstance(service, Service) else asyncio.run(in_loop(service))
    )
    assert found == names


@contextmanager
def children(work: Callable[[], object], count: int = 1, method: str = "fork") -> Iterator[None]:
    """Runs processes beside the block, and asserts that they end well."""
    context: Any = multiprocessing.get_context(method)
    processes = [context.Process(target=work) for _ in range(count)]
    try:
        for process in processes:
            process.start()
        yield
        for process in processes:
            process.join(PATIENCE)
            assert process.exitcode == 0, f"a child has the exit code {process.exitcode}"
    finally:
        for process in filter(lambda process: process.is_alive(), processes):
            process.kill()


def sockets() -> set[str]:
    """Open sockets of this process."""
    names = set()
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(OSError):
            names.add(str(descriptor.readlink()))
    return {name for name in names if name.startswith("socket:")}


def register(prefix: str, *numbers: int) -> None:
    """Registers users, which makes events for watches."""
    opening = {"gateway": uuid.uuid4().hex, "nonce": "n", "lease_ms": 60_000}
    session = httpx.post(f"{API}/v1/sessions:sync", json=opening, **PLAIN).json()["session"]

    operations = [{"op": "register", "serial": n, "user": f"{prefix}{n}"} for n in numbers]
    batch = {**opening, "session": session, "ops": operations}
    httpx.post(f"{API}/v1/sessions:sync", json=batch, **PLAIN).raise_for_status()


def number(event: Change | Compacted) -> int:
    assert isinstance(event, Change) and event.user
    return int(event.user[-1])


class Processes(unittest.TestCase):
    def test_workers_of_gunicorn_get_their_own_answers(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            descriptor = listener.fileno()
            flags = ["--preload", "-w", "4", "--no-control-socket", "--bind", f"fd://{descriptor}", "wsgi:application"]
            command = [sys.executable, "-m", "gunicorn", *flags]
            server = subprocess.Popen(command, cwd=Path(__file__).parent, pass_fds=[descriptor])
        try:
            names = [f"u{n}" for n in range(200)]
            with httpx.Client(**PLAIN) as http, ThreadPoolExecutor(8) as threads:
                self.assertEqual(list(threads.map(lambda name: http.get(f"{url}/{name}").text, names)), names)
        finally:
            server.terminate()
            server.wait(PATIENCE)

    def test_forked_and_spawned_children_get_their_own_answers(self) -> None:
        for service in Service(API, **TIMES), AsyncService(API, **TIMES):
            for method, count in ("fork", 4), ("spawn", 1):
                look_up(service, 1)
                with children(partial(look_up, service), count, method):
                    look_up(service)

    def test_a_fork_may_interrupt_the_calls_of_other_threads(self) -> None:
        def keep_busy(service: Service | AsyncService, stop: threading.Event) -> None:
            while not stop.is_set():
                look_up(service)

        for service in Service(API, **TIMES), AsyncService(API, **TIMES):
            stop = threading.Event()
            with ThreadPoolExecutor(4) as threads:
                busy = [threads.submit(keep_busy, service, stop) for _ in range(4)]
                try:
                    for _ in range(10):
                        with children(partial(look_up, service, 2)):
                            pass
                finally:
                    stop.set()
            for thread in busy:
                thread.result()

    def test_a_child_that_closes_leaves_the_connections_of_its_parent_open(self) -> None:
        blocking = Service(API, **TIMES)
        awaited = AsyncService(API, **TIMES)

        def close_both() -> None:
            blocking.close()
            asyncio.run(awaited.close())
            gc.collect()

        # The first round opens connections for HTTP, and the second one streams.
        patient = patch.multiple(core, RECENT=PATIENCE, OPENING=PATIENCE, IDLE=PATIENCE, SILENT_HEARTBEATS=PATIENCE)
        with patient, patch.object(in_loop, "OPENING", PATIENCE), asyncio.Runner() as runner:
            for _ in range(3):
                before = sockets()
                blocking.user("alice")
                runner.run(awaited.user("alice"))
                with children(close_both):
                    pass
            self.assertLessEqual(sockets(), before)

    def test_children_make_different_idempotency_keys(self) -> None:
        keys: multiprocessing.SimpleQueue[str] = multiprocessing.SimpleQueue()
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.1", 0))
            service = Service(f"http://127.0.0.1:{deaf.getsockname()[1]}", deadline=0)

            def push() -> None:
                result = service.push_to_user("alice", 1)
                assert isinstance(result, Unsettled)
                keys.put(result.idempotency_key)

            push()
            with children(push, 3):
                push()
        self.assertEqual(len({keys.get() for _ in range(5)}), 5)

    def test_a_signer_with_a_private_key_can_be_pickled(self) -> None:
        pem = Ed25519PrivateKey.generate().private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        signer = TokenSigner(private_key=pem, key_id="one")
        header = signer.connection("alice").split(".")[0]
        for other in pickle.loads(pickle.dumps(signer)), copy.deepcopy(signer):
            self.assertEqual(other.connection("alice").split(".")[0], header)


class Loops(unittest.TestCase):
    def test_ended_loops_leave_no_sockets(self) -> None:
        service = AsyncService(API, **TIMES)
        before = sockets()
        for _ in range(300):
            look_up(service, 1)
        self.assertLessEqual(sockets(), before)
        for _ in range(30):
            loop = asyncio.new_event_loop()
            loop.run_until_complete(service.user("alice"))
            loop.close()
        look_up(service, 1)
        gc.collect()
        self.assertLessEqual(sockets(), before)

    def test_threads_share_a_service(self) -> None:
        for service in Service(API, **TIMES), AsyncService(API, **TIMES):
            with ThreadPoolExecutor(8) as threads:
                list(threads.map(look_up, [service] * 16))

    def test_close_ends_the_service_only_in_its_loop(self) -> None:
        service = AsyncService(API, **TIMES)

        async def use() -> None:
            async with service:
                await service.user("alice")
            with self.assertRaises(RuntimeError):
                await service.user("alice")

        asyncio.run(use())
        asyncio.run(use())


class Watches(unittest.TestCase):
    def test_parent_and_child_both_get_every_event(self) -> None:
        prefix = uuid.uuid4().hex
        events = iter(Service(API, **TIMES).watch(prefix=prefix, types=["user.online"]))
        register(prefix, 1)
        self.assertEqual(number(next(events)), 1)

        def read_on() -> None:
            self.assertEqual([number(next(events)) for _ in range(2)], [2, 3])

        with children(events.close), children(read_on):
            register(prefix, 2, 3)
        with children(read_on):
            read_on()

    def test_a_watch_continues_in_another_loop_and_in_a_child(self) -> None:
        prefix = uuid.uuid4().hex
        watch = asyncio.run(AsyncService(API, **TIMES).watch(prefix=prefix, types=["user.online"]))
        register(prefix, 1, 2)
        self.assertEqual(number(asyncio.run(first(aiter(watch)))), 1)
        with asyncio.Runner() as runner:
            events = aiter(watch)
            self.assertEqual(number(runner.run(first(events))), 2)
            with children(lambda: self.assertEqual(number(asyncio.run(first(events))), 3)):
                register(prefix, 3)
            self.assertEqual(number(runner.run(first(events))), 3)


async def first(events: AsyncIterator[Change | Compacted]) -> Change | Compacted:
    return await asyncio.wait_for(anext(events), PATIENCE)


if __name__ == "__main__":
    unittest.main(verbosity=2, warnings="ignore")
