"""Names and values as the HTTP API spells them."""

import dataclasses
import json
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from enum import Enum
from functools import cache, partial
from typing import Any, TypeVar
from urllib.parse import quote, urlencode
from uuid import UUID

Json = dict[str, Any]

Encoder = Callable[[Any], object]
"""Replacement of a value that JSON lacks. With a `TypeError` it leaves the value to the library."""

ENVELOPE_DEPTH = 32
"""Levels that a payload leaves for the objects around it, and for the stack of their reader."""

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


def listed(names: Iterable[T] | None) -> list[T] | None:
    """Names as a list. A single name would become a list of its characters."""
    if isinstance(names, str):
        raise TypeError(f"expected a list of names, not the text {names!r}")
    return None if names is None else list(names)


def non_empty(option: str, names: Iterable[T] | None) -> list[T] | None:
    """List that limits a request to its entries. The API may take an empty one for no limit."""
    entries = listed(names)
    if entries == []:
        raise ValueError(f"{option}: the list is empty; skip the call, or leave the option out for all")
    return entries


def milliseconds(seconds: float | None) -> int | None:
    return None if seconds is None else round(seconds * 1000)


def encode(value: object, encoder: Encoder | None = None) -> bytes:
    """JSON in UTF-8, with lone surrogates as escapes."""
    writer = _writer(encoder) if encoder else _DEFAULT_WRITER
    return writer.encode(value).encode(errors="backslashreplace")


def plain(value: object, encoder: Encoder | None) -> Any:
    """Copy of a value that has only the types of JSON."""
    return json.loads(encode(value, encoder))


def plain_payload(value: object, encoder: Encoder | None) -> Any:
    """The same for a value that enters a request or a result later, where it must not fail the
    others. Raises `ValueError` unless the value leaves room for the levels around it."""
    for _ in range(ENVELOPE_DEPTH):
        value = [value]

    try:
        copy = plain(value, encoder)
    except RecursionError as error:
        raise ValueError("the value has too many levels") from error

    for _ in range(ENVELOPE_DEPTH):
        copy = copy[0]
    return copy


def _replacement(encoder: Encoder | None, value: Any) -> object:
    if encoder:
        with suppress(TypeError):
            # An encoder may also return a value that it does not know.
            if (replacement := encoder(value)) is not value:
                return replacement

    match value:
        case date() | time():
            return value.isoformat()
        case UUID() | Decimal():
            return str(value)
        case Enum():
            return value.value

    # Pydantic is known by its method, so it needs no import. FastAPI also writes the aliases.
    if hasattr(type(value), "model_dump"):
        return value.model_dump(mode="json", by_alias=True)
    if dataclasses.is_dataclass(type(value)):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    raise TypeError(f"Object of type {type(value).__name__} is not JSON serializable; an `encoder` can replace it")


def _writer(encoder: Encoder | None) -> json.JSONEncoder:
    replace = partial(_replacement, encoder)
    return json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=replace)


_DEFAULT_WRITER = _writer(None)


def decode(kind: type[T], body: Json, **more: object) -> T:
    """Instance of a data class, without the fields that a later release has added."""
    names, defaults = _fields_of(kind)  # type: ignore[arg-type]
    fields = {**defaults, **body, **more}
    if fields.keys() != names:
        return kind(**{name: fields[name] for name in names & fields.keys()})

    # The constructor of a frozen class makes a call for each field, which takes most of a lookup.
    instance = object.__new__(kind)
    instance.__dict__.update(fields)
    return instance


@cache
def _fields_of(kind: Any) -> tuple[frozenset[str], Json]:
    """Names of the fields of a data class, and those defaults that need no factory."""
    fields = dataclasses.fields(kind)
    defaults = {field.name: field.default for field in fields if field.default is not dataclasses.MISSING}
    return frozenset(field.name for field in fields), defaults
