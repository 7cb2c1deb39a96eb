"""Messages between the processes of an application: the base of the adapters for frameworks."""

from .._status import AdapterStatus
from .outbox import Receipt
from .relay import Relay
from .sender import Sender
from .settings import RelaySettings, topic_of
from .status import status_of
from .thread import LoopThread
from .users import Identity, identity_of

__all__ = [
    "AdapterStatus",
    "Identity",
    "LoopThread",
    "Receipt",
    "Relay",
    "RelaySettings",
    "Sender",
    "identity_of",
    "status_of",
    "topic_of",
]
