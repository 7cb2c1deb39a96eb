"""Outgoing WebSocket on the protocol layer of `websockets`, which does no I/O.

This layer has no pings, compression, redirects, proxies from the environment or close timeout. A
message is sent without a wait, so messages keep the order of the calls.
"""

import asyncio
import contextlib
import json
import logging
import os
import socket
import ssl
import time
import weakref
from collections.abc import Callable, Iterable

from websockets.client import ClientProtocol
from websockets.frames import CloseCode, Frame, Opcode
from websockets.http11 import Response
from websockets.protocol import State
from websockets.uri import parse_uri

from ._addresses import Address, Attempt
from ._errors import EXCERPT_MAX, FOREIGN_CODES, SwitchboardError, error_of
from ._failover import Endpoint

WRITE_DELAY = 0.05
"""Time for which a message that can wait stays in the buffer, in seconds."""

# At the level DEBUG, `websockets` would log the key and all payloads.
_logger = logging.getLogger("switchboard_service.websocket")
_logger.setLevel(logging.INFO)

_sockets: weakref.WeakSet["BaseWebSocket"] = weakref.WeakSet()


def _drop_inherited() -> None:
    """Drops the sockets of the parent, whose streams would otherwise outlive it."""
    for websocket in list(_sockets):
        websocket.drop()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_drop_inherited)


class BaseWebSocket:
    """Handshake and messages. A subclass moves the bytes."""

    def __init__(
        self,
        endpoint: Endpoint,
        path: str,
        on_message: Callable[[bytes, bool], None],
        on_close: Callable[[SwitchboardError], None],
    ) -> None:
        """The second argument of `on_message` says that the message is binary."""
        self.is_closed = False
        self.heard = time.monotonic()
        """Time of the latest incoming bytes."""

        self._uri = parse_uri(f"ws{endpoint.url.removeprefix('http')}{path}")
        self._headers = {name: value for name, value in endpoint.headers.items() if name != "Content-Type"}
        self._on_message = on_message
        self._on_close = on_close

        # A response has the replies of any number of clients, so its size has no limit.
        self._protocol = ClientProtocol(self._uri, max_size=None, logger=_logger)
        self._fragments: list[Frame] = []

    @property
    def is_writable(self) -> bool:
        raise NotImplementedError

    def flush(self) -> None:
        raise NotImplementedError

    def _descriptor(self) -> int:
        """Number of the open socket, or -1."""
        raise NotImplementedError

    def _abort(self) -> None:
        raise NotImplementedError

    def send_now(self, texts: Iterable[bytes]) -> None:
        """Sends messages in one system call."""
        if self._protocol.state is State.OPEN:
            for text in texts:
                self._protocol.send_text(text)
            self.flush()

    def close(self, reason: str, code: int = CloseCode.NORMAL_CLOSURE) -> None:
        """Closes the socket without a wait for its peer, which may be frozen."""
        if not self.is_closed and self._protocol.state is State.OPEN:
            self._protocol.send_close(code)
        self._end(SwitchboardError("unavailable", reason, status=code))

    def drop(self) -> None:
        """Gives up the descriptor without a close frame, and without the event loop. The null
        device takes its number, which the socket still holds and may close later."""
        self.is_closed = True
        with contextlib.suppress(OSError):
            if (descriptor := self._descriptor()) >= 0:
                null = os.open(os.devnull, os.O_RDWR)
                os.dup2(null, descriptor, inheritable=False)
                os.close(null)
        _sockets.discard(self)

    def connection_lost(self, error: Exception | None) -> None:
        if not self.is_closed:
            # The end of the connection can be the end of a refusal.
            self._protocol.receive_eof()
            self._read_events()
        self._end(SwitchboardError("unavailable", f"the connection has ended{f': {error}' if error else ''}"))

    def data_received(self, data: bytes) -> None:
        self.heard = time.monotonic()
        self._protocol.receive_data(data)
        self._read_events()
        if failure := self._protocol.handshake_exc or self._protocol.parser_exc:
            self._fail(failure)

    def _track(self) -> None:
        """Makes a forked child drop this socket."""
        _sockets.add(self)

    def _request_upgrade(self, headers: dict[str, bytes]) -> bool:
        """Queues the handshake, with further headers. Returns False after a failure."""
        try:
            request = self._protocol.connect()
            for name, value in (self._headers | headers).items():
                request.headers[name] = value.decode()
            self._protocol.send_request(request)
        except Exception as error:
            self._fail(error)
        return not self.is_closed

    def _read_events(self) -> None:
        for event in self._protocol.events_received():
            if self.is_closed:
                return
            if isinstance(event, Frame):
                self._read_frame(event)
            elif isinstance(event, Response) and event.status_code != 101:
                self._end(_refusal(event))

    def _read_frame(self, frame: Frame) -> None:
        if frame.opcode is Opcode.CLOSE and (close := self._protocol.close_rcvd):
            text = f"the gateway has closed the stream with {close.code}: {close.reason}"
            self._end(SwitchboardError("unavailable", text, status=close.code))
        elif frame.opcode is Opcode.PING:
            self.flush()
        elif frame.opcode is not Opcode.PONG:
            self._fragments.append(frame)
            if frame.fin:
                parts = self._fragments
                self._fragments = []
                self._on_message(b"".join([part.data for part in parts]), parts[0].opcode is Opcode.BINARY)

    def _fail(self, error: Exception) -> None:
        self._end(SwitchboardError("unavailable", f"{type(error).__name__}: {error}"))

    def _end(self, reason: SwitchboardError) -> None:
        if self.is_closed:
            return

        self.flush()
        self.is_closed = True
        _sockets.discard(self)
        self._abort()
        self._on_close(reason)


