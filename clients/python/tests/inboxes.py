"""Stored messages: confirmations, reads backwards, and the deletion of one message."""

import asyncio
from contextlib import aclosing
from typing import Any

from kit import APIS, PATIENCE, ClusterTest, unique

from switchboard_service import InboxChange, InboxState, Messages, Service, SwitchboardError


def events(read: Messages) -> str:
    return "".join(message.event or "" for message in read.messages)


class Inboxes(ClusterTest):
    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.blocking = self.enterContext(Service(APIS, deadline=PATIENCE))
        self.name = unique("stored")
        self.addAsyncCleanup(self.service.delete_message_rule, self.name)
        await self.service.set_message_rule(self.name, users=[self.name], topics=[self.name], bytes=8 << 20)

    async def test_an_inbox_reports_its_unconfirmed_messages_and_takes_a_position_or_an_id(self) -> None:
        service = self.service
        user = self.name
        self.assertEqual((await service.set_message_rule(user, unconfirmed_after=0.5)).unconfirmed_after, 1)
        self.assertEqual((await service.set_message_rule(user, count=9)).unconfirmed_after, 1)

        watch = await service.watch(types=["inbox.unconfirmed"], user=user)
        position = (await service.push_to_user(user, 1, event="a", store=True)).position
        async with aclosing(aiter(watch)) as changes:
            event = await asyncio.wait_for(anext(changes), PATIENCE)
        assert isinstance(event, InboxChange)
        self.assertEqual((event.user, event.position, event.count), (user, position, 1))
        self.assertIsNone((await service.set_message_rule(user, unconfirmed_after=0)).unconfirmed_after)

        await service.push_to_user(user, 1, event="b", store=True)
        self.assertEqual((await service.user_messages(user, last=0)).unconfirmed, 2)
        self.assertEqual(await service.confirm_user_messages(user, event.position), InboxState(event.position, 1))

        rest = await service.user_messages(user, since="confirmed")
        self.assertEqual((events(rest), rest.confirmed, rest.unconfirmed), ("b", position, 1))
        self.assertEqual(self.blocking.confirm_user_messages(user, rest.messages[0].id), InboxState(rest.position, 0))

        self.assertTrue(self.blocking.delete_user_message(user, rest.messages[0].id))
        self.assertEqual(events(await service.user_messages(user)), "a")
        self.assertFalse(await service.delete_user_message(user, rest.position))

    async def test_a_read_backwards_joins_its_pages_and_passes_a_deleted_message(self) -> None:
        service = self.service
        topic = self.name
        # A page has room for two of these messages.
        for event in "abcdef":
            await service.push_to_topic(topic, "x" * 400_000, event=event)
        before = (await service.topic_messages(topic, last=0)).position

        newer = await service.topic_messages(topic, before=before, limit=3)
        self.assertEqual((events(newer), newer.more, newer.recovered, newer.confirmed), ("cde", True, True, None))
        older = self.blocking.topic_messages(topic, before=newer.position, last=3)
        self.assertEqual((events(older), older.more), ("ab", False))
        with self.assertRaisesRegex(SwitchboardError, "one direction"):
            await service.topic_messages(topic, before=before, since=before)

        for missing in list[Any](["", None]):
            for delete in self.blocking.delete_topic_message, self.blocking.delete_user_message:
                self.assertRaises(ValueError, delete, topic, missing)
        for dots in ".", "..":
            self.assertRaises(SwitchboardError, self.blocking.delete_topic_message, topic, dots)
        self.assertTrue(await service.delete_topic_message(topic, newer.position))

        rest = await service.topic_messages(topic, before=before)
        self.assertEqual((events(rest), rest.more, rest.recovered), ("abde", False, True))
        self.assertFalse(self.blocking.delete_topic_message(topic, newer.position))
