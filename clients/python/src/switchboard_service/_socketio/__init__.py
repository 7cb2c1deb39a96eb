"""Parts of the client managers for python-socketio.

The logic exists once, as coroutines. They wait only through a `Mode`, so the blocking manager can
run them to their end without an event loop.
"""
