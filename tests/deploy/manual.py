"""Commands of the manual, run as printed."""

import json
import os
import re
import shlex
import shutil
import socket
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from sandbox import ROOT, background, expect, run, step

StandIn = Callable[[list[str], Sequence[int]], int]


def blocks(page: str, heading: str, language: str) -> list[str]:
    """Code blocks below a heading of a page in docs/operate."""
    sections = re.split(r"^##+ (.*)\n", (ROOT / "docs/operate" / page).read_text(), flags=re.MULTILINE)
    found = re.findall(rf"^```{language}\n(.*?)^```", sections[sections.index(heading) + 1], re.MULTILINE | re.DOTALL)
    expect(found, f"{page} has no {language} block below {heading}")
    return found


def follow(page: str, heading: str, examples: dict[str, str] | None = None) -> None:
    """Runs the `sh` blocks below a heading, with other example values."""
    step(f"{page}: {heading}")
    for block in blocks(page, heading, "sh"):
        for example, value in (examples or {}).items():
            block = block.replace(example, value)
        shell(block)


def shell(commands: str) -> str:
    return run("bash", "-e", "-o", "pipefail", "-c", commands)


def install(name: str, script: str) -> None:
    """Puts a shell script into the PATH."""
    folder = Path("bin").resolve()
    folder.mkdir(exist_ok=True)
    (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    (folder / name).chmod(0o755)
    os.environ["PATH"] = f"{folder}:{os.environ['PATH']}"


def intercept(name: str, stand_in: StandIn, verb: str = "*") -> None:
    """Passes the calls of a program that begin with this verb to a stand-in."""
    listener, path = socket.socket(socket.AF_UNIX), os.path.abspath(f"{name}.socket")
    listener.bind(path)
    listener.listen()
    relay = shlex.join([sys.executable, "-B", str(Path(__file__).with_name("relay.py")), path])
    real = shlex.quote(shutil.which(name) or "false")
    install(name, f'case "$1" in {verb}) exec {relay} "$@" ;; *) exec {real} "$@" ;; esac')

    def perform(caller: socket.socket) -> None:
        with caller:
            arguments, streams, _, _ = socket.recv_fds(caller, 65536, 3)
            try:
                caller.send(b"%d" % stand_in(json.loads(arguments), streams))
            finally:
                for stream in streams:
                    os.close(stream)

    def accept() -> None:
        while True:
            background(perform, listener.accept()[0])

    background(accept)
