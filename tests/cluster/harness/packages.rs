//! Packages from the registries of other languages, and the programs that tests run with them.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use switchboard_test_kit::{installed_as, skip};
use tokio::process::Command;
use tokio::sync::OnceCell;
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

/// Folder of the project with locked packages, which `.ci/packages` installs in a copy.
pub struct Packages {
    source: &'static str,
    installed: OnceCell<Result<(), String>>,
}

impl Packages {
    pub const fn of(source: &'static str) -> Self {
        Self {
            source,
            installed: OnceCell::const_new(),
        }
    }

    /// Copy of the folder, with its packages. If they can't be installed, the test is left out
    /// with [`skip`].
    pub async fn folder(&self) -> Option<PathBuf> {
        let scratch = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let install = async || {
            let mut script = Command::new(project_file(".ci/packages"));
            run_program(
                script.arg(self.source).env("CARGO_TARGET_TMPDIR", scratch),
                COMMAND_TIMEOUT,
            )
            .await
        };
        if let Err(output) = self.installed.get_or_init(install).await {
            let start: Vec<&str> = output.lines().take(3).collect();
            skip(&format!(
                "`.ci/packages {}` fails: {}",
                self.source,
                start.join("; ")
            ));
            return None;
        }
        Some(scratch.join("packages").join(self.source))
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
