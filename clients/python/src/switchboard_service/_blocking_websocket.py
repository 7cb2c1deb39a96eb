"""Outgoing WebSocket without an event loop. Only `dial` and `wait` block.

The owner calls all other methods under one lock, because two threads can't share a TLS connection.
"""

import contextlib
import select
import socket
import ssl

from ._addresses import Attempt
from ._failover import Endpoint
from ._websocket import BaseWebSocket

READ_BYTES = 64 << 10
"""Size of a read. It exceeds a record of TLS, so no bytes stay where `wait` can't see them."""

_NOT_READY = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


class BlockingWebSocket(BaseWebSocket):
    _socket: socket.socket | None = None
    _unsent = b""

    @property
    def is_writable(self) -> bool:
        return not self.is_closed and not self._unsent

    def start(self, connected: socket.socket) -> None:
        """Starts the handshake."""
        if self.is_closed:
            connected.close()
            return

        self._socket = connected
        self._track()
        if self._request_upgrade({}):
            self.flush()

    def wait(self, seconds: float) -> None:
        """Waits until `transfer` has work, or for a time."""
        # Another thread may close the socket at any time.
        with contextlib.suppress(OSError, ValueError):
            if (descriptor := self._descriptor()) >= 0:
                _wait(descriptor, bool(self._unsent), seconds)

    def transfer(self) -> None:
        self.receive()
        if self._unsent:
            self.flush()

    def receive(self) -> bool:
        """Reads once. Returns False if nothing has come."""
        if self.is_closed or not self._socket:
            return False

        try:
            data = self._socket.recv(READ_BYTES)
        except _NOT_READY:
            return False
        except OSError as error:
            self.connection_lost(error)
            return False

        if data:
            self.data_received(data)
        else:
            self.connection_lost(None)
        return bool(data)

    def flush(self) -> None:
        if self.is_closed or not self._socket:
            return

        self._unsent += b"".join(self._protocol.data_to_send())
        try:
            while self._unsent and (sent := self._socket.send(self._unsent)):
                self._unsent = self._unsent[sent:]
        except OSError:
            # The next read finds a broken connection, after the close code that explains it.
            return

    def _descriptor(self) -> int:
        return self._socket.fileno() if self._socket else -1

    def _abort(self) -> None:
        if self._socket:
            # Only this wakes a thread in `wait`.
            with contextlib.suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)
            self._socket.close()


def dial(endpoint: Endpoint, tls: ssl.SSLContext, attempt: Attempt) -> socket.socket:
    """Connected socket that does not block."""
    connected = _connect_any(attempt)
    try:
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if endpoint.has_tls:
            connected.settimeout(attempt.left())
            connected = tls.wrap_socket(connected, server_hostname=endpoint.host)
        connected.setblocking(False)
    except BaseException:
        connected.close()
        raise
    return connected


def _connect_any(attempt: Attempt) -> socket.socket:
    attempt.resolve()

    failure = OSError("the name has no address")
    for address, seconds in attempt.candidates():
        try:
            return socket.create_connection(address, seconds)
        except OSError as error:
            failure = error
    raise failure


def _wait(descriptor: int, writes: bool, seconds: float) -> None:
    # Windows and eventlet have no `poll`. Elsewhere, `select` takes no descriptor above 1,023.
    if not hasattr(select, "poll"):
        select.select([descriptor], [descriptor] if writes else [], [], seconds)
        return

    poll = select.poll()
    poll.register(descriptor, select.POLLIN | select.POLLOUT if writes else select.POLLIN)
    poll.poll(seconds * 1000)
