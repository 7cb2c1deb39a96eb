"""JSON of the cluster, whose payloads may exceed the limits of Python.

The cluster accepts any depth and any number. Python reads about 1,000 levels, integers of 4,300
digits, and floats up to 1.8e308.
"""

import json
import math
import re
from typing import Any

from ._encoding import ENVELOPE_DEPTH
from ._reporting import ErrorReporter

UNREADABLE = "the JSON has more levels or a larger number than Python reads"

_STRING = r'"(?:[^"\\]++|\\.)*+"'

_FIELD = re.compile(rf'"(data|reply|meta)":|{_STRING}')
"""Name of a field with JSON of clients and applications, or any other string."""

_TOKEN = re.compile(rf"{_STRING}|[\[{{]+|[\]}}]+")

_SCALAR = re.compile(rf"\s*+(?:{_STRING}|[^\[{{,}}]++)")

_reporter = ErrorReporter()


def _finite(text: str) -> float:
    # An infinite float has no JSON form, so no socket could get it.
    if math.isinf(number := float(text)):
        raise ValueError("a number is too large for a float")
    return number


_decoder = json.JSONDecoder(parse_float=_finite)


def read_json(content: bytes) -> Any:
    """Value of a text. A payload that Python can't read becomes `None`, and its field NAME gets
    `NAME_error` beside it. So it fails alone. Raises `ValueError` for a text that is not JSON."""
    text = content.decode(errors="surrogatepass")
    try:
        return _decoder.decode(text)
    except json.JSONDecodeError:
        raise
    except (ValueError, RecursionError):
        text = _without_unreadable(text)

    try:
        return _decoder.decode(text)
    except RecursionError as error:
        raise ValueError(UNREADABLE) from error


def _without_unreadable(text: str) -> str:
    parts = []
    copied = 0
    position = 0
    while field := _FIELD.search(text, position):
        position = field.end()
        if not (name := field[1]):
            continue

        position = _end_of_value(text, field.end())
        if not _is_readable(text[field.end() : position]):
            _reporter.note(name, f"Python can't read the field `{name}` of a message, which is left out: {UNREADABLE}")
            parts += [text[copied : field.end()], f'null,"{name}_error":"invalid"']
            copied = position
    return "".join([*parts, text[copied:]])


def _end_of_value(text: str, start: int) -> int:
    if scalar := _SCALAR.match(text, start):
        return scalar.end()

    depth = 0
    for token in _TOKEN.finditer(text, start):
        length = token.end() - token.start()
        if text[token.start()] in "[{":
            depth += length
        elif text[token.start()] != '"':
            if length >= depth:
                return token.start() + depth
            depth -= length
    return len(text)


def _is_readable(payload: str) -> bool:
    try:
        _decoder.decode("[" * ENVELOPE_DEPTH + payload + "]" * ENVELOPE_DEPTH)
    except (ValueError, RecursionError):
        return False
    return True
