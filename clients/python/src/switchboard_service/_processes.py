"""Identity of a process across forks."""

import os

_forks = 0

_inherited: list[object] = []


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)

Process = tuple[int, int]


def this_process() -> Process:
    """Identity of this process. IDs are reused, and a server in C can fork without the hooks."""
    return os.getpid(), _forks


def abandon(inherited: object) -> None:
    """Keeps connections of the parent process from being closed. That would wait for locks of its
    threads, or remove its sockets from the selector, which both processes share."""
    _inherited.append(inherited)
