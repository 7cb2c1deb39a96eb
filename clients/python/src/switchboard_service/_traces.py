"""Trace context of pushes and calls.

Servers pass whole messages to their clients, so the context is no key of a message.
"""

import sys

from ._clients import Message
from ._encoding import Json

Trace = dict[str, str]


def trace_of(message: Message) -> Trace:
    """W3C trace context of a push: `traceparent`, and maybe `tracestate`. Empty if it has none."""
    return getattr(message, "trace", {})


def current_trace() -> Trace:
    """Context of the caller, if the program uses OpenTelemetry."""
    inject = getattr(sys.modules.get("opentelemetry.propagate"), "inject", None)
    if not inject:
        return {}

    headers: Json = {}
    inject(headers)
    return read_trace(headers)


def read_trace(frame: Json) -> Trace:
    return {name: frame[name] for name in ("traceparent", "tracestate") if name in frame}
