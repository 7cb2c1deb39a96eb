"""Markdown pages of the repository, split into prose and code blocks."""

import re
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]

# Exit code of a check that can't run on this machine.
CANNOT_RUN = 77

FENCE = re.compile(
    r"^ *(?P<fence>`{3,}|~{3,})(?P<language>[^\n`]*)\n(?P<text>.*?)^ *(?P=fence) *$", re.MULTILINE | re.DOTALL
)


@dataclass(frozen=True)
class Block:
    """Fenced code block."""

    language: str
    text: str
    line: int


def line_of(text: str, offset: int) -> int:
    return text.count("\n", 0, offset) + 1


def blocks(page: str) -> list[Block]:
    return [
        Block(found["language"].strip(), found["text"], line_of(page, found.start())) for found in FENCE.finditer(page)
    ]


def blank(pattern: re.Pattern[str], text: str) -> str:
    """Removes all matches, and keeps the numbers of lines."""
    return pattern.sub(lambda found: "\n" * found[0].count("\n"), text)


def prose(page: str) -> str:
    return blank(FENCE, page)
