"""Tests of Flask-SocketIO in real processes: workers of gunicorn, greenlets, forks and exits."""

import asyncio
import os
import re
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path

from kit import APIS, PATIENCE, eventually, unique
from socketio_kit import ManagerTest

GUNICORN = ["-m", "gunicorn", "--preload", "--workers=2", "--timeout=0", "--log-level=error", "--no-control-socket"]

PRELUDE = f"""
import asyncio, os, socketio
from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager
apis, channel = os.environ["APIS"], os.environ["CHANNEL"]

from switchboard_service import _relay, _session
_session.OUTAGE = _relay.outbox.FLUSH = {PATIENCE}
"""


def lifespan_recipe() -> str:
    page = Path(os.environ["MANUAL"], "migrate/python-socketio.md").read_text()
    return str(re.findall(r"```python\n(@contextlib.*?)```", page, re.DOTALL)[0])


def folder_of_fastapi() -> str:
    return str(next(Path(os.environ["EXAMPLE"]).glob(".venv/lib/*/site-packages")))


class DeployedTest(ManagerTest):
    async def python(
        self, *arguments: str, mode: str = "", descriptor: int | None = None
    ) -> asyncio.subprocess.Process:
        # A name in place of an address needs the resolver, which greenlets replace.
        variables = {"APIS": ",".join(APIS).replace("//127.0.0.1:", "//localhost:"), "CHANNEL": self.channel}
        process = await asyncio.create_subprocess_exec(
            *(sys.executable, "-W", "ignore", *arguments),
            env={**os.environ, **variables, "MODE": mode},
            pass_fds=[] if descriptor is None else [descriptor],
            process_group=0,
        )
        self.addAsyncCleanup(self.kill, process)
        return process

    async def kill(self, process: asyncio.subprocess.Process) -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()

    async def serve(self, mode: str, *arguments: str) -> int:
        """Starts a server. `FD` in an argument is its listener."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            descriptor = listener.fileno()
            await self.python(
                *(one.replace("FD", str(descriptor)) for one in arguments), mode=mode, descriptor=descriptor
            )
            return int(listener.getsockname()[1])

    async def check(self, *ports: int) -> None:
        """Connects a user to each of two processes, and sends between them."""
        room = unique("t:room")
        prefix = unique("user")
        auth = {"room": room, "prefix": prefix}
        first = await self.browser(ports[0], auth, headers={"X-User": "-1"})
        pid, has_loop = await first.ask("process")
        # Only the other worker can accept a connection now.
        os.kill(pid, signal.SIGSTOP)
        second = await self.browser(ports[-1], auth, headers={"X-User": "-2"})
        os.kill(pid, signal.SIGCONT)
        self.assertFalse(has_loop)
        self.assertEqual(await first.ask("members", room), [f"{prefix}-1", f"{prefix}-2"])

        call = asyncio.create_task(first.ask("call", second.sid))
        number, _ = (await eventually(lambda: second.questions))[0]
        await second.send(f'43{number}["answer"]')
        self.assertEqual(await call, "answer")

        self.assertEqual(await first.ask("fork", room), 0)
        await self.service.disconnect(f"{prefix}-2", timeout=30)
        await eventually(lambda: second.is_disconnected and first.events)
        self.assertCountEqual(second.events[:-1], [["forked", "parent"], ["forked", "child"]])
        self.assertEqual(first.events, [["forked", "child"]])

    async def test_workers_with_threads_that_share_an_imported_manager(self) -> None:
        await self.check(await self.serve("threading", *GUNICORN, "--threads=8", "--bind=fd://FD", "socketio_app:app"))

    async def test_workers_with_gevent_that_patch_after_the_import(self) -> None:
        await self.check(await self.serve("gevent", *GUNICORN, "-k", "gevent", "--bind=fd://FD", "socketio_app:app"))

    async def test_servers_with_eventlet(self) -> None:
        await self.check(*[await self.serve("eventlet", "socketio_app.py", "FD") for _ in range(2)])

    async def script(self, code: str) -> None:
        process = await self.python("-c", PRELUDE + code)
        self.assertEqual(await asyncio.wait_for(process.wait(), PATIENCE), 0)

    async def test_the_last_emits_of_a_process_leave_at_its_exit(self) -> None:
        browser = await self.browser(self.app().port)
        await self.script("""
manager = SwitchboardManager(apis, channel=channel, lease=60, reattach=60)
sio = socketio.Server(async_mode="threading", client_manager=manager)
sio.manager.ready()
for number in range(2000):
    sio.emit("last", number)
""")
        await browser.gets("last", 1999)
        self.assertEqual(browser.events, [["last", number] for number in range(2000)])

    async def test_the_emit_of_a_disconnect_handler_outlasts_uvicorn(self) -> None:
        code = """
import signal, sys, uvicorn
manager = AsyncSwitchboardManager(apis, channel=channel, lease=60)
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager, ping_interval=3600)
sio.on("end", lambda sid: signal.raise_signal(signal.SIGTERM))
sio.on("is healthy", lambda sid: manager.registry.session is not None)

@sio.event
async def disconnect(sid, reason):
    await asyncio.sleep(0.05)
    await sio.emit("state", "x" * (6 << 20), to="nobody")
    await sio.emit("left")

uvicorn.run(socketio.ASGIApp(sio), fd=int(sys.argv[1]), log_level="error", ws_ping_interval=None)
"""
        staying = await self.user(self.app(), unique("user"))
        leaving = await self.browser(await self.serve("asgi", "-c", PRELUDE + code, "FD"))
        await eventually(lambda: leaving.ask("is healthy"))
        await leaving.send('42["end"]')
        await staying.gets("left")

    async def test_the_lifespan_of_the_manual_opens_and_closes_the_session(self) -> None:
        await self.script(f"""
import contextlib, sys, uvicorn
from uvicorn.lifespan.on import LifespanOn
sys.path.append({folder_of_fastapi()!r})
from fastapi import FastAPI

manager = AsyncSwitchboardManager(apis, channel=channel, lease=60)
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
{lifespan_recipe()}
async def main():
    events = LifespanOn(uvicorn.Config(app, log_level="error"))
    await events.startup()
    assert manager.status().session
    await events.shutdown()
    assert manager.status().state == "closed"

asyncio.run(main())
""")

    async def test_a_manager_outlasts_its_event_loops(self) -> None:
        browser = await self.browser(self.app().port)
        await self.script("""
manager = AsyncSwitchboardManager(apis, channel=channel, deadline=60, on_error=lambda _: None)
sio = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
for number in range(3):
    assert len(asyncio.run(sio.manager.members(timeout=60))) == 1
    asyncio.run(sio.emit("loop", number))
os._exit(0)
""")
        await browser.gets("loop", 2)
        self.assertEqual(browser.events, [["loop", number] for number in range(3)])

    async def test_greenlets_without_patches_are_refused(self) -> None:
        await self.script("""
import unittest
sio = socketio.Server(async_mode="gevent", client_manager=SwitchboardManager(apis, channel=channel))
unittest.TestCase().assertRaisesRegex(RuntimeError, "monkey patched", sio.manager.ready)
""")
