"""Parts of the client managers for python-socketio.

The logic exists once, as coroutines. They wait only through a `Mode`, so the blocking manager can
run them to their end without an event loop.
"""

# This refuses an old release before another module fails to import one of its parts.
from . import compatibility as compatibility
