"""Secrets and keys that come as the content of a file. The program has the same grammar."""

import re

FLAWS = {
    r"[\x00-\x1f\x7f-\x9f]": "has a control character",
    r"""^(["']).*\1$""": "stands in quotation marks; remove them",
    r"^(;|//|-----|\{\{|\$\{|<%)|:$": "looks like a heading or a placeholder; begin a comment with #",
    r"^[\W_]*$": "has no letter or digit; begin a comment with #",
}
"""Marks of a line that is no secret, each with its cause."""


def secrets_in(setting: str, value: str | bytes, bytes_min: int = 0) -> list[bytes]:
    """Secrets in a setting. Text with a line break is the content of a file, and anything else is
    the secret itself. An error names the number of a line, and never its text."""
    content = value.encode() if isinstance(value, str) else value
    text = _text(content)
    if "\n" not in text:
        if len(content) < bytes_min:
            raise ValueError(f"{setting}: at least {bytes_min} bytes")
        return [content]

    lines = [re.sub(r"(^|\s)#.*", "", line).strip() for line in text.split("\n")]
    secrets = [line.encode() for line in lines if line]
    if not secrets:
        raise ValueError(f"{setting}: the file has no secret; # begins a comment")

    for number, line in enumerate(lines, 1):
        if line and (flaw := _flaw(line, bytes_min, has_others=len(secrets) > 1)):
            raise ValueError(f"{setting}: line {number} {flaw}")
    return secrets


def key_in(value: str) -> str:
    """Key for the API, from its text or from the content of its file."""
    key, *others = secrets_in("key", value)
    if others:
        raise ValueError("key: the file has several keys; leave only one")
    return key.decode().strip()


def _text(content: bytes) -> str:
    """Text without its byte-order mark. Bytes that are no UTF-8 have none."""
    try:
        return content.decode().removeprefix("\ufeff")
    except UnicodeDecodeError:
        return ""


def _flaw(line: str, bytes_min: int, has_others: bool) -> str | None:
    for mark, cause in FLAWS.items():
        if re.search(mark, line):
            return cause

    if len(line.encode()) < bytes_min:
        return f"has fewer than {bytes_min} bytes"
    if has_others and re.search(r"\s", line):
        return "has white space beside other secrets; begin a comment with #"
    return None
