"""Trace context of incoming pushes and calls.

Servers pass whole messages to their clients, so the context is no key of a message.
"""

from collections.abc import Iterable
from typing import Any, cast

from ._clients import Message

Trace = dict[str, str]


class _TracedMessage(dict[str, Any]):
    trace: Trace


def trace_of(message: Message) -> Trace:
    """W3C trace context of a push: `traceparent`, and maybe `tracestate`. Empty if it has none."""
    return getattr(message, "trace", {})


def read_trace(fields: Iterable[tuple[str, Any]]) -> Trace:
    """Trace context among the fields of a frame, or the headers of a request."""
    return {name.lower(): value for name, value in fields if name.lower() in ("traceparent", "tracestate")}


def with_trace(message: Message, trace: Trace) -> Message:
    traced = _TracedMessage(message)
    traced.trace = trace
    return cast(Message, traced)
