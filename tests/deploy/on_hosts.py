"""The procedures of maintenance.md, draining.md, backup.md and message-store.md, in sequence.

A host is a name with a loopback address. A forwarder stands in for the load balancer.
"""

import itertools
import os
import shutil
import subprocess
from functools import partial
from pathlib import Path

import manual
import sandbox
import sequence
import story
from network import Address, forward
from sandbox import STEP_LIMIT, attempt, expect, run, wait_for
from sequence import Data

GATEWAYS = ("gw-1", "gw-2", "gw-3")

# Hosts of nodes. No name and no address is used twice.
NODES = [f"node-{number}" for number in range(1, 751)]

ADDRESSES = {name: f"127.1.{at // 250}.{at % 250 + 1}" for at, name in enumerate([*NODES, *GATEWAYS])}

SLOWNESS = float(os.environ.get("SWITCHBOARD_TEST_SLOWNESS", "3"))

SAVE_SYNOPSIS = "FILE [--overwrite] [--stale]"

# Order of the gate.
SHORT = "upgrade_from_release lose_disk restore remove_leader lose_majority restart"

# Order of the second tier, before its random ones.
LONG = """upgrade_from_release add remove_leader shrink restart change_address replace_all drain restore lose_majority
    restore add lose_majority transfer_leader change_all_addresses lose_disk shrink larger_disks stop_all
    replace_dead_leader compact redis_and_back crash_leader"""


