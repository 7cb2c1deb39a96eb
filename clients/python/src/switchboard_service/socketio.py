"""Client managers for python-socketio and Flask-SocketIO, in place of those for Redis.

They need the extra `socketio` of this package.
"""

from ._socketio.managers import AsyncSwitchboardManager, SwitchboardManager
from ._socketio.members import Member
from ._socketio.sockets import Socket

__all__ = ["AsyncSwitchboardManager", "Member", "Socket", "SwitchboardManager"]
