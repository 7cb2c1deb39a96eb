//! Libraries of `tests/cluster/faults`, which replace functions of the C library in a process.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::Path;
use std::process::Command;

/// Path of the library `faults/NAME.rs`, for `LD_PRELOAD`. The first test that needs a version of
/// the source compiles it.
pub fn preloaded(name: &str) -> String {
    let source = format!(
        "{}/tests/cluster/faults/{name}.rs",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut version = DefaultHasher::new();
    version.write(&fs::read(&source).unwrap());
    let library = format!(
        "{}/{name}-{:x}.so",
        env!("CARGO_TARGET_TMPDIR"),
        version.finish()
    );

    let lock = File::create(format!("{library}.lock")).unwrap();
    lock.lock().unwrap();
    if !Path::new(&library).exists() {
        let unfinished = format!("{library}.new");
        compile(&source, &unfinished);
        fs::rename(unfinished, &library).unwrap();
    }
    library
}

fn compile(source: &str, library: &str) {
    let compiler = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let compiled = Command::new(compiler)
        .args([
            "--edition=2024",
            "--crate-type=cdylib",
            "-Copt-level=1",
            "-Dwarnings",
        ])
        .args([source, "-o", library])
        .output()
        .unwrap();
    assert!(
        compiled.status.success(),
        "{}",
        String::from_utf8_lossy(&compiled.stderr)
    );
}
