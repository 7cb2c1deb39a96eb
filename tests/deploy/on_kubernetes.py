"""The procedures of docs/operate/kubernetes.md in sequence, with the default values and under load."""

import itertools
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import manual
import sandbox
import sequence
import story
from container import switchboard_image
from control_plane import ControlPlane
from kubelet import Kubelet
from network import Network
from probes import new_clients, stored_pushes
from release import AT_NODE, INSTALL, UPGRADE, fetch, follow_refusal, refused_upgrade
from sandbox import ROOT, expect, refusal, run, step, wait_for
from sequence import Data

# Each kind of recovery follows the other one and itself, and five nodes go through a restore.
ORDER = """restore lose_majority more_nodes larger_volumes restore fewer_nodes upgrade other_class upgrade
    drain_machine lose_volume lose_majority"""

# Seconds for which DNS keeps a former address: the most that the chart allows.
NAME_CACHE = 30

# Seconds without a majority: more than a gateway waits for a sign of life from an event stream.
OUTAGE = 40


class Release:
    page = "kubernetes.md"
    url = "ws://switchboard.chat.svc.cluster.local:8000/ws"
    api = "http://switchboard-api.chat.svc.cluster.local:8100"
    fallback_api = "http://switchboard-api-fallback.chat.svc.cluster.local:8100"

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet, self.numbers = kubelet, itertools.count(1)
        self.at_node = AT_NODE
        self.at_gateway = ["kubectl", "exec", "deployment/switchboard-gateway", "--", "/switchboard"]

    def processes(self, role: str = "") -> set[str]:
        return {pod.address for pod in self.kubelet.running() if pod.name.startswith(f"switchboard-{role}")}

    def ready_nodes(self) -> int:
        return sum(pod.is_ready for pod in self.kubelet.running() if "-node-" in pod.name)

    def ids(self) -> dict[int, int]:
        """Ids of the members by the ordinals of their pods."""
        members = story.cluster(self)["members"]
        return {int(member["peer"].split(".")[0].rpartition("-")[2]): member["id"] for member in members}

    def follow(self, heading: str, nodes: int, examples: dict[str, str] | None = None) -> None:
        manual.follow(self.page, heading, examples)
        story.voters(self, nodes)

    def more_nodes(self, data: Data) -> None:
        if len(self.ids()) == 5:
            self.fewer_nodes(data)
        members, before = self.ids(), self.processes()
        self.follow("More nodes", 5)
        expect(self.ids().items() > members.items(), "a member is gone")
        expect(before < self.processes(), "the growth restarted a pod")

    def fewer_nodes(self, data: Data) -> None:
        if len(self.ids()) == 3:
            self.more_nodes(data)
        members = self.ids()
        self.follow("Fewer nodes", 3)
        expect(self.ids().items() < members.items(), "other nodes than the first three remain")

    def renew_image(self, heading: str, examples: dict[str, str]) -> None:
        members, before = self.ids(), self.processes()
        self.follow(heading, len(members), examples | {"=0.7.0": f"=0.7.{next(self.numbers)}"})
        wait_for("the end of the old processes", lambda: not before & self.processes())
        expect(self.ids() == members, "the upgrade changed the members")

    @contextmanager
    def unnoticed(self, data: Data) -> Iterator[None]:
        """Each stored push has to succeed at its first attempt, and no new client may see a gap."""
        with new_clients(self), stored_pushes(self, data.messages) as answers:
            yield
        failures = [answer for answer in answers if answer.status not in (200, 202)]
        expect(not failures, f"stored pushes failed: {failures[:3]}")
        step(f"{len(answers)} stored pushes took at most {max(answer.seconds for answer in answers):.1f} s")

    def upgrade(self, data: Data) -> None:
        with self.unnoticed(data):
            self.renew_image("Upgrade", {})

    def drain_machine(self, data: Data) -> None:
        """Evicts a node together with a gateway."""
        count, before = len(self.ids()), self.processes()
        gateway = next(pod.name for pod in self.kubelet.running() if "-gateway-" in pod.name)
        for budget in ("switchboard-node", "switchboard-gateway"):
            run("kubectl", "wait", "--for=jsonpath={.status.disruptionsAllowed}=1", f"pdb/{budget}", "--timeout=5m")
        with self.unnoticed(data):
            self.kubelet.api.evict("switchboard-node-2")
            self.kubelet.api.evict(gateway)
            wait_for("two new pods", lambda: len(before - self.processes()) == len(self.processes() - before) == 2)
            story.voters(self, count)

    def larger_volumes(self, _: Data) -> None:
        count, before, size = len(self.ids()), self.processes(), f"{20 + next(self.numbers)}Gi"
        self.follow("Larger volumes", count, {"20Gi": size, "{0..2}": f"{{0..{count - 1}}}"})
        run("kubectl", "rollout", "status", "statefulset/switchboard-node")
        expect(before == self.processes(), "larger volumes restarted a pod")

    def renew_volume(self, heading: str, ordinal: int) -> None:
        members, helper = self.ids(), 0 if ordinal else 1
        examples = {"node-1": f"node-{ordinal}", "exec switchboard-node-0": f"exec switchboard-node-{helper}"}
        self.follow(heading, len(members), examples)
        expect(dict(members.items() - self.ids().items()).keys() == {ordinal}, f"not just node {ordinal} was replaced")

    def other_class(self, _: Data) -> None:
        name = f"class-{next(self.numbers)}"
        self.kubelet.api.add_storage_class(name)
        follow_refusal(refused_upgrade("Replace a volume", f"--set=nodes.storage.className={name}"))
        run(*UPGRADE, f"--set=nodes.storage.className={name}")
        for ordinal in sorted(self.ids()):
            self.renew_volume("Replace a volume", ordinal)
            claim = fetch("pvc", f"data-switchboard-node-{ordinal}")
            expect(claim["spec"]["storageClassName"] == name, f"a claim has its former class: {claim}")

    def lose_volume(self, _: Data) -> None:
        self.renew_volume("Lost volume", 1)

    def folder(self) -> str:
        return str(self.kubelet.api.get("configmaps/switchboard-nodes")["data"]["dataDir"])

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
        lost, former_id = [f"switchboard-node-{n}" for n in self.ids() if n], story.cluster(self)["cluster_id"]
        run("kubectl", "delete", "pvc", *(f"data-{pod}" for pod in lost), "--wait=false")
        run("kubectl", "delete", "pod", *lost)
        wait_for("the loss of the majority", lambda: not any(pod.is_ready for pod in self.kubelet.running()))
        moves = sum(map(len, data.load.gateways.values()))
        for _ in range(OUTAGE):
            data.load.reach_everybody(self.fallback_api)
            expect(self.ready_nodes() == 0, "a node is ready without a majority of the volumes")
            time.sleep(1)
        expect(sum(map(len, data.load.gateways.values())) == moves, "a client lost its connection")
        self.begin_anew("Lost majority", len(lost) + 1, former_id)
        data.return_to(data.backup())


