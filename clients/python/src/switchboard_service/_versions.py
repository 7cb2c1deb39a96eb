"""Refusal of versions that can't work. The package imports this module before all others.

The system's packages, `--no-deps` and later installs all bypass the declared requirements. Versions
between these limits and the declared ones are untested, and are not refused.
"""

import platform
import re

import httpx
import websockets.version


def require(name: str, installed: object, oldest: str) -> None:
    """Raises `ImportError` for an older version. An unknown version passes."""
    if [] < _numbers(installed) < _numbers(oldest):
        raise ImportError(f"switchboard-service needs {name} {oldest} or newer, but this is {name} {installed}")


def _numbers(version: object) -> "list[int]":
    return [int(number) for number in re.findall(r"\d+", str(version))]


# The modules tell their versions also in a bundle without the metadata of packages.
require("Python", platform.python_version(), "3.11")
require("httpx", getattr(httpx, "__version__", None), "0.21")
require("websockets", websockets.version.version, "12")
