"""Values that JSON lacks, in every place that takes data, and IDs that only Python has."""

import asyncio
import enum
import pickle
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import jwt
import pydantic
from kit import APIS, PATIENCE, PATIENT, ClusterTest, Recorder, unique

from switchboard_service import AsyncService, CallReply, IncomingCall, Message, Sent, Service, TokenSigner

SECRET = "a secret of at least thirty-two bytes"


class State(enum.Enum):
    PAID = "paid"


class Order(pydantic.BaseModel):
    order_id: UUID = pydantic.Field(serialization_alias="orderId")
    total: Decimal


@dataclass
class Event:
    order: Order
    state: State
    times: list[object]


VALUE = {
    "event": Event(
        Order(order_id=UUID(int=7), total=Decimal("9.90")),
        State.PAID,
        [datetime(2030, 1, 31, 12, tzinfo=UTC), date(2030, 1, 31), time(12, 30)],
    ),
    "id": UUID(int=8),
    "price": Decimal("0.10"),
}

FORM = {
    "event": {
        "order": {"orderId": "00000000-0000-0000-0000-000000000007", "total": "9.90"},
        "state": "paid",
        "times": ["2030-01-31T12:00:00+00:00", "2030-01-31", "12:30:00"],
    },
    "id": "00000000-0000-0000-0000-000000000008",
    "price": "0.10",
}


def own_encoder(value: object) -> object:
    """Adds one type, and replaces the form of another."""
    if isinstance(value, set):
        return sorted(value)
    if isinstance(value, Decimal):
        return float(value)
    raise TypeError


class Answerer(Recorder):
    def __init__(self, reply: object) -> None:
        super().__init__()
        self._reply = reply

    async def ask(self, message: Message) -> object:
        return self._reply

    async def answer_call(self, call: IncomingCall) -> object:
        return [call.data, self._reply]


class DataTypes(ClusterTest):
    async def check_everywhere(self, value: dict[str, Any], form: object, **settings: Any) -> None:
        registry = self.registry(**settings)
        client = Answerer(value)
        topic = unique("topic")
        service = AsyncService(APIS, deadline=PATIENCE, attempt=PATIENCE, **settings)
        self.addAsyncCleanup(service.close)
        await self.connect(registry, client, topic, meta=value)
        user = client.user
        self.assertEqual((await service.user(user)).connections[0].meta, form)

        for sender in service, registry:
            await sender.push_to_user(user, value, **PATIENT)
            await sender.push_to_topics([topic], value, **PATIENT)
            called = await sender.call(user, "echo", value, wait=60)
            self.assertEqual(isinstance(called, CallReply) and called.reply, [form, form])
        await service.push_to_users([user], value, **PATIENT)
        await service.push_batch([{"user": user, "data": value, "timeout": 30}])
        with pickle.loads(pickle.dumps(Service(APIS, attempt=PATIENCE, **settings))) as blocking:
            await asyncio.to_thread(blocking.push_to_topic, topic, value, **PATIENT)
        self.assertEqual(client.data, [form] * 7)

        asked = await service.push_to_user(user, None, ack="client", **PATIENT)
        self.assertEqual(isinstance(asked, Sent) and asked.results[0].reply, form)
        token = TokenSigner(secret=SECRET, **settings).connection(user, meta=value)
        self.assertEqual(jwt.decode(token, SECRET, ["HS256"])["meta"], form)

    async def test_the_usual_types_need_no_setting(self) -> None:
        await self.check_everywhere(VALUE, FORM)

    async def test_an_encoder_comes_first_and_leaves_the_rest_to_the_library(self) -> None:
        await self.check_everywhere(
            VALUE | {"tags": {2, 1}}, FORM | {"tags": [1, 2], "price": 0.1}, encoder=own_encoder
        )

    async def test_any_other_type_is_refused_by_its_name(self) -> None:
        for value, name in ({1}, "set"), (Event, "type"), (timedelta(1), "timedelta"):
            with self.assertRaisesRegex(TypeError, f"type {name} .* `encoder`"):
                await self.service.push_to_user("nobody", [value])


class Users(ClusterTest):
    async def test_a_uuid_and_bytes_name_the_user_with_that_text(self) -> None:
        registry = self.registry()
        client = Recorder()
        user = uuid4()
        self.assertTrue(await registry.registered(registry.register(user, client)))
        self.assertTrue((await self.service.users([user]))[user].online)
        names: list[Any] = [user, str(user), str(user).encode()]
        for name in names:
            await self.service.push_to_user(name, 1, **PATIENT)
        self.assertEqual(client.data, [1, 1, 1])
        token = TokenSigner(secret=SECRET).connection(user)
        self.assertEqual(jwt.decode(token, SECRET, ["HS256"])["sub"], str(user))

    async def test_a_registry_takes_an_object_with_a_text_of_its_own(self) -> None:
        registry = self.registry()
        name = unique("user")
        user = type("ObjectId", (), {"__str__": lambda _: name})()
        self.assertTrue(await registry.registered(registry.register(user, Recorder())))
        self.assertTrue((await self.service.user(name)).online)

    async def test_the_end_of_a_ban_needs_a_time_zone(self) -> None:
        user = unique("user")
        until = datetime.now(UTC).replace(microsecond=123000) + timedelta(hours=1)
        with self.assertRaisesRegex(ValueError, "until: .* time zone"):
            await self.service.ban(user, until=until.replace(tzinfo=None))
        ban = await self.service.ban(user, until=until)
        self.assertEqual(datetime.fromisoformat(ban.until or ""), until)
