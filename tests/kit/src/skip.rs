//! Tests that can't run on this machine.

use std::io::Write;
use std::path::PathBuf;

/// Reports that the calling test is left out for lack of a program or package.
///
/// # Panics
/// If the variable `CI` is set: there, everything that a test needs must be installed.
pub fn skip(reason: &str) {
    assert!(
        std::env::var_os("CI").is_none_or(|ci| ci.is_empty()),
        "the test can't run: {reason}"
    );
    report(reason);
}

/// Reports that the calling test is left out for lack of something that no installation brings,
/// such as a mount that the kernel refuses. So this is no failure under `CI` either.
pub fn skip_unsupported(reason: &str) {
    report(reason);
}

/// Path of a program in `PATH`. Without the program, the test is left out with [`skip`].
pub fn installed(program: &str) -> Option<PathBuf> {
    installed_as(&[program])
}

/// Like [`installed`], for a program whose name differs between systems.
pub fn installed_as(names: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut places = std::env::split_paths(&path)
        .flat_map(|folder| names.iter().map(move |name| folder.join(name)));
    let found = places.find(|place| place.is_file());
    if found.is_none() {
        skip(&format!("{} is not installed", names.join(" or ")));
    }
    found
}

/// Writes the line that `.ci/run` repeats in its summary.
fn report(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    // The test runner hides the output of `eprintln!` when a test passes.
    let _ = std::io::stderr().write_all(format!("SKIPPED {test}: {reason}\n").as_bytes());
}
