"""Test of the ledger of everything.py: it has to find the losses in a restart of release 0.5.0."""

import os
import re
from pathlib import Path

import everything
import sandbox
from sandbox import ROOT, expect, run

RELEASE = "ce1cc71b"

LOSSES = (
    r"webhook-with-grace lacks user\.offline",
    r"late-watch-at-.* is told of lost events",
    r"socket-\d+ is disconnected with 4001",
    r"stream-\d+ is disconnected with 4001",
)


def test(_: Path) -> None:
    client = Path("client.mjs").resolve()
    source = f"{RELEASE}:clients/js/dist/switchboard.js"
    client.write_text(run("git", "-c", "safe.directory=*", "-C", ROOT, "show", source))

    program = Path(os.environ["SWITCHBOARD_TEST_RELEASED"], RELEASE, "switchboard")
    findings = everything.perform(["restart"], program, client)
    for loss in LOSSES:
        expect(any(re.match(loss, finding) for finding in findings), f"the ledger has not found: {loss}")


if __name__ == "__main__":
    sandbox.main(test)
