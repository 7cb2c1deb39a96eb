"""The part on Kubernetes of docs/operate/own-servers.md, with the Node example and under load.

It needs the packages of `.ci/packages node_modules`.
"""

import json
import shutil
from pathlib import Path

import manual
import sandbox
from container import make_image, switchboard_image
from control_plane import ControlPlane, Json
from kubelet import Kubelet
from load import USERS, Load
from network import Network
from release import AT_NODE, INSTALL, UPGRADE, fetch
from sandbox import ROOT, expect, run, step, wait_for

PAGE = "own-servers.md"

# Two pods with the four workers of the example.
SERVERS = 8


def chat_image() -> Path:
    """Node, and the example with its packages in /app."""
    root = make_image("chat", {"/usr/bin/node": Path(run("node", "--print", "process.execPath").strip())})
    packages = Path(run(ROOT / ".ci/packages", "--find", "node_modules").strip())
    folders = {
        "app": ROOT / "examples/own-servers/node",
        "app/node_modules/switchboard-service": ROOT / "clients/node",
        "app/node_modules/ws": packages / "ws",
    }
    for target, source in folders.items():
        shutil.copytree(source, root / target, ignore=shutil.ignore_patterns("node_modules"))
    return root


def report() -> Json:
    return json.loads(run(*AT_NODE, "servers", "-o", "json"))


def await_fleet(key: str) -> Json:
    """Waits until all servers serve with this key and have all users, without a finding."""

    def is_complete() -> bool:
        current = report()
        Path("logs/servers").write_text(json.dumps(current))
        states = [(server["key"], server["state"]) for server in current["servers"]]
        connections = sum(server["connections"] for server in current["servers"])
        return states == [(key, "serving")] * SERVERS and connections == len(USERS) and not current["findings"]

    wait_for(f"{SERVERS} servers with the key {key}", is_complete, 1)
    return report()


def policy_admits_servers() -> bool:
    """Reads the network policy of the gateways, which no stand-in enforces."""
    labels = fetch("deployment", "chat")["spec"]["template"]["metadata"]["labels"]
    rules = fetch("networkpolicy", "switchboard-gateway")["spec"]["ingress"]
    peers = [peer for rule in rules if {"port": 8100, "protocol": "TCP"} in rule["ports"] for peer in rule["from"]]
    selectors = [peer.get("podSelector", {}) for peer in peers if not peer.get("namespaceSelector")]
    return any(selector.get("matchLabels", {}).items() <= labels.items() for selector in selectors)


def network_policies() -> None:
    step("the network policy admits servers by default, and with their entry in apiFrom")
    expect(policy_admits_servers(), "the default policy shuts the servers out")
    for app in ("shop", "chat"):
        peers = [{"podSelector": {"matchLabels": {"app": app}}}]
        run(*UPGRADE, f"--set-json=networkPolicy.apiFrom={json.dumps(peers)}")
        expect(policy_admits_servers() == (app == "chat"), f"the policy for {app} is wrong")


def deploy(api: ControlPlane) -> Load:
    (manifest,) = manual.blocks(PAGE, "Kubernetes", "yaml")
    Path("chat.yaml").write_text(manifest)
    manual.follow(PAGE, "Kubernetes")

    key = run(*AT_NODE, "keys", "create", "shop", "--role", "push,read").strip()
    load = Load("ws://chat:8000", "http://switchboard-api:8100", key, ["lobby"] * len(USERS), "rooms.mjs")
    (application,) = await_fleet("chat-1")["applications"]
    pods = {name for name in api.uids("pods") if name.startswith("chat-")}
    expect(set(application["hosts"]) == pods, f"the hosts are not the pods: {application}")
    return load


def rotate(load: Load) -> None:
    with load.pushing() as pushes:
        manual.follow(PAGE, "Rotate the key of a Deployment")
    step(f"{len(pushes)} pushes arrived once")

    after = await_fleet("chat-2")
    expect([end["cause"] for end in after["ended"]] == ["closed"] * SERVERS, f"the ends are {after['ended']}")
    expect(not after["refused"], f"streams were refused: {after['refused']}")
    expect("chat-1" not in run(*AT_NODE, "keys"), "the old key is still valid")


def upgrade_carriers(load: Load, kubelet: Kubelet) -> None:
    step("an upgrade of the gateways keeps all sessions and sockets")
    sessions = {server["epoch"] for server in report()["servers"]}
    sockets = sum(map(len, load.gateways.values()))
    carriers = {pod for pod in kubelet.running() if "-gateway-" in pod.name}

    with load.judged(moves_all=False):
        run(*UPGRADE, "--set=gateways.podAnnotations.release=next")
        wait_for("the end of the old gateways", lambda: carriers.isdisjoint(kubelet.running()))

    expect({server["epoch"] for server in await_fleet("chat-2")["servers"]} == sessions, "a session has ended")
    expect(sum(map(len, load.gateways.values())) == sockets, "a client lost its socket")


def test(program: Path) -> None:
    network = Network()
    api = ControlPlane()
    api.enter("chat")
    kubelet = Kubelet(api, network, switchboard_image(program))
    kubelet.other_images["chat"] = chat_image()
    manual.intercept("kubectl", kubelet.kubectl_exec, "exec")

    # Servers never talk to nodes, so one is enough. The lease outlasts the start of all workers on few cores.
    Path("deploy").symlink_to(ROOT / "deploy")
    run(*INSTALL, "--set=nodes.replicas=1,nodes.minReadySeconds=1,gateways.settings.lease=10s", "--wait")

    load = deploy(api)
    network_policies()
    rotate(load)
    upgrade_carriers(load, kubelet)


if __name__ == "__main__":
    sandbox.main(test)
