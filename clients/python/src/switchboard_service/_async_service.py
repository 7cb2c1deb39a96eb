"""Client of the HTTP API for asyncio."""

from collections.abc import Iterable
from typing import Self, Unpack, overload

from . import _access, _calls, _control, _lookups, _member_rules, _message_rules, _messages, _pushes, _watch
from ._access import Ban, BanResult, Logout
from ._calls import CallResult
from ._control import Disconnection, Subscription
from ._encoding import Encoder, Json
from ._events import AnyChange, Change
from ._failover import ATTEMPT, Cluster
from ._lookups import Connection, Members, Topic, User
from ._member_rules import MemberRule, RuleTopics, TopicUsers, UserTopics
from ._message_rules import MessageRule
from ._messages import InboxState, Messages
from ._options import (
    AnyWatchOptions,
    BanListOptions,
    BanOptions,
    BatchItem,
    BatchOptions,
    CallOptions,
    ConnectionCallOptions,
    DisconnectOptions,
    LogoutOptions,
    MemberRuleOptions,
    MessageRuleOptions,
    PushOptions,
    RangeOptions,
    ReadOptions,
    UserCallOptions,
    WatchOptions,
)
from ._pools import Authorities
from ._pushes import PushResult, Refused
from ._transport import AsyncTransport
from ._users import AnyUser, UserId, user_name
from ._watch import AsyncWatch


