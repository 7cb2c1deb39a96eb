"""The procedure of upgrades.md under load: from the last release to this program.

The hosts have the settings that `init` of that release writes, each with a loopback address and a
folder. Stand-ins take the place of ssh, scp, dpkg, systemd and the load balancer.
"""

import http.client
import json
import os
import re
import shutil
import subprocess
import threading
import time
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import manual
import sandbox
import sequence
import story
from network import Address, forward
from on_hosts import SLOWNESS
from sandbox import ROOT, STEP_LIMIT, Failure, attempt, background, expect, faults, run, step, wait_for
from sequence import Data

PAGE = "upgrades.md"

HOSTS = {"a": "127.1.0.1", "b": "127.1.0.2", "c": "127.1.0.3"}
TIMING = f'election = "{300 * SLOWNESS:.0f}ms-{600 * SLOWNESS:.0f}ms"\nlease = "{3000 * SLOWNESS:.0f}ms"\n'

UNIT_FILE = ROOT / "deploy/switchboard-serve@.service"

# Seconds between two health checks of the balancer.
CHECK_PAUSE = 0.2

# Seconds between two bans, and their number in one pass over the hosts. `Data` lists at most 1,000.
BAN_PAUSE = 0.3
BANS_MAX = 200


def call(method: str, url: str) -> bytes | None:
    """Body of a successful answer to the operator, or None."""
    key = Path("admin.key").read_text().strip()
    request = urllib.request.Request(url, method=method, headers={"Authorization": f"Bearer {key}"})
    try:
        with urllib.request.urlopen(request, timeout=10) as response:
            return bytes(response.read())
    except (OSError, http.client.HTTPException):
        return None


def insist(method: str, url: str) -> bytes:
    """Repeats a call until it succeeds."""
    deadline = time.monotonic() + STEP_LIMIT
    while (body := call(method, url)) is None:
        expect(time.monotonic() < deadline, f"{method} {url} keeps failing")
        time.sleep(0.2)
    return body


@dataclass(frozen=True)
class Package:
    """Stand-in for a `.deb`: a file with the path of its program."""

    version: str
    program: Path

    @classmethod
    def of(cls, program: Path) -> "Package":
        return cls(run(program, "--version").split()[1], program)

    def write(self) -> None:
        Path(f"switchboard_{self.version}_amd64.deb").write_text(str(self.program))


@dataclass
class Process:
    """One start of a unit."""

    child: subprocess.Popen[bytes]
    api: str
    is_ready: bool = False
    was_ready: bool = False

    def probe(self) -> bool:
        self.is_ready = call("GET", f"{self.api}/readyz") is not None
        self.was_ready |= self.is_ready
        return self.is_ready

    def version(self) -> str:
        return str(json.loads(insist("GET", f"{self.api}/v1/info"))["version"])


