"""Usage: python3 deploy/package/supported.py [oldest | newest]

Checks the table "Supported versions" of docs/start/installing.md against the manifests and the
locked packages of the libraries, and the versions that the Rust SDK asks for. With an argument, it
also prints that column for .ci/versions, in lines of library, name and version.
"""

import json
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from oldest_crates import oldest_versions

ROOT = Path(__file__).resolve().parents[2]
PAGE = "docs/start/installing.md"


class Row(NamedTuple):
    library: str
    oldest: str
    newest: str


def read(path: str) -> str:
    return (ROOT / path).read_text(encoding="utf-8")


def find(pattern: str, text: str) -> str:
    found = re.search(pattern, text, re.MULTILINE)
    if not found:
        sys.exit(f"{pattern} matches nothing in {text[:200]!r}")
    return found[1]


def numbers(version: str) -> list[int]:
    """Comparable form, in which 4 equals 4.0.0."""
    return [int(part) for part in f"{version}.0.0".split(".")[:3]]


def read_table() -> dict[str, Row]:
    """Rows by the name of their package or runtime, in lower case."""
    lines = find(r"(?s)^### Supported versions$.*?^\|---[^\n]*\n(.*?)\n\n", read(PAGE))
    table = {}
    for line in lines.lower().splitlines():
        library, name, oldest, newest = (cell.strip() for cell in line.split("|")[1:5])
        table[name] = Row(library, oldest, newest)
    return table


def declared_ranges() -> Iterator[tuple[str, str]]:
    yield from json.loads(read("clients/js/package.json"))["peerDependencies"].items()

    package = json.loads(read("clients/node/package.json"))
    for section in ["engines", "dependencies", "peerDependencies"]:
        yield from package.get(section, {}).items()

    project = tomllib.loads(read("clients/python/pyproject.toml"))["project"]
    yield "python", project["requires-python"]
    for requirements in [project["dependencies"], *project["optional-dependencies"].values()]:
        yield from re.findall(r"^([\w.-]+)\S*?([<>=~].*)", "\n".join(requirements).lower(), re.MULTILINE)

    yield "go", find(r"^go (.+)", read("clients/go/go.mod"))
    yield "java", find(r"<maven.compiler.release>(\d+)", read("clients/java/pom.xml"))


def locked_versions() -> Iterator[tuple[str, str]]:
    for path, package in json.loads(read("package-lock.json"))["packages"].items():
        yield path.removeprefix("node_modules/"), package.get("version", "")
    for file in (ROOT / "clients/python").glob("requirements*.txt"):
        yield from re.findall(r"^(\S+)==([\d.]+)", file.read_text().lower(), re.MULTILINE)
    yield "jackson", find(r"<jackson.version>([\d.]+)", read("clients/java/pom.xml"))


def differences(table: dict[str, Row]) -> Iterator[str]:
    for name, declared in declared_ranges():
        row = table.get(name)
        if not row:
            yield f"{name} is missing, and a manifest has {declared}"
        elif numbers(row.oldest) != numbers(find(r"([\d.]+)", declared)):
            yield f"{name} begins at {row.oldest}, but its manifest has {declared}"
        elif any(numbers(row.newest) >= numbers(limit) for limit in re.findall(r"<([\d.]+)", declared)):
            yield f"{name} ends at {row.newest}, but its manifest has {declared}"

    for name, locked in locked_versions():
        row = table.get(name)
        if row and not numbers(row.oldest) <= numbers(locked) <= numbers(row.newest):
            yield f"{name} goes from {row.oldest} to {row.newest}, but the project uses {locked}"


def main(columns: list[str]) -> None:
    if columns not in ([], ["oldest"], ["newest"]):
        sys.exit(__doc__)

    oldest_versions()
    table = read_table()
    if findings := [f"{PAGE}: {difference}" for difference in differences(table)]:
        sys.exit("\n".join(findings))

    for column in columns:
        for name, row in table.items():
            print(row.library, name, getattr(row, column))


if __name__ == "__main__":
    main(sys.argv[1:])
