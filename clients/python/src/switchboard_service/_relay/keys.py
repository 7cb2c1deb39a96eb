"""Refusals of the key of an adapter. No wait mends them, so the adapter raises them."""

import asyncio

from .._errors import SwitchboardError
from .._session import OUTAGE
from .._waiting import in_time
from .relay import Relay


def is_refusal(error: SwitchboardError | None) -> bool:
    return error is not None and error.code in ("unauthorized", "forbidden")


def raise_refusal(error: SwitchboardError | None) -> None:
    if error and is_refusal(error):
        raise SwitchboardError(error.code, f"the cluster refuses the key: {error}", error.status, body=error.body)


async def check_key(relay: Relay) -> None:
    """Raises if the key may not open a session, or may not push. An outage raises nothing."""
    await relay.ready()
    raise_refusal(relay.registry.status().error)
    if not relay.is_attached:
        return

    # No other process has this topic.
    receipt = asyncio.wrap_future(relay.probe(b"", [relay.settings.address(relay.name)], falls_back=False))
    if await in_time(receipt, OUTAGE):
        raise_refusal(receipt.result().error)
