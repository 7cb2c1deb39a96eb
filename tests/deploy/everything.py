"""One installation with everything on, through an upgrade, a restart and a deploy of its workers.

Nodes and gateways have their default timing, and nginx and HAProxy the text of proxies.md. The
ledger demands that nothing is lost or doubled, and that nobody departs who has stayed. The test
needs the packages of `.ci/packages`.
"""

import itertools
import json
import math
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

import back_end
import manual
import sandbox
import sequence
from back_end import GRACE, REDIS, TYPES, Api, Churn
from ledger import OF_WORKERS, Ledger, kind_of
from network import Address, Network, forward
from sandbox import ROOT, STEP_LIMIT, attempt, background, expect, faults, run, step, wait_for

NODES = {"node-1": "10.0.0.11", "node-2": "10.0.0.12", "node-3": "10.0.0.13"}
GATEWAYS = {"gw-1": "10.0.0.21", "gw-2": "10.0.0.22"}
APIS = {name: f"http://{ip}:{7100 if name in NODES else 8100}" for name, ip in (NODES | GATEWAYS).items()}

CLIENT_MODULE = ROOT / "clients/js/dist/switchboard.js"

# Port of the balancer before each kind of workers.
WORKER_PORTS = {"chat": 9001, "io": 9002}

# Number of clients of each kind, and the channels that they get besides those of Socket.IO.
TOPICS = ("room", "stored", "bridged")
CLIENTS = {
    "socket": (4, (*TOPICS, "user")),
    "stream": (4, (*TOPICS, "user")),
    "page": (4, (*TOPICS, "user")),
    "guest": (20, TOPICS),
    "chat": (6, ("room", "bridged", "user")),
    "io": (6, ()),
}
NAMES = [f"{kind}-{number}" for kind, (count, _) in CLIENTS.items() for number in range(count)]

# Seconds after which the ledger counts a late push or event as lost.
LATE = 90

# Seconds between two counts of the lacking changes. A count holds all readers up.
LOOK_PAUSE = 10


def packages(folder: str) -> Path:
    return Path(run(ROOT / ".ci/packages", "--find", folder).strip())


def listens(address: Address) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


def settles(condition: Callable[[], bool], seconds: float) -> None:
    """Waits for a condition, and leaves its failure to the ledger."""
    deadline = time.monotonic() + seconds
    wait_for("the ledger", lambda: condition() or time.monotonic() > deadline, 1)


