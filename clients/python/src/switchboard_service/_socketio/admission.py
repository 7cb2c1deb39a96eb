"""Registration of a user between the `connect` handler and the answer to the client."""

from collections.abc import Callable
from typing import Any

from socketio import exceptions

from .._relay import identity_of
from .._reporting import log
from .compatibility import HAS_PRE_CONNECT
from .modes import settled
from .peers import Peer
from .sockets import Socket

UserFunction = Callable[[Socket], object]


async def admit(server: Any, peer: Peer, user: UserFunction) -> None:
    """Raises `ConnectionRefusedError`, after the `disconnect` handler has undone the work of the
    `connect` handler."""
    try:
        await _register(peer, user)
    except exceptions.ConnectionRefusedError:
        await _undo(server, peer)
        raise

    peer.is_admitted = True
    peer.kick_if_ended()


async def _register(peer: Peer, user: UserFunction) -> None:
    try:
        identity = identity_of(await settled(_in_context(user, peer.socket)))
    except exceptions.ConnectionRefusedError:
        raise
    except ConnectionRefusedError:
        # Older releases of the framework know only their own class.
        raise exceptions.ConnectionRefusedError("Connection refused by server") from None
    except Exception:
        log.exception("Switchboard: the function `user` has failed, so its socket is refused")
        raise _refusal("internal") from None

    if identity:
        await peer.register(identity)
    if peer.close_reason:
        raise _refusal(peer.close_reason.reason or "disconnected")


async def _undo(server: Any, peer: Peer) -> None:
    socket = peer.socket
    # A server that takes the socket for connected has called the handler when the client left.
    if peer.is_released and (server.always_connect or not HAS_PRE_CONNECT):
        return

    try:
        await settled(
            server._trigger_event("disconnect", socket.namespace, socket.sid, server.reason.SERVER_DISCONNECT)
        )
    except Exception:
        log.exception("Switchboard: the disconnect handler of a refused socket has failed")


def _refusal(code: str) -> Exception:
    refusal: Exception = exceptions.ConnectionRefusedError(code, {"code": code})
    return refusal


def _in_context(user: UserFunction, socket: Socket) -> object:
    """Calls the function. With Flask-SocketIO it has the `request` and `session` of a handler."""
    extension = getattr(socket.environ.get("flask.app"), "extensions", {}).get("socketio")
    if extension is None:
        return user(socket)

    results: list[object] = [None]

    def call() -> None:
        # An error handler of the application would swallow the error, and admit the socket.
        try:
            results[0] = user(socket)
        except Exception as error:
            results[0] = error

    extension._handle_event(call, None, socket.namespace, socket.sid)
    if isinstance(results[0], Exception):
        raise results[0]
    return results[0]
