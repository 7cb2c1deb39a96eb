"""Commands for the Helm release `switchboard`, which all tests of the chart use."""

import json
import re
from pathlib import Path

import manual
from control_plane import ControlPlane, Json
from sandbox import ROOT, expect, refusal, run, wait_for
from sequence import RELEASE

CHART = "deploy/helm/switchboard"
INSTALL = ["helm", "install", "switchboard", CHART]
UPGRADE = ["helm", "upgrade", "switchboard", CHART, "--reuse-values"]
TEMPLATE = ["helm", "template", "switchboard", CHART]
AT_NODE = ["kubectl", "exec", "switchboard-node-0", "--", "/switchboard"]


def released_files() -> Path:
    """Copy of the folder `deploy` of the last release."""
    Path(RELEASE).mkdir(exist_ok=True)
    archive = Path("released.tar").resolve()
    run("git", "-c", "safe.directory=*", "-C", ROOT, "archive", "-o", archive, RELEASE, "deploy")
    run("tar", "-xf", archive, "-C", RELEASE)
    return Path(RELEASE, "deploy")


def released_chart() -> str:
    return str(released_files().parent / CHART)


def fetch(kind: str, name: str) -> Json:
    return json.loads(run("kubectl", "get", kind, name, "-o", "json"))


def refused_upgrade(reason: str, *flags: str) -> str:
    """Expects a refusal before any change, for which Helm records no revision."""
    history = ["kubectl", "get", "secrets", "-l", "owner=helm", "-o", "name"]
    before = run(*history)
    message = refusal(reason, *UPGRADE, *flags)
    expect(run(*history) == before, f"the upgrade with {flags} failed halfway: {message}")
    return message


def follow_refusal(message: str) -> None:
    """Runs the commands that a refusal quotes."""
    commands = re.findall(r"`(kubectl .*?)`", message)
    expect(commands, f"no command in {message}")
    manual.shell("\n".join(commands))


def await_nodes(api: ControlPlane, count: int) -> None:
    nodes = {f"switchboard-node-{ordinal}" for ordinal in range(count)}
    claims = {f"data-{node}" for node in nodes}

    def exist() -> bool:
        pods = api.uids("pods").keys()
        return nodes <= pods and len(pods) == count + 2 and claims <= api.uids("persistentvolumeclaims").keys()

    wait_for(f"the pods and claims of {count} nodes", exist)
