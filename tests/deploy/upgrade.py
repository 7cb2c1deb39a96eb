"""The procedure of upgrades.md under load: from the latest release to this program, and back.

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
API_PORTS = {"directory": 7100, "gateway": 8100}

TIMING = {
    "directory": f'election = "{300 * SLOWNESS:.0f}ms-{600 * SLOWNESS:.0f}ms"\n',
    "gateway": f'lease = "{3000 * SLOWNESS:.0f}ms"\n',
}

# Release 0.4.0, the latest one that can't read a member rule.
BEFORE_MEMBER_RULES = "bd4421c0"

# Seconds for which a disconnected client may resume.
RESUME_WINDOW = 30

# Seconds between two health checks of the balancer.
CHECK_PAUSE = 0.2

# Seconds between two bans, and their number in one pass over the hosts. `Data` lists at most 1,000.
BAN_PAUSE = 0.3
BANS_MAX = 200

# Host and role.
Unit = tuple[str, str]

# All units, in the order in which the page restarts them.
UNITS = [(host, role) for host in HOSTS for role in API_PORTS]


def call(method: str, url: str) -> bytes | None:
    """Body of a successful answer to the operator, or None."""
    key = Path("cluster/first.key").read_text().strip()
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
    # Seconds that the page has paused since this gateway was drained.
    paused: float = 0

    def probe(self) -> bool:
        self.is_ready = call("GET", f"{self.api}/readyz") is not None
        self.was_ready |= self.is_ready
        return self.is_ready

    def version(self) -> str:
        return str(json.loads(insist("GET", f"{self.api}/v1/info"))["version"])


class Hosts:
    """Three hosts, each with the units of a node and of a gateway."""

    page = PAGE
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"

    def __init__(self, release: Package) -> None:
        self.release = release
        self.at_node = ["switchboard"]
        self.at_gateway = ["env", "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE=cluster/token.secret", "switchboard"]
        self.installed = dict.fromkeys(HOSTS, release.program)
        self.running: dict[Unit, Process] = {}
        # Versions of all processes before each restart by the page.
        self.history: list[dict[Unit, str]] = []

        Path("hosts").write_text("".join(f"{address} {host}\n" for host, address in HOSTS.items()))
        run("mount", "--bind", "hosts", "/etc/hosts")
        names = ",".join(HOSTS)
        printed = run(release.program, "init", "--dir", "cluster", "--nodes", names, "--gateways", names)
        enabled = re.findall(r"ssh -n (\w+) 'sudo systemctl enable --now (\S+)'", printed)
        self.units = {(host, name): (host, name.split("@")[1]) for host, name in enabled}
        for host in HOSTS:
            self.copy_settings(host)

        for port in (8000, 8100):
            forward(("127.0.0.1", port), partial(self.targets, port))
        background(self.check_health)
        manual.intercept("ssh", self.ssh)
        manual.intercept("scp", self.scp)
        manual.intercept("sleep", self.sleep)

    def copy_settings(self, host: str) -> None:
        folder = Path(shutil.copytree(f"cluster/{host}", host)).resolve()
        for role, timing in TIMING.items():
            file = folder / f"{role}.toml"
            settings = re.sub("/etc/switchboard|/var/lib/switchboard", str(folder), file.read_text())
            file.write_text(settings.replace("0.0.0.0", HOSTS[host]) + timing)

    def check_health(self) -> None:
        while True:
            for process in list(self.running.values()):
                process.probe()
            time.sleep(CHECK_PAUSE)

    def targets(self, port: int) -> list[Address]:
        ready = [unit for unit, process in list(self.running.items()) if process.is_ready]
        return [(HOSTS[host], port) for host, role in ready if role == "gateway"]

    def processes(self, role: str) -> set[str]:
        return {host for host, running in self.running if (running == "gateway") == (role == "gateway")}

    def ready_nodes(self) -> int:
        return sum(self.running[host, "directory"].probe() for host in self.processes("node"))

    def command(self, unit: Unit, key: str) -> list[str]:
        """Command of a line in the file of a unit."""
        host, role = unit
        line = re.findall(rf"^{key}=(.*)", (ROOT / f"deploy/switchboard-{role}@.service").read_text(), re.MULTILINE)[0]
        return [str(self.installed[host]), *line.replace("/etc/switchboard/%i", f"{host}/{role}").split()[1:]]

    def start(self, unit: Unit) -> int:
        """Starts a unit, and returns the exit code of systemctl, which waits for no readiness."""
        host, role = unit
        with Path("logs", f"{host}-{role}").open("ab") as log:

            def spawn(key: str) -> subprocess.Popen[bytes]:
                command = self.command(unit, key)
                return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env={})

            if spawn("ExecStartPre").wait(STEP_LIMIT) != 0:
                return 1
            child = spawn("ExecStart")

        self.running[unit] = Process(child, f"http://{host}:{API_PORTS[role]}")
        return 0

    def start_together(self, units: list[Unit]) -> None:
        for unit in units:
            expect(self.start(unit) == 0, f"{unit} refuses its settings")
        for unit in units:
            wait_for(f"{unit} to be ready", self.running[unit].probe)

    def stop(self, unit: Unit) -> None:
        if process := self.running.pop(unit, None):
            process.child.terminate()
            status = process.child.wait(STEP_LIMIT)
            expect(status == 0, f"{unit} has ended with {status}")

    def versions(self) -> dict[Unit, str]:
        return {unit: process.version() for unit, process in self.running.items()}

    def expect_started(self) -> None:
        for unit, process in self.running.items():
            expect(process.child.poll() is None, f"{unit} has ended by itself")
            expect(process.was_ready or process.probe(), f"the page goes on before {unit} is ready")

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
            case [host, "sudo", "systemctl", "restart", name] if (host, name) in self.units:
                return self.restart(self.units[host, name])
        raise Failure(f"the hosts have no such command or unit: {arguments}")

    def sleep(self, arguments: list[str], _: Sequence[int]) -> int:
        """Counts the pause in place of taking it. everything.py has the pages that reload."""
        self.expect_started()
        for gateway in json.loads(run("switchboard", "gateways", "-o", "json"))["gateways"]:
            process = self.running.get((gateway["id"], "gateway"))
            if process and gateway["draining"] and not gateway["connections"]:
                process.paused += float(arguments[0])
        return 0

    def restart(self, unit: Unit) -> int:
        versions = self.versions()
        self.history.append(versions)
        if unit[1] == "gateway" and versions.get(unit) == self.release.version:
            expect(self.running[unit].paused >= RESUME_WINDOW, f"{unit} stops while its clients may still resume")

        step(f"restart of {unit}")
        self.stop(unit)
        return self.start(unit)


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
    with data.load.judged(moves_all=False), data.messages.flowing(), banning(data):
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
    """The new gateway of the first host does not start. The script stops, and then repairs that host."""
    manual.install("faulty", f'case "$*" in *gateway.toml*) exit 1 ;; esac\nexec {new.program} "$@"')
    Package(new.version, Path("bin/faulty").resolve()).write()
    former = dict.fromkeys(UNITS, site.release.version)

    with under_load(data):
        failed = attempt("bash", "-c", command_of("Upgrade"))
        expect(not faults, "".join(faults[:1]))
        expect(failed.returncode != 0, "the script hides a failure")

        halfway = {unit: version for unit, version in former.items() if unit != ("a", "gateway")}
        halfway["a", "directory"] = new.version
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
        {unit: after.version if at < restarts else before.version for at, unit in enumerate(UNITS)}
        for restarts in range(len(UNITS) + 1)
    ]
    expect(found == expected, f"the processes have run these versions: {found}")


def check(version: str, rows: int) -> None:
    printed = manual.shell(command_of("Check"))
    shown = re.findall(r" (\d+\.\d+\.\d+)$", printed, re.MULTILINE)
    expect(shown == [version] * rows, f"the check should show {version} in {rows} rows:\n{printed}")


def restore(site: Hosts, backup: sequence.Backup, data: Data) -> None:
    """The release begins a new cluster from the backups of the page."""
    step("restore")
    nodes = [(host, "directory") for host in HOSTS]
    for host, role in nodes:
        site.stop((host, role))
        shutil.rmtree(f"{host}/directory")

    run(site.release.program, "snapshot", "restore", "before-upgrade.backup", "--data-dir", "a/directory")
    site.start_together(nodes)
    story.voters(site, len(nodes))
    run(site.release.program, "messages", "restore", "before-upgrade.messages")

    data.return_to(backup)
    data.load.reach_everybody()
    data.check()


def meet_later_format(site: Hosts) -> None:
    """A removed member rule still stops a node of 0.4.0, with the words of the page."""
    step(f"{PAGE}: Downgrades")
    run("switchboard", "member-rules", "set", "rooms", "--topics", "room:*")
    run("switchboard", "member-rules", "remove", "rooms")
    run("switchboard", "check")

    unit = ("c", "directory")
    site.stop(unit)
    site.installed["c"] = sequence.released(BEFORE_MEMBER_RULES)
    ended = attempt(*site.command(unit, "ExecStart"))
    quoted = re.sub(r"log entry \d+", "", manual.blocks(PAGE, "Downgrades", "text")[0]).splitlines()
    is_quoted = any(line in ended.stderr for line in quoted)
    expect(ended.returncode == 1 and is_quoted, f"0.4.0 has ended with {ended.returncode}: {ended.stderr}")

    site.installed["c"] = site.release.program
    site.start_together([unit])
    run("switchboard", "check")


def test(program: Path) -> None:
    manual.install("switchboard", f'exec {program} "$@"')
    old = Package.of(sequence.released(sequence.RELEASE))
    new = Package.of(program)
    old.write()
    Path("roll.sh").write_text(manual.blocks(PAGE, "Upgrade", "sh")[0])

    site = Hosts(old)
    site.start_together(UNITS)
    os.environ |= {"SWITCHBOARD_API": "http://a:7100", "SWITCHBOARD_KEY_FILE": "cluster/first.key"}
    run("switchboard", "status", "--wait=clients")
    Path("shop.key").write_text(run("switchboard", "keys", "create", "shop", "--role", "push,read"))
    Path("alice.token").write_text(run(*site.at_gateway, "token", "mint", "--user", "alice"))
    data = Data(site, story.start(site))
    data.check()

    backup = data.backup()
    back_up()
    # The example of the page names the leader last.
    run("switchboard", "members", "transfer-leader", "c")
    fail_and_go_back(site, new, data)

    roll(site, "Upgrade", old, new, data)
    check(new.version, len(UNITS))
    roll(site, "Go back", new, old, data)
    check(old.version, len(HOSTS))

    restore(site, backup, data)
    meet_later_format(site)


if __name__ == "__main__":
    sandbox.main(test)
