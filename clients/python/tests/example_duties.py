"""Duties of the examples in production, by `duties.js` of the conformance suite."""

import os
import shlex
import subprocess
import unittest
from pathlib import Path

COPIES = Path(os.environ["EXAMPLE"]).parents[2]


class Duties(unittest.TestCase):
    def check(self, example: str, *duties: str) -> None:
        folder = shlex.quote(str(COPIES / "examples" / example))
        server = f"{folder}/.venv/bin/python {folder}/server.py"
        script = COPIES / "clients/conformance/duties.js"
        subprocess.run(["node", script, "--path", "/ws", "--server", server, *duties], check=True)

    def test_the_example_for_fastapi_has_all(self) -> None:
        self.check("own-servers/fastapi")

    def test_the_example_for_aiohttp_limits_its_writes_and_sends_its_clients_away(self) -> None:
        self.check("python", "write", "backlog", "drain", "sigterm")
