"""Tasks as a worker of Celery runs them under gevent. Prints the messages that have arrived."""

from gevent import monkey

monkey.patch_all()


def main() -> None:
    import asyncio
    import sys
    import time
    import uuid

    import gevent
    from asgiref.sync import async_to_sync

    from switchboard_service.channels import SwitchboardChannelLayer

    # A name takes a further greenlet, for its lookup.
    api = sys.argv[1].replace("127.0.0.1", "localhost")
    group = uuid.uuid4().hex
    # With `on_error`, this layer has another greenlet than the senders.
    receiver = SwitchboardChannelLayer(api, lease=60, reattach=60, expiry=600, on_error=print)

    async def join() -> str:
        channel = await receiver.new_channel()
        await receiver.group_add(group, channel)
        return channel

    async def send(number: int) -> None:
        sending = asyncio.create_task(SwitchboardChannelLayer(api, deadline=600).group_send(group, {"number": number}))
        while not sending.done():
            await asyncio.sleep(0)
            # Any blocking call lets the greenlet of the layer run in the middle of this task.
            time.sleep(0.01)  # noqa: ASYNC251
        await sending

    channel = async_to_sync(join)()
    while not receiver.status().healthy or receiver.status().pending_changes:
        time.sleep(0.05)

    for number in range(5):
        gevent.spawn(async_to_sync(send), number).get()
    print([async_to_sync(receiver.receive)(channel)["number"] for _ in range(5)])


main()
