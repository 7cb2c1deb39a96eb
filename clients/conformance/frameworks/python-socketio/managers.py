"""Client manager that the variables of the fleet ask for."""

import os
import sys
from typing import Any

import socketio

from switchboard_service.socketio import AsyncSwitchboardManager, SwitchboardManager


def manager_of(is_async: bool, write_only: bool = False, **ours: Any) -> Any:
    if os.environ["ADAPTER"] == "redis":
        redis = socketio.AsyncRedisManager if is_async else socketio.RedisManager
        return redis(os.environ["REDIS_URL"], write_only=write_only)
    return (AsyncSwitchboardManager if is_async else SwitchboardManager)(
        os.environ["SWITCHBOARD_APIS"],
        key=os.environ["SWITCHBOARD_KEY"],
        lease=int(os.environ["LEASE_MS"]) / 1000 if os.environ["TIMEOUTS"] == "patient" else None,
        write_only=write_only,
        targeted=os.environ["TARGETED"].split(),
        on_error=lambda error: print("LOSS", error, file=sys.stderr, flush=True),
        **ours,
    )