class Site:
    """Processes of the installation."""

    def __init__(self, program: Path) -> None:
        self.program = program
        self.scripts = packages("tests/cluster/applications") / "everything"
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.ports = itertools.count(9200)
        # Ports of the workers that get new clients.
        self.workers: dict[str, list[int]] = {kind: [] for kind in OF_WORKERS}

        for ip in (NODES | GATEWAYS).values():
            run("ip", "address", "add", f"{ip}/32", "dev", "lo")
        for kind, port in WORKER_PORTS.items():
            forward(("127.0.0.1", port), partial(self.targets, kind))
        run("switchboard", "init", "--dir", "secrets")
        os.environ["SWITCHBOARD_KEY_FILE"] = "secrets/first.key"
        os.environ["SWITCHBOARD_API"] = ",".join(APIS[node] for node in NODES)

        network = Network()
        self.proxies = [self.start_nginx(network), self.start_haproxy(network)]
        self.spawn("redis", "redis-server", "--bind", "127.0.0.1", "--port", "6379", "--save", "")

    def targets(self, kind: str) -> list[Address]:
        return [("127.0.0.1", port) for port in self.workers[kind]]

    def spawn(self, name: str, *command: str | Path) -> None:
        with Path("logs", name).open("ab") as log:
            self.running[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, name: str) -> None:
        self.running[name].terminate()
        status = self.running.pop(name).wait(STEP_LIMIT)
        expect(status == 0, f"{name} has ended with {status}")

    def start_proxy(self, network: Network, heading: str, *command: str) -> str:
        """Starts a proxy on a host of its own, and returns the address."""
        configuration = Path(f"{command[0]}.conf").resolve()
        configuration.write_text(manual.blocks("proxies.md", heading, command[0])[0])

        host = network.attach()
        self.spawn(command[0], "ip", "netns", "exec", host.name, *command, configuration)
        wait_for(heading, lambda: listens((host.address, 8080)))
        return host.address

    def start_nginx(self, network: Network) -> str:
        for folder in ("/var/log/nginx", "/var/lib/nginx"):
            run("mount", "-t", "tmpfs", "nginx", folder)
        flags = ["-e", "stderr", "-g", "daemon off; pid /var/lib/nginx/pid;", "-c"]
        return self.start_proxy(network, "nginx", "nginx", *flags)

    def start_haproxy(self, network: Network) -> str:
        return self.start_proxy(network, "HAProxy", "haproxy", "-db", "-f")

    def flags(self, name: str) -> str:
        nodes = ",".join(f"{ip}:7200" for ip in NODES.values())
        if ip := NODES.get(name):
            return f"""directory --nodes {nodes} --autopilot --data-dir data/{name} --listen-api {ip}:7100
                --listen-peer {ip}:7200 --first-key-file secrets/first.key"""

        ip = GATEWAYS[name]
        proxy = self.proxies[list(GATEWAYS).index(name)]
        return f"""gateway --id {name} --directory {nodes} --listen-clients {ip}:8000 --listen-api {ip}:8100
            --listen-peer {ip}:8200 --advertise-url ws://{proxy}/ws --trusted-proxies {",".join(self.proxies)}
            --connect-url {back_end.URL}/authorize --connect-query tenant
            --upstream-secret-file secrets/upstream.secret"""

    def launch(self, name: str) -> None:
        self.spawn(name, self.program, *self.flags(name).split(), "--cluster-secret-file", "secrets/cluster.secret")

    def await_ready(self, name: str) -> None:
        def is_ready() -> bool:
            expect(self.running[name].poll() is None, f"{name} has ended by itself")
            return attempt("switchboard", "health", "--api", APIS[name]).returncode == 0

        wait_for(f"{name} to be ready", is_ready)

    def start_cluster(self) -> None:
        for name in APIS:
            self.launch(name)
        for name in APIS:
            self.await_ready(name)

        run("switchboard", "status", "--wait=clients")
        run("switchboard", "member-rules", "set", "rooms", "--topics", "room:*", "--grace", "10s")
        run("switchboard", "messages", "rules", "set", "all", "--topics", "stored")
        Path("workers.key").write_text(run("switchboard", "keys", "create", "workers", "--role", "gateway,push"))

        self.start_bridge()
        wait_for("the bridge", lambda: run(*REDIS, "EXISTS", "{bridge}:position").strip() == "1")

    def start_bridge(self) -> None:
        flags = f"""bridge redis --api http://{self.proxies[0]}:8080 --redis redis://127.0.0.1:6379 --stream pushes
            --topic-from field:topic --data-from field:data --changes-to bridge --types {",".join(TYPES)}"""
        self.spawn("bridge", self.program, *flags.split())

    def replace_workers(self) -> None:
        """Starts new workers behind each proxy, and then stops the former ones."""
        scripts = {"chat": packages("examples/own-servers/node") / "server.js", "io": self.scripts / "socket-io.js"}
        key = Path("workers.key").read_text().strip()

        for kind, script in scripts.items():
            ports = [next(self.ports) for _ in self.proxies]
            for proxy, port in zip(self.proxies, ports, strict=True):
                variables = f"SWITCHBOARD_APIS=http://{proxy}:8080 SWITCHBOARD_KEY={key} PORT={port} WORKERS=2"
                self.spawn(f"{kind}-{port}", "env", *variables.split(), "node", script)
                wait_for("a worker", partial(listens, ("127.0.0.1", port)))

            former = self.workers[kind]
            self.workers[kind] = ports
            for port in former:
                self.stop(f"{kind}-{port}")

    def replace(self, name: str) -> None:
        self.stop(name)
        self.launch(name)
        self.await_ready(name)
        step(f"{name} runs again")

    def restart(self) -> None:
        for name in APIS:
            self.replace(name)
        self.stop("bridge")
        self.start_bridge()

    def await_snapshots(self) -> None:
        """Waits until the churn has made every node take another snapshot."""

        def snapshots() -> set[Path]:
            return set(Path("data").glob("*/snapshots/*.snapshot"))

        former = snapshots()
        wait_for("snapshots", lambda: len({path.parent for path in snapshots() - former}) == len(NODES))


