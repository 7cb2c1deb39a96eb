"""Requests of a session under member rules. The tests give the responses, and need no cluster."""

import asyncio
import unittest
from typing import Any
from unittest import mock

from switchboard_service import Registration, SwitchboardError, _memberships, _queries
from switchboard_service._cutoffs import EARLIEST
from switchboard_service._known_rules import KnownRules
from switchboard_service._session import CHANGES_MAX, Session
from switchboard_service._status import ClusterHandlers

Json = dict[str, Any]

LEASE = {"serve_ms": 60_000, "renew_every_ms": 10_000, "revision": 1, "requests": [], "draining": False}

CLIENT: Any = object()
"""Socket without methods, which gets no notices."""

FULL = {"error": {"code": "too_large", "message": "--memberships-max", "temporary": False}}


class MembershipTests(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.session = Session(asyncio.Event(), 1, None, ClusterHandlers(None, None))
        self.addCleanup(self.session.close)
        self.rules: Json = {"version": 5, "topics": ["room:*"]}
        self.is_full = False

        self.attach("s-1")
        self.assertEqual(self.sync(), ["members_reported 5"])

    def attach(self, session: str) -> None:
        self.session.renew({**LEASE, "session": session, "member_rules": self.rules}, self.session.loop.time())

    def sync(self) -> list[str]:
        """Answers one request, and returns its operations on members."""
        request = self.session.next_request()
        self.assertLessEqual(len(request["ops"]), CHANGES_MAX)
        answer = {
            **LEASE,
            "session": self.session.id,
            "results": list(map(self.result_of, request["ops"])),
            "granted": [None for _ in request["pending"]],
            "member_rules": self.rules if request.get("member_rules") else {"version": self.rules["version"]},
        }
        self.session.renew(answer, self.session.loop.time(), request)
        return [" ".join(map(str, one.values())) for one in request["ops"] if "member" in one["op"]]

    def result_of(self, operation: Json) -> Json:
        if operation["op"] == "register":
            return {"pending": True} if operation["user"] == "waiting" else {"granted": 1}
        return FULL if operation["op"] == "join_member" and self.is_full else {"ok": True}

    def settle(self) -> list[str]:
        operations = self.sync()
        while self.session.memberships.has_work or self.session.status().pending_changes:
            operations += self.sync()
        return operations

    def socket(self, user: str, *topics: str) -> Registration:
        registration = self.session.register(CLIENT, {"user": user, "policy": "multi"})
        for topic in topics:
            self.session.enter(registration, topic, EARLIEST)
        return registration

    async def test_a_user_is_a_member_from_the_first_granted_socket_to_the_last(self) -> None:
        first = self.socket("alice", "room:1", "news")
        second = self.socket("alice", "room:1")
        self.socket("waiting", "room:1")
        self.session.enter(self.session.add_guest(CLIENT, is_hidden=False), "room:1", EARLIEST)
        self.assertEqual(self.sync(), [])
        self.assertEqual(self.settle(), ["join_member room:1 alice"])

        self.session.leave(first, "room:1")
        self.assertEqual(self.settle(), [])
        self.session.unregister(second)
        self.assertEqual(self.settle(), ["leave_member room:1 alice"])

    async def test_a_join_waits_for_a_new_rule_and_for_its_membership(self) -> None:
        self.rules = {"version": 6, "topics": ["news"]}
        join = asyncio.create_task(self.session.join(self.socket("alice"), "news", EARLIEST))
        for operations in [], [], ["join_member news alice"]:
            await asyncio.sleep(0)
            self.assertFalse(join.done())
            self.assertEqual(self.sync(), operations)

        self.assertTrue(await join)

    async def test_the_report_follows_all_members_of_a_late_rule_and_of_a_new_session(self) -> None:
        self.socket("alice", "room:1")
        for number in range(1200):
            self.socket(f"u{number}", "news")
        self.settle()
        expected = [*(f"join_member news u{number}" for number in range(1200)), "members_reported 6"]

        self.rules = {"version": 6, "topics": ["news"]}
        self.assertEqual(self.settle(), ["leave_member room:1 alice", *expected])
        with self.assertLogs("switchboard_service"):
            self.attach("s-2")
        self.assertEqual(self.settle(), expected)

    async def test_the_limit_undoes_new_subscriptions(self) -> None:
        alice = self.socket("alice")
        self.settle()
        self.is_full = True

        query = {"query": "subscribe", "connections": [alice.connection], "topics": ["room:2"], "timeout_ms": 60_000}
        by_service = asyncio.create_task(_queries.answer(self.session, query))
        joins = [asyncio.create_task(self.session.join(alice, "room:1", EARLIEST)) for _ in range(2)]
        await asyncio.sleep(0)
        with self.assertLogs("switchboard_service"):
            self.assertEqual(self.settle(), ["join_member room:2 alice", "join_member room:1 alice"])

        for join in joins:
            with self.assertRaisesRegex(SwitchboardError, "--memberships-max"):
                await join
        self.assertEqual((await by_service)["results"], ["refused"])
        self.assertEqual(self.session.topics.rooms, {})

    @mock.patch.object(_memberships, "PROBE_PAUSE", 0)
    async def test_other_subscriptions_stay_beyond_the_limit_and_are_probed(self) -> None:
        self.is_full = True
        for user in "a", "b", "c":
            self.socket(user, "room:1")
        self.sync()
        with self.assertLogs("switchboard_service"):
            self.sync()
        self.assertEqual(self.sync(), ["members_reported 0", "join_member room:1 a"])

        self.is_full = False
        self.assertEqual(self.sync(), ["join_member room:1 b"])
        self.assertEqual(self.sync(), ["join_member room:1 c", "join_member room:1 a"])
        self.assertEqual(self.settle(), ["members_reported 5"])


class PatternTests(unittest.TestCase):
    def test_only_an_unescaped_star_is_special(self) -> None:
        for pattern, covered, other in (
            ("a*b*a", "a\u2028b😀a", "ab"),
            (r"a\*", "a*", "ab"),
            (r"a\\*", r"a\b", "ab"),
            (r"\d.(", r"\d.(", "1.("),
            ("*", "__proto__", "goim-clients"),
        ):
            rules = KnownRules()
            rules.adopt({"version": 1, "topics": [pattern]})
            self.assertTrue(rules.covers(covered), pattern)
            self.assertFalse(rules.covers(other), pattern)
