"""Calls and results of the rules that name the topics and users whose messages are stored."""

import math
from dataclasses import dataclass

from ._control import change, removal
from ._encoding import Json, decode, listed, present, segment
from ._failover import Call
from ._lookups import lookup
from ._options import CallOptions, MessageRuleOptions, ReadOptions, check
from ._users import user_names


@dataclass(frozen=True)
class MessageRule:
    """Patterns of a rule, and its limits for each topic or user."""

    name: str
    topics: list[str]
    users: list[str]
    count: int
    age: int
    """Maximum age of a message, in seconds."""
    bytes: int
    unconfirmed_after: int | None = None
    """Delay of `inbox.unconfirmed`, in seconds; `None` if the rule causes no such event."""


def put(name: str, options: MessageRuleOptions) -> Call[MessageRule]:
    check(options, MessageRuleOptions)

    age = options.get("age")
    delay = options.get("unconfirmed_after")
    body = {
        "topics": listed(options.get("topics")),
        "users": user_names(options.get("users")),
        "count": options.get("count"),
        "age_s": None if age is None else math.ceil(age),
        "bytes": options.get("bytes"),
        "unconfirmed_after_s": None if delay is None else math.ceil(delay),
    }
    return change("PUT", f"/v1/message-rules/{segment(name)}", present(body), _rule, options)


def delete(name: str, options: CallOptions) -> Call[bool]:
    return removal(f"/v1/message-rules/{segment(name)}", options)


def read_all(options: ReadOptions) -> Call[list[MessageRule]]:
    return lookup("/v1/message-rules", options, lambda answer: [_rule(one) for one in answer["rules"]])


def _rule(body: Json) -> MessageRule:
    return decode(MessageRule, body, age=body["age_s"], unconfirmed_after=body.get("unconfirmed_after_s"))
