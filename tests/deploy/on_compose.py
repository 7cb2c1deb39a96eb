"""The procedures of docs/operate/compose.md with the real HAProxy, under load."""

import json
import shutil
from pathlib import Path

import manual
import sandbox
import story
from container import make_image, switchboard_image
from engine import Engine
from load import USERS
from network import HOST, Network
from sandbox import ROOT, expect, run


class Project:
    page = "compose.md"
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.at_node = ["docker", "compose", "exec", "node-1", "/switchboard"]
        self.at_gateway = ["docker", "compose", "exec", "gateway-1", "/switchboard"]

    def processes(self, role: str) -> set[str]:
        services = self.engine.services
        return {service.container.interface.address for name, service in services.items() if name.startswith(role)}

    def ready_nodes(self) -> int:
        return sum(service.health == "healthy" for name, service in self.engine.services.items() if "node" in name)

    def lose_two_volumes(self) -> None:
        run("docker", "compose", "rm", "--stop", "--force", "node-2", "node-3")
        run("docker", "volume", "rm", "switchboard_node-2", "switchboard_node-3")
        run("docker", "compose", "up", "-d", "--no-deps", "node-2", "node-3")


def test(program: Path) -> None:
    balancer = {f"/usr/bin/{name}": Path(shutil.which(name) or name) for name in ("haproxy", "wget")}
    images = {"switchboard": switchboard_image(program), "haproxy": make_image("haproxy", balancer)}
    site = Project(Engine(Network(), images))
    manual.intercept("docker", site.engine.docker)
    for name in ("compose.yaml", "haproxy.cfg"):
        shutil.copyfile(ROOT / "deploy" / name, name)
    manual.follow(site.page, "Start")
    founders, load = story.voters(site, 3), story.start(site)
    (connection,) = json.loads(run(*site.at_node, "whereis", USERS[0], "-o", "json"))["connections"]
    expect(connection["remote"].split(":")[0] == HOST, f"the balancer hides the address of a client: {connection}")
    gateways = site.processes("gateway")
    with load.judged():
        manual.follow(site.page, "More nodes")
        expect(story.voters(site, 5) > founders, "a founder is gone")
        expect(site.processes("gateway") == gateways, "the growth restarted a gateway")
        story.maintain(site, founders)
    story.recover(site, load)
    secret = Path("volumes/switchboard_secrets/token.secret").read_text()
    expect(secret == Path("token.secret").read_text(), "a later start changed a secret")


if __name__ == "__main__":
    sandbox.main(test)
