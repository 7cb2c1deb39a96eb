"""Stand-in for the scheduler, the kubelet, storage, the name server and kube-proxy of one namespace.

It runs the pods that the real controllers make, and reports their state to the real API server.
"""

import base64
import http.client
import math
import os
import re
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from container import Container, Mount
from control_plane import ControlPlane, Json
from network import Address, Network, forward
from sandbox import background, expect, faults, wait_for

# Seconds by which names and Services follow the pods.
LAG = 2.0

PROBES = ("startupProbe", "livenessProbe", "readinessProbe")

# Fields of a container that the stand-in honours, or that do not change its process.
KNOWN = {"name", "image", "imagePullPolicy", "args", "env", "ports", "resources", "securityContext", "volumeMounts"}
KNOWN |= {"command", "lifecycle", *PROBES}
KNOWN |= {"terminationMessagePath", "terminationMessagePolicy"}


def expand(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$\$|\$\((\w+)\)", lambda found: variables.get(found[1], found[0]) if found[1] else "$", text)


def port_of(container: Json, name: str | int) -> int:
    if isinstance(name, int):
        return name
    return next(int(port["containerPort"]) for port in container["ports"] if port["name"] == name)


def accepts(address: Address, timeout: float) -> bool:
    try:
        socket.create_connection(address, timeout).close()
    except OSError:
        return False
    return True


class Pod:
    """Life of one pod. A process that ends unexpectedly or fails its liveness probe is a fault."""

    def __init__(self, kubelet: "Kubelet", manifest: Json) -> None:
        self.kubelet, self.api = kubelet, kubelet.api
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.name: str = self.metadata["name"]
        (self.template,) = self.spec["containers"]
        self.deleted = threading.Event()
        self.is_ready = False
        # Times of the start of the process, its first readiness, and the news of the deletion.
        self.started = self.first_ready = self.ended = math.inf
        self.container: Container | None = None

    def live(self) -> None:
        expect(self.template.keys() <= KNOWN, f"the stand-in lacks {self.template.keys() - KNOWN}")
        expect(not self.spec["enableServiceLinks"], "the stand-in lacks the variables of Services")
        self.api.core("POST", f"pods/{self.name}/binding", {"metadata": {"name": self.name}, "target": {"name": "m"}})
        container = self.make_container()
        self.start(container)
        self.container = container
        if self.spec["restartPolicy"] == "Never":
            self.report("Succeeded" if container.process.wait() == 0 else "Failed")
        else:
            self.report("Running")
            self.supervise(container)
            while not self.deleted.is_set():
                self.restart(container)
                self.supervise(container)
            self.ended = time.monotonic()
            self.end(container)
        self.container = None
        container.interface.remove()
        if self.deleted.is_set():
            self.api.core("DELETE", f"pods/{self.name}", {"gracePeriodSeconds": 0})

    def start(self, container: Container) -> None:
        command = self.template.get("command", ["/switchboard"]) + self.template.get("args", [])
        self.started = time.monotonic()
        container.start([expand(word, container.environment) for word in command])

    def restart(self, container: Container) -> None:
        reason = self.kubelet.expected_exits.pop(self.name, None)
        is_expected = reason and reason in Path("logs", self.name).read_text()
        expect(is_expected, f"{self.name} ended with {container.process.returncode}")
        self.start(container)

    def make_container(self) -> Container:
        rights = self.spec["securityContext"]
        groups = [rights["fsGroup"]] if "fsGroup" in rights else []
        image = self.kubelet.other_images.get(self.template["image"], self.kubelet.image)
        volumes = {volume["name"]: self.folder(volume, rights["fsGroup"]) for volume in self.spec.get("volumes", [])}
        wanted = self.template.get("volumeMounts", [])
        mounts = [Mount(volumes[mount["name"]], mount["mountPath"], "readOnly" in mount) for mount in wanted]
        interface = self.kubelet.network.attach(self.kubelet.is_ipv6)
        self.address = interface.address
        user, host_name = f"{rights['runAsUser']}:{rights['runAsGroup']}", self.spec.get("hostname", self.name)
        return Container(self.name, image, interface, host_name, user, groups, self.variables(), mounts)

    def folder(self, volume: Json, group: int) -> Path:
        """Contents of a volume, which belongs to root and the group of the pod."""
        if claim := volume.get("persistentVolumeClaim"):
            path = f"persistentvolumeclaims/{claim['claimName']}"
            wait_for(path, lambda: self.api.get(path))
            folder = Path("volumes", self.api.get(path)["metadata"]["uid"]).resolve()
            (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
            os.chown(folder, 0, group)
            folder.chmod(0o2775)
            return folder
        secret, folder = volume["secret"], Path("volumes", self.metadata["uid"], volume["name"]).resolve()
        folder.mkdir(parents=True)
        data = self.api.get(f"secrets/{secret['secretName']}")["data"]
        for item in secret.get("items", [{"key": key, "path": key} for key in data]):
            file = folder / item["path"]
            file.write_bytes(base64.b64decode(data[item["key"]]))
            os.chown(file, 0, group)
            file.chmod(secret["defaultMode"])
        return folder

    def variables(self) -> dict[str, str]:
        found: dict[str, str] = {}
        fields = {"metadata.name": self.name, "status.podIP": self.address}
        for variable in self.template.get("env", []):
            source = variable.get("valueFrom", {})
            if key := source.get("configMapKeyRef"):
                found[variable["name"]] = self.api.get(f"configmaps/{key['name']}")["data"][key["key"]]
            elif key := source.get("secretKeyRef"):
                encoded = self.api.get(f"secrets/{key['name']}")["data"][key["key"]]
                found[variable["name"]] = base64.b64decode(encoded).decode()
            elif source:
                found[variable["name"]] = fields[source["fieldRef"]["fieldPath"]]
            else:
                found[variable["name"]] = expand(variable["value"], found)
        return found

    def supervise(self, container: Container) -> None:
        """Runs the probes until the pod is deleted or its process ends."""
        failures = {kind: 0 for kind in PROBES if kind in self.template}
        due = {kind: self.started + self.template[kind].get("initialDelaySeconds", 0) for kind in failures}
        after_startup = [kind for kind in failures if kind != "startupProbe"]
        active = ["startupProbe"] if "startupProbe" in failures else after_startup
        while not self.deleted.wait(0.2) and container.process.poll() is None:
            for kind in [kind for kind in active if due[kind] <= time.monotonic()]:
                probe = self.template[kind]
                due[kind] = time.monotonic() + probe["periodSeconds"]
                failures[kind] = 0 if self.passes(probe) else failures[kind] + 1
                has_failed = failures[kind] >= probe["failureThreshold"]
                if kind != "readinessProbe":
                    expect(not has_failed, f"{self.name} fails its {kind}")
                    active = active if failures[kind] else after_startup
                elif has_failed if self.is_ready else not failures[kind]:
                    self.is_ready = not self.is_ready
                    self.first_ready = min(self.first_ready, time.monotonic())
                    self.report("Running")

    def passes(self, probe: Json) -> bool:
        if "tcpSocket" in probe:
            return accepts((self.address, port_of(self.template, probe["tcpSocket"]["port"])), probe["timeoutSeconds"])

        request, timeout = probe["httpGet"], probe["timeoutSeconds"]
        port = port_of(self.template, request["port"])
        connection = http.client.HTTPConnection(self.address, port, timeout)
        if request["scheme"] == "HTTPS":
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            connection = http.client.HTTPSConnection(self.address, port, timeout=timeout, context=tls)
        try:
            connection.request("GET", request["path"])
            return connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def end(self, container: Container) -> None:
        self.is_ready = False
        self.report("Running")
        delay = self.template["lifecycle"]["preStop"]["sleep"]["seconds"] if "lifecycle" in self.template else 0
        time.sleep(delay)
        if status := container.stop(self.spec["terminationGracePeriodSeconds"] - delay):
            faults.append(f"{self.name} ended with {status} after SIGTERM")

    def report(self, phase: str) -> None:
        now = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        ready = {"type": "Ready", "status": str(self.is_ready), "lastTransitionTime": now}
        status = {"phase": phase, "podIP": self.address, "podIPs": [{"ip": self.address}], "conditions": [ready]}
        self.api.core("PATCH", f"pods/{self.name}/status", {"status": status})


class Kubelet:
    """All pods and Services of the namespace that the control plane has selected."""

    def __init__(self, api: ControlPlane, network: Network, image: Path, is_ipv6: bool = False) -> None:
        self.api, self.network, self.image, self.is_ipv6 = api, network, image, is_ipv6
        self.pods: dict[str, Pod] = {}
        # Images by their names. Every further name stands for `image`.
        self.other_images: dict[str, Path] = {}
        # Pods for which this is false stay pending.
        self.can_place: Callable[[Json], bool] = lambda _: True
        # Pods whose process may end once and is started again, with the reason in its log.
        self.expected_exits: dict[str, str] = {}
        # Seconds by which names follow the pods. Caches of DNS add to it.
        self.name_lag = LAG
        self.names: dict[str, list[str]] = {}
        self.endpoints: dict[Address, list[Address]] = {}
        network.resolve = lambda name: self.names.get(name, [])
        background(self.follow)

    def follow(self) -> None:
        new_names: deque[tuple[float, dict[str, list[str]]]] = deque()
        new_endpoints: deque[tuple[float, dict[Address, list[Address]]]] = deque()
        while True:
            self.api.provision()
            self.follow_pods()
            (names, endpoints), now = self.services(), time.monotonic()
            new_names.append((now, names))
            new_endpoints.append((now, endpoints))
            while new_names[0][0] + self.name_lag <= now:
                _, self.names = new_names.popleft()
            while new_endpoints[0][0] + LAG <= now:
                _, endpoints = new_endpoints.popleft()
                for address in endpoints.keys() - self.endpoints.keys():
                    forward(address, partial(self.endpoints.setdefault, address, []))
                self.endpoints.update(endpoints)
            time.sleep(0.5)

    def follow_pods(self) -> None:
        for manifest in self.api.get("pods")["items"]:
            uid, is_deleted = manifest["metadata"]["uid"], "deletionTimestamp" in manifest["metadata"]
            if uid not in self.pods and not is_deleted and self.can_place(manifest):
                self.pods[uid] = Pod(self, manifest)
                background(self.pods[uid].live)
            elif uid in self.pods and is_deleted:
                self.pods[uid].deleted.set()

    def running(self) -> list[Pod]:
        return [pod for pod in list(self.pods.values()) if pod.container]

    def services(self) -> tuple[dict[str, list[str]], dict[Address, list[Address]]]:
        names: dict[str, list[str]] = {}
        endpoints: dict[Address, list[Address]] = {}
        for service in self.api.get("services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            host = f"{name}.{self.api.namespace}.svc.cluster.local"
            pods = [pod for pod in self.running() if spec["selector"].items() <= pod.metadata["labels"].items()]
            pods = [pod for pod in pods if pod.is_ready or spec.get("publishNotReadyAddresses")]
            if spec["clusterIP"] == "None":
                names |= {f"{pod.name}.{host}": [pod.address] for pod in pods if pod.spec.get("subdomain") == name}
                continue
            # The search list of a pod completes the short name.
            names[host] = names[name] = [spec["clusterIP"]]
            for port in spec["ports"]:
                targets = [(pod.address, port_of(pod.template, port["targetPort"])) for pod in pods]
                endpoints[spec["clusterIP"], port["port"]] = targets
        return names, endpoints

    def kubectl_exec(self, arguments: list[str], streams: Sequence[int]) -> int:
        """`kubectl exec [OPTIONS] POD -- COMMAND`, for which the API server would ask a kubelet."""
        split = arguments.index("--")
        kind, _, name = arguments[split - 1].rpartition("/")
        pods = [pod for pod in self.running() if (pod.name.startswith(f"{name}-") if kind else pod.name == name)]
        container = pods[-1].container if pods else None
        if not container:
            os.write(streams[2], f"no pod of {name} runs\n".encode())
            return 1
        with open(os.devnull) as nothing:
            stdin = streams[0] if "-i" in arguments[:split] else nothing.fileno()
            return container.execute(arguments[split + 1 :], (stdin, *streams[1:]))
