//! Tests that can't run on this machine.

use std::io::Write;

/// Reports that the calling test is left out for lack of a program or package.
///
/// # Panics
/// If the variable `CI` is set: there, everything that a test needs must be installed.
pub fn skip(reason: &str) {
    let thread = std::thread::current();
    let test = thread.name().unwrap_or("a test");
    assert!(std::env::var_os("CI").is_none_or(|ci| ci.is_empty()), "{test} can't run: {reason}");
    // The test runner hides the output of `eprintln!` when a test passes.
    let _ = std::io::stderr().write_all(format!("SKIPPED {test}: {reason}\n").as_bytes());
}
