"""The procedures of production.md for one machine, in sequence and with stored messages."""

import os
import shutil
import subprocess
from pathlib import Path

import manual
import sandbox
import sequence
import story
from sandbox import STEP_LIMIT, attempt, expect, run
from sequence import Data

SECRETS = ("cluster.secret", "first.key", "token.secret", "metrics.key")

ORDER = "upgrade_from_release restart restore crash other_disk compact restart restore rename_folder"


class Machine:
    """One process, which is the node and the gateway."""

    page = "production.md"
    url = "ws://127.0.0.1:8000/ws"
    api = fallback_api = "http://127.0.0.1:8100"
    process: subprocess.Popen[bytes]

    def __init__(self) -> None:
        self.at_node = ["switchboard"]
        self.at_gateway = ["env", "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE=data/token.secret", "switchboard"]
        os.environ |= {"SWITCHBOARD_API": self.api, "SWITCHBOARD_KEY_FILE": "data/first.key"}

    def start(self, program: str | Path = "switchboard") -> None:
        addresses = ["--listen-clients", "127.0.0.1:8000", "--listen-api", "127.0.0.1:8100"]
        with Path("logs/serve").open("ab") as log:
            command = [program, "serve", "--data-dir", "data", *addresses]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        run("switchboard", "status", "--wait=clients")

    def stop(self) -> None:
        self.process.terminate()
        status = self.process.wait(STEP_LIMIT)
        expect(status == 0, f"the process has ended with {status}")

    def processes(self, role: str) -> set[str]:
        return {"127.0.0.1"}

    def ready_nodes(self) -> int:
        return int(attempt("switchboard", "health").returncode == 0)

    def restart(self, _: Data) -> None:
        self.stop()
        self.start()

    def upgrade_from_release(self, data: Data) -> None:
        self.restart(data)

    def crash(self, _: Data) -> None:
        self.process.kill()
        self.process.wait(STEP_LIMIT)
        self.start()

    def compact(self, _: Data) -> None:
        run("switchboard", "messages", "compact")

    def set_aside(self) -> None:
        """Stops the process, and renames its folder to `old`."""
        self.stop()
        shutil.rmtree("old", ignore_errors=True)
        Path("data").rename("old")

    def rename_folder(self, _: Data) -> None:
        """On its file system, the folder moves without a gap."""
        self.set_aside()
        Path("data").mkdir()
        for entry in Path("old").iterdir():
            entry.rename(Path("data", entry.name))
        self.start()

    def other_disk(self, data: Data) -> None:
        self.set_aside()
        run("cp", "-a", "old", "data")
        self.start()
        data.return_to(data.backup())

    def restore_snapshot(self) -> None:
        self.set_aside()
        Path("data").mkdir()
        run("cp", "-a", *(f"old/{name}" for name in SECRETS), "data")
        run("switchboard", "snapshot", "restore", "state.backup", "--data-dir", "data")
        self.start()

    def restore(self, data: Data) -> None:
        run("switchboard", "snapshot", "save", "state.backup", "--overwrite")
        backup = data.backup()
        data.check()
        self.restore_snapshot()
        data.return_to(backup)


def test(program: Path) -> None:
    manual.install("switchboard", f'exec {program} "$@"')
    site = Machine()
    planned = sequence.by_name(site.compact)
    outages = sequence.by_name(site.upgrade_from_release, site.restart, site.crash, site.rename_folder)
    outages |= sequence.by_name(site.other_disk, site.restore)
    names = sequence.order(ORDER, [*planned, *outages], 3 if os.environ.get("PROCEDURES_LONG") else 0)
    site.start(sequence.first_program(names, program))
    Path("shop.key").write_text(run("switchboard", "keys", "create", "shop", "--role", "push,read"))
    Path("alice.token").write_text(run(*site.at_gateway, "token", "mint", "--user", "alice"))
    sequence.perform(names, planned, outages, Data(site, story.start(site)))


if __name__ == "__main__":
    sandbox.main(test)
