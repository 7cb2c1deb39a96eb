"""Life of an installation by its page of the manual, for the chart and the compose file."""

import json
import time
from pathlib import Path
from typing import Any, Protocol

import manual
from load import USERS, Load
from sandbox import attempt, expect, run, step, wait_for


class Installation(Protocol):
    page: str
    url: str
    api: str
    # API that answers without a majority.
    fallback_api: str
    # Commands that run `switchboard` beside the first node, and beside a gateway.
    at_node: list[str]
    at_gateway: list[str]

    def processes(self, role: str) -> set[str]:
        """Addresses of the running nodes or gateways. A new container has a new address."""

    def ready_nodes(self) -> int: ...

    def lose_two_volumes(self) -> None:
        """Starts all nodes but the first with empty volumes."""


def cluster(site: Installation) -> Any:
    answer = attempt(*site.at_node, "status", "-o", "json")
    return json.loads(answer.stdout) if answer.returncode == 0 else {"members": []}


def voters(site: Installation, count: int) -> set[int]:
    """Waits until so many nodes run, are ready and vote, and no other member exists."""

    def is_complete() -> bool:
        is_running = len(site.processes("node")) == site.ready_nodes() == count
        return is_running and [member["role"] for member in cluster(site)["members"]] == ["voter"] * count

    wait_for(f"{count} voters", is_complete, 1)
    return {member["id"] for member in cluster(site)["members"]}


def keys(site: Installation) -> set[str]:
    return {key["name"] for key in json.loads(run(*site.at_node, "keys", "-o", "json"))["keys"]}


def start(site: Installation) -> Load:
    """Connects clients. The commands of the page have made shop.key."""
    tokens = [run(*site.at_gateway, "token", "mint", "--user", user).strip() for user in USERS]
    run(*site.at_gateway, "token", "verify", Path("alice.token").read_text().strip())
    return Load(site.url, site.api, Path("shop.key").read_text().strip(), tokens)


def maintain(site: Installation, founders: set[int]) -> None:
    """Goes on after the growth to five nodes."""
    manual.follow(site.page, "Fewer nodes")
    expect(voters(site, 3) == founders, "other nodes than the founders remain")
    manual.follow(site.page, "Lost volume")
    members = voters(site, 3)
    expect(len(members & founders) == 2, f"one of {founders} should be replaced: {members}")
    before = site.processes("node") | site.processes("gateway")
    manual.follow(site.page, "Upgrade")
    wait_for("the end of the old processes", lambda: not before & (site.processes("node") | site.processes("gateway")))
    expect(voters(site, 3) == members, "the upgrade changed the members")


def recover(site: Installation, load: Load) -> None:
    manual.follow(site.page, "Backup")
    run(*site.at_node, "keys", "create", "after-backup", "--role", "read")
    ids = {cluster(site)["cluster_id"]}
    step("two lost volumes")
    site.lose_two_volumes()
    wait_for("the loss of the majority", lambda: len(site.processes("node")) == 3 and site.ready_nodes() == 0)
    for _ in range(10):
        load.reach_everybody(site.fallback_api)
        expect(site.ready_nodes() == 0, "a node is ready without a majority of the volumes")
        time.sleep(1)
    for heading, has_later_key in (("Lost majority", True), ("Restore", False)):
        manual.follow(site.page, heading)
        voters(site, 3)
        expect(cluster(site)["cluster_id"] not in ids, "the cluster is not a new one")
        ids.add(cluster(site)["cluster_id"])
        expect("shop" in keys(site) and ("after-backup" in keys(site)) == has_later_key, f"keys: {keys(site)}")
        load.reach_everybody()
    run(*site.at_node, "check")
