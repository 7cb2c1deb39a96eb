"""The procedures of docs/operate/compose.md in sequence, with the real HAProxy and under load."""

import itertools
import json
import os
import shutil
import time
import urllib.request
from pathlib import Path
from typing import ClassVar

import manual
import sandbox
import sequence
import story
from container import make_image, switchboard_image
from engine import Engine
from load import USERS
from network import HOST, Network
from release import released_files
from sandbox import ROOT, expect, run, wait_for
from sequence import Data

# Each recovery follows another one, and five nodes go through an upgrade and a restore.
ORDER = """upgrade_from_release restore lose_majority more_nodes upgrade restore fewer_nodes replace_volume lose_volume
    lose_majority stop_all copy_volumes"""

RELEASED_IMAGE = "switchboard:released"

NOBODY = 65534


class Project:
    page = "compose.md"
    order = ORDER
    # Differences between the commands of the page and those of this project.
    examples: ClassVar[dict[str, str]] = {"compose.serve.yaml": "compose.yaml"}
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"

    def __init__(self, engine: Engine) -> None:
        self.engine, self.versions = engine, itertools.count(1)
        self.at_node = ["docker", "compose", "exec", "node-1", "/switchboard"]
        self.at_gateway = ["docker", "compose", "exec", "gateway-1", "/switchboard"]

    def processes(self, role: str) -> set[str]:
        services = self.engine.services
        return {service.container.interface.address for name, service in services.items() if name.startswith(role)}

    def ready_nodes(self) -> int:
        return sum(service.health == "healthy" for name, service in self.engine.services.items() if "node" in name)

    def ids(self) -> dict[str, int]:
        return {member["peer"].split(":")[0]: member["id"] for member in story.cluster(self)["members"]}

    def follow(self, heading: str, nodes: int, examples: dict[str, str] | None = None) -> None:
        manual.follow(self.page, heading, self.examples | (examples or {}))
        story.voters(self, nodes)

    def more_nodes(self, data: Data) -> None:
        if len(self.ids()) == 5:
            self.fewer_nodes(data)
        before, gateways = self.ids(), self.processes("gateway")
        self.follow("More nodes", 5)
        expect(self.ids().items() > before.items(), "a member is gone")
        expect(self.processes("gateway") == gateways, "the growth restarted a gateway")

    def fewer_nodes(self, data: Data) -> None:
        if len(self.ids()) == 3:
            self.more_nodes(data)
        before = self.ids()
        self.follow("Fewer nodes", 3)
        expect(self.ids().items() < before.items(), "other nodes than the first three remain")

    def upgrade(self, _: Data) -> None:
        members, before = self.ids(), self.processes("node") | self.processes("gateway")
        self.follow("Upgrade", len(members), {":0.7.0": f":0.7.{next(self.versions)}"})
        expect(not before & (self.processes("node") | self.processes("gateway")), "a process was not upgraded")
        expect(self.ids() == members, "the upgrade changed the members")

    def upgrade_from_release(self, data: Data) -> None:
        """The store of the release moves to the last node, and no gap shows."""
        run(*self.at_node, "messages", "store", "--node", str(self.ids()["node-1"]))
        copy_files(ROOT / "deploy")
        with data.load.judged(moves_all=False), data.messages.flowing(may_fail=True):
            self.upgrade(data)

    def stop_all(self, _: Data) -> None:
        members = self.ids()
        self.follow("Stop and start", len(members))
        expect(self.ids() == members, "the start changed the members")

    def copy_volumes(self, _: Data) -> None:
        copy = "compose down\nmv volumes old-disk\ncp -a old-disk volumes\nrm -r old-disk"
        self.follow("Stop and start", len(self.ids()), {"compose down": copy})

    def renew_second_volume(self, heading: str) -> None:
        before = self.ids()
        self.follow(heading, len(before))
        expect(dict(before.items() - self.ids().items()).keys() == {"node-2"}, "not just node-2 was replaced")

    def replace_volume(self, _: Data) -> None:
        self.renew_second_volume("Replace a volume")

    def lose_volume(self, _: Data) -> None:
        self.renew_second_volume("Lost volume")

    def begin_anew(self, heading: str, nodes: int, former_id: str) -> None:
        self.follow(heading, nodes)
        expect(story.cluster(self)["cluster_id"] != former_id, "the cluster is not a new one")

    def restore(self, data: Data) -> None:
        manual.follow(self.page, "Backup")
        backup = data.backup()
        data.check()
        self.begin_anew("Restore", len(self.ids()), story.cluster(self)["cluster_id"])
        data.return_to(backup)

    def lose_majority(self, data: Data) -> None:
        lost, former_id = sorted(self.ids())[1:], story.cluster(self)["cluster_id"]
        run("docker", "compose", "rm", "--stop", "--force", *lost)
        run("docker", "volume", "rm", *(f"switchboard_{name}" for name in lost))
        run("docker", "compose", "up", "-d", "--no-deps", *lost)
        wait_for("the loss of the majority", lambda: self.ready_nodes() == 0)
        for _ in range(10):
            data.load.reach_everybody(self.fallback_api)
            expect(self.ready_nodes() == 0, "a node is ready without a majority of the volumes")
            time.sleep(1)
        self.begin_anew("Lost majority", len(lost) + 1, former_id)
        data.return_to(data.backup())

    def monitor(self) -> None:
        """Prometheus scrapes the first three nodes and all gateways, and has no other secret."""
        manual.follow(self.page, "Prometheus")
        names = {"node-1", "node-2", "node-3"} | {name for name in self.engine.services if "gateway" in name}

        def scraped() -> set[str]:
            with urllib.request.urlopen("http://127.0.0.1:9090/api/v1/targets", timeout=10) as response:
                targets = json.load(response)["data"]["activeTargets"]
            return {target["labels"]["instance"].split(":")[0] for target in targets if target["health"] == "up"}

        wait_for(f"scrapes of {names}", lambda: scraped() == names, 1)
        mounts = self.engine.services["prometheus"].container.mounts
        secrets = [mount.source.name for mount in mounts if "switchboard_secrets" in mount.source.parts]
        expect(secrets == ["metrics.key"], f"Prometheus has mounted {secrets}")


