"""Driver for `clients/conformance/fields`."""

import dataclasses
import sys
from collections.abc import Callable
from contextlib import closing
from typing import Literal, get_args, get_origin, get_type_hints

import httpx

from switchboard_service import Service, WebhookVerifier

NAME = "sample"

url = input()
service = Service(url)


def watch() -> object:
    with closing(iter(service.watch(after=0))) as events:
        return next(events)


def webhook() -> object:
    request = httpx.get(f"{url}/webhook")
    return WebhookVerifier(NAME).all_events(request.content, request.headers)


CALLS: dict[str, Callable[[], object]] = {
    "watch": watch,
    "webhook": webhook,
    "pushToUser": lambda: service.push_to_user(NAME, 1, idempotency_key=NAME),
    "pushBatch": lambda: service.push_batch([{"user": NAME, "data": 1}], idempotency_key=NAME),
    "pushToUsers": lambda: service.push_to_users([NAME], 1, idempotency_key=NAME),
    "callUser": lambda: service.call(NAME, NAME),
    "getUser": lambda: service.user(NAME),
    "getUsers": lambda: service.users([NAME]),
    "getConnection": lambda: service.connection(NAME),
    "getTopic": lambda: service.topic(NAME),
    "listTopicMembers": lambda: service.members(NAME),
    "listTopicUsers": lambda: service.topic_users(NAME),
    "listRuleTopics": lambda: service.rule_topics(NAME),
    "listUserTopics": lambda: service.user_topics(NAME),
    "subscribeUser": lambda: service.subscribe(NAME, [NAME]),
    "disconnectUser": lambda: service.disconnect(NAME),
    "logOutUser": lambda: service.logout(NAME),
    "banUser": lambda: service.ban(NAME),
    "listBans": service.bans,
    "listUserMessages": lambda: service.user_messages(NAME),
    "confirmUserMessages": lambda: service.confirm_user_messages(NAME, NAME),
    "deleteUserMessages": lambda: service.delete_user_messages(NAME),
    "setMessageRule": lambda: service.set_message_rule(NAME, topics=[NAME]),
    "listMessageRules": service.message_rules,
    "setMemberRule": lambda: service.set_member_rule(NAME, topics=[NAME]),
    "listMemberRules": service.member_rules,
}


def public_part(value: object) -> object:
    """Public attributes of a result. Raises `TypeError` for a value that its `Literal` lacks."""
    if isinstance(value, list):
        return [public_part(item) for item in value]
    if isinstance(value, dict):
        return {name: public_part(item) for name, item in value.items()}
    if dataclasses.is_dataclass(value):
        check_literals(value)
    elif not isinstance(value, Exception):
        return value
    return {name: public_part(item) for name, item in vars(value).items() if not name.startswith("_")}


def check_literals(result: object) -> None:
    for name, hint in get_type_hints(type(result)).items():
        literals = [one for one in (hint, *get_args(hint)) if get_origin(one) is Literal]
        value = getattr(result, name)
        if literals and value is not None and not any(value in get_args(one) for one in literals):
            raise TypeError(f"the type of {type(result).__name__}.{name} lacks {value!r}")


print(*CALLS, flush=True)
for line in sys.stdin:
    try:
        print(public_part(CALLS[line.strip()]()), flush=True)
    except Exception as error:
        print(f"failed: {error!r}", flush=True)
