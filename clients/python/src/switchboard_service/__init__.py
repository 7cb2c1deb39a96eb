"""Switchboard for services: tokens, pushes, calls, lookups, watches, webhooks, and a registry."""

from . import _versions  # noqa: F401
from ._access import Ban, BanResult, Logout
from ._async_service import AsyncService
from ._calls import CallError, CallNotSent, CallReply, CallResult, CallUnknown, Candidate
from ._clients import (
    AcknowledgingClient,
    Client,
    MemberEvent,
    Message,
    PeerClient,
    Publisher,
    RoomClient,
    SubscribingClient,
)
from ._control import Disconnection, Subscription, SubscriptionRefusal
from ._errors import HandlerError, SwitchboardError
from ._events import (
    AnyChange,
    Change,
    ChangeType,
    Compacted,
    InboxChange,
    InboxChangeType,
    MemberChange,
    MemberChangeType,
    OccupancyChange,
    OccupancyChangeType,
)
from ._lookups import Connection, Member, Members, Topic, User
from ._member_rules import MemberRule, RuleTopics, TopicUsers, UserTopic, UserTopics
from ._message_rules import MessageRule
from ._messages import InboxState, Messages, StoredMessage
from ._open_calls import AnsweringClient, IncomingCall
from ._options import BatchItem
from ._pushes import Offline, PushResult, Receipt, Refused, Sent, Unsettled
from ._registrations import Owner, Registration
from ._registry import Registry
from ._service import Service
from ._status import AdapterStatus, Status
from ._tokens import TokenSigner, escape_pattern
from ._traces import trace_of
from ._users import UserId
from ._watch import AsyncWatch, Watch
from ._webhooks import WebhookVerifier

__all__ = [
    "AcknowledgingClient",
    "AdapterStatus",
    "AnsweringClient",
    "AnyChange",
    "AsyncService",
    "AsyncWatch",
    "Ban",
    "BanResult",
    "BatchItem",
    "CallError",
    "CallNotSent",
    "CallReply",
    "CallResult",
    "CallUnknown",
    "Candidate",
    "Change",
    "ChangeType",
    "Client",
    "Compacted",
    "Connection",
    "Disconnection",
    "HandlerError",
    "InboxChange",
    "InboxChangeType",
    "InboxState",
    "IncomingCall",
    "Logout",
    "Member",
    "MemberChange",
    "MemberChangeType",
    "MemberEvent",
    "MemberRule",
    "Members",
    "Message",
    "MessageRule",
    "Messages",
    "OccupancyChange",
    "OccupancyChangeType",
    "Offline",
    "Owner",
    "PeerClient",
    "Publisher",
    "PushResult",
    "Receipt",
    "Refused",
    "Registration",
    "Registry",
    "RoomClient",
    "RuleTopics",
    "Sent",
    "Service",
    "Status",
    "StoredMessage",
    "SubscribingClient",
    "Subscription",
    "SubscriptionRefusal",
    "SwitchboardError",
    "TokenSigner",
    "Topic",
    "TopicUsers",
    "Unsettled",
    "User",
    "UserId",
    "UserTopic",
    "UserTopics",
    "Watch",
    "WebhookVerifier",
    "escape_pattern",
    "trace_of",
]
