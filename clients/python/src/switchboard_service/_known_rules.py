"""Member rules of the app, as the responses of a session tell them."""

import re

from ._encoding import Json
from ._patterns import any_of, literals_of

GOIM_CLIENTS = "goim-clients"
"""Internal topic of the cluster, which no rule covers."""


class KnownRules:
    """Only the event loop of the registry changes them. Any thread may read them."""

    def __init__(self) -> None:
        self.version = 0
        self.is_behind = False
        """Whether the latest response has named a later version, without its patterns."""
        self.pattern: re.Pattern[str] | None = None

    def covers(self, topic: str) -> bool:
        pattern = self.pattern
        return pattern is not None and topic != GOIM_CLIENTS and pattern.fullmatch(topic) is not None

    def adopt(self, field: Json | None) -> bool:
        """Takes the `member_rules` of a response. Returns whether the rules have changed."""
        self.is_behind = False
        if field is None or field["version"] <= self.version:
            return False
        if "topics" not in field:
            self.is_behind = True
            return False

        self.version = field["version"]
        self.pattern = any_of(map(literals_of, field["topics"]))
        return True
