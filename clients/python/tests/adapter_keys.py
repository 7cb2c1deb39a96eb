"""Tests in a secured cluster: adapters with keys that lack a role, and a key with patterns."""

import json
import os
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import httpx
from channels_kit import ChannelsTest, note
from kit import PATIENCE, eventually, unique
from socketio_kit import ManagerTest

from switchboard_service import Service, SwitchboardError
from switchboard_service.socketio import AsyncSwitchboardManager

settings: dict[str, dict[str, Any]] = {}
"""Settings of an adapter by the only role of its key."""

reader: dict[str, Any] = {}
"""Settings of a service whose key has patterns."""


def setUpModule() -> None:
    folder = unittest.enterModuleContext(tempfile.TemporaryDirectory())
    flags = "dev --secure --ports=auto --directories=1 --gateways=1 --lease=60s"
    command = [os.environ["SWITCHBOARD_PROGRAM"], *flags.split()]
    cluster = subprocess.Popen(command, env={"TMPDIR": folder}, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
    unittest.addModuleCleanup(cluster.communicate)
    unittest.addModuleCleanup(cluster.terminate)

    addresses = json.loads(next(line for line in cluster.stdout or () if line.startswith(b"{")))
    api = f"https://{addresses['gateways'][0]['api']}"
    credentials = next(Path(folder).glob("*/credentials"))
    ca = ssl.create_default_context(cafile=credentials / "ca.pem")
    headers = {"X-API-Key": (credentials / "key").read_text().strip()}

    with httpx.Client(base_url=api, verify=ca, headers=headers, timeout=PATIENCE, trust_env=False) as http:
        for role in "push", "gateway":
            settings[role] = {"apis": api, "ca": ca, "key": create_key(http, role)}
        reader.update(apis=api, ca=ca, key=create_key(http, "read", users=["acme:*"], topics=["acme:*"]))


def create_key(http: httpx.Client, role: str, **fields: object) -> str:
    # On a busy machine, the cluster can give up a write.
    for _ in range(20):
        response = http.post("/v1/keys", json={"name": unique(role), "roles": [role], **fields})
        if not response.is_server_error:
            break
    return str(response.raise_for_status().json()["key"])


class WatchTest(unittest.TestCase):
    def test_a_key_with_patterns_starts_a_watch_of_its_topics(self) -> None:
        with Service(**reader, deadline=PATIENCE) as service:
            for topic in "acme:7", "acme:*":
                self.assertTrue(service.watch(topic=topic, types=["member.joined"]).mark)


class LayerTest(ChannelsTest):
    async def test_a_job_raises_without_either_role(self) -> None:
        for options in settings.values():
            with self.assertRaisesRegex(SwitchboardError, "refuses the key"):
                await self.layer(**options).send("jobs", note(1))

    async def test_a_key_for_pushes_still_reaches_groups_after_a_refused_job(self) -> None:
        layer = self.layer(**settings["push"])
        with self.assertRaises(SwitchboardError):
            await layer.send("jobs", note(1))
        await eventually(lambda: getattr(layer.status().error, "status", None) == 403)
        await layer.group_send("group", note(2))


class ManagersTest(ManagerTest):
    async def test_ready_raises_without_either_role(self) -> None:
        for options in settings.values():
            # On a busy machine, `ready` can return as in an outage.
            with self.assertRaisesRegex(SwitchboardError, "refuses the key"):
                await eventually(self.app(**options).manager.ready)

    async def test_a_writer_raises_without_the_role_push(self) -> None:
        writer = AsyncSwitchboardManager(**settings["gateway"], write_only=True, deadline=PATIENCE)
        self.addAsyncCleanup(writer.close)
        with self.assertRaisesRegex(SwitchboardError, "refuses the key"):
            await writer.emit("news", 1)