class Hosts:
    """Three hosts, each with the unit of `serve`."""

    page = PAGE
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"

    def __init__(self, release: Package) -> None:
        self.release = release
        self.at_node = ["switchboard"]
        self.at_gateway = ["env", "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE=cluster/token.secret", "switchboard"]
        self.installed = dict.fromkeys(HOSTS, release.program)
        self.running: dict[str, Process] = {}
        # Versions of all processes before each restart by the page.
        self.history: list[dict[str, str]] = []

        Path("hosts").write_text("".join(f"{address} {host}\n" for host, address in HOSTS.items()))
        run("mount", "--bind", "hosts", "/etc/hosts")
        printed = run(release.program, "init", "--dir", "cluster", "--hosts", ",".join(HOSTS))
        self.units = dict(re.findall(r"ssh -n (\w+) 'sudo systemctl enable --now (\S+)'", printed))
        for host in HOSTS:
            self.copy_settings(host)
        shutil.copy("cluster/first.key", "admin.key")

        for port in (8000, 8100):
            forward(("127.0.0.1", port), partial(self.targets, port))
        background(self.check_health)
        manual.intercept("ssh", self.ssh)
        manual.intercept("scp", self.scp)

    def copy_settings(self, host: str) -> None:
        folder = Path(shutil.copytree(f"cluster/{host}", host)).resolve()
        file = folder / "serve.toml"
        settings = re.sub("/etc/switchboard|/var/lib/switchboard", str(folder), file.read_text())
        file.write_text(f'{settings.replace("0.0.0.0", HOSTS[host])}listen_peer = "{HOSTS[host]}:7200"\n{TIMING}')

    def check_health(self) -> None:
        while True:
            for process in list(self.running.values()):
                process.probe()
            time.sleep(CHECK_PAUSE)

    def targets(self, port: int) -> list[Address]:
        return [(HOSTS[host], port) for host, process in list(self.running.items()) if process.is_ready]

    def processes(self, role: str) -> set[str]:
        return set(self.running)

    def ready_nodes(self) -> int:
        return sum(process.probe() for process in self.running.values())

    def command(self, host: str, key: str) -> list[str]:
        """Command of a line in the file of the unit."""
        line = re.findall(rf"^{key}=(.*)", UNIT_FILE.read_text(), re.MULTILINE)[0]
        return [str(self.installed[host]), *line.replace("/etc/switchboard/%i", f"{host}/serve").split()[1:]]

    def start(self, host: str) -> int:
        """Starts a unit, and returns the exit code of systemctl, which waits for no readiness."""
        with Path("logs", host).open("ab") as log:

            def spawn(key: str) -> subprocess.Popen[bytes]:
                command = self.command(host, key)
                return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={})

            if spawn("ExecStartPre").wait(STEP_LIMIT) != 0:
                return 1
            child = spawn("ExecStart")

        self.running[host] = Process(child, f"http://{host}:8100")
        return 0

    def start_all(self) -> None:
        for host in HOSTS:
            expect(self.start(host) == 0, f"{host} refuses its settings")
        for host in HOSTS:
            wait_for(f"{host} to be ready", self.running[host].probe)

    def stop(self, *hosts: str) -> None:
        stopping = {host: self.running.pop(host).child for host in hosts if host in self.running}
        for child in stopping.values():
            child.terminate()
        for host, child in stopping.items():
            status = child.wait(STEP_LIMIT)
            expect(status == 0, f"{host} has ended with {status}")

    def versions(self) -> dict[str, str]:
        return {host: process.version() for host, process in self.running.items()}

    def expect_started(self) -> None:
        for host, process in self.running.items():
            expect(process.child.poll() is None, f"{host} has ended by itself")
            expect(process.was_ready or process.probe(), f"the page goes on before {host} is ready")

    def scp(self, arguments: list[str], _: Sequence[int]) -> int:
        self.expect_started()
        source, target = arguments
        expect(Path(source).is_file(), f"the operator has no package {source}")
        shutil.copy(source, target.replace(":", "/"))
        return 0

    def ssh(self, arguments: list[str], _: Sequence[int]) -> int:
        self.expect_started()
        match arguments:
            case [host, "sudo", "dpkg", "--install", file]:
                self.installed[host] = Path(Path(host, file).read_text())
                return 0
            case [host, "sudo", "systemctl", "restart", unit] if self.units.get(host) == unit:
                return self.restart(host)
        raise Failure(f"the hosts have no such command or unit: {arguments}")

    def restart(self, host: str) -> int:
        self.history.append(self.versions())
        step(f"restart of {host}")
        self.stop(host)
        return self.start(host)


@contextmanager
def banning(data: Data) -> Iterator[None]:
    """Changes the state without a pause, and notes each acknowledged change."""
    done = threading.Event()

    def ban() -> None:
        for _ in range(BANS_MAX):
            user = f"banned-{next(data.numbers)}"
            insist("PUT", f"{data.site.api}/v1/bans/{user}")
            data.bans.add(user)
            if done.wait(BAN_PAUSE):
                return

    writer = background(ban)
    try:
        yield
    finally:
        done.set()
    writer.join()


@contextmanager
def under_load(data: Data) -> Iterator[None]:
    """No push, stored message or ban may be lost, and no user may appear offline."""
    with data.load.judged(moves_all=False), data.messages.flowing(may_fail=True), banning(data):
        yield
    data.load.reach_everybody()
    data.check()


