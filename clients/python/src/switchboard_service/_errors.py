"""Errors of the library, and their origin in a response."""

import contextlib
from typing import Any

import httpx

from ._encoding import Json

EXCERPT_MAX = 200
"""Maximum length of a foreign response in a message, in characters."""

TRANSIENT_CODES = ("unavailable", "timeout", "rate_limited")
"""Codes with which a process fails any request for now."""

FOREIGN_CODES = {401: "unauthorized", 403: "forbidden", 404: "not_found", 413: "too_large", 429: "rate_limited"}
"""Codes for responses that are not from Switchboard, but from a proxy."""


class SwitchboardError(Exception):
    """Failure of a request, or of the check of a signature."""

    def __init__(
        self,
        code: str,
        message: str,
        status: int | None = None,
        retry_after: float | None = None,
        body: Json | None = None,
    ) -> None:
        # With both arguments here, job queues can pickle the error.
        super().__init__(code, message)
        self.code = code
        """`unavailable`: the request had no effect, and may succeed later. `unknown`: it may have
        taken effect. `signature`: a webhook request is not genuine. Otherwise the API's code."""
        self.status = status
        """HTTP status of a refusal."""
        self.retry_after = retry_after
        """Pause that the cluster asks for, in seconds."""
        self.body = body or {}
        """Body of a refusal."""

    def __str__(self) -> str:
        return str(self.args[1])


class HandlerError(Exception):
    """Failure that a client has answered to a call."""

    def __init__(self, code: str, message: str = "", data: Any = None) -> None:
        super().__init__(code, message)
        self.code = code
        """Code of the handler, or `failed`, `no_handler`, `too_large` or `invalid`."""
        self.message = message
        self.data = data
        """Further facts: any JSON value."""

    def __str__(self) -> str:
        return self.message or self.code


def is_transient(error: SwitchboardError) -> bool:
    """Whether another attempt, at this process or another, can succeed."""
    return error.code in ("unavailable", "unknown")


def refuses_key(error: SwitchboardError) -> bool:
    """Whether the end of a stream refuses the key or its app. A proxy may answer 404 during an
    outage, and its error has no body."""
    return error.status in (401, 403, 4401) or (error.status == 404 and bool(error.body))


def error_of(
    body: Json, changes: bool, status: int | None = None, retry_after: float | None = None
) -> SwitchboardError:
    """Error in the format of the API. `changes` says whether the request can have an effect."""
    code = body["error"]["code"]
    applied = body["error"].get("applied")
    may_have_applied = applied == "unknown" if applied else changes and code == "timeout"

    if may_have_applied:
        own_code = "unknown"
    elif code in TRANSIENT_CODES:
        own_code = "unavailable"
    else:
        own_code = code
    return SwitchboardError(own_code, body["error"].get("message", code), status, retry_after, body)


def refusal(response: httpx.Response, changes: bool) -> SwitchboardError:
    """Error of a response without success."""
    seconds = response.headers.get("retry-after", "")
    retry_after = float(seconds) if seconds.isdecimal() else None
    return error_of(_error_body(response), changes, response.status_code, retry_after)


def no_answer(error: Exception, changes: bool) -> SwitchboardError:
    """Error of a request without a readable response."""
    was_sent = not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout)
    return SwitchboardError("unknown" if changes and was_sent else "unavailable", f"{type(error).__name__}: {error}")


def _error_body(response: httpx.Response) -> Json:
    with contextlib.suppress(ValueError, LookupError, TypeError):
        body: Json = response.json()
        if isinstance(body["error"]["code"], str):
            return body

    status = response.status_code
    # A proxy that answers 5xx may have passed the request on.
    code = FOREIGN_CODES.get(status, "timeout" if status >= 500 else "bad_request")
    message = f"status {status}, not from Switchboard: {response.text[:EXCERPT_MAX]!r}"
    return {"error": {"code": code, "message": message}}