def reinstall(site: Release, data: Data) -> None:
    step("uninstall, and install beside the volumes")
    before, folder = story.cluster(site), site.folder()
    run("helm", "uninstall", "switchboard", "--wait")
    wait_for("the end of all pods", lambda: not site.kubelet.running())
    values = [f"--set=nodes.replicas={len(before['members'])}"]
    if folder != "directory":
        values.append(f"--set=nodes.dataDir={folder}")
        refusal(f"Set nodes.dataDir={folder}", *INSTALL)
    run(*INSTALL, *values, "--wait")
    story.voters(site, len(before["members"]))
    expect(story.cluster(site)["cluster_id"] == before["cluster_id"], "the cluster is another one")
    data.check()


def test(program: Path) -> None:
    network, api = Network(), ControlPlane()
    api.enter("chat")
    site = Release(Kubelet(api, network, switchboard_image(program)))
    site.kubelet.name_lag = NAME_CACHE
    manual.intercept("kubectl", site.kubelet.kubectl_exec, "exec")
    Path("deploy").symlink_to(ROOT / "deploy")
    manual.follow(site.page, "Install")
    story.voters(site, 3)
    os.environ["CLIENT_TRANSPORTS"] = "websocket,sse"
    data = Data(site, story.start(site))
    manual.follow(site.page, "Message store")
    planned = sequence.by_name(site.more_nodes, site.fewer_nodes, site.upgrade)
    planned |= sequence.by_name(site.larger_volumes, site.other_class, site.lose_volume, site.drain_machine)
    outages = sequence.by_name(site.restore, site.lose_majority)
    rounds = 1 if os.environ.get("PROCEDURES_LONG") else 0
    sequence.perform(sequence.order(ORDER, [*planned, *outages], rounds), planned, outages, data)
    reinstall(site, data)


if __name__ == "__main__":
    sandbox.main(test)
