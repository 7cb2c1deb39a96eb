"""Payload of a push between relays: records with messages, with their parts, or with notices."""

import os
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field

MESSAGE_BYTES_MAX = 45_000
"""Maximum size of the messages in one push. In base64 it is below any `--push-bytes-max`."""

PARTS_BYTES_MAX = 128 << 20
"""Maximum total size of incomplete messages."""

PARTS_SECONDS = 60.0
"""Time for which an incomplete message waits for its next part."""

# Kinds of records. A receiver skips any other kind.
WHOLE = 0
PART = 1
MISSED = 2

ALL_TOPICS = ""
"""Name in a notice that stands for all sockets."""

HEAD = struct.Struct("!BI")
"""Kind of a record, and the length of its content."""

PART_HEAD = struct.Struct("!12sII")
"""ID of a message, the index of this part, and the number of parts."""


def records_of(message: bytes) -> list[bytes]:
    if len(message) <= MESSAGE_BYTES_MAX:
        return [HEAD.pack(WHOLE, len(message)) + message]

    name = os.urandom(12)
    starts = range(0, len(message), MESSAGE_BYTES_MAX)
    parts = (
        PART_HEAD.pack(name, index, len(starts)) + message[start : start + MESSAGE_BYTES_MAX]
        for index, start in enumerate(starts)
    )
    return [HEAD.pack(PART, len(part)) + part for part in parts]


def notice_of(topics: Iterable[str]) -> bytes:
    """Record that names the topics of lost messages. No topic has a line feed."""
    content = "\n".join(topics).encode()
    return HEAD.pack(MISSED, len(content)) + content


@dataclass
class _Incomplete:
    parts: dict[int, bytes] = field(default_factory=dict)
    size: int = 0
    expires: float = 0


class Reader:
    """Reader of the envelopes of all senders."""

    def __init__(self, on_incomplete: Callable[[], None], on_missed: Callable[[list[str]], None]) -> None:
        self._on_incomplete = on_incomplete
        self._on_missed = on_missed
        self._incomplete: dict[bytes, _Incomplete] = {}
        """Messages that lack parts, in the order of their latest parts."""
        self._size = 0

    def messages(self, envelope: bytes) -> Iterator[bytes]:
        """Messages that an envelope completes. Raises `ValueError` for a malformed one."""
        end = 0
        try:
            while end < len(envelope):
                kind, length = HEAD.unpack_from(envelope, end)
                start = end + HEAD.size
                end = start + length
                if end > len(envelope):
                    raise ValueError("a record is longer than its envelope")

                if kind == WHOLE:
                    yield envelope[start:end]
                elif kind == PART and (message := self._add(envelope[start:end])) is not None:
                    yield message
                elif kind == MISSED:
                    self._on_missed(envelope[start:end].decode().split("\n"))
        except struct.error as error:
            raise ValueError(str(error)) from None

    def expire(self) -> None:
        """Drops the oldest incomplete messages that are beyond a limit."""
        while self._incomplete:
            name, oldest = next(iter(self._incomplete.items()))
            if self._size <= PARTS_BYTES_MAX and time.monotonic() < oldest.expires:
                return

            self._size -= self._incomplete.pop(name).size
            self._on_incomplete()

    def _add(self, record: bytes) -> bytes | None:
        name, index, count = PART_HEAD.unpack_from(record)
        message = self._incomplete.pop(name, None) or _Incomplete()
        message.parts[index] = record[PART_HEAD.size :]

        if len(message.parts) >= count:
            self._size -= message.size
            return b"".join(part for _, part in sorted(message.parts.items()))

        message.size += len(record)
        message.expires = time.monotonic() + PARTS_SECONDS
        self._size += len(record)
        self._incomplete[name] = message
        self.expire()
        return None
