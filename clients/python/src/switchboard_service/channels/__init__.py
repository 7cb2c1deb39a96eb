"""Channel layer and middleware for Django Channels 4. They need the extra `channels`."""

from ._layer import SwitchboardChannelLayer
from ._middleware import SwitchboardMiddleware

__all__ = ["SwitchboardChannelLayer", "SwitchboardMiddleware"]