class Hosts:
    """Processes with the flags of deployment.md. Each start takes the current list of nodes."""

    page = "maintenance.md"
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"

    def __init__(self) -> None:
        self.at_node = self.at_gateway = ["switchboard"]
        # Program and message store of the processes that start from now on.
        self.program, self.store = "switchboard", "embedded"
        self.unused = iter(NODES)
        self.nodes = list(itertools.islice(self.unused, 3))
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        # Gateways that the balancer uses.
        self.serving: set[str] = set()
        Path("hosts").write_text("".join(f"{address} {name}\n" for name, address in ADDRESSES.items()))
        run("mount", "--bind", "hosts", "/etc/hosts")
        run("switchboard", "init", "--dir", "secrets")
        os.environ["SWITCHBOARD_KEY_FILE"] = "secrets/first.key"
        for port in (8000, 8100):
            forward(("127.0.0.1", port), partial(self.targets, port))

    def targets(self, port: int) -> list[Address]:
        return [(ADDRESSES[name], port) for name in sorted(self.serving)]

    def flags(self, host: str) -> str:
        listed, ip = ",".join(f"{node}:7200" for node in self.nodes), ADDRESSES[host]
        if host in GATEWAYS:
            return f"""gateway --id {host} --directory {listed} --listen-clients {ip}:8000 --listen-api {ip}:8100
                --listen-peer {ip}:8200 --advertise-peer {host}:8200 --advertise-url ws://{host}:8000/ws
                --client-token-hmac-secret-file secrets/token.secret --lease {3000 * SLOWNESS:.0f}ms"""
        return f"""directory --nodes {listed} --autopilot --data-dir data/{host} --listen-api {ip}:7100
            --listen-peer {ip}:7200 --advertise-peer {host}:7200 --first-key-file secrets/first.key
            --election {300 * SLOWNESS:.0f}ms-{600 * SLOWNESS:.0f}ms"""

    def start(self, *hosts: str) -> None:
        """Starts processes, and waits until they are ready."""
        for host in hosts:
            shared = ["--cluster-secret-file", "secrets/cluster.secret", "--message-store", self.store]
            command = [self.program, *self.flags(host).split(), *shared]
            with Path("logs", host).open("ab") as log:
                self.running[host] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.aim()
        for host in hosts:
            wait_for(f"{host} to be ready", partial(self.is_ready, host))
        self.serving |= set(filter(self.takes_clients, hosts))

    def takes_clients(self, host: str) -> bool:
        return host in GATEWAYS

    def aim(self) -> None:
        """Points the commands of the operator at the listed nodes."""
        os.environ["SWITCHBOARD_API"] = ",".join(f"http://{node}:7100" for node in self.nodes)

    def is_ready(self, host: str) -> bool:
        expect(self.running[host].poll() is None, f"{host} has ended by itself")
        port = 8100 if self.takes_clients(host) else 7100
        return attempt("switchboard", "health", "--api", f"{host}:{port}").returncode == 0

    def stop(self, *hosts: str) -> None:
        self.serving -= set(hosts)
        for host in hosts:
            self.running[host].terminate()
        for host in hosts:
            status = self.running.pop(host).wait(STEP_LIMIT)
            expect(status == 0, f"{host} has ended with {status}")

    def kill(self, *hosts: str) -> None:
        for host in hosts:
            self.running[host].kill()
        for host in hosts:
            self.running.pop(host).wait(STEP_LIMIT)

    def processes(self, role: str) -> set[str]:
        return {host for host in self.running if (host in GATEWAYS) == (role == "gateway")}

    def ready_nodes(self) -> int:
        return sum(self.is_ready(host) for host in self.processes("node"))

    def settle(self) -> None:
        story.voters(self, len(self.nodes))

    def ids(self) -> dict[str, int]:
        return {member["peer"].split(":")[0]: member["id"] for member in story.cluster(self)["members"]}

    def leader(self) -> str:
        return self.host_of(story.cluster(self)["leader"])

    def host_of(self, node: int) -> str:
        return next(host for host, member in self.ids().items() if member == node)

    def join(self, count: int) -> None:
        new = list(itertools.islice(self.unused, count))
        self.nodes += new
        self.start(*new)

    def leave(self, host: str) -> None:
        manual.follow("maintenance.md", "Remove a node", {"node-4": host})
        self.stop(host)
        shutil.rmtree(f"data/{host}")
        self.nodes.remove(host)
        self.aim()

    def rename(self, host: str) -> str:
        new = next(self.unused)
        Path("data", host).rename(Path("data", new))
        self.nodes[self.nodes.index(host)] = new
        return new

    def add(self, data: Data) -> None:
        if len(self.nodes) > 3:
            self.shrink(data)
        self.join(2)
        self.settle()

    def remove_leader(self, _: Data) -> None:
        self.leave(self.leader())
        self.join(1)
        self.settle()

    def shrink(self, data: Data) -> None:
        """Removes two nodes, each while it leads. A last node gets two new ones."""
        for _ in range(2):
            self.leave(self.leader())
        self.settle()
        if len(self.nodes) == 1:
            self.add(data)

    def replace_all(self, _: Data) -> None:
        for host in list(self.nodes):
            self.join(1)
            self.leave(host)
            self.settle()

    def restart_in_turn(self, *hosts: str) -> None:
        for host in hosts:
            self.stop(host)
            self.start(host)

    def restart(self, _: Data) -> None:
        self.restart_in_turn(*self.nodes, *GATEWAYS)

    def upgrade_from_release(self, data: Data) -> None:
        """The node with the only copy of the store comes last, and no gap shows."""
        self.program = "switchboard"
        keeper = self.host_of(data.store_node())
        with data.load.judged(moves_all=False):
            with data.messages.flowing():
                self.restart_in_turn(*(host for host in self.nodes if host != keeper))
            with data.messages.flowing(may_fail=True):
                self.restart_in_turn(keeper)
            data.check()
            with data.messages.flowing():
                self.restart_in_turn(*GATEWAYS)

    def stop_all(self, _: Data) -> None:
        self.stop(*self.running)
        self.start(*GATEWAYS, *self.nodes)

    def change_address(self, _: Data) -> None:
        self.stop(leader := self.leader())
        self.start(new := self.rename(leader))
        wait_for("the new address", lambda: new in self.ids())

    def change_disk(self, host: str) -> None:
        self.stop(host)
        run("cp", "-a", f"data/{host}", "other-disk")
        shutil.rmtree(f"data/{host}")
        Path("other-disk").rename(f"data/{host}")
        self.start(host)

    def larger_disks(self, _: Data) -> None:
        for host in self.nodes:
            self.change_disk(host)

    def compact(self, _: Data) -> None:
        run("switchboard", "messages", "compact")

    def transfer_leader(self, _: Data) -> None:
        leader = story.cluster(self)["leader"]
        follower = next(node for node in self.ids().values() if node != leader)
        manual.follow("maintenance.md", "Move leadership", {"transfer-leader 2": f"transfer-leader {follower}"})

    def drain(self, _: Data) -> None:
        self.serving.remove("gw-1")
        manual.follow("draining.md", "Drain a gateway")
        wait_for("gw-1 to be ready", lambda: self.is_ready("gw-1"))
        self.serving.add("gw-1")

    def change_all_addresses(self, _: Data) -> None:
        self.stop(*self.nodes)
        self.start(*[self.rename(host) for host in list(self.nodes)])
        self.stop(*GATEWAYS)
        self.start(*GATEWAYS)
        wait_for("the new addresses", lambda: self.ids().keys() == set(self.nodes))

    def crash_leader(self, _: Data) -> None:
        self.kill(leader := self.leader())
        self.start(leader)

    def lose_disk(self, _: Data) -> None:
        self.kill(leader := self.leader())
        shutil.rmtree(f"data/{leader}")
        self.start(leader)
        self.settle()

    def replace_dead_leader(self, _: Data) -> None:
        self.kill(leader := self.leader())
        self.nodes.remove(leader)
        self.aim()
        run("switchboard", "status", "--wait")
        run("switchboard", "members", "remove", leader)
        self.join(1)
        self.settle()

    def save_snapshot(self) -> None:
        manual.follow("backup.md", "Backup", {SAVE_SYNOPSIS: "FILE --overwrite", "FILE": "state.backup"})

    def restore_snapshot(self) -> None:
        self.stop(*self.nodes)
        shutil.rmtree("data")
        run("switchboard", "snapshot", "restore", "state.backup", "--data-dir", f"data/{self.nodes[-1]}")
        self.start(*self.nodes)
        self.settle()

    def restore(self, data: Data) -> None:
        self.save_snapshot()
        backup = data.backup()
        data.check()
        self.restore_snapshot()
        data.return_to(backup)

    def recover_from(self, survivor: str) -> None:
        """Kills all other nodes, whose disks remain in `lost`, and begins a new cluster."""
        # A linearizable read shows that the survivor has every change.
        run("switchboard", "bans", "--api", f"http://{survivor}:7100")
        self.kill(*(host for host in self.nodes if host != survivor))
        self.stop(survivor)
        shutil.rmtree("lost", ignore_errors=True)
        Path("data").rename("lost")
        Path("data").mkdir()
        folders = {"DIR": f"lost/{survivor}", "OLD": f"lost/{survivor}", "NEW": "new"}
        manual.follow("backup.md", "Lost majority", folders)
        Path("new").rename(f"data/{survivor}")
        self.start(*self.nodes)
        self.settle()

    def lose_majority(self, data: Data) -> None:
        self.recover_from(self.nodes[-1])
        data.return_to(data.backup())

    def change_engine(self, engine: str, data: Data) -> None:
        manual.follow("message-store.md", "Change the engine", {"redis": engine})
        data.messages.lose()
        data.check()

    def redis_and_back(self, data: Data) -> None:
        """Messages in Redis outlast a restore and a lost majority, but no change of the engine."""
        command = ["redis-server", "--bind", "127.0.0.1", "--port", "6379", "--save", "", "--logfile", "logs/redis"]
        redis = subprocess.Popen(command)
        wait_for("Redis", lambda: attempt("redis-cli", "-h", "127.0.0.1", "-p", "6379", "ping").returncode == 0)
        self.store = "redis://127.0.0.1:6379?accept_loss=true"
        self.restart(data)
        self.change_engine("redis", data)
        self.save_snapshot()
        bans = data.backup().bans
        data.check()
        self.restore_snapshot()
        data.bans = set(bans)
        data.check()
        self.recover_from(self.nodes[0])
        data.check()
        self.change_engine("embedded", data)
        self.store = "embedded"
        self.restart(data)
        redis.terminate()
        redis.wait(STEP_LIMIT)


