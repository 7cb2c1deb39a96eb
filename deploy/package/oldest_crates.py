"""Usage: python3 deploy/package/oldest_crates.py [FOLDER]

Checks that the Rust SDK names the oldest version of each crate that it brings. With an argument,
it also writes a package for .ci/versions, with the programs of the manual and exactly these
versions.
"""

import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
SDK = ROOT / "src/client"

# The programs of docs/reference/rust-sdk.md, in its order.
PROGRAMS = ["push", "call", "watch", "owner"]


def read_manifest(package: Path) -> dict[str, Any]:
    return tomllib.loads((package / "Cargo.toml").read_text(encoding="utf-8"))


def requirements(package: Path, feature: str | None) -> Iterator[tuple[Path, str, str]]:
    """Package, crate and version of all that a package brings, also through our other packages."""
    manifest = read_manifest(package)
    enabled = manifest["features"][feature] if feature else []
    workspace = read_manifest(ROOT)["workspace"]["dependencies"]

    for section in [manifest, *manifest.get("target", {}).values()]:
        for name, declared in section.get("dependencies", {}).items():
            entry = {"version": declared} if isinstance(declared, str) else declared
            if entry.get("optional") and f"dep:{name}" not in enabled:
                continue

            if "path" in entry:
                yield from requirements((package / entry["path"]).resolve(), None)
            elif name.startswith("switchboard-"):
                yield from requirements(ROOT / workspace[name]["path"], None)
            else:
                yield package, name, entry.get("version", "the version of the workspace")


def oldest_versions() -> dict[str, str]:
    oldest: dict[str, str] = {}
    findings = []
    for package, name, version in requirements(SDK, "registry"):
        place = f"{package.relative_to(ROOT)}/Cargo.toml: {name} has {version}"
        if not re.fullmatch(r"\d+\.\d+\.\d+", version):
            findings.append(f"{place}; name the oldest version that the SDK needs, with three numbers")
        elif oldest.setdefault(name, version) != version:
            findings.append(f"{place}, but {oldest[name]} in another package of the SDK")

    if findings:
        sys.exit("\n".join(findings))
    return oldest


def write_package(folder: Path, oldest: dict[str, str]) -> None:
    lines = ["[workspace]", "[package]", 'name = "oldest"', 'edition = "2024"', "[profile.dev]", "debug = false"]
    lines += ["[dependencies]", f"switchboard-client = {{ path = '{SDK}', features = ['registry'] }}"]
    for name, version in sorted(oldest.items()):
        features = ["macros", "rt-multi-thread"] if name == "tokio" else []
        lines.append(f"{name} = {{ version = '={version}', default-features = false, features = {features} }}")

    programs = folder / "src/bin"
    programs.mkdir(parents=True, exist_ok=True)
    (folder / "Cargo.toml").write_text("\n".join(lines) + "\n", encoding="utf-8")

    manual = (ROOT / "docs/reference/rust-sdk.md").read_text(encoding="utf-8")
    for name, program in zip(PROGRAMS, re.findall(r"(?s)```rust\n(.*?)```", manual), strict=True):
        (programs / f"{name}.rs").write_text(program, encoding="utf-8")


def main(folders: list[str]) -> None:
    if len(folders) > 1 or any(folder.startswith("-") for folder in folders):
        sys.exit(__doc__)

    oldest = oldest_versions()
    for folder in folders:
        write_package(Path(folder), oldest)


if __name__ == "__main__":
    main(sys.argv[1:])
