//! The Rust SDK as users have it: in a package outside of this project, by path and by git URL,
//! with the programs of the manual.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use serde_json::{Value, json};

use crate::harness::{Cluster, eventually};

/// Packages that only the server needs, or beginnings of their names.
const OF_THE_SERVER: [&str; 14] = [
    "axum",
    "clap",
    "imbl",
    "jsonwebtoken",
    "metrics",
    "openraft",
    "p256",
    "raft-log",
    "rcgen",
    "sled",
    "switchboard-directory",
    "switchboard-raft",
    "switchboard-runtime",
    "x509-cert",
];

/// Maximum packages that a user of the SDK has to build, with the SDK and without their own.
const PACKAGES_MAX: usize = 70;
const PACKAGES_WITH_REGISTRY_MAX: usize = 90;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Package outside of this project, whose programs are those of `docs/reference/rust-sdk.md`.
struct Outside {
    folder: tempfile::TempDir,
}

impl Outside {
    /// Creates the package. `source` says where the SDK is.
    fn create(source: &str, features: &[&str]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let manifest = format!(
            "[package]\nname = \"outside\"\nversion = \"0.1.0\"\nedition = \"2024\"\n\n[dependencies]\n\
             switchboard-client = {{ {source}, features = {features:?} }}\nserde_json = \"1\"\n\
             tokio = {{ version = \"1\", features = [\"macros\", \"rt-multi-thread\"] }}\n\n\
             [profile.dev]\ndebug = false\nincremental = false\n"
        );
        std::fs::write(folder.path().join("Cargo.toml"), manifest).unwrap();
        std::fs::copy(root().join("Cargo.lock"), folder.path().join("Cargo.lock")).unwrap();
        let programs = folder.path().join("src/bin");
        std::fs::create_dir_all(&programs).unwrap();
        let manual = std::fs::read_to_string(root().join("docs/reference/rust-sdk.md")).unwrap();
        let blocks = manual
            .split("```rust\n")
            .skip(1)
            .map(|rest| rest.split_once("```").unwrap().0);
        for (name, program) in ["push", "call", "watch", "owner"].into_iter().zip(blocks) {
            std::fs::write(programs.join(format!("{name}.rs")), program).unwrap();
        }
        Self { folder }
    }

    /// Runs Cargo in the package.
    fn cargo(&self, arguments: &[&str], home: Option<&Path>) -> Output {
        let mut cargo = Command::new(env!("CARGO"));
        cargo
            .args(arguments)
            .current_dir(self.folder.path())
            .env("CARGO_TARGET_DIR", target());
        if let Some(home) = home {
            cargo.env("CARGO_HOME", home);
        }
        cargo.output().unwrap()
    }

    /// Builds some of the programs without a network, and checks which packages that takes.
    fn build(&self, programs: &[&str], packages_max: usize, home: Option<&Path>) {
        let built = self.cargo(&[&["build", "--offline"], programs].concat(), home);
        assert!(
            built.status.success(),
            "{}",
            String::from_utf8_lossy(&built.stderr)
        );
        let tree = self.cargo(
            &[
                "tree",
                "--offline",
                "--edges",
                "normal,build",
                "--prefix",
                "none",
            ],
            home,
        );
        let tree = String::from_utf8(tree.stdout).unwrap();
        let packages: BTreeSet<&str> = tree
            .lines()
            .filter_map(|line| line.split(' ').next())
            .filter(|name| *name != "outside")
            .collect();
        assert!(packages.contains("switchboard-client"), "{tree}");
        let of_server = packages
            .iter()
            .filter(|name| OF_THE_SERVER.iter().any(|server| name.starts_with(server)));
        assert_eq!(of_server.collect::<Vec<_>>(), [&""; 0], "{tree}");
        println!("{} packages", packages.len());
        assert!(
            packages.len() <= packages_max,
            "{} packages: {packages:?}",
            packages.len()
        );
    }
}

/// Folder for what is built, which further runs use again.
fn target() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("outside")
}

