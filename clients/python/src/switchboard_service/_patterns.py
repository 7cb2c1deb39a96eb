"""Patterns with `*`, as regular expressions."""

import re
from collections.abc import Iterable

_TOKEN = re.compile(r"\\[*\\]|.", re.DOTALL)


def literals_of(pattern: str) -> list[str]:
    """Texts around the wildcards of a rule. A backslash escapes only a star or a backslash."""
    literals = [""]
    for token in _TOKEN.findall(pattern):
        if token == "*":
            literals.append("")
        else:
            literals[-1] += token[-1]
    return literals


def any_of(patterns: Iterable[list[str]]) -> re.Pattern[str] | None:
    """Expression for `fullmatch`, from the literals of each pattern; `None` without patterns."""
    expressions = list(map(_expression, patterns))
    return re.compile("|".join(expressions), re.DOTALL) if expressions else None


def _expression(literals: list[str]) -> str:
    """Regular expression that never backtracks over a `*`, because clients may name rooms."""
    first, *rest = map(re.escape, literals)
    return first + "".join(f"(?>.*?{part})" for part in rest[:-1]) + "".join(f".*{part}" for part in rest[-1:])
