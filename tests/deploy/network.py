"""Network of containers: a bridge, ever new addresses, a name server, and TCP forwarders."""

import itertools
import random
import socket
import struct
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address
from pathlib import Path

from sandbox import background, run

HOST, HOST_V6 = "10.88.0.1", "fd88::1"

Address = tuple[str, int]


@dataclass(frozen=True)
class Interface:
    """Network namespace of a container."""

    name: str
    address: str

    def remove(self) -> None:
        run("ip", "netns", "delete", self.name)


class Network:
    """Bridge with a name server, which the processes of the test itself use, too."""

    def __init__(self) -> None:
        self.numbers = itertools.count(2)
        self.resolve: Callable[[str], list[str]] = lambda _: []
        Path("/run/netns").mkdir(exist_ok=True)
        run("mount", "-t", "tmpfs", "netns", "/run/netns")
        # Without an address of its own, a bridge changes its address with its ports.
        run("ip", "link", "add", "pods", "address", "02:00:00:00:00:01", "up", "type", "bridge")
        run("ip", "address", "add", f"{HOST}/24", "dev", "pods")
        server = socket.socket(type=socket.SOCK_DGRAM)
        server.bind((HOST, 53))
        background(self.serve_names, server)
        Path("resolv.conf").write_text(f"nameserver {HOST}\n")
        run("mount", "--bind", "resolv.conf", "/etc/resolv.conf")

    def attach(self, is_ipv6: bool = False) -> Interface:
        number = next(self.numbers)
        name, address = f"pod{number}", f"fd88::{number}" if is_ipv6 else f"10.88.0.{number}"
        outside = f"netns add {name}\nlink add {name} master pods up type veth peer name eth0 netns {name}\n"
        inside = f"link set lo up\nlink set eth0 up\naddress add 10.88.0.{number}/24 dev eth0\n"
        inside += f"route add default via {HOST}\n"
        if is_ipv6:
            outside += f"address replace {HOST_V6}/64 dev pods nodad\n"
            inside += f"address add {address}/64 dev eth0 nodad\n"
        run("ip", "-batch", "-", stdin=outside)
        run("ip", "-netns", name, "-batch", "-", stdin=inside)
        return Interface(name, address)

    def serve_names(self, server: socket.socket) -> None:
        while True:
            query, client = server.recvfrom(4096)
            with suppress(OSError):
                server.sendto(self.answer(query), client)

    def answer(self, query: bytes) -> bytes:
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode().lower())
            at += 1 + length
        (kind,) = struct.unpack_from("!H", query, at + 1)
        known = [ip_address(address).packed for address in self.resolve(".".join(labels))]
        found = [address for address in known if len(address) == {1: 4, 28: 16}.get(kind)]
        records = b"".join(struct.pack("!HHHIH", 0xC00C, kind, 1, 1, len(address)) + address for address in found)
        flags = 0x8580 if known else 0x8583
        return query[:2] + struct.pack("!HHHHH", flags, 1, len(found), 0, 0) + query[12 : at + 5] + records


def forward(address: Address, targets: Callable[[], list[Address]]) -> None:
    """Passes each connection to one random target without a second attempt, as kube-proxy does."""
    run("ip", "address", "replace", f"{address[0]}/{8 if address[0] == '127.0.0.1' else 32}", "dev", "lo")
    listener = socket.create_server(address)

    def accept() -> None:
        while True:
            background(connect, listener.accept()[0], targets())

    background(accept)


def connect(client: socket.socket, targets: list[Address]) -> None:
    with client, suppress(OSError, IndexError), socket.create_connection(random.choice(targets), 5) as server:
        server.settimeout(None)
        answers = background(copy, server, client)
        copy(client, server)
        answers.join()


def copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(65536):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)
