"""Run of the commands in the README, in Getting started and in the tutorial, as printed.

Each `sh` block runs in a shell of its own, as in a new terminal. Each line of a block of output must
appear in the output of a block above it, after the line before it in the same output.

A `js` block with a file name in its first line is saved, and other code is left alone. A block that
sets the PATH prepares every later shell. The words "stop `COMMAND` with Ctrl-C" end that command.

The commands use default addresses, so they run only in a new network namespace with nothing but
loopback. A PID namespace ends every process that remains when the script ends.
"""

import argparse
import fcntl
import json
import os
import re
import shlex
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from pages import CANNOT_RUN, ROOT, Block, blocks, line_of

PAGES = ["README.md", "docs/start/getting-started.md"]

# It needs the program of the pages before it. It leaves data in `target`, so a real build omits it.
TUTORIAL = "docs/start/tutorial.md"

FILE_NAME = re.compile(r"// (\w+\.js)\n")
STOP = re.compile(r"[Ss]top\s+`([^`]+)`\s+with\s+Ctrl-C")

# Time limits in seconds: for one step, for a whole run, and the addition to both for a real build.
STEP_LIMIT, RUN_LIMIT, BUILD_LIMIT = 60, 240, 3600

# Commands that keep running, each with the output that shows that it is ready.
LONG_RUNNING = {
    "-- dev": '"ready":true',
    "switchboard dev": '"ready":true',
    "wscat": '"type":"welcome"',
    "/v1/watch": '"type":"progress"',
    "node customer.js": "connected to",
    "node login.js": "listening",
}

# Fields whose values differ between runs. Only their types are compared.
VARYING = {"id", "connection", "epoch", "granted", "revision", "as_of_revision"}

# Stand-in for Cargo. `cargo test` would run this script again, so only its arguments are checked.
CARGO = """#!/bin/sh
case "$*" in
"test --profile quick --locked") exit 0 ;;
"run --profile quick -- "*) {run} ;;
esac
echo "unexpected command: cargo $*" >&2
exit 1
"""

# Without a build, the program appears where Cargo would have put it.
RUN_PROGRAM = (
    'shift 4; mkdir -p target/quick; ln -sf {program} target/quick/switchboard; exec target/quick/switchboard "$@"'
)

SIOCGIFFLAGS, SIOCSIFFLAGS, IFF_UP = 0x8913, 0x8914, 1


class Mismatch(Exception):
    """Difference between a page and the behaviour of its commands."""


class Terminal:
    """Shell that runs one block, with its output in a file."""

    def __init__(self, block: Block, folder: Path, environment: dict[str, str], log: Path) -> None:
        self.block, self.log, self.matched = block, log, 0
        shell = ["bash", "-e", "-o", "pipefail", "-O", "expand_aliases", "-c", block.text]
        with log.open("wb") as output:
            # An open stdin keeps interactive clients running.
            self.process = subprocess.Popen(
                shell, cwd=folder, env=environment, stdin=subprocess.PIPE, stdout=output, stderr=output, process_group=0
            )

    def output(self) -> str:
        return self.log.read_text(encoding="utf-8", errors="replace")

    def shows(self, expected: str) -> bool:
        """Whether a line after the last match is the expected one."""
        for number, line in enumerate(self.output().splitlines()):
            if number >= self.matched and is_like(expected, line):
                self.matched = number + 1
                return True
        return False

    def has_ended(self) -> bool:
        """Reaps the shell's process group. As the first process, this script inherits its orphans."""
        try:
            os.waitpid(-self.process.pid, os.WNOHANG)
        except ChildProcessError:
            return True
        return False

    def stop(self) -> None:
        """Ends all processes of the block, so that the next page finds the ports free."""
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)
        wait_for(self.has_ended, STEP_LIMIT, f"line {self.block.line}: the commands do not end")


def text_is_like(expected: str, actual: str) -> bool:
    """Compares texts, in which numbers may differ and `…` stands for anything."""
    pattern = re.sub(r"\d+", r"\\d+", re.escape(expected)).replace("…", ".*")
    return re.fullmatch(pattern, actual) is not None


