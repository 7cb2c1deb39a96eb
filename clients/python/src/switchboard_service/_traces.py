"""Trace context of incoming pushes and calls.

Servers pass whole messages to their clients, so the context is no key of a message.
"""

from ._clients import Message
from ._encoding import Json

Trace = dict[str, str]


def trace_of(message: Message) -> Trace:
    """W3C trace context of a push: `traceparent`, and maybe `tracestate`. Empty if it has none."""
    return getattr(message, "trace", {})


def read_trace(frame: Json) -> Trace:
    return {name: frame[name] for name in ("traceparent", "tracestate") if name in frame}
