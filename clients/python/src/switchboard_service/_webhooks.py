"""Check of the signatures on requests to webhooks, upstream and authorization services."""

import base64
import hmac
import re
import time
from collections.abc import Iterable
from typing import Any, Protocol, cast

from ._errors import SwitchboardError
from ._events import AnyChange, Change, Compacted, event_of
from ._reading import read_json
from ._secret_file import secrets_in

ENCODED_PREFIX = "whsec_"
"""Prefix of a secret in base64. Any other secret is the key itself."""


class Headers(Protocol):
    """Headers of any web framework, or a dictionary."""

    def items(self) -> Iterable[tuple[str, str]]: ...


class WebhookVerifier:
    """Verifier of requests from Switchboard."""

    def __init__(self, secrets: str | Iterable[str], *, tolerance: float = 300) -> None:
        """Takes one secret, or several while they change. Text with a line break is the content of
        a secret file. `tolerance` is the maximum difference of the clocks, in seconds."""
        texts = [secrets] if isinstance(secrets, str) else secrets
        self._keys = [_key(secret.decode()) for text in texts for secret in secrets_in("secrets", text)]
        if not self._keys or not all(self._keys):
            raise ValueError("secrets: missing or empty")
        self._tolerance = tolerance

    def verify(self, body: bytes, headers: Headers) -> Any:
        """Returns the JSON of a genuine request, or raises an error with the code `signature`.
        `body` is as it was received."""
        message = _header(headers, "webhook-id")
        timestamp = _header(headers, "webhook-timestamp")
        offered = _header(headers, "webhook-signature").split(b" ")
        if not re.fullmatch(rb"\d{1,12}", timestamp) or abs(time.time() - int(timestamp)) > self._tolerance:
            raise SwitchboardError("signature", "webhook-timestamp is not recent")

        signed = b".".join([message, timestamp, body])
        expected = [b"v1," + base64.b64encode(hmac.digest(key, signed, "sha256")) for key in self._keys]
        if not any(hmac.compare_digest(one, other) for one in expected for other in offered):
            raise SwitchboardError("signature", "no signature matches")

        return read_json(body)

    def events(self, body: bytes, headers: Headers) -> list[Change | Compacted]:
        """Returns the events of a genuine request to a webhook, or raises as `verify` does."""
        return cast("list[Change | Compacted]", self.all_events(body, headers))

    def all_events(self, body: bytes, headers: Headers) -> list[AnyChange | Compacted]:
        """Like `events`, typed for a webhook whose `types` name events of member rules."""
        return [event_of(event) for event in self.verify(body, headers)["events"]]


def _key(secret: str) -> bytes:
    if secret.startswith(ENCODED_PREFIX):
        # The padding is optional.
        return base64.b64decode(secret.removeprefix(ENCODED_PREFIX) + "==")
    return secret.encode()


def _header(headers: Headers, name: str) -> bytes:
    values = [value for other, value in headers.items() if other.lower() == name]
    if not values:
        raise SwitchboardError("signature", f"{name} is missing")
    return " ".join(values).encode(errors="replace")