def value_is_like(expected: object, actual: object, field: str = "") -> bool:
    if isinstance(expected, dict) and isinstance(actual, dict):
        names = expected.keys() - {"…"}
        has_fields = names <= actual.keys() if "…" in expected else names == actual.keys()
        return has_fields and all(value_is_like(expected[name], actual[name], name) for name in names)
    if isinstance(expected, list) and isinstance(actual, list):
        return len(expected) == len(actual) and all(map(value_is_like, expected, actual))
    if type(expected) is not type(actual):
        return False
    if field in VARYING or (isinstance(expected, str) and "…" in expected):
        return True
    return text_is_like(str(expected), str(actual)) if field == "message" else expected == actual


def is_like(expected: str, line: str) -> bool:
    """Compares a line of a page with a line of output. An object that ends with `,…` has more fields."""
    if not expected.startswith("{"):
        return text_is_like(expected, line.strip())
    shown = json.loads(expected.replace(",…}", ',"…":null}'))
    try:
        return value_is_like(shown, json.loads(line))
    except ValueError:
        return False


def wait_for(condition: Callable[[], bool], limit: float, failure: str) -> None:
    deadline = time.monotonic() + limit
    while not condition():
        if time.monotonic() > deadline:
            raise Mismatch(failure)
        time.sleep(0.05)


def await_block(terminal: Terminal, limit: float) -> None:
    """Waits until a block has succeeded, or until a command that keeps running is ready."""
    block, process = terminal.block, terminal.process
    ready = next((output for command, output in LONG_RUNNING.items() if command in block.text), None)
    failure = f"line {block.line}: no result in time"
    wait_for(lambda: process.poll() is not None or (ready is not None and ready in terminal.output()), limit, failure)
    if process.returncode != (None if ready else 0):
        raise Mismatch(f"line {block.line}: the commands ended with exit code {process.returncode}")


def steps(page: str) -> list[Block]:
    """Steps of a reader in their order: commands (`sh`), their ends (`stop`), and expected output."""
    found = [Block("stop", stop[1], line_of(page, stop.start())) for stop in STOP.finditer(page)]
    preparation = ""
    for block in blocks(page):
        if block.text.startswith("export PATH="):
            preparation = block.text
        elif block.language == "sh":
            found.append(Block("sh", preparation + block.text, block.line))
        elif name := FILE_NAME.match(block.text):
            found.append(Block("sh", f"{preparation}cat >{name[1]} <<'END'\n{block.text}END\n", block.line))
        elif block.language not in ("js", "mermaid"):
            found.append(block)
    return sorted(found, key=lambda step: step.line)


def stop_command(terminals: list[Terminal], step: Block) -> None:
    for terminal in terminals:
        if step.text in terminal.block.text and terminal.process.poll() is None:
            terminal.stop()
            return
    raise Mismatch(f"line {step.line}: {step.text} does not run")


def follow(page: str, folder: Path, environment: dict[str, str], logs: Path, step_limit: float) -> bool:
    """Follows a page from top to bottom, and reports whether everything was as printed."""
    terminals: list[Terminal] = []
    compared = 0
    try:
        for block in steps((ROOT / page).read_text(encoding="utf-8")):
            if block.language == "sh":
                terminals.append(Terminal(block, folder, environment, logs / f"{Path(page).stem}-{block.line}"))
                await_block(terminals[-1], step_limit)
            elif block.language == "stop":
                stop_command(terminals, block)
            else:
                for expected in block.text.splitlines():
                    await_output(terminals, expected, block.line)
                    compared += 1
        for terminal in terminals:
            # curl succeeds with any status, so an error has to be one that the page shows.
            if '{"error":' in terminal.output() and not terminal.matched:
                raise Mismatch(f"line {terminal.block.line}: the API answered with an error")
        if not compared:
            raise Mismatch("the page shows no output")
        print(f"{page}: {len(terminals)} blocks of commands, {compared} lines of output")
        return True
    except Mismatch as mismatch:
        print(f"{page}: {mismatch}")
        for terminal in terminals:
            print(f"\n$ {terminal.block.text}{terminal.output()[-2000:]}")
        return False
    finally:
        for terminal in reversed(terminals):
            terminal.stop()


def await_output(terminals: list[Terminal], expected: str, line: int) -> None:
    failure = f"line {line}: no command printed {expected}"
    wait_for(lambda: any(terminal.shows(expected) for terminal in reversed(terminals)), STEP_LIMIT / 3, failure)


def write_script(path: Path, text: str) -> None:
    path.write_text(text, encoding="utf-8")
    path.chmod(0o755)


