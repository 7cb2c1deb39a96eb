"""IDs of users, which are texts in the cluster."""

import operator
import reprlib
from collections.abc import Iterable
from typing import SupportsIndex, TypeVar
from uuid import UUID

from ._encoding import listed, segment

UserId = str | int | UUID
"""ID of a user. An integer or a UUID names the same user as its text."""

AnyUser = TypeVar("AnyUser", bound=UserId)
"""ID in a list, and the key of its result."""


def user_name(user: object) -> str:
    """Text of an ID. The text of any other object could silently name the wrong user."""
    match user:
        case str():
            # For a member of an enum, `str` would return its name.
            return str.__str__(user)
        case bytes() | bytearray():
            return user.decode()
        case UUID():
            return str(user)
        case None:
            raise ValueError("user: missing or empty")
        case int() | SupportsIndex() if not isinstance(user, bool):
            return str(int(operator.index(user)))
    raise TypeError(f"user: expected a text, an integer or a UUID, not the {type(user).__name__} {reprlib.repr(user)}")


def optional_user_name(user: object) -> str | None:
    return None if user is None else user_name(user)


def user_names(users: Iterable[UserId] | None) -> list[str] | None:
    """Texts of IDs, or of patterns among which there are IDs."""
    return None if users is None else [user_name(user) for user in listed(users) or []]


def user_segment(user: UserId) -> str:
    return segment(user_name(user))
