//! Cargo targets whose tests a mutant can name.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::Deserialize;

use crate::run::cluster::HarnessError;

/// Library or integration test.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) package: String,
    /// Folder of the package, in which its tests run.
    pub(super) folder: PathBuf,
    pub(super) is_library: bool,
    /// Folder with the sources of the target.
    #[cfg_attr(not(test), expect(dead_code, reason = "for the check of the names"))]
    pub(super) sources: PathBuf,
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    targets: Vec<PackageTarget>,
}

#[derive(Deserialize)]
struct PackageTarget {
    name: String,
    kind: Vec<String>,
    src_path: PathBuf,
    test: bool,
}

/// Program of Cargo.
pub(super) fn cargo() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// Targets with tests in a tree, by their names.
pub(super) fn targets(tree: &Path) -> Result<BTreeMap<String, Target>, HarnessError> {
    let output = Command::new(cargo())
        .args(["metadata", "--no-deps", "--offline", "--format-version=1"])
        .current_dir(tree)
        .output()?;
    let metadata: Metadata = serde_json::from_slice(&output.stdout).map_err(|error| {
        let said = String::from_utf8_lossy(&output.stderr);
        HarnessError(format!("cargo metadata: {error}; {said}"))
    })?;

    let mut targets = BTreeMap::new();
    for package in metadata.packages {
        for target in package.targets {
            let is_library = target.kind == ["lib"];
            if target.test && (is_library || target.kind == ["test"]) {
                let found = Target {
                    package: package.name.clone(),
                    folder: package.manifest_path.with_file_name(""),
                    is_library,
                    sources: target.src_path.with_file_name(""),
                };
                targets.insert(target.name, found);
            }
        }
    }
    Ok(targets)
}