class AsyncService:
    """Client of one cluster and app. It opens connections for each process and event loop that
    uses it."""

    def __init__(
        self,
        apis: str | Iterable[str],
        *,
        key: str | None = None,
        app: str | None = None,
        ca: Authorities = None,
        deadline: float | None = None,
        attempt: float = ATTEMPT,
        encoder: Encoder | None = None,
    ) -> None:
        """`apis` are URLs of some processes, and `ca` certificate authorities in PEM, or an
        `ssl.SSLContext`. `deadline` limits all attempts of a call, and `attempt` each of them, in
        seconds. The default deadline is 10 s, and 20 s for a push. `encoder` replaces values in
        `data` that JSON lacks."""
        self._transport = AsyncTransport(Cluster(apis, key, app, deadline, attempt, encoder), ca)
        self._encoder = encoder

    async def push_to_user(self, user: UserId, data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes a JSON value, or bytes, to all connections of a user."""
        return await self._transport.run(_pushes.to_one(("user", user_name(user)), data, options, self._encoder))

    async def push_to_connection(self, connection: str, data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes to one connection."""
        return await self._transport.run(_pushes.to_one(("connection", connection), data, options, self._encoder))

    async def push_to_topic(self, topic: str, data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes to the subscribers of a topic."""
        return await self._transport.run(_pushes.to_one(("topic", topic), data, options, self._encoder))

    async def push_to_topics(self, topics: Iterable[str], data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes to the subscribers of up to 256 topics, once to each. Nothing is stored."""
        return await self._transport.run(_pushes.to_topics(topics, data, options, self._encoder))

    async def push_to_session(self, session: str, data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes to the process that holds a session on a stream, not to its clients."""
        return await self._transport.run(_pushes.to_session(session, data, options, self._encoder))

    async def broadcast(self, data: object, **options: Unpack[PushOptions]) -> PushResult:
        """Pushes to every connection."""
        return await self._transport.run(_pushes.to_everybody(data, options, self._encoder))

    async def push_to_users(
        self, users: Iterable[AnyUser], data: object, **options: Unpack[PushOptions]
    ) -> dict[AnyUser, PushResult | Refused]:
        """Pushes one message to up to 10,000 users."""
        return await self._transport.run(_pushes.to_users(users, data, options, self._encoder))

    async def push_batch(
        self, items: Iterable[BatchItem], **options: Unpack[BatchOptions]
    ) -> list[PushResult | Refused]:
        """Sends up to 1,000 messages in order, and returns a result for each."""
        return await self._transport.run(_pushes.batch(items, options, self._encoder))

    async def call(
        self, user: UserId, event: str, data: object = None, **options: Unpack[UserCallOptions]
    ) -> CallResult:
        """Calls the one connection of a user, and returns its answer, or the reason why there is
        none. A call that may have reached a client is never repeated."""
        return await self._transport.call_client(_calls.to_user(self._transport.cluster, user, event, data, options))

    async def call_connection(
        self, connection: str, event: str, data: object = None, **options: Unpack[ConnectionCallOptions]
    ) -> CallResult:
        """Calls one connection, like `call`."""
        call = _calls.to_connection(self._transport.cluster, connection, event, data, options)
        return await self._transport.call_client(call)

    async def user_messages(self, user: UserId, **options: Unpack[RangeOptions]) -> Messages:
        """Reads the stored messages of a user. Each page has its own deadline."""
        return await self._read(_messages.Reader("users", user_name(user), options))

    async def confirm_user_messages(self, user: UserId, position: str, **options: Unpack[CallOptions]) -> InboxState:
        """Confirms the messages of a user up to the one with this position or ID, for all devices.
        An earlier one changes nothing."""
        return await self._transport.run(_messages.confirm(user_name(user), position, options))

    async def topic_messages(self, topic: str, **options: Unpack[RangeOptions]) -> Messages:
        """Reads the stored messages of a topic. Each page has its own deadline."""
        return await self._read(_messages.Reader("topics", topic, options))

    async def delete_user_messages(self, user: UserId, **options: Unpack[CallOptions]) -> int:
        """Deletes the stored messages of a user, and returns their number."""
        return await self._transport.run(_messages.delete("users", user_name(user), options))

    async def delete_topic_messages(self, topic: str, **options: Unpack[CallOptions]) -> int:
        """Deletes the stored messages of a topic, and returns their number."""
        return await self._transport.run(_messages.delete("topics", topic, options))

    async def delete_user_message(self, user: UserId, position: str, **options: Unpack[CallOptions]) -> bool:
        """Deletes the message of a user with this position or ID. False if there was none."""
        return await self._transport.run(_messages.delete_one("users", user_name(user), position, options))

    async def delete_topic_message(self, topic: str, position: str, **options: Unpack[CallOptions]) -> bool:
        """Deletes the message of a topic with this position or ID. False if there was none."""
        return await self._transport.run(_messages.delete_one("topics", topic, position, options))

    async def user(self, user: UserId, **options: Unpack[ReadOptions]) -> User:
        """Looks up a user."""
        return await self._transport.run(_lookups.user(user, options))

    async def users(self, users: Iterable[AnyUser], **options: Unpack[ReadOptions]) -> dict[AnyUser, User]:
        """Looks up at most 10,000 users at one revision."""
        return await self._transport.run(_lookups.users(users, options))

    async def connection(self, connection: str, **options: Unpack[ReadOptions]) -> Connection | None:
        """Looks up a connection."""
        return await self._transport.run(_lookups.connection(connection, options))

    async def topic(self, topic: str, **options: Unpack[ReadOptions]) -> Topic:
        """Counts the subscribers of a topic."""
        return await self._transport.run(_lookups.topic(topic, options))

    async def members(self, topic: str, **options: Unpack[ReadOptions]) -> Members:
        """Lists all subscribers of a topic. Each page of 1,000 has its own deadline."""
        pages = list[Json]()
        cursor = None
        while cursor := await self._transport.run(_lookups.members_page(topic, cursor, pages, options)):
            pass
        return _lookups.members_of(pages)

    async def subscribe(self, user: UserId, topics: Iterable[str], **options: Unpack[CallOptions]) -> Subscription:
        """Subscribes the current connections of a user to topics."""
        return await self._transport.run(_control.subscription(user, "subscribe", topics, options))

    async def unsubscribe(self, user: UserId, topics: Iterable[str], **options: Unpack[CallOptions]) -> Subscription:
        """Ends subscriptions of the current connections of a user."""
        return await self._transport.run(_control.subscription(user, "unsubscribe", topics, options))

    async def disconnect(self, user: UserId, **options: Unpack[DisconnectOptions]) -> Disconnection:
        """Closes the connections of a user."""
        return await self._transport.run(_control.disconnect(user, options))

    async def logout(self, user: UserId, **options: Unpack[LogoutOptions]) -> Logout:
        """Invalidates the tokens that a user has got so far, and closes their connections."""
        return await self._transport.run(_access.logout(user, options))

    async def ban(self, user: UserId, **options: Unpack[BanOptions]) -> BanResult:
        """Closes the connections of a user, and refuses new ones. Replaces an earlier ban."""
        return await self._transport.run(_access.ban(user, options))

    async def unban(self, user: UserId, **options: Unpack[CallOptions]) -> bool:
        """Lifts a ban. Returns False if the user was not banned."""
        return await self._transport.run(_access.unban(user, options))

    async def bans(self, **options: Unpack[BanListOptions]) -> list[Ban]:
        """Lists all bans in the order of their users. Each page of 1,000 has its own deadline."""
        found = list[Ban]()
        cursor = None
        while cursor := await self._transport.run(_access.bans_page(cursor, found, options)):
            pass
        return found

    async def set_message_rule(self, name: str, **options: Unpack[MessageRuleOptions]) -> MessageRule:
        """Stores the messages of the topics and users that a rule names. An existing rule keeps
        what is left out."""
        return await self._transport.run(_message_rules.put(name, options))

    async def delete_message_rule(self, name: str, **options: Unpack[CallOptions]) -> bool:
        """Deletes a rule. Returns False if there was none with this name."""
        return await self._transport.run(_message_rules.delete(name, options))

    async def message_rules(self, **options: Unpack[ReadOptions]) -> list[MessageRule]:
        """Lists the message rules in the order of their names."""
        return await self._transport.run(_message_rules.read_all(options))

    async def set_member_rule(self, name: str, **options: Unpack[MemberRuleOptions]) -> MemberRule:
        """Keeps the members of the topics that a rule names. A rule keeps what is left out."""
        return await self._transport.run(_member_rules.put(name, options))

    async def delete_member_rule(self, name: str, **options: Unpack[CallOptions]) -> bool:
        """Deletes a member rule. Returns False if there was none with this name."""
        return await self._transport.run(_member_rules.delete(name, options))

    async def member_rules(self, **options: Unpack[ReadOptions]) -> list[MemberRule]:
        """Lists the member rules in the order of their names."""
        return await self._transport.run(_member_rules.read_all(options))

    async def topic_users(self, topic: str, **options: Unpack[CallOptions]) -> TopicUsers:
        """Lists the members of a topic under a rule. Each page of 1,000 has its own deadline."""
        pages = list[Json]()
        cursor = None
        while cursor := await self._transport.run(_member_rules.users_page(topic, cursor, pages, options)):
            pass
        return _member_rules.users_of(pages)

    async def rule_topics(self, name: str, **options: Unpack[CallOptions]) -> RuleTopics:
        """Lists the topics of a rule that have members. Each page of 1,000 has its own deadline."""
        pages = list[Json]()
        cursor = None
        while cursor := await self._transport.run(_member_rules.topics_page(name, cursor, pages, options)):
            pass
        return _member_rules.topics_of(pages)

    async def user_topics(self, user: UserId, **options: Unpack[ReadOptions]) -> UserTopics:
        """Lists the topics of which a user is a subscriber or a member."""
        return await self._transport.run(_member_rules.user_topics(user, options))

    @overload
    async def watch(self, **options: Unpack[WatchOptions]) -> AsyncWatch[Change]: ...

    @overload
    async def watch(self, **options: Unpack[AnyWatchOptions]) -> AsyncWatch[AnyChange]: ...

    async def watch(self, **options: Unpack[AnyWatchOptions]) -> AsyncWatch[AnyChange]:
        """Starts a watch. Without `after`, it has every change after this call returns."""
        after = options.get("after")
        if after is None:
            after = (await self._transport.run(_watch.start(options))).revision
        return AsyncWatch(self._transport, after, options)

    async def close(self) -> None:
        """Closes the connections of the running event loop to the cluster."""
        await self._transport.close()

    async def _read(self, reader: _messages.Reader) -> Messages:
        while (found := await self._transport.run(reader.next_page())) is None:
            pass
        return found

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
