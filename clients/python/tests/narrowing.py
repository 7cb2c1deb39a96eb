"""Options that narrow a request. None of them may get lost on the way."""

from collections.abc import Awaitable, Callable
from typing import Any

from kit import APIS, ClusterTest, unique

from switchboard_service import Service


class Narrowing(ClusterTest):
    async def test_an_empty_list_of_devices_is_refused(self) -> None:
        service = self.service
        registry = self.registry()
        name = unique("name")
        requests: list[Callable[[Any], Awaitable[object]]] = [
            lambda devices: service.push_to_user(name, 1, devices=devices),
            lambda devices: service.push_to_users([name], 1, devices=devices),
            lambda devices: service.push_batch([{"user": name, "data": 1, "devices": devices}]),
            lambda devices: service.broadcast(1, devices=devices),
            lambda devices: service.call(name, "ask", devices=devices),
            lambda devices: service.disconnect(name, devices=devices),
            lambda devices: registry.push_to_topic(name, 1, devices=devices),
            lambda devices: registry.call(name, "ask", devices=devices),
        ]

        for request in requests:
            for empty in list[str](), set[str](), iter(()):
                with self.assertRaisesRegex(ValueError, "devices: the list is empty"):
                    await request(empty)

        with self.assertRaisesRegex(ValueError, "devices: the list is empty"):
            Service(APIS).push_to_user(name, 1, devices=[])
        self.assertEqual((await service.push_to_user(name, 1, exclude=[])).outcome, "offline")

    async def test_an_empty_list_of_types_is_refused(self) -> None:
        with self.assertRaisesRegex(ValueError, "types: the list is empty"):
            await self.service.watch(types=[])

    async def test_a_list_of_receivers_takes_no_rate(self) -> None:
        for push in self.service.push_to_users, self.service.push_to_topics:
            with self.assertRaisesRegex(TypeError, "rate_per_s"):
                await push([unique("name")], 1, ack="none", rate_per_s=10)