def run_pages(options: argparse.Namespace, scratch: Path) -> bool:
    tools, checkout = scratch / "bin", scratch / "checkout"
    tools.mkdir()
    for library in ("clients/js", "clients/node"):
        shutil.copytree(ROOT / library, checkout / library, ignore=shutil.ignore_patterns("node_modules", "target"))
    if options.build:
        run = f'exec {shlex.quote(shutil.which("cargo") or "false")} "$@"'
    else:
        run = RUN_PROGRAM.format(program=shlex.quote(str(options.program.resolve())))
    write_script(tools / "cargo", CARGO.format(run=run))
    # npx looks for a package in the folders above its own before it asks a registry.
    (scratch / "node_modules").symlink_to(options.node_modules.resolve())
    npx = shlex.quote(shutil.which("npx") or "false")
    write_script(tools / "npx", f'#!/bin/sh\ncd {shlex.quote(str(scratch))} && exec {npx} "$@"\n')

    is_foreign = re.compile(r"SWITCHBOARD_.*|CARGO_TARGET_DIR|.*_PROXY", re.IGNORECASE).fullmatch
    environment = {name: value for name, value in os.environ.items() if not is_foreign(name)} | {
        "PATH": f"{tools}{os.pathsep}{os.environ['PATH']}",
        "TMPDIR": str(scratch),
        "SWITCHBOARD_PROFILES": str(scratch / "profiles.toml"),
        "CARGO_NET_OFFLINE": "true",
        "npm_config_offline": "true",
        "npm_config_cache": str(scratch / "npm"),
    }
    folder, step_limit = (ROOT, STEP_LIMIT + BUILD_LIMIT) if options.build else (checkout, STEP_LIMIT)
    pages = PAGES if options.build else [*PAGES, TUTORIAL]
    return all(follow(page, folder, environment, scratch, step_limit) for page in pages)


def network_namespace() -> str:
    return os.readlink("/proc/self/ns/net")


def run_isolated(options: argparse.Namespace) -> int:
    """Runs the pages, as the first process of the new namespaces."""
    if os.getpid() != 1 or network_namespace() == options.outside or not is_unused():
        print("the commands run only in new network and PID namespaces")
        return CANNOT_RUN
    with socket.socket() as control:
        fcntl.ioctl(control, SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", IFF_UP))
    return 0 if run_pages(options, options.scratch) else 1


def is_unused() -> bool:
    """Whether all interfaces are down, as in a new network namespace."""
    with socket.socket() as control:
        requests = [struct.pack("16s24x", name.encode()) for _, name in socket.if_nameindex()]
        answers = [fcntl.ioctl(control, SIOCGIFFLAGS, request) for request in requests]
    return not any(struct.unpack("16xH22x", answer)[0] & IFF_UP for answer in answers)


def isolate(options: argparse.Namespace) -> int:
    """Starts this script again in new namespaces."""
    missing = [name for name in ("unshare", "bash", "curl", "npx") if not shutil.which(name)]
    if missing:
        print(f"{', '.join(missing)} is not installed")
        return CANNOT_RUN
    user = [] if os.geteuid() == 0 else ["--user", "--map-root-user"]
    unshare = ["unshare", *user, "--net", "--pid", "--kill-child"]
    trial = subprocess.run([*unshare, "true"], check=False, capture_output=True, text=True, timeout=STEP_LIMIT)
    if trial.returncode != 0:
        print(f"no network namespace: {trial.stderr.strip()}")
        return CANNOT_RUN
    with tempfile.TemporaryDirectory() as scratch:
        script = [sys.executable, "-B", "-u", __file__, *sys.argv[1:]]
        limit = RUN_LIMIT + (BUILD_LIMIT if options.build else 0)
        inside = [*unshare, *script, "--outside", network_namespace(), "--scratch", scratch]
        return subprocess.run(inside, check=False, timeout=limit).returncode


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="program that stands in for the result of `cargo run`")
    parser.add_argument("node_modules", type=Path, help="folder with the package wscat")
    parser.add_argument("--build", action="store_true", help="build with Cargo instead, after `cargo fetch`")
    parser.add_argument("--outside", help=argparse.SUPPRESS)
    parser.add_argument("--scratch", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    return run_isolated(options) if options.outside else isolate(options)


if __name__ == "__main__":
    sys.exit(main())
