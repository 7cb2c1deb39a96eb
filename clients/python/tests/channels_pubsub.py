"""Behaviour in which `RedisPubSubChannelLayer` differs from `RedisChannelLayer`."""

import asyncio
from typing import Any

from channels_kit import Socket, note
from channels_work import WorkTest
from kit import APIS, PATIENCE, eventually, unique

from switchboard_service.channels import SwitchboardPubSubChannelLayer


class PubSub(WorkTest):
    def pubsub(self) -> Any:
        layer = SwitchboardPubSubChannelLayer(APIS, lease=60, deadline=PATIENCE)
        self.addAsyncCleanup(layer.close)
        return layer

    async def test_a_flush_concerns_only_its_own_event_loop(self) -> None:
        group = unique("group")
        server = self.pubsub()
        task = self.pubsub()
        channel = await server.new_channel()
        await self.add(server, group, channel)

        await task.flush()
        await asyncio.to_thread(asyncio.run, server.flush())
        await task.group_send(group, note(1))
        self.assertEqual(await self.take(server, channel), [1])

        await server.group_send(group, note(2))
        await server.flush()
        await self.has_no_server(group)
        await server.send(channel, note(3))
        self.assertEqual(await self.take(server, channel), [3])

    async def test_the_other_layer_logs_a_flush_that_hits_its_consumers(self) -> None:
        group = unique("group")
        server = self.layer()
        await self.add(server, group, (await Socket(server).connect()).channel)

        await self.layer().flush()
        await eventually(lambda: self.logged("SwitchboardPubSubChannelLayer"))

    async def test_all_readers_of_a_named_channel_get_a_message(self) -> None:
        name = unique("news")
        readers = asyncio.gather(self.take(self.pubsub(), name), self.take(self.pubsub(), name))
        await self.becomes(lambda: self.service.topic(f"{self.base}={name}"), 2, lambda topic: len(topic.gateways))

        await self.pubsub().send(name, note(1))
        self.assertEqual(await readers, [[1], [1]])

    async def test_any_name_and_any_value_pass(self) -> None:
        group = unique("room: ä")
        server = self.pubsub()
        channel = await server.new_channel()
        await server.group_add(group, channel)
        await self.becomes(lambda: self.service.topic(server._topic(group)), 1, lambda topic: len(topic.gateways))

        await self.pubsub().group_send(group, ["text"])
        self.assertEqual(await asyncio.wait_for(server.receive(channel), PATIENCE), ["text"])