/// Runs git on a repository of its own, with the files of this project.
fn git(repository: &Path, arguments: &[&str]) {
    let mut git = Command::new("git");
    // Variables of a hook that runs the tests would name another repository.
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("GIT_")) {
        git.env_remove(name);
    }
    git.arg("--git-dir")
        .arg(repository)
        .arg("--work-tree")
        .arg(root())
        .args(arguments)
        .current_dir(root());
    let output = git.output().unwrap();
    assert!(
        output.status.success(),
        "git {arguments:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// Cargo's home with its own repositories, and the downloaded packages of the usual one.
fn cargo_home(folder: &Path) -> Option<PathBuf> {
    let usual = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let usual = usual.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cargo")))?;
    let home = folder.join("home");
    std::fs::create_dir(&home).unwrap();
    std::os::unix::fs::symlink(usual.join("registry"), home.join("registry")).unwrap();
    Some(home)
}

/// Program of the manual. Dropping it kills the process.
struct Owner(Child);

impl Owner {
    fn start(api: &str, name: &str) -> Self {
        let mut program = Command::new(target().join("debug/owner"));
        program
            .env("SWITCHBOARD_API", api)
            .env("OWNER", name)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Self(program.spawn().unwrap())
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "compiles the SDK and its dependencies again: .ci/full sdk"]
async fn the_sdk_works_in_a_package_outside_of_this_project() {
    let source = format!("path = {:?}", root().join("src/client"));
    let without_registry = ["--bin", "push", "--bin", "call", "--bin", "watch"];
    Outside::create(&source, &[]).build(&without_registry, PACKAGES_MAX, None);
    Outside::create(&source, &["registry"]).build(&["--bins"], PACKAGES_WITH_REGISTRY_MAX, None);

    // The owner uses the shortest possible lease, which allows no scaled timeouts.
    let mut cluster = Cluster::found(1).with_defaults();
    cluster.start_all(&[], 1).await;
    let api = cluster.gateway("gw-1").api();
    let add = async |item: &str| {
        let body = json!({ "data": item, "ack": "client" });
        let answer = cluster.http.post(&api, "/v1/users/cart-7/push", body).await;
        let result = &answer.body["results"][0];
        (result["status"] == "acked").then(|| (result["gateway"].clone(), result["reply"].clone()))
    };
    let first = Owner::start(&api, "one");
    let answer = eventually("the first process owns the cart", async || {
        add("apples").await
    })
    .await;
    assert_eq!(answer, (json!("one"), json!(["apples"])));
    let _second = Owner::start(&api, "two");
    assert_eq!(
        add("pears").await,
        Some((json!("one"), json!(["apples", "pears"])))
    );
    drop(first);
    let answer: (Value, Value) =
        eventually("the second one owns it", async || add("plums").await).await;
    assert_eq!(answer, (json!("two"), json!(["plums"])));
}

#[test]
#[ignore = "compiles the SDK and its dependencies again: .ci/full sdk"]
fn the_sdk_is_built_from_a_git_url_without_a_network() {
    if switchboard_test_kit::installed("git").is_none() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let repository = folder.path().join("switchboard.git");
    git(&repository, &["init", "--quiet"]);
    git(&repository, &["add", "--all", "."]);
    let author = [
        "-c",
        "user.name=test",
        "-c",
        "user.email=test@example.com",
        "-c",
        "commit.gpgsign=false",
    ];
    git(
        &repository,
        &[
            &author[..],
            &[
                "commit",
                "--quiet",
                "--no-verify",
                "--message",
                "Everything",
            ],
        ]
        .concat(),
    );

    let home = cargo_home(folder.path()).unwrap();
    let outside = Outside::create(&format!("git = \"file://{}\"", repository.display()), &[]);
    // Cargo fetches no repository, not even a local one, when it is offline. So it does that first,
    // with an empty folder in place of the registry, where it then finds no packages.
    let empty = folder.path().join("empty");
    std::fs::create_dir(&empty).unwrap();
    let replaced = format!("source.nothing.directory={empty:?}");
    let fetch = [
        "--config",
        "source.crates-io.replace-with=\"nothing\"",
        "--config",
        &replaced,
        "fetch",
    ];
    assert!(
        !outside.cargo(&fetch, Some(&home)).status.success(),
        "there are no packages"
    );
    outside.build(&["--bin", "push"], PACKAGES_MAX, Some(&home));
}
