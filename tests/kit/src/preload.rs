//! Libraries of `tests/cluster/faults`, which replace functions of the C library in a process.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Path of the library `faults/NAME.rs` in a folder, for `LD_PRELOAD`. The first caller that needs
/// a version of the source compiles it.
///
/// # Panics
/// If the source does not compile, or the folder can't be written.
pub fn preloaded(name: &str, folder: &Path) -> PathBuf {
    let source = format!("{}/../cluster/faults/{name}.rs", env!("CARGO_MANIFEST_DIR"));
    let mut version = DefaultHasher::new();
    version.write(&fs::read(&source).expect("the source exists"));
    let library = format!("{}/{name}-{:x}.so", folder.display(), version.finish());

    let lock = File::create(format!("{library}.lock")).expect("the folder takes a file");
    lock.lock().expect("the file can be locked");
    if !Path::new(&library).exists() {
        let unfinished = format!("{library}.new");
        compile(&source, &unfinished);
        fs::rename(unfinished, &library).expect("the library can be renamed");
    }
    library.into()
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
        .expect("rustc runs");
    assert!(
        compiled.status.success(),
        "{}",
        String::from_utf8_lossy(&compiled.stderr)
    );
}
