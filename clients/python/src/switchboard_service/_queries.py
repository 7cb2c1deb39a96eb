"""Answers to the queries of the cluster, which does not know the subscribers of a topic."""

import asyncio
import contextlib
import heapq
import itertools
import time
from collections import Counter

from ._encoding import Json, encode, present
from ._registrations import Registration
from ._session import Session

META_BYTES_MAX = 512
"""Maximum size of the metadata that presence shows."""

MEMBERS_BYTES = 2 << 20
"""Size at which a list of members ends early, so that it fits into a frame."""


async def answer(session: Session, query: Json) -> Json:
    match query.get("query"):
        case "counts":
            count = session.topics.count_unlisted if query.get("unlisted") else session.topics.count
            return {"counts": [count(topic) for topic in query["topics"]]}
        case "members":
            if query.get("known") == session.topics.version(query["topic"]):
                await session.topics.next_change(query["topic"], (query.get("timeout_ms") or 0) / 1000)
            return _members(session, query)
        case "topics":
            return _largest_topics(session, query)
        case "subscribe" | "unsubscribe" as verb:
            sockets = [session.find(connection) for connection in query["connections"]]
            if verb == "subscribe":
                results = await _subscribe(session, sockets, query)
            else:
                results = _leave(session, sockets, query)
            return {"results": results, "revision": session.revision}
    return {}


def _members(session: Session, query: Json) -> Json:
    everybody = [one for one in session.topics.members(query["topic"]) if not one._is_guest]
    later = [one for one in everybody if one.serial > (query.get("after") or 0)]

    members = []
    size = 0
    for registration in heapq.nsmallest(query["limit"], later, key=lambda one: one.serial):
        member = _member(registration)
        members.append(member)
        size += len(encode(member))
        if size >= MEMBERS_BYTES:
            break

    version = session.topics.version(query["topic"])
    return {"members": members, "more": len(members) < len(later), "count": len(everybody), "version": version}


def _member(registration: Registration) -> Json:
    fields = registration._fields
    meta = fields.get("meta")
    shown = meta if meta and len(encode(meta)) <= META_BYTES_MAX else None
    return present(
        {"serial": registration.serial, "user": fields.get("user"), "device": fields.get("device"), "meta": shown}
    )


def _largest_topics(session: Session, query: Json) -> Json:
    if query.get("connections") is None:
        counts = {topic: room.sockets for topic, room in session.topics.rooms.items() if room.sockets}
    else:
        sockets = set(map(session.find, query["connections"]))
        counts = Counter(topic for one in sockets if one for topic in one._topics)

    matches = (entry for entry in counts.items() if entry[0].startswith(query.get("prefix") or ""))
    return {"topics": heapq.nsmallest(query["limit"], matches, key=lambda entry: (-entry[1], entry[0]))}


async def _subscribe(session: Session, sockets: list[Registration | None], query: Json) -> list[str]:
    """Subscribes sockets to all of the topics, or to none."""
    since = time.monotonic()
    topics = list(dict.fromkeys(query["topics"]))
    added = {one: [topic for topic in topics if topic not in one._topics] for one in sockets if one}

    waits = contextlib.ExitStack()
    for one, topic in itertools.product(added, topics):
        waits.enter_context(session.memberships.refusable(one, topic))
    rooms = {topic: session.enter(one, topic, since) for one in added for topic in topics}

    def is_listed(one: Registration) -> bool:
        return all(session.memberships.is_settled(one, topic) for topic in topics)

    def is_settled() -> bool:
        has_topics = all(topic in session.topics.confirmed or not room.members for topic, room in rooms.items())
        return has_topics and all(map(is_listed, added))

    def result(one: Registration | None) -> str:
        if one is None or not session.is_open(one):
            return "gone"
        has_topics = session.topics.confirmed.issuperset(topics) and all(topic in one._topics for topic in topics)
        return "done" if has_topics and is_listed(one) else "refused"

    try:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(query["timeout_ms"] / 1000):
                await session.until(is_settled)
        return list(map(result, sockets))
    finally:
        for one, new in added.items():
            if result(one) != "done":
                for topic in new:
                    session.leave(one, topic)
            elif new:
                session.background.tell(one._client, "subscriptions_changed", new, True)
        waits.close()


def _leave(session: Session, sockets: list[Registration | None], query: Json) -> list[str]:
    for one in filter(None, sockets):
        # An adapter leaves a room that is no subscription when it hears of the end.
        topics = dict.fromkeys(query["topics"])
        if ended := [topic for topic in topics if topic in one._topics or topic in one._rooms]:
            for topic in ended:
                if topic in one._topics:
                    session.leave(one, topic)
            session.background.tell(one._client, "subscriptions_changed", ended, False)

    return ["done" if one else "gone" for one in sockets]