def command_of(heading: str) -> str:
    """Last block of commands below a heading."""
    step(f"{PAGE}: {heading}")
    return manual.blocks(PAGE, heading, "sh")[-1]


def back_up() -> None:
    """Runs the commands in a shell without the variables of the test, and keeps what they export."""
    printed = manual.shell(f"unset ${{!SWITCHBOARD_@}}\n{command_of('Back up')}\nenv")
    os.environ |= dict(re.findall(r"^(SWITCHBOARD_\w+)=(.*)", printed, re.MULTILINE))


def fail_and_go_back(site: Hosts, new: Package, data: Data) -> None:
    """The new process of the first host does not start. The script stops, and then repairs that host."""
    manual.install("faulty", "exit 1")
    Package(new.version, Path("bin/faulty").resolve()).write()
    former = dict.fromkeys(HOSTS, site.release.version)

    with under_load(data):
        failed = attempt("bash", "-c", command_of("Upgrade"))
        expect(not faults, "".join(faults[:1]))
        expect(failed.returncode != 0, "the script hides a failure")

        halfway = {host: version for host, version in former.items() if host != "a"}
        expect(site.versions() == halfway, f"the script has stopped at {site.versions()}: {failed.stderr}")

        manual.shell(command_of("Go back").replace("a b c", "a"))
    expect(site.versions() == former, f"the repair has left {site.versions()}")
    new.write()


def roll(site: Hosts, heading: str, before: Package, after: Package, data: Data) -> None:
    """Each restart has to change the version of the next process, and of no other one."""
    site.history.clear()
    with under_load(data):
        manual.shell(command_of(heading))
        site.expect_started()

    found = [*site.history, site.versions()]
    expected = [
        {host: after.version if at < restarts else before.version for at, host in enumerate(HOSTS)}
        for restarts in range(len(HOSTS) + 1)
    ]
    expect(found == expected, f"the processes have run these versions: {found}")


def check(version: str) -> None:
    """Each host has a row for its node and one for its gateway."""
    rows = 2 * len(HOSTS)
    printed = manual.shell(command_of("Check"))
    shown = re.findall(r" (\d+\.\d+\.\d+)$", printed, re.MULTILINE)
    expect(shown == [version] * rows, f"the check should show {version} in {rows} rows:\n{printed}")


def restore(site: Hosts, backup: sequence.Backup, data: Data) -> None:
    """This program begins a new cluster from the backups of the release."""
    step("restore")
    site.stop(*HOSTS)
    for host in HOSTS:
        shutil.rmtree(f"{host}/serve")

    run("switchboard", "snapshot", "restore", "before-upgrade.backup", "--data-dir", "a/serve")
    site.start_all()
    story.voters(site, len(HOSTS))
    run("switchboard", "messages", "restore", "before-upgrade.messages")

    data.return_to(backup)
    data.load.reach_everybody()
    data.check()


def test(program: Path) -> None:
    manual.install("switchboard", f'exec {program} "$@"')
    old = Package.of(sequence.released())
    new = Package.of(program)
    old.write()
    Path("roll.sh").write_text(manual.blocks(PAGE, "Upgrade", "sh")[0])

    site = Hosts(old)
    site.start_all()
    os.environ |= {"SWITCHBOARD_API": "http://a:7100", "SWITCHBOARD_KEY_FILE": "cluster/first.key"}
    run("switchboard", "status", "--wait=clients")
    Path("shop.key").write_text(run("switchboard", "keys", "create", "shop", "--role", "push,read"))
    Path("alice.token").write_text(run(*site.at_gateway, "token", "mint", "--user", "alice"))
    data = Data(site, story.start(site))
    data.check()

    backup = data.backup()
    manual.install("switchboard", f'exec {old.program} "$@"')
    back_up()
    run("switchboard", "messages", "store", "--node", "c")
    manual.install("switchboard", f'exec {program} "$@"')
    fail_and_go_back(site, new, data)

    roll(site, "Upgrade", old, new, data)
    check(new.version)

    restore(site, backup, data)


if __name__ == "__main__":
    sandbox.main(test)
