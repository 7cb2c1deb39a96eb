"""Three hosts of `serve` find each other on ordinary networks, or say why they don't."""

import json
import secrets
import subprocess
import urllib.request
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from network import Network
from sandbox import attempt, expect, main, run, step, wait_for

NAMES = ("a", "b", "c")
KEY = secrets.token_hex(24)

# Gives a process the name and the `/etc/hosts` of its host.
ENTER = 'hostname "$0"; mount --bind "$1" /etc/hosts; shift; exec "$@"'

DEBIAN = "127.0.1.1 {name}.{site}.test {name}\n"
NONLOCAL = ("net/ipv4/ip_nonlocal_bind", "net/ipv6/ip_nonlocal_bind")


@dataclass(frozen=True)
class Addresses:
    """Addresses of one host, and one on the same link that nobody has."""

    v4: str
    v6: str
    silent: str


@dataclass(frozen=True)
class Case:
    """Network on which a cluster has to begin."""

    about: str
    # Answer of the name server for a host, from its addresses and those of all hosts.
    records: Callable[[Addresses, list[Addresses]], list[str]] = lambda own, _: [own.v4]
    hosts_line: str = ""
    flags: tuple[str, ...] = ("--listen-api=0.0.0.0:8100",)
    # Entry of a host in `--nodes`, if that is not its name.
    entry: Callable[[Addresses], str] | None = None
    switches: tuple[str, ...] = ()
    resolves_late: bool = False


CASES = (
    Case("a silent IPv6 address comes first", records=lambda own, _: [own.silent, own.v4]),
    Case("each name also leads to the other hosts", records=lambda _, every: [one.v4 for one in every]),
    Case(
        "IPv6 names beside Debian's line for the own name",
        records=lambda own, _: [own.v6],
        hosts_line=DEBIAN,
        flags=("--listen-api=[::]:8100",),
    ),
    Case(
        "IPv6 names that resolve after the start",
        records=lambda own, _: [own.v6],
        resolves_late=True,
    ),
    Case("IPv4 names where [::] takes only IPv6 by default", switches=("net/ipv6/bindv6only",)),
    Case("the API has the name of Debian's line", hosts_line=DEBIAN, flags=("--listen-api={name}.{site}.test:8100",)),
    Case("IPv4 addresses with ip_nonlocal_bind", entry=lambda own: own.v4, switches=NONLOCAL),
    Case("IPv6 addresses with ip_nonlocal_bind", entry=lambda own: own.v6, switches=NONLOCAL),
)


def write_secret(file: str, secret: str) -> None:
    Path(file).touch(0o600)
    Path(file).write_text(secret)


