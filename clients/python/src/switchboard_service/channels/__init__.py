"""Channel layer and middleware for Django Channels 4. They need the extra `channels`."""

from ._layer import SwitchboardChannelLayer
from ._middleware import SwitchboardMiddleware
from ._pubsub import SwitchboardPubSubChannelLayer

__all__ = ["SwitchboardChannelLayer", "SwitchboardMiddleware", "SwitchboardPubSubChannelLayer"]
