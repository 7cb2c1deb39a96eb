"""Check of the relative links and anchors in all tracked Markdown files, and of the manual's index."""

import posixpath
import re
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from urllib.parse import unquote, urlsplit

from pages import CANNOT_RUN, ROOT, blank, line_of, prose

INDEX = "docs/README.md"

CODE_SPAN = re.compile(r"(?<!`)(`+)(?!`)(?:(?!\n\n).)+?(?<!`)\1(?!`)", re.DOTALL)
HEADING = re.compile(r"^ {0,3}#{1,6} +(.*?)(?: +#+)? *$", re.MULTILINE)
HTML_ANCHOR = re.compile(r"""<[a-z][^>]*\b(?:id|name)="([^"]+)\"""")

# Inline links and images, definitions of reference links, and attributes in HTML.
LINKS = [
    re.compile(r"\]\(\s*<?([^\s)>]*)"),
    re.compile(r"^ {0,3}\[[^\]^]+\]: +<?([^\s>]+)", re.MULTILINE),
    re.compile(r"""<[a-z][^>]*\b(?:href|src)="([^"]+)\""""),
]


@cache
def read(page: str) -> str:
    return prose((ROOT / page).read_text(encoding="utf-8"))


def slug(heading: str) -> str:
    """Anchor that GitHub makes of a heading: its text in lower case, without punctuation."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
    return re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-")


@cache
def anchors(page: str) -> set[str]:
    """Anchors of a page. GitHub appends -1, -2 and so on to repeated ones."""
    found: set[str] = set()
    for heading in HEADING.findall(read(page)):
        anchor, repeats = slug(heading), 0
        while anchor in found:
            repeats += 1
            anchor = f"{slug(heading)}-{repeats}"
        found.add(anchor)
    return found | set(HTML_ANCHOR.findall(read(page)))


def links(page: str) -> Iterator[tuple[int, str, str]]:
    """Line, path from the root of the repository, and anchor of each relative link."""
    text = blank(CODE_SPAN, read(page))
    for found in (found for pattern in LINKS for found in pattern.finditer(text)):
        url = urlsplit(found[1])
        if not url.scheme and not url.netloc:
            path = posixpath.join(posixpath.dirname(page), unquote(url.path)) if url.path else page
            yield line_of(text, found.start()), posixpath.normpath(path).lstrip("/"), unquote(url.fragment)


def broken_links(page: str) -> Iterator[str]:
    for line, path, anchor in links(page):
        if path.startswith("..") or not (ROOT / path).exists():
            yield f"{page}:{line}: {path} is not in the repository"
        elif anchor and path.endswith(".md") and anchor not in anchors(path):
            yield f"{page}:{line}: {path} has no anchor #{anchor}"


def unlisted(pages: list[str]) -> Iterator[str]:
    listed = {INDEX} | {path for _, path, _ in links(INDEX)}
    return (f"{INDEX} does not list {page}" for page in pages if page.startswith("docs/") and page not in listed)


def main() -> int:
    try:
        tracked = subprocess.check_output(["git", "ls-files", "-z", "*.md"], cwd=ROOT, text=True, timeout=60)
    except (OSError, subprocess.CalledProcessError) as error:
        print(f"git does not list the tracked files: {error}")
        return CANNOT_RUN
    pages = [page for page in tracked.split("\0") if (ROOT / page).is_file()]
    findings = [finding for page in pages for finding in broken_links(page)] + list(unlisted(pages))
    if INDEX not in pages:
        findings.append(f"{INDEX} is not tracked")
    count = sum(1 for page in pages for _ in links(page))
    print(*findings, f"{count} links in {len(pages)} pages, {len(findings)} findings", sep="\n")
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main())
