"""Upgrades of the chart keep the majority of the nodes, with Helm and with `helm template`."""

import itertools
import math
from pathlib import Path

import manual
import sandbox
from container import switchboard_image
from control_plane import ControlPlane
from kubelet import Kubelet, Pod
from network import Network
from release import AT_NODE, TEMPLATE, UPGRADE, fetch, follow_refusal, refused_upgrade, released_chart
from sandbox import ROOT, attempt, expect, run, step, wait_for

# Seconds between two nodes of an upgrade; more than a node needs to become ready.
PAUSE = 8

VALUES = f"--set=gateways.replicas=0,nodes.minReadySeconds={PAUSE}"


class Nodes:
    """Three nodes, of which a broken one stays pending until an upgrade gives it a toleration."""

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self.faults = itertools.count()

    def ready(self) -> list[Pod]:
        return [pod for pod in self.kubelet.running() if pod.is_ready]

    def reported(self) -> int:
        return int(fetch("statefulset", "switchboard-node")["status"].get("readyReplicas", 0))

    def settle(self) -> None:
        def is_done() -> bool:
            found = fetch("statefulset", "switchboard-node")
            revisions = [pod.metadata["labels"]["controller-revision-hash"] for pod in self.ready()]
            is_seen = found["status"].get("observedGeneration") == found["metadata"]["generation"]
            return is_seen and revisions == [found["status"]["updateRevision"]] * 3 and self.reported() == 3

        wait_for("three ready nodes of the last revision", is_done, 1)

    def break_node(self, ordinal: int) -> str:
        """Returns the flag that mends the node."""
        name, key = f"switchboard-node-{ordinal}", f"fault-{next(self.faults)}"
        self.kubelet.can_place = lambda pod: pod["metadata"]["name"] != name or key in str(pod["spec"])
        run("kubectl", "delete", "pod", name)
        wait_for("two ready nodes", lambda: self.reported() == 2)
        return f"--set=nodes.tolerations[0].key={key},nodes.tolerations[0].operator=Exists"

    def expect_safe_restarts(self) -> None:
        """Each pod has ended beside two ready ones, which had run for the pause unless they are founders."""
        pods = list(self.kubelet.pods.values())
        for pod in (pod for pod in pods if pod.ended < math.inf):
            others = [other for other in pods if other.first_ready < pod.ended < other.ended]
            expect(len(others) == 2, f"{pod.name} ended beside the ready nodes {[other.name for other in others]}")
            pause = min((pod.ended - other.started for other in others if other not in pods[:3]), default=PAUSE)
            expect(pause >= PAUSE, f"{pod.name} ended {pause:.1f} s after the start of another node")
        run(*AT_NODE, "check")


def with_helm(nodes: Nodes) -> None:
    step("an upgrade from the released chart that mends node 0")
    remedy = nodes.break_node(0)
    message = refused_upgrade("takes the majority while these nodes are not ready: switchboard-node-0.", remedy)
    run(*UPGRADE, remedy, "--set=nodes.updateStrategy=OnDelete")
    refused_upgrade("takes the majority", "--set=nodes.updateStrategy=RollingUpdate")
    follow_refusal(message)
    wait_for("the mended node", lambda: len(nodes.ready()) == 3 and nodes.reported() == 3)
    run(*UPGRADE, "--set=nodes.updateStrategy=RollingUpdate")
    nodes.settle()
    step("an upgrade that mends the node that Kubernetes restarts first")
    run(*UPGRADE, nodes.break_node(2))
    nodes.settle()
    step("the page mends node 1; an upgrade that restarts no node needs nothing")
    remedy = nodes.break_node(1)
    run(*UPGRADE, "--set=gateways.drainSeconds=20")
    refused_upgrade("not ready: switchboard-node-1.", remedy)
    manual.follow("kubernetes.md", "Node that is not ready", {"--set nodes.resources.limits.memory=2Gi": remedy})
    nodes.settle()


def without_lookup(nodes: Nodes) -> None:
    def apply(*flags: str) -> None:
        rendered = run(*TEMPLATE, VALUES, "--set=existingSecret=switchboard,nodes.admissionPolicy=true", *flags)
        run("kubectl", "apply", "--server-side", "--force-conflicts", "-f", "-", stdin=rendered)

    def refusals() -> str:
        return run("kubectl", "get", "events", "--field-selector=reason=FailedDelete")

    def is_protected() -> bool:
        controller = "--as=system:serviceaccount:kube-system:statefulset-controller"
        return attempt("kubectl", "delete", "pod", "switchboard-node-2", "--dry-run=server", controller).returncode != 0

    step("rendered manifests that mend node 0")
    nodes.kubelet.can_place = lambda _: True
    apply()
    nodes.settle()
    remedy = nodes.break_node(0)
    apply(remedy)
    wait_for("the refusal of the API server", lambda: "could take the majority" in refusals(), 1)
    run("kubectl", "delete", "pod", "switchboard-node-0")
    nodes.settle()
    nodes.expect_safe_restarts()
    step("policies that are made a second time")
    run("kubectl", "delete", "validatingadmissionpolicy,validatingadmissionpolicybinding", "--all")
    nodes.break_node(0)
    wait_for("the end of the policies", lambda: not is_protected())
    apply(remedy)
    wait_for("the policies", is_protected)
    step("the policies let all nodes stop, also beside one that is not ready")
    apply(remedy, "--set=nodes.stopped=true")
    wait_for("the end of all nodes", lambda: not nodes.kubelet.api.uids("pods"))


def test(program: Path) -> None:
    Path("deploy").symlink_to(ROOT / "deploy")
    network, api = Network(), ControlPlane()
    api.enter("chat")
    nodes = Nodes(Kubelet(api, network, switchboard_image(program)))
    manual.intercept("kubectl", nodes.kubelet.kubectl_exec, "exec")
    step(f"the released chart on {run('kube-apiserver', '--version').strip()}")
    run("helm", "install", "switchboard", released_chart(), VALUES)
    nodes.settle()
    with_helm(nodes)
    nodes.expect_safe_restarts()
    without_lookup(nodes)


if __name__ == "__main__":
    sandbox.main(test)
