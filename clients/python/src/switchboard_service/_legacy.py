"""Deliveries without a `kind`: those at a `deliver_url`, and those of a carrier of 0.4.0."""

from ._encoding import Json

KEYED_PREFIX = "m-k-"
"""Prefix of the ID of a push that its sender may repeat."""

KINDS_OF_PUSHES = ("session", "topic", "topics", "connections")
"""Fields that name the receivers of a push. The first one that is present counts."""


def with_kind(body: Json) -> Json:
    """Such a delivery in the form with a `kind`."""
    if "call" in body:
        return {**body["call"], "kind": "call"}
    if body.get("type") == "release":
        return {**body, "kind": "release"}
    if "missed" in body:
        return {**body["missed"], "kind": "missed"}

    kind = "all" if body.get("all") else next((name for name in KINDS_OF_PUSHES if name in body), None)
    return {**body, "kind": kind, "keyed": body.get("id", "").startswith(KEYED_PREFIX)}
