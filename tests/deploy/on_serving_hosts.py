"""The procedures of on_hosts.py, with `serve` in place of each directory node.

The separate gateways stay, and share the clients. The last release begins with separate nodes, so
its upgrade changes the shape, too.
"""

from functools import partial
from pathlib import Path

import on_hosts
import sandbox
from on_hosts import ADDRESSES, GATEWAYS, SLOWNESS, Hosts


class ServingHosts(Hosts):
    """Nodes that take clients. Each finds itself in the list by its address."""

    def takes_clients(self, host: str) -> bool:
        return host in GATEWAYS or self.program == "switchboard"

    def flags(self, host: str) -> str:
        if host in GATEWAYS or not self.takes_clients(host):
            return super().flags(host)

        # The procedures expect the data of the node in data/HOST.
        of_node, link = Path("data", host), Path("serve", host, "directory")
        of_node.mkdir(parents=True, exist_ok=True)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(of_node.resolve())

        ip = ADDRESSES[host]
        return f"""serve --nodes {",".join(self.nodes)} --data-dir {link.parent} --listen-clients {ip}:8000
            --listen-api {ip}:8100 --first-key-file secrets/first.key --lease {3000 * SLOWNESS:.0f}ms
            --client-token-hmac-secret-file secrets/token.secret
            --election {300 * SLOWNESS:.0f}ms-{600 * SLOWNESS:.0f}ms"""

    def kill(self, *hosts: str) -> None:
        self.serving -= set(hosts)
        super().kill(*hosts)


if __name__ == "__main__":
    sandbox.main(partial(on_hosts.test, shape=ServingHosts, rounds=0))