class WebSocket(BaseWebSocket, asyncio.Protocol):
    """WebSocket in the running loop."""

    _transport: asyncio.Transport | None = None
    _is_flush_due = False
    _is_timer_set = False

    async def connect(self, tls: ssl.SSLContext, headers: dict[str, bytes], attempt: Attempt) -> None:
        """Starts the handshake, with further headers. Any failure goes to `on_close`."""
        self._loop = asyncio.get_running_loop()
        if not self._request_upgrade(headers):
            return

        try:
            connected = await _connect_any(attempt)
            secure = tls if self._uri.secure else None
            host = self._uri.host if secure else None
            await self._loop.create_connection(lambda: self, sock=connected, ssl=secure, server_hostname=host)
        except Exception as error:
            self._fail(error)

    @property
    def is_writable(self) -> bool:
        return self._transport is not None and not self.is_closed and not self._transport.is_closing()

    @property
    def local_address(self) -> str | None:
        """Own end of the open socket, as `host:port`."""
        name = self._transport.get_extra_info("sockname") if self._transport else None
        if not name:
            return None

        host, port = name[:2]
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"

    def send(self, message: bytes, is_binary: bool = False, can_wait: bool = False) -> None:
        """Queues a message. The messages of one turn of the loop share a system call."""
        if self.is_closed or self._protocol.state is not State.OPEN:
            return

        if is_binary:
            self._protocol.send_binary(message)
        else:
            self._protocol.send_text(message)

        if can_wait and not self._is_timer_set:
            self._is_timer_set = True
            self._loop.call_later(WRITE_DELAY, self._flush_late)
        elif not can_wait and not self._is_flush_due:
            self._is_flush_due = True
            self._loop.call_soon(self.flush)

    def flush(self) -> None:
        self._is_flush_due = False
        if self._transport and self.is_writable:
            self._transport.write(b"".join(self._protocol.data_to_send()))

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]
        if self.is_closed:
            transport.abort()
            return

        self._transport = transport
        self._track()
        self.flush()

    def connection_lost(self, error: Exception | None) -> None:
        self._transport = None
        super().connection_lost(error)

    def _flush_late(self) -> None:
        self._is_timer_set = False
        self.flush()

    def _descriptor(self) -> int:
        own = self._transport.get_extra_info("socket") if self._transport else None
        return -1 if own is None else int(own.fileno())

    def _abort(self) -> None:
        if self._transport:
            self._transport.abort()


async def _connect_any(attempt: Attempt) -> socket.socket:
    await attempt.resolve_in_loop()

    failure = OSError("the name has no address")
    for address, seconds in attempt.candidates():
        try:
            async with asyncio.timeout(seconds):
                return await _connect(address)
        except OSError as error:
            failure = error
    raise failure


async def _connect(address: Address) -> socket.socket:
    # asyncio sets TCP_NODELAY only on a socket that names its protocol.
    family = socket.AF_INET6 if ":" in address.ip else socket.AF_INET
    opened = socket.socket(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        opened.setblocking(False)
        await asyncio.get_running_loop().sock_connect(opened, tuple(address))
    except BaseException:
        opened.close()
        raise
    return opened


def _refusal(response: Response) -> SwitchboardError:
    status = response.status_code
    text = bytes(response.body or b"").decode(errors="replace")
    with contextlib.suppress(ValueError, LookupError, TypeError, AttributeError):
        return error_of(json.loads(text), changes=False, status=status)

    message = f"status {status}, not from Switchboard: {text[:EXCERPT_MAX]!r}"
    return SwitchboardError(FOREIGN_CODES.get(status, "unavailable"), message, status)