def test(program: Path, shape: type[Hosts] = Hosts, rounds: int = 3) -> None:
    manual.install("switchboard", f'exec {program} "$@"')
    site = shape()
    planned = sequence.by_name(site.add, site.remove_leader, site.shrink, site.replace_all, site.change_address)
    planned |= sequence.by_name(site.restart, site.transfer_leader, site.drain, site.larger_disks, site.compact)
    outages = sequence.by_name(site.restore, site.lose_majority, site.change_all_addresses, site.lose_disk)
    outages |= sequence.by_name(site.crash_leader, site.replace_dead_leader)
    outages |= sequence.by_name(site.upgrade_from_release, site.stop_all, site.redis_and_back)
    fixed, rounds = (LONG, rounds) if os.environ.get("PROCEDURES_LONG") else (SHORT, 0)
    names = sequence.order(fixed, [*planned, *outages], rounds)
    site.program = str(sequence.first_program(names, program))
    site.start(*site.nodes)
    site.start(*GATEWAYS)
    run("switchboard", "status", "--wait=clients")
    Path("shop.key").write_text(run("switchboard", "keys", "create", "shop", "--role", "push,read"))
    site.at_gateway = ["env", "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE=secrets/token.secret", "switchboard"]
    Path("alice.token").write_text(run(*site.at_gateway, "token", "mint", "--user", "alice"))
    sequence.perform(names, planned, outages, Data(site, story.start(site)))


if __name__ == "__main__":
    sandbox.main(test)
