"""Calls of a cluster with the client that openapi-python-client has made as `generated_client`."""

import sys
from importlib import import_module
from io import BytesIO
from typing import Any

package = import_module("generated_client")
models = import_module("generated_client.models")
client = package.Client(base_url=sys.argv[1], httpx_args={"trust_env": False})


def call(name: str, *path: str, **others: Any) -> Any:
    """Returns the parsed answer of an operation."""
    return import_module(f"generated_client.api.{name}").sync(*path, client=client, **others)


assert [member.role for member in call("cluster.get_cluster").members] == ["voter"]
assert call("users.get_user", "alice").connections[0].meta["page"] == 1
assert "switchboard_" in call("process.get_metrics")
assert len(call("cluster.download_backup").payload.read()) > 0
message = import_module("generated_client.types").File(BytesIO(b"hello"))
assert call("goim.goim_push_to_all", body=message, operation=1000).code == 0
assert call("pushes.push_to_user", "bob", body=models.PushBody(data=7)).error.code == "offline"
