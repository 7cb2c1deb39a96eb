"""Argument `channel` of Flask-SocketIO, which has no effect beside any `client_manager`."""

import inspect
import traceback

from .._reporting import log

DEFAULT = "flask-socketio"


def warn_if_ignored(own: str) -> None:
    """A manager takes its channel only from its own argument."""
    wanted = _wanted()
    if wanted not in (None, DEFAULT, own):
        log.warning(
            "Switchboard: Flask-SocketIO ignores channel=%r beside a client_manager, so this process "
            "uses the channel %r; pass the channel to SwitchboardManager in all servers and jobs",
            wanted,
            own,
        )


def _wanted() -> object:
    """The server drops the argument, so only the stack of its creation has it."""
    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        if frame.f_globals.get("__name__") == "flask_socketio" and frame.f_code.co_name == "init_app":
            options = getattr(frame.f_locals.get("self"), "server_options", {})
            return options.get("channel", frame.f_locals.get("channel"))
    return None
