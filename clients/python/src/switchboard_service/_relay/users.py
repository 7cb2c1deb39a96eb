"""User of a socket, as the `user` function of an application names it."""

from collections.abc import Mapping
from typing import NewType

from .._encoding import Json, present
from .._registrations import checked
from .._users import user_name

Identity = NewType("Identity", Json)
"""Checked fields of a registration."""

OPTIONS = frozenset(("user", "device", "remote", "meta", "policy", "per", "max"))

NO_MAX = (1 << 32) - 1
"""`max` of a user with the policy `multi`. The frameworks have no limit of connections."""


def identity_of(value: object) -> Identity | None:
    """Takes an ID, a mapping with `user` and options, or `None` for a guest."""
    fields = present(value if isinstance(value, Mapping) else {"user": value})
    if unknown := fields.keys() - OPTIONS:
        raise TypeError(f"unexpected options of a user: {', '.join(sorted(unknown))}")
    if "user" not in fields:
        return None

    fields["user"] = user_name(fields["user"])
    limit = {"max": NO_MAX} if fields.get("policy", "multi") == "multi" else {}
    return Identity(checked({"policy": "multi", "per": "user", **limit, **fields}))
