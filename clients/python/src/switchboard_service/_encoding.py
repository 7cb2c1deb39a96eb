"""Names and values as the HTTP API spells them."""

import dataclasses
import json
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar
from urllib.parse import quote, urlencode

Json = dict[str, Any]

T = TypeVar("T")


def segment(name: str) -> str:
    """Name as one segment of a path."""
    # Without its name, a path would be that of another route.
    if not name:
        raise ValueError("a name is missing or empty")
    # httpx would resolve these segments.
    return name.replace(".", "%2E") if name in (".", "..") else quote(name, safe="")


def query(parameters: Mapping[str, object]) -> str:
    """Query with the parameters that have a value."""
    text = urlencode(present(parameters), quote_via=quote)
    return f"?{text}" if text else ""


def present(fields: Mapping[str, object]) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def listed(names: Iterable[str] | None) -> list[str] | None:
    """Names as a list. A single name would become a list of its characters."""
    if isinstance(names, str):
        raise TypeError(f"expected a list of names, not the text {names!r}")
    return None if names is None else list(names)


def milliseconds(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1000)


def encode(value: object) -> bytes:
    """JSON in UTF-8, with lone surrogates as escapes."""
    text = json.dumps(value, ensure_ascii=False, allow_nan=False, separators=(",", ":"))
    return text.encode(errors="backslashreplace")


def decode(kind: type[T], body: Json, **more: object) -> T:
    """Instance of a data class, without the fields that a later release has added."""
    known = {field.name for field in dataclasses.fields(kind)}  # type: ignore[arg-type]
    return kind(**{name: value for name, value in (body | more).items() if name in known})
