"""Name of the application, and the adapters as operators see them."""

import asyncio
import os
import subprocess
import sys
import tomllib
import unittest
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import httpx
from kit import APIS, PATIENCE, eventually, unique

from switchboard_service import Registry
from switchboard_service._description import LIBRARY_VERSION, description_header

PRELUDE = f"""
import asyncio, signal, sys
from switchboard_service import _session, _stream_link
_session.OUTAGE = _stream_link.ENDING = {PATIENCE}
settings = dict(apis={APIS}, application=sys.argv[1], lease=60)
"""

MANAGER = """
import socketio
from switchboard_service.socketio import AsyncSwitchboardManager
adapter = AsyncSwitchboardManager(channel=sys.argv[1], **settings)
sio = socketio.AsyncServer(async_mode="asgi", client_manager=adapter)
"""

LAYER = """
from switchboard_service.channels import SwitchboardChannelLayer
adapter = SwitchboardChannelLayer(**settings)
"""

UVICORN = """
import uvicorn

class Server(uvicorn.Server):
    async def main_loop(self):
        await adapter.ready()
        signal.raise_signal(signal.SIGTERM)

Server(uvicorn.Config(lambda scope: None, port=0, lifespan="off", log_level="error")).run()
"""


def name_in(file: str | None, package: str | None = None, **variables: str) -> str:
    """Application of a registry that a module in this file creates."""
    module = {"__file__": file, "__package__": package, "Registry": Registry, "APIS": APIS}
    with patch.dict(os.environ, variables, clear=True):
        registry: Registry = eval("Registry(APIS)", module)
    return registry._settings.application


class Names(unittest.TestCase):
    def test_the_default_is_the_package_or_the_script_that_creates_the_registry(self) -> None:
        self.assertEqual(name_in("/srv/shop/live/sockets.py", "shop.live"), "shop")
        self.assertEqual(name_in("/srv/shop/app/live/sockets.py", "app.live"), "shop")
        self.assertEqual(name_in("/srv/chat/src/main.py"), "chat")
        self.assertEqual(name_in("/srv/release-17/main.py"), "main")
        self.assertEqual(name_in("/app/main.py"), "main")
        self.assertEqual(name_in(None), "python")

    def test_variables_precede_that(self) -> None:
        settings = SimpleNamespace(__file__="/srv/shop/settings/live.py", __package__="shop.settings")
        with patch.dict(sys.modules, live=settings):
            self.assertEqual(name_in("/chat.py", DJANGO_SETTINGS_MODULE="live"), "shop")
            self.assertEqual(name_in("/chat.py", DJANGO_SETTINGS_MODULE="live", OTEL_SERVICE_NAME="a"), "a")

    def test_any_text_fits_the_header(self) -> None:
        self.assertIn(b"application=%26%0A%3F&", description_header("&\n\ud800")["Switchboard-Server"])

    def test_the_version_is_that_of_the_package(self) -> None:
        manifest = tomllib.loads((Path(__file__).parents[1] / "pyproject.toml").read_text())
        self.assertEqual(LIBRARY_VERSION, manifest["project"]["version"])


class Ends(unittest.IsolatedAsyncioTestCase):
    async def assert_closed(self, code: str) -> None:
        application = unique("application")
        command = sys.executable, "-c", PRELUDE + code, application
        await asyncio.to_thread(subprocess.run, command, timeout=PATIENCE)
        client = await self.enterAsyncContext(httpx.AsyncClient(timeout=PATIENCE))

        async def latest_end() -> Any:
            ends = (await client.get(f"{APIS[0]}/v1/servers")).json().get("ended", [])
            return next((end for end in ends if end["application"] == application), None)

        self.assertEqual((await eventually(latest_end))["cause"], "closed")

    async def test_a_manager_closes_with_its_loop(self) -> None:
        await self.assert_closed(MANAGER + "asyncio.run(adapter.ready())")

    async def test_a_manager_closes_with_uvicorn(self) -> None:
        await self.assert_closed(MANAGER + UVICORN)

    async def test_a_layer_without_consumers_closes_with_uvicorn(self) -> None:
        await self.assert_closed(LAYER + UVICORN)
