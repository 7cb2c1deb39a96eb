"""Messages between the processes of an application: the base of the adapters for frameworks."""

from .outbox import Receipt
from .relay import Relay
from .sender import Sender
from .settings import RelaySettings, topic_of
from .thread import LoopThread
from .users import Identity, identity_of

__all__ = ["Identity", "LoopThread", "Receipt", "Relay", "RelaySettings", "Sender", "identity_of", "topic_of"]
