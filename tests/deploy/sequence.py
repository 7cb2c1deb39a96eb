"""Procedures one after the other on one cluster, with a check of its data after each.

`PROCEDURES=a,b,c` chooses an order. `PROCEDURES_LONG=1` adds random ones, which `SWITCHBOARD_SEED`
repeats. With `SWITCHBOARD_TEST_RELEASED`, the cluster can begin with the last release.
"""

import itertools
import json
import os
import random
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from pathlib import Path

import story
from load import READER, Load
from messages import RULE, TOPIC, Contents, Messages
from sandbox import expect, run, step

# Commit of the last release, and the procedure that can only begin an order.
RELEASE, FROM_RELEASE = "2bae44e4", "upgrade_from_release"


@dataclass(frozen=True)
class Backup:
    """Contents of a cluster at the time of its backup."""

    bans: frozenset[str]
    messages: Contents


class Data:
    """Bans and stored messages that the cluster must have."""

    def __init__(self, site: story.Installation, load: Load) -> None:
        self.site, self.load, self.numbers = site, load, itertools.count()
        self.bans: set[str] = set()
        run(*site.at_node, *RULE)
        token = run(*site.at_gateway, "token", "mint", "--user", READER, "--subscribe", TOPIC).strip()
        self.messages = Messages(site.url, site.api, Path("shop.key").read_text().strip(), token)

    def store_node(self) -> int:
        return int(json.loads(run(*self.site.at_node, "messages", "store", "-o", "json"))["node"])

    def backup(self) -> Backup:
        return Backup(frozenset(self.bans), self.messages.contents())

    def return_to(self, backup: Backup) -> None:
        self.bans = set(backup.bans)
        self.messages.lose(backup.messages)

    def check(self) -> None:
        """Adds a ban and some messages, and compares everything."""
        user = f"banned-{next(self.numbers)}"
        run(*self.site.at_node, "bans", "add", user)
        self.bans.add(user)
        listed = run(*self.site.at_node, "bans", "list", "--limit", "1000", "-o", "json")
        found = {ban["user"] for ban in json.loads(listed)["bans"]}
        expect(found == self.bans, f"lost bans: {self.bans - found}; bans that have come back: {found - self.bans}")
        self.messages.check()


Procedures = dict[str, Callable[[Data], None]]


def by_name(*procedures: Callable[[Data], None]) -> Procedures:
    return {procedure.__name__: procedure for procedure in procedures}


def order(fixed: str, names: list[str], rounds: int) -> list[str]:
    """The fixed order, and then all procedures in random orders."""
    if chosen := os.environ.get("PROCEDURES"):
        return chosen.split(",")
    seed = int(os.environ.get("SWITCHBOARD_SEED") or random.getrandbits(32))
    chance = random.Random(seed)
    if rounds:
        step(f"SWITCHBOARD_SEED={seed}")
    first = [name for name in fixed.split() if name != FROM_RELEASE or os.environ.get("SWITCHBOARD_TEST_RELEASED")]
    others = [name for name in names if name != FROM_RELEASE]
    return first + [name for _ in range(rounds) for name in chance.sample(others, len(others))]


def released() -> Path:
    """Program of the last release."""
    folder = os.environ.get("SWITCHBOARD_TEST_RELEASED", "")
    expect(folder, "SWITCHBOARD_TEST_RELEASED should name the folder that .ci/released prints")
    return Path(folder, RELEASE, "switchboard")


def first_program(names: list[str], program: Path) -> Path:
    """Program with which the cluster of this order begins."""
    if names[0] != FROM_RELEASE:
        return program
    return released()


def perform(names: list[str], planned: Procedures, outages: Procedures, data: Data) -> None:
    """Planned work may refuse no stored push, lose no other push, and take no user offline."""
    step(f"PROCEDURES={','.join(names)}")
    data.check()
    for is_planned, group in itertools.groupby(names, lambda name: name in planned):
        with data.load.judged(moves_all=False) if is_planned else nullcontext():
            for name in group:
                step(f"== {name}")
                with data.messages.flowing() if is_planned else nullcontext():
                    (planned | outages)[name](data)
                data.load.reach_everybody()
                data.check()
    run(*data.site.at_node, "check")
    step(f"{len(names)} procedures; the reader has got {len(data.messages.received)} stored messages")
