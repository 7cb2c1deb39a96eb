"""Requests of the cluster to the sockets of a registry: pushes, calls, releases and notices."""

import inspect
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from ._clients import Message
from ._cutoffs import if_past
from ._encoding import Json
from ._reading import UNREADABLE
from ._registrations import Registration
from ._session import Session
from ._writes import Writes

Answer = Coroutine[Any, Any, Json]
"""Body of the response to a request that has started."""

MessageHandler = Callable[[Message], object]


class Deliveries:
    def __init__(self, session: Session, on_message: MessageHandler | None) -> None:
        self._session = session
        self._on_message = on_message
        self._writes = Writes(session)
        self.on_envelope: Callable[[Json], Answer | Json] | None = None
        """Receiver of all pushes to the session of a relay."""

    def start(self, body: Json) -> Answer:
        """Starts a delivery. Deliveries reach a socket in the order of these calls, provided that
        each answer becomes a task before the next call."""
        match body["kind"]:
            case "connections":
                names = body["connections"]
                targets = [(self._session.find(name), None) for name in names]
                return self._writes.start(body, targets, partial(_named, names))
            case "topic" | "topics" | "all":
                return self._broadcast(body)
            case "session":
                return immediate(self._to_process(body))
            case "call":
                return self._take_call(body)
            case "release":
                self._session.release(body)
            case "missed":
                self.tell_missed(body)

        return immediate({"results": []})

    async def _take_call(self, call: Json) -> Json:
        registration = self._session.find(call["connection"])
        if registration is None:
            return {"call": {"status": "gone"}}
        if not self._session.serves(registration):
            return {"call": {"status": "fenced"}}
        if code := call.get("data_error"):
            return {"call": {"status": "answered", "error": {"code": code, "message": UNREADABLE}}}

        return {"call": await self._session.calls.pass_on(call, registration.serial, registration._client)}

    def _broadcast(self, push: Json) -> Answer:
        excepted = set(map(self._session.find, push.get("except", [])))
        devices = push.get("devices")
        served_elsewhere = set(push.get("except_topics", []))

        meant = [
            (one, topic)
            for one, topic in self._audience(push, if_past(push.get("cutoff"))).items()
            if not (one._is_guest if push.get("all") else one._is_hidden)
            and (not devices or one._fields.get("device", "") in devices)
            and served_elsewhere.isdisjoint(one._topics)
        ]

        targets = [target for target in meant if target[0] not in excepted]
        return self._writes.start(push, targets, partial(_counted, len(meant) - len(targets)))

    def _audience(self, body: Json, cutoff: float | None = None) -> dict[Registration, str | None]:
        """Sockets that a broadcast or a notice means, each with the first of its topics. A
        registration or subscription after the cutoff does not count."""
        if body.get("all"):
            sockets = list(self._session.sockets.values())
            if cutoff is not None:
                sockets = [one for one in sockets if one._arrived <= cutoff]
            return dict.fromkeys(sockets)

        audience: dict[Registration, str | None] = {}
        topics = [body["topic"]] if "topic" in body else body.get("topics", [])
        for topic in topics:
            members = self._session.topics.members(topic)
            if cutoff is not None:
                members = [one for one in members if one._topics[topic] <= cutoff]
            for registration in members:
                audience.setdefault(registration, topic)
        return audience

    def tell_missed(self, notice: Json) -> None:
        named = filter(None, map(self._session.find, notice.get("connections", [])))
        for registration in self._audience(notice) | dict.fromkeys(named):
            self._session.background.tell(registration._client, "missed")

    def _to_process(self, push: Json) -> Json:
        can_handle = self._on_message is not None and "data_error" not in push
        if can_handle and self._writes.to_process(push, self._handle):
            return {"delivered": 1}
        return {"delivered": 0, "failed": 1}

    async def _handle(self, message: Message) -> Json:
        if self._on_message and inspect.isawaitable(result := self._on_message(message)):
            await result
        return {}


async def immediate(answer: Json) -> Json:
    return answer


def _named(names: list[str], receipts: list[Json]) -> Json:
    return {"results": [{"connection": name, **receipt} for name, receipt in zip(names, receipts, strict=True)]}


def _counted(excepted: int, receipts: list[Json]) -> Json:
    statuses = [receipt["status"] for receipt in receipts]
    acked = statuses.count("acked")
    delivered = acked + statuses.count("written")
    return {"delivered": delivered, "acked": acked, "failed": len(statuses) - delivered, "excepted": excepted}
