"""Streams of changes that resume from their mark, at any process."""

import asyncio
import contextlib
import time
from collections.abc import AsyncGenerator, Generator, Iterator
from typing import TYPE_CHECKING, Generic, NamedTuple, cast

import httpx

from ._connections import attempt_of
from ._encoding import milliseconds, non_empty, query
from ._errors import SwitchboardError, is_transient
from ._events import Change, Compacted, event_of
from ._failover import Call, Cluster, backoff
from ._lookups import Topic, User, topic, user
from ._options import AnyWatchOptions, check
from ._patterns import literals_of
from ._processes import Process, abandon, this_process
from ._reading import read_json
from ._transport import AsyncTransport, Transport
from ._users import optional_user_name

# Python 3.11 has no defaults of type variables, and only type checkers need this one.
if TYPE_CHECKING:
    from typing_extensions import TypeVar

    C = TypeVar("C", covariant=True, default=Change)
else:
    from typing import TypeVar

    C = TypeVar("C", covariant=True)


def start(options: AnyWatchOptions) -> Call[User | Topic]:
    """Lookup for the current revision. It names a user or topic that a key with patterns sees."""
    name = optional_user_name(options.get("user")) or options.get("prefix")
    pattern = options.get("topic")
    call = topic("-".join(literals_of(pattern)), {}) if pattern and not name else user(name or "-", {})
    return cast("Call[User | Topic]", call)


class _Position(Generic[C]):
    """State of a watch across its streams."""

    def __init__(self, cluster: Cluster, mark: str | int, options: AnyWatchOptions) -> None:
        check(options, AnyWatchOptions)
        self._cluster = cluster
        self._mark = str(mark)
        self._filters = {
            "types": ",".join(non_empty("types", options.get("types")) or []) or None,
            "user": optional_user_name(options.get("user")),
            "prefix": options.get("prefix"),
            "topic": options.get("topic"),
            "offline_after_ms": milliseconds(options.get("offline_after")),
        }
        self._rest = b""
        self._failures = 0

    @property
    def mark(self) -> str:
        """Position after the last event. It also advances while the filters hide all changes."""
        return self._mark

    def _open(self) -> Call[httpx.Response | Compacted | None]:
        """Call for the next stream. Its result is `None` if no process answers."""
        self._rest = b""
        path = "/v1/watch" + query({"from_revision": self._mark, **self._filters})
        headers = {"Accept": b"application/x-ndjson"}
        return Call(
            "GET", path, lambda response, _: response, self._recover, headers=headers, streams=True, is_endless=True
        )

    def _recover(self, error: SwitchboardError) -> Compacted | None:
        if is_transient(error):
            return None
        if error.code != "compacted":
            raise error

        gap = Compacted(error.body["oldest_revision"])
        self._mark = gap.mark
        return gap

    def _events(self, chunk: bytes) -> Iterator[C | Compacted]:
        """Events of the lines that a chunk completes. httpx would also split at U+2028."""
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for body in map(read_json, filter(None, lines)):
            self._failures = 0
            if body["type"] == "progress":
                self._mark = body.get("mark") or str(body["revision"])
            else:
                event = event_of(body)
                self._mark = event.mark
                yield cast("C | Compacted", event)

    def _pause(self, ended: httpx.Response | Compacted | None) -> float:
        """Pause before the next stream, which begins at another process."""
        self._cluster.avoid(self._cluster.preferred)
        if isinstance(ended, httpx.Response):
            attempt_of(ended.request).fail()

        self._failures += 1
        return backoff(self._failures - 1)


class Watch(_Position[C]):
    """Changes of the cluster, each once and in order. Read them with `for`."""

    def __init__(self, transport: Transport, mark: str | int, options: AnyWatchOptions) -> None:
        super().__init__(transport.cluster, mark, options)
        self._transport = transport

    def __iter__(self) -> Generator[C | Compacted, None, None]:
        """Raises if the cluster refuses the watch. An outage only delays the next event."""
        while True:
            opened = self._transport.run(self._open())
            if isinstance(opened, Compacted):
                yield opened
            elif opened is not None:
                with contextlib.suppress(httpx.RequestError, OSError):
                    yield from self._follow(opened)

            time.sleep(self._pause(opened))

    def _follow(self, stream: httpx.Response) -> Iterator[C | Compacted]:
        """Events of one stream. After a fork, the stream stays with the parent."""
        owner = this_process()
        chunks = stream.iter_bytes()
        try:
            while owner == this_process() and (chunk := next(chunks, None)) is not None:
                yield from self._events(chunk)
        finally:
            if owner == this_process():
                stream.close()
            else:
                abandon(chunks)


class AsyncWatch(_Position[C]):
    """Changes of the cluster, each once and in order. Read them with `async for`."""

    def __init__(self, transport: AsyncTransport, mark: str | int, options: AnyWatchOptions) -> None:
        super().__init__(transport.cluster, mark, options)
        self._transport = transport

    async def __aiter__(self) -> AsyncGenerator[C | Compacted, None]:
        """Raises if the cluster refuses the watch. An outage only delays the next event."""
        while True:
            opened = await self._transport.run(self._open())
            if isinstance(opened, Compacted):
                yield opened
            elif opened is not None:
                # The stream stays with the process and the event loop that have opened it.
                owner = _reader()
                chunks = opened.aiter_bytes()
                try:
                    with contextlib.suppress(httpx.RequestError, OSError):
                        while owner == _reader() and (chunk := await anext(chunks, None)) is not None:
                            for event in self._events(chunk):
                                yield event
                finally:
                    if owner == _reader():
                        await opened.aclose()
                    elif owner.process != this_process():
                        abandon(chunks)

            await asyncio.sleep(self._pause(opened))


class _Reader(NamedTuple):
    process: Process
    loop: asyncio.AbstractEventLoop


def _reader() -> _Reader:
    return _Reader(this_process(), asyncio.get_running_loop())
