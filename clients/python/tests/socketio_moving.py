"""Test of the recipe with which the manual moves a running fleet from Redis, and back."""

import asyncio
import os
import re
import tempfile
from pathlib import Path
from typing import Any

import socketio
from kit import APIS, PATIENCE, eventually, unique
from socketio_kit import App, Browser, ManagerTest

from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager


def recipe() -> Any:
    page = Path(os.environ["MANUAL"], "migrate/python-socketio.md").read_text()
    names = {"socketio": socketio}
    exec(re.findall(r"```python\n(def forward.*?)```", page, re.DOTALL)[0], names)
    return names["forward"]


class AsyncMovingTest(ManagerTest):
    async def redis(self) -> str:
        path = Path(self.enterContext(tempfile.TemporaryDirectory(dir="/tmp")), "redis")
        options = ["--port", "0", "--unixsocket", str(path), "--save", ""]
        process = await asyncio.create_subprocess_exec("redis-server", *options, stdout=asyncio.subprocess.DEVNULL)
        self.addAsyncCleanup(process.wait)
        self.addCleanup(process.kill)
        await eventually(path.exists)
        return f"unix://{path}"

    async def test_old_and_new_servers_hear_each_other_once(self) -> None:
        url = await self.redis()
        forward = recipe()
        redis = socketio.AsyncRedisManager if self.is_async else socketio.RedisManager
        ours = AsyncSwitchboardManager if self.is_async else SwitchboardManager
        old = App(self.is_async, APIS, manager=redis(url))
        new = self.app()
        self.addAsyncCleanup(old.stop)
        writer = ours(APIS, channel=self.channel, write_only=True, deadline=PATIENCE)
        self.addAsyncCleanup(new.run, writer.close)
        forward(old.manager, writer)
        forward(new.manager, redis(url, write_only=True))
        at_old = await self.browser(old.port)
        at_new = await self.browser(new.port)

        async def is_subscribed() -> bool:
            await new.emit("probe", to=at_old.sid)
            return bool(at_old.events)

        await eventually(is_subscribed)
        await self.cross(old, at_new)
        await self.cross(new, at_old)

    async def cross(self, app: App, browser: Browser) -> None:
        room = unique("t:room")
        await app.enter(browser, room)
        await app.emit("news", b"\xff", to=room)
        call = asyncio.create_task(app.run(app.sio.call, "ask", to=browser.sid, timeout=PATIENCE))
        number, _ = (await eventually(lambda: browser.questions))[0]
        await browser.send(f'43{number}["answer"]')
        self.assertEqual(await call, "answer")
        await app.run(app.sio.disconnect, browser.sid)
        await eventually(lambda: browser.is_disconnected)
        self.assertEqual([event for event in browser.events if event != ["probe"]], [["news", b"\xff"]])


class BlockingMovingTest(AsyncMovingTest):
    is_async = False
