"""The procedures of docs/operate/kubernetes.md with the default values of the chart, under load."""

from pathlib import Path

import manual
import sandbox
import story
from container import switchboard_image
from control_plane import ControlPlane
from kubelet import Kubelet
from network import Network
from sandbox import ROOT, expect, refusal, run, step

CHART = "deploy/helm/switchboard"


class Release:
    page = "kubernetes.md"
    url = "ws://switchboard.chat.svc.cluster.local:8000/ws"
    api = "http://switchboard-api.chat.svc.cluster.local:8100"
    fallback_api = "http://switchboard-api-fallback.chat.svc.cluster.local:8100"

    def __init__(self, kubelet: Kubelet) -> None:
        self.kubelet = kubelet
        self.at_node = ["kubectl", "exec", "switchboard-node-0", "--", "/switchboard"]
        self.at_gateway = ["kubectl", "exec", "deployment/switchboard-gateway", "--", "/switchboard"]

    def processes(self, role: str) -> set[str]:
        return {pod.address for pod in self.kubelet.running() if pod.name.startswith(f"switchboard-{role}-")}

    def ready_nodes(self) -> int:
        return sum(pod.is_ready for pod in self.kubelet.running() if "-node-" in pod.name)

    def lose_two_volumes(self) -> None:
        run("kubectl", "delete", "pvc", "data-switchboard-node-1", "data-switchboard-node-2", "--wait=false")
        run("kubectl", "delete", "pod", "switchboard-node-1", "switchboard-node-2")


def reinstall(site: Release) -> None:
    step("uninstall, and install beside the volumes")
    before = story.cluster(site)["cluster_id"]
    run("helm", "uninstall", "switchboard", "--wait")
    sandbox.wait_for("the end of all pods", lambda: not site.kubelet.running())
    refusal("Set nodes.dataDir=restored", "helm", "install", "switchboard", CHART)
    run("helm", "install", "switchboard", CHART, "--set", "nodes.dataDir=restored", "--wait")
    story.voters(site, 3)
    expect(story.cluster(site)["cluster_id"] == before and "shop" in story.keys(site), "the data is gone")


def test(program: Path) -> None:
    network, api = Network(), ControlPlane()
    api.enter("chat")
    site = Release(Kubelet(api, network, switchboard_image(program)))
    manual.intercept("kubectl", site.kubelet.kubectl_exec, "exec")
    Path("deploy").symlink_to(ROOT / "deploy")
    manual.follow(site.page, "Install")
    founders, load = story.voters(site, 3), story.start(site)
    before = site.processes("node") | site.processes("gateway")
    with load.judged():
        manual.follow(site.page, "More nodes")
        expect(story.voters(site, 5) > founders, "a founder is gone")
        expect(before < site.processes("node") | site.processes("gateway"), "the growth restarted a pod")
        story.maintain(site, founders)
    story.recover(site, load)
    reinstall(site)


if __name__ == "__main__":
    sandbox.main(test)
