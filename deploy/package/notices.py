"""Usage: notices.py FEATURES FOLDER

Writes the licences of everything in the static program to FOLDER: crates with the C libraries that
they bundle, libraries of the system, and Rust's standard library.
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

LICENCE_FILE = re.compile(r"(un)?licen[cs]e|copying|copyright|notice", re.IGNORECASE)

# Folders of crates whose contents are not compiled into the program.
UNUSED_FOLDERS = {"benches", "contrib", "debian", "examples", "packaging", "tests", "zlib-ng"}

COMMON_LICENCES = Path("/usr/share/common-licenses")

INTRODUCTION = """\
Switchboard is a static program, and contains the libraries below without changes. Rust's standard
library has its notices in THIRD-PARTY-rust.html.

glibc is under the GNU Lesser General Public License, version 2.1 or later. You may change it, link
Switchboard with your version, and reverse-engineer the program to debug such changes. The archive
switchboard-VERSION-sources-ARCHITECTURE.tar, which belongs beside this package, has the sources of
both, and deploy/package/build in it links them.

The GCC Runtime Library Exception covers the parts of libgcc, so their GPL does not extend to the
program.

Crates under the Mozilla Public License 2.0 have their source code in Cargo's public registry, under
the name and version below. `cargo vendor` in the sources of Switchboard downloads it.
"""


@dataclass(frozen=True)
class Library:
    """Linked library, with its licence texts by the names of their files."""

    title: str
    texts: dict[str, str]


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, encoding="utf-8").stdout


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8", errors="replace").strip("\n")


def licence_texts(folder: Path) -> dict[str, str]:
    texts = {}
    for path in sorted(folder.rglob("*")):
        name = path.relative_to(folder)
        is_licence = LICENCE_FILE.match(path.name) and path.suffix != ".rs" and path.is_file()
        if is_licence and UNUSED_FOLDERS.isdisjoint(name.parts):
            texts[str(name)] = read(path)
    return texts


def crates(features: str) -> Iterator[Library]:
    """Crates of other projects. Path dependencies, also patched ones, are parts of Switchboard."""
    selection = ("--locked", "--features", features)
    # The graph of `cargo metadata` also has what only tests and macros need.
    tree = output("cargo", "tree", *selection, "--package=switchboard", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = {tuple(line.split()[:2]) for line in tree.splitlines()}
    host = output("rustc", "--print=host-tuple").strip()
    metadata = json.loads(output("cargo", "metadata", *selection, "--format-version=1", "--filter-platform", host))
    for crate in sorted(metadata["packages"], key=lambda crate: (crate["name"], crate["version"])):
        if crate["source"] is None or (crate["name"], f"v{crate['version']}") not in linked:
            continue
        title = f"{crate['name']} {crate['version']} ({crate['license']})"
        texts = licence_texts(Path(crate["manifest_path"]).parent)
        if not texts and "Apache-2.0" not in re.split(r" OR |/", crate["license"] or ""):
            sys.exit(f"notices.py: {title} has no licence file")
        # Unlike the MIT licence, this one is complete without a line that names the holder.
        yield Library(title, texts or {"Apache-2.0": read(COMMON_LICENCES / "Apache-2.0")})


def system_library(package: str, licence: str) -> Library:
    """Library from a package of this machine, by its source package and its copyright file."""
    architecture = output("dpkg", "--print-architecture").strip()
    source = "--showformat=${source:Package} ${source:Version}"
    title = output("dpkg-query", "--show", source, f"{package}:{architecture}")
    texts = {"copyright": read(Path("/usr/share/doc", package, "copyright")), licence: read(COMMON_LICENCES / licence)}
    return Library(title, texts)


def libraries(features: str) -> Iterator[Library]:
    yield system_library("libc6-dev", "LGPL-2.1")
    yield system_library("libgcc-s1", "GPL-3")
    if "kafka-tls" in features:
        yield system_library("libssl-dev", "Apache-2.0")
    yield from crates(features)


def render(features: str) -> str:
    """List of the libraries, and then each distinct text once."""
    numbers: dict[str, int] = {}
    lines = [INTRODUCTION]
    for library in libraries(features):
        lines.append(library.title)
        for name, text in library.texts.items():
            lines.append(f"    {name}: text {numbers.setdefault(text, len(numbers) + 1)}")
    for text, number in numbers.items():
        lines.append(f"\n{f' Text {number} ':=^100}\n\n{text}")
    return "\n".join(lines) + "\n"


def main(features: str, folder: str) -> None:
    Path(folder, "THIRD-PARTY.txt").write_text(render(features), encoding="utf-8")
    sysroot = output("rustc", "--print=sysroot").strip()
    shutil.copyfile(Path(sysroot, "share/doc/rust/COPYRIGHT-library.html"), Path(folder, "THIRD-PARTY-rust.html"))


if __name__ == "__main__":
    main(*sys.argv[1:])
