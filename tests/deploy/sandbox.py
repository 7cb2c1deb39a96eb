"""Start of a test in new network, mount and PID namespaces, and the words of all tests.

No packet leaves the network namespace, and the end of the test ends all its processes and mounts.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory, TemporaryFile

ROOT = Path(__file__).resolve().parents[2]

# Seconds for one condition or command, on the slowest machine.
STEP_LIMIT = 300

# Variables that reach a test.
CHOICES = (
    "CARGO_TARGET_DIR",
    "PROCEDURES",
    "PROCEDURES_LONG",
    "SWITCHBOARD_SEED",
    "SWITCHBOARD_TEST_RELEASED",
    "SWITCHBOARD_TEST_SLOWNESS",
)

BEGAN = time.monotonic()

# Faults that background threads have seen. The next wait or step reports them.
faults: list[str] = []


class Failure(Exception):
    """Difference between a deployment and its description."""


def expect(condition: object, failure: str) -> None:
    if not condition:
        raise Failure(failure)


def step(text: str) -> None:
    expect(not faults, "".join(faults[:1]))
    print(f"{time.monotonic() - BEGAN:4.0f} s  {text}", flush=True)


def wait_for(what: str, condition: Callable[[], object], pause: float = 0.3) -> None:
    deadline = time.monotonic() + STEP_LIMIT
    while not condition():
        expect(not faults, "".join(faults[:1]))
        expect(time.monotonic() < deadline, f"waited in vain for {what}")
        time.sleep(pause)


def attempt(*command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
    with TemporaryFile("w+") as given, TemporaryFile("w+") as out, TemporaryFile("w+") as err:
        given.write(stdin)
        given.seek(0)
        process = subprocess.Popen(command, stdin=given, stdout=out, stderr=err)
        wait_for(f"the end of {command}", lambda: process.poll() is not None, 0.02)
        out.seek(0)
        err.seek(0)
        return subprocess.CompletedProcess(command, process.returncode, out.read(), err.read())


def run(*command: str | Path, stdin: str = "") -> str:
    done = attempt(*command, stdin=stdin)
    expect(done.returncode == 0, f"{' '.join(map(str, command))}: {done.stdout[-2000:]}{done.stderr}")
    return done.stdout


def refusal(reason: str, *command: str | Path) -> str:
    """Runs a command that has to fail with this reason, and returns its message."""
    done = attempt(*command)
    expect(done.returncode != 0 and reason in done.stderr, f"{command} should fail with {reason!r}: {done.stderr}")
    return done.stderr


def background(work: Callable[..., object], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def note_crash(crash: threading.ExceptHookArgs) -> None:
    error = crash.exc_value
    faults.append(str(error) if isinstance(error, Failure) else "".join(traceback.format_exception(error)))


def run_inside(test: Callable[[Path], None], program: Path) -> int:
    """Runs the test as the first process of the namespaces, in its scratch folder."""
    threading.excepthook = note_crash
    os.umask(0o022)
    Path("logs").mkdir()
    run("ip", "link", "set", "lo", "up")
    try:
        test(program)
        step("all is well")
    except (Failure, subprocess.TimeoutExpired) as failure:
        for log in sorted(Path("logs").iterdir(), key=os.path.getmtime)[-6:]:
            print(f"\n== {log.name}", *log.read_text(errors="replace").splitlines()[-8:], sep="\n")
        print(f"\nFAILED: {failure}")
        # A command also fails if its stand-in does, which has the reason.
        if faults and faults[0] != str(failure):
            print(f"In the background: {faults[0]}")
        return 1
    return 0


def main(test: Callable[[Path], None]) -> None:
    parser = argparse.ArgumentParser(description=sys.modules["__main__"].__doc__)
    parser.add_argument("program", type=Path, nargs="?", default=ROOT / "target/debug/switchboard")
    parser.add_argument("--logs", type=Path, help="folder that gets the logs of all processes")
    options = parser.parse_args()
    if os.getpid() == 1 and "DEPLOY_TEST_INSIDE" in os.environ:
        sys.exit(run_inside(test, options.program))
    # `unshare` ignores this signal. The exception makes `subprocess.run` kill it.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with TemporaryDirectory() as scratch:
        environment = {"PATH": os.environ["PATH"], "HOME": scratch, "TMPDIR": scratch, "DEPLOY_TEST_INSIDE": "1"}
        environment |= {name: os.environ[name] for name in CHOICES if name in os.environ}
        script = [sys.executable, "-B", os.path.abspath(sys.argv[0]), str(options.program.resolve())]
        unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
        status = subprocess.run([*unshare, *script], cwd=scratch, env=environment, check=False).returncode
        if options.logs:
            shutil.copytree(Path(scratch, "logs"), options.logs, dirs_exist_ok=True)
    sys.exit(status)
