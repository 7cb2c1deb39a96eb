"""Calls and results of logouts and bans."""

from dataclasses import dataclass
from datetime import datetime

from ._control import change, removal
from ._encoding import Json, decode, milliseconds, present
from ._failover import Call
from ._lookups import PAGE, lookup
from ._options import BanListOptions, BanOptions, CallOptions, LogoutOptions, check
from ._users import UserId, optional_user_name, user_segment


@dataclass(frozen=True)
class Logout:
    user: str
    issued_before: str
    """Time in RFC 3339 before which the refused tokens were issued."""
    until: str
    """Time in RFC 3339 at which the cluster forgets the logout."""
    revision: int


@dataclass(frozen=True)
class Ban:
    user: str
    until: str | None
    """Time in RFC 3339; `None`: never."""
    reason: str | None
    revision: int
    """Revision at which the ban was made."""


@dataclass(frozen=True)
class BanResult(Ban):
    disconnected: int
    pending: list[str]
    """Connections that were not gone in time."""


def logout(user: UserId, options: LogoutOptions) -> Call[Logout]:
    check(options, LogoutOptions)

    body = present({name: _time(name, options.get(name)) for name in ("issued_before", "until")})
    return change("POST", f"/v1/users/{user_segment(user)}/logout", body, lambda one: decode(Logout, one), options)


def ban(user: UserId, options: BanOptions) -> Call[BanResult]:
    check(options, BanOptions)

    until = _time("until", options.get("until"))
    timeout_ms = milliseconds(options.get("timeout"))
    body = present({"until": until, "reason": options.get("reason"), "timeout_ms": timeout_ms})
    return change("PUT", f"/v1/bans/{user_segment(user)}", body, lambda one: decode(BanResult, one), options)


def unban(user: UserId, options: CallOptions) -> Call[bool]:
    return removal(f"/v1/bans/{user_segment(user)}", options)


def bans_page(cursor: str | None, found: list[Ban], options: BanListOptions) -> Call[str | None]:
    """Call that adds a page to `found`, and returns the next cursor."""

    def read(page: Json) -> str | None:
        found.extend(decode(Ban, one) for one in page["bans"])
        return page.get("next_cursor")

    of_read = options.copy()
    user = optional_user_name(of_read.pop("user", None))
    return lookup("/v1/bans", of_read, read, user=user, limit=PAGE, cursor=cursor)


def _time(name: str, value: object) -> str | None:
    if value is None or isinstance(value, str):
        return value
    if not isinstance(value, datetime):
        raise TypeError(f"{name}: expected a datetime, or a time in RFC 3339, not {type(value).__name__}")

    # Programs make such values in local time and in UTC, so either guess could be hours off.
    if value.utcoffset() is None:
        raise ValueError(f"{name}: the datetime needs a time zone, as in datetime.now(UTC)")
    return value.isoformat()
