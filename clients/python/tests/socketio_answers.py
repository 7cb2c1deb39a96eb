"""Tests of the answers between managers: each goes only to its asker, and no other takes it."""

import asyncio
import json
from typing import Any

from kit import APIS, eventually
from socketio_kit import App, ManagerTest

from switchboard_service._relay import Relay, RelaySettings
from switchboard_service._relay.outbox import OutgoingBatch


class StandIn:
    """Stand-in for a server that sends all its messages to all servers. It answers the exchange of
    patterns, and leaves the other questions to the test."""

    def __init__(self, channel: str) -> None:
        self.messages: list[dict[str, Any]] = []
        self.relay = Relay(RelaySettings(f"$python-socketio:{channel}", APIS, lease=60), self._receive)

    def tell_all(self, kind: bytes, message: dict[str, Any]) -> None:
        self.relay.send(kind + json.dumps(message).encode(), [self.relay.settings.base])

    def answer(self, question: dict[str, Any], data: object, **changes: object) -> None:
        own = {"from": self.relay.name, "session": self.relay.session}
        self.tell_all(b"A", own | {"to": question["from"], "id": question["id"], "data": data} | changes)

    async def take(self) -> dict[str, Any]:
        await eventually(lambda: self.messages)
        return self.messages.pop(0)

    def _receive(self, data: bytes, _: float | None) -> None:
        message = json.loads(data[1:])
        if message.get("subject") == "targeted":
            self.answer(message, ["t:*"])
        else:
            self.messages.append(message)


class AnswersTest(ManagerTest):
    async def stand_in(self) -> StandIn:
        peer = StandIn(self.channel)
        self.addAsyncCleanup(peer.relay.close)
        settings = peer.relay.settings
        for topic in settings.base, settings.address(peer.relay.name):
            await eventually(lambda: peer.relay.hold(topic) is None)  # noqa: B023
        return peer

    async def ready(self, app: App) -> None:
        """Waits until a server has asked for the patterns, which is its first question."""
        await app.manager.ready()
        await eventually(lambda: app.manager._current().agreement.routes.patterns)

    async def test_answers_and_replies_of_clients_have_no_fallback(self) -> None:
        peer = await self.stand_in()
        app = self.app()
        browser = await self.browser(app.port)
        await self.ready(app)

        relay = app.manager._current().relay
        fields_of = relay._fields
        fallbacks = []

        def record(batch: OutgoingBatch) -> Any:
            fallbacks.append(fields_of(batch)["fallback"])
            return fields_of(batch)

        relay._fields = record
        asker = {"from": peer.relay.name, "session": peer.relay.session}
        peer.tell_all(b"Q", asker | {"id": 7, "subject": "members", "data": ["/", None]})
        answer = await peer.take()
        self.assertEqual((answer["id"], answer["data"]), (7, [[browser.sid, None]]))

        emit = {"method": "emit", "event": "ask", "data": [None], "binary": False, "namespace": "/", "skip_sid": None}
        callback = {"room": browser.sid, "callback": [browser.sid, "/", 1], "host_id": peer.relay.name}
        peer.tell_all(b"M", emit | callback)
        await eventually(lambda: browser.questions)
        await browser.send(f'43{browser.questions[0][0]}["secret"]')
        self.assertEqual((await peer.take())["args"], ["secret"])
        self.assertEqual(fallbacks, [None, None])

    async def test_a_manager_that_starts_again_takes_no_answer_to_an_earlier_question(self) -> None:
        peer = await self.stand_in()
        app = self.app()
        await self.ready(app)
        abandoned = asyncio.create_task(app.manager.members("ann", timeout=60))
        earlier = await peer.take()
        abandoned.cancel()
        await app.manager.close()

        await self.ready(app)
        members = asyncio.create_task(app.manager.members("bob", timeout=60))
        question = await peer.take()
        peer.answer(question, [["sid-of-bob", "bob"]])
        peer.answer(earlier, [["sid-of-ann", "ann"]])
        self.assertEqual([member.user for member in await members], ["bob"])

    async def test_a_list_takes_no_answer_of_another_form_or_of_a_session_that_was_not_asked(self) -> None:
        peer = await self.stand_in()
        app = self.app()
        await self.ready(app)

        members = asyncio.create_task(app.manager.members("room", timeout=60))
        question = await peer.take()
        peer.answer(question, [["sid", "unasked"]], **{"from": "another", "session": "s-0"})
        peer.answer(question, [["sid", "right"]])
        peer.answer(question, [["sid", "foreign"]], to="another")
        peer.answer(question, [["sid", "foreign"]], id=[question["id"]])
        malformed: list[object] = [None, ["t:*"], [[]]]
        for data in malformed:
            peer.answer(question, data)

        self.assertEqual([member.user for member in await members], ["right"])
        await eventually(lambda: "malformed" in str(app.errors))
