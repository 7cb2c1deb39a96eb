"""Differences between the releases of Channels, and the settings that only channels_redis has."""

from collections.abc import Iterable

import channels
from channels.layers import BaseChannelLayer

from .._versions import require

require("channels", channels.__version__, "4.0")

REPLACEMENTS = {
    "hosts": "name the gateways in `apis`",
    "prefix": "give each site its own `app`",
    "symmetric_encryption_keys": "use TLS, or override `serialize` and `deserialize`",
    "serializer_format": "override `serialize` and `deserialize`",
}


def refuse_settings(names: Iterable[str]) -> None:
    for name in names:
        advice = f": {REPLACEMENTS[name]}" if name in REPLACEMENTS else ""
        raise TypeError(f"SwitchboardChannelLayer has no setting `{name}`{advice}")


class BaseLayer(BaseChannelLayer):  # type: ignore[misc]
    """Base class whose checks have the names that they got during Channels 4.2."""

    if not hasattr(BaseChannelLayer, "require_valid_channel_name"):
        require_valid_channel_name = BaseChannelLayer.valid_channel_name
        require_valid_group_name = BaseChannelLayer.valid_group_name
