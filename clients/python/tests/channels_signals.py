"""Jobs of named channels that wait in a process when a signal ends it."""

import asyncio
import contextlib
import sys
from signal import SIGINT, SIGTERM

from channels_kit import Socket
from channels_work import WorkTest
from kit import PATIENCE, eventually


class Signals(WorkTest):
    async def keeps_jobs(self, kind: str, signal: int | None, status: int) -> None:
        await Socket(self.layer()).connect()
        await self.has_readers(1, "")
        arguments = "-m", "channels_ending", kind, self.base, self.name
        process = await asyncio.create_subprocess_exec(sys.executable, *arguments, stdout=asyncio.subprocess.PIPE)

        try:
            assert process.stdout
            self.assertEqual(await asyncio.wait_for(process.stdout.readline(), PATIENCE), b"waiting\n")
            if signal:
                process.send_signal(signal)
            self.assertEqual(await asyncio.wait_for(process.wait(), PATIENCE), status)
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()

        self.start_worker()
        await eventually(lambda: sorted(self.done) == [1, 2, 3, 4, 5])

    async def test_a_terminated_worker(self) -> None:
        await self.keeps_jobs("worker", SIGTERM, -SIGTERM)

    async def test_a_worker_that_is_terminated_while_it_takes_a_job(self) -> None:
        await self.keeps_jobs("receiving", None, -SIGTERM)

    async def test_an_interrupted_worker(self) -> None:
        await self.keeps_jobs("worker", SIGINT, 0)

    async def test_a_blocking_command_that_terminates_its_children(self) -> None:
        await self.keeps_jobs("command", SIGTERM, -SIGTERM)

    async def test_uvicorn(self) -> None:
        await self.keeps_jobs("uvicorn", SIGTERM, -SIGTERM)

    async def test_the_handler_of_an_application_stays(self) -> None:
        await self.keeps_jobs("handler", SIGTERM, 7)
