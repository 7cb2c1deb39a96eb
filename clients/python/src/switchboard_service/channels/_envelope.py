"""Messages between the layers of two processes: a kind, a name, a space, and a body.

Processes of different releases share a cluster, so the receiver ignores an unknown kind.
"""

from typing import NamedTuple

GROUP = b"g"
"""Message for a group. The name is its topic."""

SEND = b"s"
"""Message for a channel of the receiver."""

ADD = b"a"
"""Addition of a channel of the receiver to a group. The body is the topic."""

DISCARD = b"d"
"""Removal of such a channel, or of a named one, from a group. The body is the topic."""

WORK = b"w"
"""Message for a named channel. The body begins with the chosen session and the remaining time."""

ENDING = b"e"
"""Notice that a process takes no further message for a named channel. The name is its session."""

CLAIM = b"c"
"""Notice that the sender holds the membership of a named channel in a group."""

MEMBERSHIP = b"m"
"""Such a membership of an ending process. The body begins like that of `WORK`."""

FLUSH = b"f"


class Envelope(NamedTuple):
    kind: bytes
    name: str
    body: bytes


def pack(kind: bytes, name: str = "", body: bytes = b"") -> bytes:
    return b"%s%s %s" % (kind, name.encode(), body)


def unpack(envelope: bytes) -> Envelope:
    head, _, body = envelope.partition(b" ")
    return Envelope(head[:1], head[1:].decode(), body)
