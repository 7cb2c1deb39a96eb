"""Tests of the users of python-socketio: lookups, policies, kicks, pushes and calls."""

import asyncio
from typing import Any

import socketio
from kit import PATIENT, eventually, unique
from socketio_kit import ManagerTest

from switchboard_service import CallReply, CallUnknown


class AsyncUsersTest(ManagerTest):
    async def test_a_user_is_online_while_connected_and_has_no_limit(self) -> None:
        app = self.app()
        name = unique("user")
        options = {"user": name, "device": "web", "meta": {"plan": "pro"}}
        browsers = await asyncio.gather(*(self.browser(app.port, options) for _ in range(20)))
        found = [("web", {"plan": "pro"})] * 20
        await self.becomes(
            lambda: self.service.user(name), found, lambda u: [(c.device, c.meta) for c in u.connections]
        )
        await app.run(app.sio.disconnect, browsers[0].sid)
        await asyncio.gather(*(browser.close() for browser in browsers[1:]))
        await self.becomes(lambda: self.service.user(name), False, lambda user: user.online)
        state = app.manager._current()
        await eventually(lambda: not state.peers and not state.gates)

    async def test_pushes_are_events(self) -> None:
        app = self.app()
        name = unique("user")
        room = unique("t:room")
        user = await self.user(app, name)
        guest = await self.browser(app.port)
        for browser in user, guest:
            await app.enter(browser, room)
        await self.service.push_to_user(name, [1, 2], **PATIENT)
        await self.service.push_to_user(name, b"\x00\xff", event="bytes", **PATIENT)
        self.assertEqual((await self.service.push_to_user(name, 0, event="disconnect", **PATIENT)).outcome, "failed")
        await self.service.push_to_topic(room, None, event="room", **PATIENT)
        await asyncio.gather(user.gets("room", None), guest.gets("room", None))
        self.assertEqual(user.events, [["message", [1, 2]], ["bytes", b"\x00\xff"], ["room", None]])
        await self.becomes(lambda: self.service.members(room), [name], lambda found: [m.user for m in found.members])

    async def test_a_call_is_an_acknowledged_event_and_ends_with_its_socket(self) -> None:
        app = self.app()
        name = unique("user")
        browser = await self.user(app, name)
        calls = [asyncio.create_task(self.service.call(name, "ask", number, timeout=300)) for number in range(3)]
        await eventually(lambda: len(browser.questions) == 3)
        numbers = {event[1]: number for number, event in browser.questions}
        await browser.send(f'43{numbers[1]}["one"]')
        await browser.send(f"43{numbers[0]}[1,2]")
        replies = [result.reply for result in await asyncio.gather(*calls[:2]) if isinstance(result, CallReply)]
        self.assertEqual(replies, [[1, 2], "one"])
        self.assertEqual((await self.service.call(name, "ignored", timeout=0.05)).outcome, "unknown")
        await eventually(lambda: len(app.manager.callbacks[browser.sid]) == 2)
        await browser.close()
        result = await calls[2]
        self.assertEqual(isinstance(result, CallUnknown) and result.reason, "disconnected")

    async def test_a_kick_and_a_takeover_tell_their_codes(self) -> None:
        first = self.app()
        second = self.app()
        name = unique("user")
        await self.warm_up(second)
        old = await self.user(first, name, policy="newest_wins")
        new = await self.user(second, name, policy="newest_wins")
        await eventually(lambda: old.is_disconnected and ("disconnect", old.sid) in first.handled)
        self.assertEqual([(event, data["code"]) for event, data in old.events], [("switchboard:close", 4004)])
        await self.service.disconnect(name, code=4100, reason="enough", timeout=30)
        await eventually(lambda: new.is_disconnected)
        self.assertEqual(new.events, [["switchboard:close", {"code": 4100, "reason": "enough"}]])

    async def test_a_refusal_has_its_code_and_undoes_the_connect_handler(self) -> None:
        app = self.app()
        holder = unique("user")
        banned = unique("user")
        await self.user(app, holder, policy="oldest_wins")
        await self.ban(banned)
        app.handled.clear()
        refused = {"conflict": {"user": holder}, "forbidden": {"user": banned}, "internal": {"user": "x" * 300}}
        for code, auth in refused.items():
            browser = await self.browser(app.port, {**auth, "policy": "oldest_wins"})
            self.assertEqual(browser.refusal, {"message": code, "data": {"code": code}})
        self.assertEqual([event for event, _ in app.handled], ["connect", "disconnect"] * 3)
        await eventually(lambda: len(app.manager._current().peers) == 1)

    async def test_the_function_sees_only_accepted_sockets_once_and_may_refuse_them(self) -> None:
        asked = []

        def user(socket: Any) -> int:
            asked.append(socket.auth)
            if socket.auth == {"user": "late"}:
                raise socketio.exceptions.ConnectionRefusedError("too late")
            return 7

        app = self.app(user=user)
        self.assertTrue((await self.browser(app.port, {"user": "intruder"})).refusal)
        self.assertEqual((await self.browser(app.port, {"user": "late"})).refusal, {"message": "too late"})
        browser = await self.browser(app.port)
        await browser.ask("connect", {}, {"user": "forged"})
        self.assertEqual(asked, [{"user": "late"}, None])
        self.assertEqual([member.user for member in await app.run(app.manager.members, timeout=60)], ["7"])

    async def test_an_exclusive_user_is_not_served_while_the_lease_has_lapsed(self) -> None:
        wire = await self.relay()
        name = unique("user")
        cut_off = self.app(wire.url, lease=await self.shortest_lease())
        other = self.app()
        await self.warm_up(other)
        old = await self.user(cut_off, name, policy="newest_wins")
        guest = await self.browser(cut_off.port)
        wire.hold()
        await self.user(other, name, policy="newest_wins")
        await old.send('42["note","stale"]')
        await cut_off.emit("news", 1)
        await guest.gets("news", 1)
        wire.resume()
        await eventually(lambda: old.is_disconnected and guest.sid in cut_off.missed)
        self.assertEqual([event for event, _ in old.events], ["switchboard:close"])
        self.assertNotIn(("note", old.sid, "stale"), cut_off.handled)

    async def test_an_exclusive_user_goes_on_after_a_lapse_without_a_rival(self) -> None:
        wire = await self.relay()
        name = unique("user")
        app = self.app(wire.url, lease=await self.shortest_lease())
        browser = await self.user(app, name, policy="newest_wins")
        wire.hold()
        await self.becomes(lambda: self.service.user(name), False, lambda user: user.online)
        await browser.send('42["note","late"]')
        for number in range(3):
            await app.emit("news", number)
        wire.resume()
        await eventually(lambda: ("note", browser.sid, "late") in app.handled and len(browser.events) == 3)
        self.assertEqual(browser.events, [["news", number] for number in range(3)])


class BlockingUsersTest(AsyncUsersTest):
    is_async = False
