"""Script of `multiplexing`. Its arguments are `threads`, `gevent` or `eventlet`, and an API."""

import sys
import warnings

warnings.simplefilter("ignore")

if sys.argv[1] == "gevent":
    from gevent import monkey

    monkey.patch_all()
elif sys.argv[1] == "eventlet":
    import eventlet

    eventlet.monkey_patch()


class InterruptError(Exception):
    pass


def main() -> None:
    import asyncio
    import os
    import signal
    import threading
    import uuid
    from contextlib import suppress
    from unittest.mock import patch

    from switchboard_service import AsyncService, Service
    from switchboard_service._blocking_websocket import BlockingWebSocket
    from switchboard_service._multiplexing import core

    # On a busy machine, any of these times can pass between two steps.
    patch.multiple(core, RECENT=600, OPENING=600, IDLE=600, SILENT_HEARTBEATS=600).start()
    service = Service(sys.argv[2], deadline=600, attempt=600)
    answers = []

    def look_up(count: int = 10) -> None:
        for name in (uuid.uuid4().hex for _ in range(count)):
            answers.append(service.user(name).user == name)

    def open_streams() -> list[object]:
        return [one for one in service._transport.pools.current().streams._unclosed if one.state is core.State.READY]

    look_up(1)
    assert not open_streams()
    look_up()
    assert threading.active_count() == 1
    (stream,) = open_streams()

    threads = [threading.Thread(target=look_up) for _ in range(16)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

    if (child := os.fork()) == 0:
        look_up()
        service.close()
        os._exit(0 if all(answers) else 1)
    look_up()
    assert os.waitpid(child, 0)[1] == 0

    # A signal handler uses the service in the middle of a call, and then ends that call.
    def handle(*_: object) -> None:
        look_up(1)
        raise InterruptError

    signal.signal(signal.SIGUSR1, handle)
    with (
        patch.object(BlockingWebSocket, "wait", lambda *_: signal.raise_signal(signal.SIGUSR1)),
        suppress(InterruptError),
    ):
        look_up(1)
    look_up()
    assert (open_streams(), answers) == ([stream], [True] * 192)

    if sys.argv[1] == "threads":
        awaited = AsyncService(sys.argv[2], deadline=600, attempt=600)

        async def in_loop() -> None:
            await asyncio.gather(*(awaited.user(number) for number in range(10)))

        asyncio.run(in_loop())
    print("done")


main()
