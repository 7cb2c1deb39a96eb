"""Description of this process for operators, in the handshake of a session stream."""

import inspect
import os
import re
import socket
import sys
import traceback
from collections.abc import Mapping
from pathlib import PurePath
from typing import Any
from urllib.parse import urlencode

LIBRARY_VERSION = "0.7.0"
"""Written by `deploy/package/versions`, because a bundle has no metadata."""

NAME_LENGTH_MAX = 128
"""Characters of a name that are sent. A carrier keeps no more, and a proxy limits each header."""

GENERIC = re.compile(r"__main__|app|[aw]sgi|bin|code|config|current|main|opt|root|server|settings|src|srv|usr|var|www")
"""Names of modules and folders that many programs have."""

UNTELLING_FOLDER = re.compile(r"[\d/\\]|-packages$")
"""Folders of one release, the root, and those of installed packages."""


def description_header(application: str) -> dict[str, bytes]:
    fields = {
        "application": application[:NAME_LENGTH_MAX],
        "host": socket.gethostname(),
        "pid": os.getpid(),
        "library": "switchboard-python",
        "version": LIBRARY_VERSION,
    }
    return {"Switchboard-Server": urlencode(fields, errors="replace").encode()}


def application_name(setting: str | None) -> str:
    """The setting or its default. Only a constructor that the application calls can find that."""
    return str(setting or os.environ.get("OTEL_SERVICE_NAME") or _name_of(_application_module()))


def _application_module() -> Mapping[str, Any]:
    """Globals of a module of the application. The main module is often that of a web server."""
    if settings := sys.modules.get(os.environ.get("DJANGO_SETTINGS_MODULE", "")):
        return getattr(settings, "__dict__", {})

    for frame, _ in traceback.walk_stack(inspect.currentframe()):
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        # Channels creates its layer for any first caller, which differs between processes.
        if package == "channels":
            break
        if package != __package__:
            return frame.f_globals
    return getattr(sys.modules.get("__main__"), "__dict__", {})


def _name_of(module: Mapping[str, Any]) -> str:
    """Name of the top package or the script, or of a folder above if that says more."""
    file = PurePath(str(module.get("__file__") or "python"))
    package = str(module.get("__package__") or "")
    name = package.partition(".")[0] or file.stem
    if not GENERIC.fullmatch(name):
        return name

    depth = len(package.split(".")) if package else 0
    folders = reversed(file.parts[: -1 - depth])
    folder = next((one for one in folders if not GENERIC.fullmatch(one)), name)
    return name if UNTELLING_FOLDER.search(folder) else folder