def copy_files(deploy: Path) -> None:
    for name in ("compose.yaml", "compose.serve.yaml", "haproxy.cfg"):
        shutil.copyfile(deploy / name, name)
    shutil.copytree(deploy / "monitoring", "monitoring", dirs_exist_ok=True)


def image_with(name: str, program: str) -> Path:
    """Image with a program of this machine, and with wget for its health check."""
    return make_image(name, {f"/usr/bin/{one}": Path(shutil.which(one) or one) for one in (program, "wget")})


def prometheus_image() -> Path:
    root = image_with("prometheus", "prometheus")
    data = root / "prometheus"
    data.mkdir()
    data.chmod(0o775)
    os.chown(data, NOBODY, NOBODY)
    return root


def test(program: Path, shape: type[Project] = Project, rounds: int = 1) -> None:
    images = {"switchboard": switchboard_image(program), "haproxy": image_with("haproxy", "haproxy")}
    images["prom/prometheus"] = prometheus_image()
    site = shape(Engine(Network(), images))
    manual.intercept("docker", site.engine.docker)
    copy_files(ROOT / "deploy")
    planned = sequence.by_name(site.more_nodes, site.fewer_nodes, site.upgrade, site.replace_volume, site.lose_volume)
    outages = sequence.by_name(site.restore, site.lose_majority)
    outages |= sequence.by_name(site.upgrade_from_release, site.stop_all, site.copy_volumes)
    names = sequence.order(site.order, [*planned, *outages], rounds if os.environ.get("PROCEDURES_LONG") else 0)
    if (first := sequence.first_program(names, program)) != program:
        images[RELEASED_IMAGE] = switchboard_image(first, "released")
        copy_files(released_files())
        Path(".env").write_text(f"IMAGE={RELEASED_IMAGE}\n")
    site.follow("Start", 3)
    load = story.start(site)
    (connection,) = json.loads(run(*site.at_node, "whereis", USERS[0], "-o", "json"))["connections"]
    expect(connection["remote"].split(":")[0] == HOST, f"the balancer hides the address of a client: {connection}")
    sequence.perform(names, planned, outages, Data(site, load))
    site.monitor()
    secret = Path("volumes/switchboard_secrets/token.secret").read_text()
    expect(secret == Path("token.secret").read_text(), "a later start changed a secret")


if __name__ == "__main__":
    sandbox.main(test)
