//! Packages from the registries of other languages, and the programs that tests run with them.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use switchboard_test_kit::{installed_as, skip};
use tokio::process::Command;
use tokio::time::timeout;

use super::scaled;

/// Time limit of one command, such as an installation or a compiler.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);

/// Names of the same browser on different systems.
const BROWSERS: [&str; 4] = [
    "chromium",
    "chromium-browser",
    "google-chrome",
    "google-chrome-stable",
];

/// Libraries of other projects for Node.
pub static NODE_LIBRARIES: Packages = Packages::of("tests/cluster/libraries/node");

/// Libraries of other projects for Python.
pub static PYTHON_LIBRARIES: Packages = Packages::of("tests/cluster/libraries/python");

/// All packages of the npm workspace.
pub static NODE_MODULES: Packages = Packages::of("node_modules");

/// Result of `.ci/packages`, such as the copy of a folder with its locked packages. Tests share it,
/// so none may change it.
pub struct Packages {
    name: &'static str,
}

impl Packages {
    pub const fn of(name: &'static str) -> Self {
        Self { name }
    }

    /// Path of the result. If it is missing or older than its sources, the test is left out with
    /// [`skip`].
    pub async fn folder(&self) -> Option<PathBuf> {
        let name = self.name;
        let output = Command::new(project_file(".ci/packages"))
            .args(["--find", name])
            .env("CARGO_TARGET_TMPDIR", env!("CARGO_TARGET_TMPDIR"))
            .output()
            .await
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_ne!(output.status.code(), Some(2), "{name}: {errors}");

        if !output.status.success() {
            skip(&format!(
                "{name} is not installed, or has changed since: run `.ci/packages`"
            ));
            return None;
        }
        Some(String::from_utf8(output.stdout).unwrap().trim_end().into())
    }
}

/// Python interpreter that has [`PYTHON_LIBRARIES`].
pub async fn python() -> Option<Command> {
    Some(Command::new(
        PYTHON_LIBRARIES.folder().await?.join(".venv/bin/python"),
    ))
}

/// Absolute path of a file of the project.
pub fn project_file(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Runs a shell command in a folder, and fails the test if the command fails.
pub async fn run(command: &str, folder: &Path) {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).current_dir(folder);
    run_program(&mut shell, COMMAND_TIMEOUT)
        .await
        .unwrap_or_else(|why| panic!("{command}: {why}"));
}

/// Runs a program within a time that is [`scaled`]. The error contains its output.
pub async fn run_program(program: &mut Command, limit: Duration) -> Result<(), String> {
    let output = program.stdin(Stdio::null()).kill_on_drop(true).output();
    let output = timeout(scaled(limit), output)
        .await
        .map_err(|_| String::from("it took too long"))?;
    let output = output.map_err(|error| error.to_string())?;
    let text = [output.stdout, output.stderr].concat();
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&text).into_owned())
    }
}

/// Path of Chromium. Without it, the test is left out with [`skip`].
pub fn chromium() -> Option<PathBuf> {
    installed_as(&BROWSERS)
}