class Users:
    """Clients and back end of the installation."""

    def __init__(self, site: Site, ledger: Ledger) -> None:
        self.site = site
        self.ledger = ledger
        # Latest acknowledged number of each channel.
        self.sent: dict[str, int] = {}
        nginx, haproxy = (Api(f"http://{proxy}:8080") for proxy in site.proxies)

        back_end.serve(ledger)
        back_end.add_webhook(ledger, nginx, "webhook", 0)
        back_end.add_webhook(ledger, nginx, "webhook-with-grace", GRACE)
        back_end.add_watch(ledger, nginx, "watch", 0)
        back_end.add_watch(ledger, haproxy, "watch-with-grace", GRACE)
        back_end.add_stream(ledger, "bridge")

        pages = [name for name in NAMES if kind_of(name) == "page"]
        others = [name for name in NAMES if name not in pages]
        self.start_clients("pages.js", [CLIENT_MODULE, shutil.which("chromium") or "chromium"], pages)
        self.start_clients("clients.js", [CLIENT_MODULE], [*others, "visitors-0", "visitors-1"])
        wait_for("the clients", lambda: len(ledger.clients) == len(NAMES))

        self.start_senders(nginx, haproxy)
        self.churn = Churn(ledger, haproxy)

    def start_clients(self, script: str, arguments: list[str | Path], names: list[str]) -> None:
        for name, proxy in zip(names, itertools.cycle(self.site.proxies)):
            port = WORKER_PORTS.get(kind_of(name))
            arguments.append(f"{name}=ws://127.0.0.1:{port}" if port else f"{name}=ws://{proxy}/ws?tenant=acme")

        def listen() -> None:
            with Path("logs", script).open("wb", buffering=0) as log:
                command = ["node", self.site.scripts / script, *arguments]
                for line in subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log).stdout or ():
                    self.ledger.note_client(json.loads(line))
            faults.append(f"{script} has ended")

        background(listen)

    def start_senders(self, nginx: Api, haproxy: Api) -> None:
        to_users = {"users": [name for name in NAMES if "user" in CLIENTS[kind_of(name)][1]], "ttl_ms": 30_000}
        senders: dict[str, Callable[[object, str], object]] = {
            "room": lambda data, key: nginx.post("/v1/topics/room:1/push", {"data": data}, key),
            "stored": lambda data, key: haproxy.post("/v1/topics/stored/push", {"data": data}, key),
            "user": lambda data, key: haproxy.post("/v1/users:push", {"data": data, **to_users}, key),
            "bridged": lambda data, _: run(*REDIS, "XADD", "pushes", "*", "topic", "room:1", "data", json.dumps(data)),
        }
        for channel, send in senders.items():
            background(back_end.keep_sending, channel, send, self.sent)

    def reach_everybody(self) -> None:
        """Waits until each client has a new push on each of its channels."""
        clients = self.ledger.clients
        emitted = [f"io-{port}" for port in self.site.workers["io"]]
        former = {
            (name, channel): self.sent.get(channel, clients[name].latest.get(channel, 0))
            for name in NAMES
            for channel in CLIENTS[kind_of(name)][1] or emitted
        }

        def unreached() -> set[str]:
            return {name for (name, channel), old in former.items() if clients[name].latest.get(channel, 0) <= old}

        settles(lambda: not unreached(), LATE)
        for name in unreached():
            self.ledger.find(f"{name} gets no more pushes")

    def await_readers(self) -> None:
        """Waits until no reader lacks a change, or until none has got a further one for a long time.

        The late readers take minutes on a slow machine, because this process parses all their lines.
        """
        fewest = math.inf
        progress_at = time.monotonic()
        while fewest > 0 and time.monotonic() < progress_at + GRACE + LATE:
            time.sleep(LOOK_PAUSE)
            lacking = sum(self.ledger.lacking(name).total() for name in self.ledger.readers)
            if lacking < fewest:
                fewest = lacking
                progress_at = time.monotonic()

    def finish(self) -> None:
        """Ends the churn, adds a reader that was away all the time to each process, and judges."""
        self.churn.end()
        for name, url in APIS.items():
            back_end.add_watch(self.ledger, Api(url), f"late-watch-at-{name}", 0)

        self.await_readers()
        for name in self.ledger.readers:
            self.ledger.judge_reader(name)

        for name, client in self.ledger.clients.items():
            if client.connections < 2 and kind_of(name) not in OF_WORKERS:
                self.ledger.find(f"a client of the kind {kind_of(name)} has never moved")


def perform(names: list[str], program: Path) -> list[str]:
    """Performs the procedures, and returns the findings of the ledger."""
    manual.install("switchboard", f'exec {program} "$@"')
    ledger = Ledger()
    site = Site(sequence.first_program(names, program))
    site.start_cluster()
    site.replace_workers()
    users = Users(site, ledger)
    users.reach_everybody()

    site.program = program
    procedures: dict[str, Callable[[], None]] = {
        sequence.FROM_RELEASE: site.restart,
        "restart": site.restart,
        "deploy": site.replace_workers,
    }
    for name in names:
        site.await_snapshots()
        step(f"== {name}")
        ledger.deploys += name == "deploy"
        procedures[name]()
        users.reach_everybody()

    users.finish()
    step(f"{ledger.pushes} pushes to {len(NAMES)} clients; {ledger.changes[False].total()} changes of the churn")
    return list(ledger.findings)


def test(program: Path) -> None:
    names = sequence.order(f"{sequence.FROM_RELEASE} restart deploy restart", [], 0)
    findings = perform(names, program)
    expect(not findings, f"the ledger has {len(findings)} findings")


if __name__ == "__main__":
    sandbox.main(test)
