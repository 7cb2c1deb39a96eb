"""Middleware of Django Channels: users, and the events that their consumers get."""

import asyncio
from types import SimpleNamespace
from typing import Any

from channels.layers import InMemoryChannelLayer
from channels_kit import ChannelsTest, Socket, note
from kit import PATIENCE, PATIENT, eventually, unique

from switchboard_service.channels._middleware import authenticated_user

PUSH = "switchboard.push"
CALL = "switchboard.call"
MISSED = "switchboard.missed"


class Users(ChannelsTest):
    async def test_a_user_is_listed_from_before_the_consumer_to_the_close(self) -> None:
        layer = self.layer()
        user = unique("user")

        async def named(scope: Any) -> object:
            return {"user": user, "device": scope["path"]}

        sockets = await asyncio.gather(*(Socket(layer, named, path=f"/{number}").connect() for number in range(20)))
        await self.becomes(lambda: self.service.user(user), 20, of=lambda found: len(found.connections))
        connection = await eventually(lambda: sockets[7].consumer.scope["switchboard"].connection)
        await self.becomes(lambda: self.service.connection(connection), "/7", of=lambda found: found.device)
        await sockets[7].consumer.close()
        await self.becomes(lambda: self.service.connection(connection), "gone", of=lambda found: found or "gone")

    async def test_the_default_user_is_that_of_django(self) -> None:
        self.assertEqual(authenticated_user({"user": SimpleNamespace(is_authenticated=True, pk=7)}), "7")
        self.assertIsNone(authenticated_user({"user": SimpleNamespace(is_authenticated=False, pk=None)}))
        with self.assertRaisesRegex(ValueError, "AuthMiddlewareStack"):
            authenticated_user({})

    async def test_with_another_layer_the_middleware_does_nothing(self) -> None:
        socket = await Socket(InMemoryChannelLayer(), unique("user")).connect()
        self.assertNotIn("switchboard", socket.consumer.scope)

    async def test_only_a_consumer_with_a_handler_gets_pushes(self) -> None:
        layer = self.layer()
        user = unique("user")
        group = unique("group")
        aware = await Socket(layer, user, (PUSH,)).connect(group)
        unaware = await Socket(layer, user).connect(group)
        await self.becomes(lambda: self.service.members(group), 2, of=lambda found: len(found.members))
        self.assertEqual((await self.service.push_to_user(user, b"\xff", **PATIENT)).outcome, "partial")
        await self.service.push_to_topic(group, {"a": 1}, event="news", **PATIENT)
        await layer.group_send(group, note(1))
        await eventually(lambda: len(aware.events) == 3 and unaware.events == [note(1)])
        self.assertEqual(aware.events[0], {"type": PUSH, "event": "message", "data": b"\xff", "topic": None})
        self.assertEqual(aware.events[1], {"type": PUSH, "event": "news", "data": {"a": 1}, "topic": group})

    async def test_a_service_changes_the_groups_of_a_user(self) -> None:
        layer = self.layer()
        other = self.layer()
        user = unique("user")
        group = unique("group")
        socket = await Socket(layer, user).connect()
        await self.becomes(lambda: self.service.subscribe(user, [group]), 1, of=lambda done: done.connections)
        await other.group_send(group, note(1))
        await self.becomes(lambda: self.service.unsubscribe(user, [group]), 1, of=lambda done: done.connections)
        await layer.group_send(group, note(2))
        await layer.send(socket.channel, note(3))
        await eventually(lambda: socket.events == [note(1), note(3)])

    async def test_calls_are_answered_in_any_order_and_end_with_the_socket(self) -> None:
        user = unique("user")
        socket = await Socket(self.layer(), user, (CALL,)).connect()
        await eventually(lambda: socket.consumer.scope["switchboard"].connection)
        calls = [asyncio.create_task(self.service.call(user, "ask", number, timeout=300)) for number in range(3)]
        await eventually(lambda: len(socket.events) == 3)
        events = {event["data"]: event for event in socket.events}
        await asyncio.to_thread(events[2]["reply"], "two")
        events[1]["fail"]("busy", "not now")
        events[1]["reply"]("too late")
        results: Any = await asyncio.gather(calls[2], calls[1])
        self.assertEqual((results[0].reply, results[1].error.code), ("two", "busy"))
        await socket.leave()
        self.assertEqual((await asyncio.wait_for(calls[0], PATIENCE)).outcome, "unknown")

    async def test_a_refused_client_gets_its_code_and_no_consumer(self) -> None:
        layer = self.layer()
        user = unique("user")
        await self.ban(user)
        socket = await Socket(layer, {"user": user, "policy": "newest_wins"}).connect()
        self.assertEqual(await socket.frame(), {"type": "websocket.close", "code": 4004, "reason": "forbidden"})
        await asyncio.wait_for(socket.link.future, PATIENCE)
        self.assertEqual((socket.consumer, layer._thread.get().inboxes.all()), (None, []))

    async def test_no_frame_passes_after_a_kick(self) -> None:
        user = unique("user")
        socket = await Socket(self.layer(), user).connect()
        await eventually(lambda: socket.consumer.scope["switchboard"].connection)
        await self.service.disconnect(user, reason="enough", timeout=30)
        self.assertEqual(await socket.frame(), {"type": "websocket.close", "code": 4003, "reason": "enough"})
        await socket.consumer.send("unheard")
        await socket.say("unread")
        await socket.leave()
        self.assertEqual((socket.texts, socket.link.output_queue.qsize()), ([], 0))

    async def test_an_exclusive_user_waits_through_a_lost_lease(self) -> None:
        relay = await self.relay()
        user = unique("user")
        layer = self.layer(relay.url, lease=await self.shortest_lease())
        exclusive = await Socket(layer, {"user": user, "policy": "oldest_wins"}, (MISSED,)).connect()
        guest = await Socket(layer, handles=(MISSED,)).connect()
        relay.hold()
        await self.becomes(lambda: self.service.user(user), [], of=lambda found: found.connections)
        guest.events.clear()
        written = asyncio.create_task(exclusive.consumer.send("held"))
        for socket in (exclusive, guest):
            await socket.say("hello")
        await eventually(lambda: guest.texts)

        impatient = Socket(layer, {"user": unique("user"), "policy": "oldest_wins"})
        await impatient.link.send_input({"type": "websocket.connect"})
        await impatient.leave()
        self.assertEqual((exclusive.texts, written.done(), impatient.consumer), ([], False, None))

        relay.resume()
        self.assertEqual((await exclusive.frame())["text"], "held")
        await eventually(lambda: exclusive.texts and MISSED in exclusive.types and MISSED in guest.types)
