"""Stand-in for a Docker engine: the commands of the manual, on the output of the real Compose."""

import json
import os
import re
import shutil
import signal
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from container import Container, Mount
from network import Address, Network, forward
from sandbox import Failure, background, expect, run, wait_for

Json = Any

# Keys of a service that the stand-in honours, or that every one of its containers has.
KNOWN = {"image", "command", "entrypoint", "environment", "hostname", "user", "volumes", "ports", "profiles"}
KNOWN |= {"depends_on", "healthcheck", "stop_signal", "stop_grace_period", "restart", "networks", "network_mode"}
KNOWN |= {"read_only", "cap_drop", "security_opt"}


def seconds(duration: str) -> int:
    return sum(int(number) * {"m": 60, "s": 1}[unit] for number, unit in re.findall(r"(\d+)([ms])", duration))


def command_of(definition: Json, arguments: list[str]) -> list[str]:
    return [*(definition["entrypoint"] or ["/switchboard"]), *(arguments or definition["command"] or [])]


class Service:
    """Container that keeps running. An end by itself is a fault."""

    def __init__(self, definition: Json, container: Container) -> None:
        self.definition, self.container = definition, container
        self.health, self.is_stopped = "starting", False
        container.start(command_of(definition, []))
        background(self.supervise, definition["healthcheck"])

    def supervise(self, check: Json) -> None:
        failures, began = 0, time.monotonic()
        while True:
            time.sleep(seconds(check["interval"]))
            status = self.container.process.poll()
            if self.is_stopped:
                return
            expect(status is None, f"{self.container.name} ended with {status}")
            if self.container.execute(check["test"][1:]) == 0:
                failures, self.health = 0, "healthy"
            elif self.health != "starting" or time.monotonic() - began > seconds(check["start_period"]):
                failures += 1
                self.health = "unhealthy" if failures >= check["retries"] else self.health

    def stop(self) -> None:
        self.is_stopped = True
        grace, name = seconds(self.definition["stop_grace_period"]), self.definition.get("stop_signal", "SIGTERM")
        status = self.container.stop(grace, signal.Signals[name])
        # HAProxy ends with 143 after SIGTERM.
        expect(status == 0 or self.definition["entrypoint"], f"{self.container.name} ended with {status}")
        self.container.interface.remove()


class Engine:
    """Containers and volumes of the compose file in the working directory."""

    def __init__(self, network: Network, images: dict[str, Path]) -> None:
        self.network, self.images = network, images
        self.services: dict[str, Service] = {}
        self.published: set[Address] = set()
        network.resolve = self.addresses

    def addresses(self, name: str) -> list[str]:
        service = self.services.get(name)
        return [service.container.interface.address] if service else []

    def docker(self, arguments: list[str], streams: Sequence[int]) -> int:
        match arguments:
            case ["compose", "up", "-d", *rest]:
                self.up([word for word in rest if word[0] != "-"], {word for word in rest if word[0] == "-"})
            case ["compose", "exec", "-T", name, *command] | ["compose", "exec", name, *command]:
                return self.services[name].container.execute(command, streams)
            case ["compose", "run", "--rm", "-T", name, *command] | ["compose", "run", "--rm", name, *command]:
                return self.run_once(name, command, streams)
            case ["compose", "rm", "--stop", "--force", *names] | ["compose", "stop", *names]:
                self.remove_at_once(self.services.keys() & names)
            case ["compose", "down"]:
                self.remove_at_once(set(self.services))
            case ["compose", "config", *rest]:
                os.write(streams[1], run("docker-compose", "config", *rest).encode())
            case ["compose", "cp", source, copy]:
                name, path = source.split(":")
                shutil.copy(f"/proc/{self.services[name].container.process.pid}/root{path}", copy)
            case ["volume", "rm", *names]:
                for name in names:
                    shutil.rmtree(Path("volumes", name))
            case _:
                raise Failure(f"the stand-in lacks docker {arguments}")
        return 0

    def render(self, *options: str) -> Json:
        return json.loads(run("docker-compose", *options, "config", "--format=json"))

    def up(self, names: list[str], options: set[str]) -> None:
        expect(options <= {"--wait", "--no-deps", "--no-recreate"}, f"the stand-in lacks one of {options}")
        project = self.render()
        wanted = {name: project["services"][name] for name in names or project["services"]}
        first = {name for definition in wanted.values() for name in definition.get("depends_on", {})}
        for name in () if "--no-deps" in options else first:
            expect(self.run_once(name, [], ()) == 0, f"{name} failed")
        for name in wanted.keys() & self.services.keys():
            if self.services[name].definition != wanted[name] and "--no-recreate" not in options:
                self.remove(name)
        for name in wanted.keys() - first - self.services.keys():
            self.services[name] = Service(wanted[name], self.make_container(project, name))
            self.publish(name, wanted[name].get("ports", []))
        for name in wanted.keys() - first if "--wait" in options else ():
            self.await_health(name)

    def await_health(self, name: str) -> None:
        wait_for(f"the health of {name}", lambda: self.services[name].health != "starting")
        expect(self.services[name].health == "healthy", f"{name} is unhealthy")

    def publish(self, name: str, ports: list[Json]) -> None:
        for port in ports:
            if (address := (port["host_ip"], int(port["published"]))) not in self.published:
                self.published.add(address)
                forward(address, partial(self.targets, name, port["target"]))

    def targets(self, name: str, port: int) -> list[Address]:
        return [(address, port) for address in self.addresses(name)]

    def remove(self, name: str) -> None:
        self.services[name].stop()
        del self.services[name]

    def remove_at_once(self, names: set[str]) -> None:
        for stopping in [background(self.remove, name) for name in names]:
            stopping.join()

    def run_once(self, name: str, arguments: list[str], streams: Sequence[int]) -> int:
        project = self.render()
        container = self.make_container(project, name)
        container.start(command_of(project["services"][name], arguments), streams)
        status = container.process.wait()
        container.interface.remove()
        return status

    def make_container(self, project: Json, name: str) -> Container:
        definition = project["services"][name]
        expect(definition.keys() <= KNOWN, f"the stand-in lacks {definition.keys() - KNOWN}")
        expect(definition["read_only"] and definition["cap_drop"] == ["ALL"], f"{name} has too many rights")
        image = self.images.get(definition["image"]) or self.images[definition["image"].split(":")[0]]
        mounts = [Mount(self.source(project, v, image), v["target"], "read_only" in v) for v in definition["volumes"]]
        host_name, variables = definition.get("hostname", os.urandom(6).hex()), definition.get("environment", {})
        return Container(name, image, self.network.attach(), host_name, definition["user"], [], variables, mounts)

    def source(self, project: Json, volume: Json, image: Path) -> Path:
        """File or folder of a mount. An empty volume gets owner and mode of its folder in the image."""
        if volume["type"] == "bind":
            return Path(volume["source"])
        folder = Path("volumes", project["volumes"][volume["source"]]["name"]).resolve()
        folder.mkdir(parents=True, exist_ok=True)
        in_image = image / volume["target"].lstrip("/")
        if in_image.exists() and not any(folder.iterdir()) and not volume["volume"].get("nocopy"):
            os.chown(folder, in_image.stat().st_uid, in_image.stat().st_gid)
            shutil.copymode(in_image, folder)
        return folder / str(volume["volume"].get("subpath", ""))
