"""Process with the network, host name, user, root and mounts of a container."""

import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from network import Interface
from sandbox import STEP_LIMIT, Failure, attempt, wait_for

USER = 65532


def make_image(name: str, programs: dict[str, Path]) -> Path:
    """Folder with programs and their libraries, and without a shell or /tmp."""
    root = Path("images", name).resolve()
    libraries = {path for program in programs.values() for path in re.findall(r"\s(/\S+) \(", ldd(program))}
    for path, source in (programs | {library: Path(library) for library in libraries}).items():
        copy = root / path.lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, copy)
    return root


def ldd(program: Path) -> str:
    """Libraries of a program. A static program has none, and `ldd` then fails."""
    return attempt("ldd", program).stdout


def switchboard_image(program: Path, name: str = "switchboard") -> Path:
    """Stand-in for the image of deploy/Containerfile."""
    root = make_image(name, {"/switchboard": program})
    (root / "data").mkdir(0o700)
    os.chown(root / "data", USER, USER)
    return root


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    is_read_only: bool


@dataclass
class Container:
    """Running container. Its root is read-only, and its output goes to logs/NAME."""

    name: str
    image: Path
    interface: Interface
    host_name: str
    # UID:GID, and further groups.
    user: str
    groups: list[int]
    environment: dict[str, str]
    mounts: list[Mount]

    def start(self, command: list[str], streams: Sequence[int] = ()) -> None:
        root = shlex.quote(str(self.image))
        lines = [f"hostname {self.host_name}", f"mount --bind -o ro {root} {root}"]
        system = [Mount(Path(path), path, False) for path in ("/proc", "/dev/null", "/dev/random", "/dev/urandom")]
        for mount in [*system, Mount(Path("/etc/resolv.conf"), "/etc/resolv.conf", True), *self.mounts]:
            point = self.image / mount.target.lstrip("/")
            (point if mount.source.is_dir() else point.parent).mkdir(parents=True, exist_ok=True)
            point.touch()
            mode = "ro" if mount.is_read_only else "rw"
            lines.append(shlex.join(["mount", "--bind", "-o", mode, str(mount.source), str(point)]))
        lines.append(f"exec {shlex.join(self.confined(command))}")
        enter = ["nsenter", f"--net=/run/netns/{self.interface.name}", "unshare", "--mount", "--uts"]
        with Path("logs", self.name).open("ab") as log:
            stdin, stdout, stderr = streams or (subprocess.DEVNULL, log.fileno(), log.fileno())
            script = ["sh", "-ec", "\n".join(lines)]
            self.process = subprocess.Popen([*enter, *script], stdin=stdin, stdout=stdout, stderr=stderr)
        wait_for(f"the start of {self.name}", self.has_started, 0.05)

    def has_started(self) -> bool:
        try:
            return self.process.poll() is not None or Path(f"/proc/{self.process.pid}/root").samefile(self.image)
        except OSError:
            return False

    def confined(self, command: list[str]) -> list[str]:
        variables = {"PATH": "/usr/bin", "HOSTNAME": self.host_name} | self.environment
        groups = ",".join(map(str, self.groups))
        chroot = [shutil.which("chroot") or "chroot", f"--userspec={self.user}", f"--groups={groups}", str(self.image)]
        clean = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        return ["setpriv", "--no-new-privs", *clean, *chroot, *command]

    def execute(self, command: list[str], streams: Sequence[int] = (subprocess.DEVNULL,) * 3) -> int:
        enter = ["nsenter", f"--target={self.process.pid}", "--net", "--mount", "--uts", *self.confined(command)]
        stdin, stdout, stderr = streams
        return subprocess.call(enter, stdin=stdin, stdout=stdout, stderr=stderr, timeout=STEP_LIMIT)

    def stop(self, grace: float, stop_signal: int = signal.SIGTERM) -> int:
        """Returns the exit code. A process that would be killed fails the test."""
        self.process.send_signal(stop_signal)
        try:
            return self.process.wait(grace)
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise Failure(f"{self.name} did not end within {grace} s") from None