class Site:
    """Three hosts with their names."""

    def __init__(self, program: Path, network: Network, case: Case) -> None:
        self.program = program
        self.case = case
        self.interfaces = {name: network.attach(is_ipv6=True) for name in NAMES}
        self.site = self.interfaces["a"].name
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.resolves = not case.resolves_late
        network.resolve = self.resolve
        write_secret(f"{self.site}.secret", secrets.token_hex(32))

        for interface in self.interfaces.values():
            for switch in case.switches:
                run("ip", "netns", "exec", interface.name, "sh", "-c", f"echo 1 >/proc/sys/{switch}")

    def addresses(self, name: str) -> Addresses:
        number = self.interfaces[name].name.removeprefix("pod")
        return Addresses(f"10.88.0.{number}", f"fd88::{number}", f"fd88::dead:{number}")

    def resolve(self, query: str) -> list[str]:
        name, _, domain = query.partition(".")
        if not self.resolves or name not in NAMES or domain != f"{self.site}.test":
            return []
        return self.case.records(self.addresses(name), [self.addresses(other) for other in NAMES])

    def entry(self, name: str) -> str:
        return self.case.entry(self.addresses(name)) if self.case.entry else f"{name}.{self.site}.test"

    def command(self, name: str, *flags: str) -> list[str]:
        hosts = Path(f"{self.site}-{name}.hosts")
        hosts.write_text("127.0.0.1 localhost\n" + self.case.hosts_line.format(name=name, site=self.site))
        return [
            *("ip", "netns", "exec", self.interfaces[name].name, "unshare", "--uts", "--mount"),
            *("sh", "-ec", ENTER, name, str(hosts), str(self.program), "serve", "--anonymous-clients"),
            *(f"--cluster-secret-file={self.site}.secret", "--first-key-file=first-key"),
            f"--data-dir={self.site}-{name}",
            # The hosts share two cores with other tests.
            *("--election=1s-2s", "--lease=10s", f"--nodes={','.join(map(self.entry, NAMES))}"),
            *(flag.format(name=name, site=self.site) for flag in (*self.case.flags, *flags)),
        ]

    def log(self, name: str) -> Path:
        return Path(f"logs/{self.site}-{name}.log")

    def start(self, name: str) -> None:
        with self.log(name).open("ab") as log:
            self.processes[name] = subprocess.Popen(self.command(name), stdout=log, stderr=log)

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        process.kill()
        process.wait()

    def is_well(self, name: str) -> bool:
        """Whether the node of a host hears from all six processes, and finds no fault."""
        expect(self.processes[name].poll() is None, f"{name} has ended: {self.log(name).read_text()[-600:]}")
        url = f"http://{self.addresses(name).v4}:7100/v1/diagnosis"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {KEY}"})
        try:
            with urllib.request.urlopen(request, timeout=30) as response:
                diagnosis = json.load(response)
        except OSError:
            return False
        reports = [process for process in diagnosis["processes"] if process["report"]]
        return len(reports) == 6 and all(finding["kind"] == "gateway_lost" for finding in diagnosis["findings"])

    def await_cluster(self) -> None:
        wait_for(f"a cluster although {self.case.about}", lambda: all(map(self.is_well, NAMES)))

    def stop(self) -> None:
        for name in list(self.processes):
            self.kill(name)


def begin_and_restart(site: Site) -> None:
    for name in NAMES:
        site.start(name)
    if site.case.resolves_late:
        wait_for("the listeners", lambda: all("node listens" in site.log(name).read_text() for name in NAMES))
        site.resolves = True
    site.await_cluster()

    site.kill("b")
    site.start("b")
    site.await_cluster()


def name_the_silent_address(site: Site) -> None:
    site.start("a")
    status = [str(site.program), "status", f"--api={site.addresses('a').v4}:8100", "--key-file=first-key"]
    tried = f"{site.entry('b')}:7200 leads to [{site.addresses('b').silent}]:7200"
    wait_for(f"`status` to say {tried}", lambda: tried in attempt(*status).stderr)


def name_the_setting_of_a_taken_port(site: Site) -> None:
    for port, flags, setting in (
        (7100, (), "--nodes"),
        (7200, (), "--nodes"),
        (8200, (), "--nodes"),
        (8200, ("--listen-peer=0.0.0.0:8300",), "--listen-peer"),
    ):
        # The listener lasts as long as the process that inherits it.
        take = f"s = socket.create_server(('', {port})); s.set_inheritable(True); os.execvp(sys.argv[1], sys.argv[1:])"
        command = site.command("a", *flags)
        done = attempt(*command[:4], "python3", "-c", f"import os, socket, sys; {take}", *command[4:])
        is_clear = f"{setting}: can't listen on" in done.stderr and "another port there" in done.stderr
        expect(done.returncode != 0 and is_clear and f":{port}" in done.stderr, f"port {port}: {done.stderr}")


def test(program: Path) -> None:
    write_secret("first-key", KEY)
    network = Network()
    trials: list[tuple[Case, Callable[[Site], None]]] = [(case, begin_and_restart) for case in CASES]
    trials += [
        (Case("all addresses are silent", records=lambda own, _: [own.silent]), name_the_silent_address),
        (Case("a port is taken"), name_the_setting_of_a_taken_port),
    ]
    for case, trial in trials:
        step(case.about)
        site = Site(program, network, case)
        trial(site)
        site.stop()


if __name__ == "__main__":
    main(test)
