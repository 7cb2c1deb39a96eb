"""Socket as the functions of an application see it."""

import re
from dataclasses import dataclass, field
from typing import Any

SID = re.compile(r"[A-Za-z0-9_-]{20}")
"""Form of the IDs that Engine.IO generates."""


@dataclass(eq=False)
class Socket:
    """Connection of a client to one namespace."""

    sid: str
    namespace: str
    environ: dict[str, Any] = field(repr=False)
    """Request of the client, as the `connect` handler gets it."""
    _sessions: dict[str, Any] = field(repr=False)
    auth: Any = field(default=None, repr=False)
    """Credentials of the client, as the `connect` handler gets them."""
    user: str | None = None
    """User in the directory."""

    @property
    def session(self) -> Any:
        """User session of python-socketio, as from `get_session`."""
        return self._sessions.setdefault(self.namespace, {})
