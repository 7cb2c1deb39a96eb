//! Tests of the files that `init` writes, keeps and refuses.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Parser;

use super::{InitArgs, write};

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: InitArgs,
}

fn init(dir: &Path, flags: &str) -> Result<String, String> {
    let words = ["init", "--dir", dir.to_str().unwrap()]
        .into_iter()
        .chain(flags.split_whitespace());
    write(
        &Line::try_parse_from(words)
            .map_err(|error| error.to_string())?
            .args,
    )
    .map_err(|error| error.message)
}

/// Texts of all files below a folder, by their paths in it.
fn files(dir: &Path) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    for entry in dir.read_dir().unwrap().map(Result::unwrap) {
        let path = entry.path();
        let name = entry.file_name().into_string().unwrap();
        if path.is_dir() {
            found.extend(
                files(&path)
                    .into_iter()
                    .map(|(below, text)| (format!("{name}/{below}"), text)),
            );
        } else {
            found.insert(name, fs::read_to_string(path).unwrap());
        }
    }
    found
}

#[test]
fn without_hosts_there_are_five_private_secrets_that_stay() {
    let scratch = tempfile::tempdir().unwrap();
    let [dir, other] = ["new/secrets", "other"].map(|name| scratch.path().join(name));
    let said = init(&dir, "").unwrap();
    let secrets = files(&dir);
    assert!(
        secrets.keys().eq([
            "cluster.secret",
            "first.key",
            "metrics.key",
            "token.secret",
            "upstream.secret"
        ]),
        "{secrets:?}"
    );
    let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&dir), 0o700);
    init(&other, "").unwrap();
    for (name, text) in &secrets {
        assert_eq!(mode(&dir.join(name)), 0o600);
        assert!(text.trim().len() == 64 || text.starts_with("whsec_"));
        assert_eq!(
            files(scratch.path())
                .values()
                .filter(|known| *known == text)
                .count(),
            1
        );
        assert!(!said.contains(text.trim()));
    }
    init(&dir, "").unwrap();
    assert_eq!(files(&dir), secrets);
}

#[test]
fn a_host_gets_the_files_of_its_roles_and_no_other_secret() {
    let dir = tempfile::tempdir().unwrap();
    let said = init(dir.path(), "--nodes a,fd00::2 --gateways a,10.0.0.3").unwrap();
    let files = files(dir.path());
    let of = |host: &str| {
        files
            .keys()
            .filter_map(|path| path.strip_prefix(host))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!(
        of("a/"),
        "cluster.secret directory.toml first.key gateway.toml metrics.key token.secret upstream.secret"
    );
    assert_eq!(
        of("fd00::2/"),
        "cluster.secret directory.toml first.key metrics.key"
    );
    assert_eq!(
        of("10.0.0.3/"),
        "cluster.secret gateway.toml metrics.key token.secret upstream.secret"
    );
    assert_eq!(files["10.0.0.3/cluster.secret"], files["cluster.secret"]);
    for (file, line) in [
        (
            "a/directory.toml",
            r#"nodes = ["a:7200", "[fd00::2]:7200"]"#,
        ),
        (
            "a/directory.toml",
            r#"data_dir = "/var/lib/switchboard/directory""#,
        ),
        ("a/gateway.toml", r#"advertise_peer = "a:8200""#),
        (
            "10.0.0.3/gateway.toml",
            r#"cluster_secret_file = "/etc/switchboard/cluster.secret""#,
        ),
    ] {
        assert!(
            files[file].lines().any(|found| found == line),
            "{}",
            files[file]
        );
    }
    for step in [
        "ssh -n fd00::2 'sudo systemctl enable --now switchboard-directory@directory'",
        "Prefer 3 or 5",
        "TLS",
    ] {
        assert!(said.contains(step), "{said}");
    }
}

#[test]
fn a_host_with_both_roles_gets_one_file_and_one_unit() {
    let dir = tempfile::tempdir().unwrap();
    let said = init(dir.path(), "--hosts a,b,c:7201 --gateways x").unwrap();
    let files = files(dir.path());

    let of_a = files.keys().filter_map(|path| path.strip_prefix("a/"));
    assert!(of_a.eq([
        "cluster.secret",
        "first.key",
        "metrics.key",
        "serve.toml",
        "token.secret",
        "upstream.secret"
    ]));
    for (file, part) in [
        ("a/serve.toml", r#"nodes = ["a:7200", "b:7200", "c:7201"]"#),
        ("c/serve-7201.toml", r#"listen_clients = "0.0.0.0:8001""#),
        ("x/gateway.toml", r#"directory = ["a:7200", "b:7200""#),
        (
            "targets.yaml",
            r#"["a:8100", "b:8100", "c:8101", "x:8100"]"#,
        ),
    ] {
        assert!(files[file].contains(part), "{}", files[file]);
    }
    for step in [
        "ssh -n b 'sudo systemctl enable --now switchboard-serve@serve'",
        "SWITCHBOARD_API=http://a:8100,http://b:8100,http://c:8101 ",
        "ws://a:8000/ws",
    ] {
        assert!(said.contains(step), "{said}");
    }

    for (flags, why) in [
        ("--hosts a --gateways a", "both need port 8200"),
        ("--hosts a --nodes b", "cannot be used with"),
        ("--hosts a:65000", "101 to 64535"),
        ("--nodes a,b,c:7201 --gateways x", "--hosts does not name"),
    ] {
        let refused = init(dir.path(), flags).unwrap_err();
        assert!(refused.contains(why), "{flags}: {refused}");
    }
}

#[test]
fn growth_keeps_secrets_and_edits_and_names_only_the_new_steps() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    let first = init(dir, "--nodes a --gateways x").unwrap();
    let edited =
        files(dir)["x/gateway.toml"].replace("id = ", "policy = 'newest_wins' # ours\nid = ");
    fs::write(dir.join("x/gateway.toml"), &edited).unwrap();
    let before = files(dir);
    let again = init(dir, "--nodes a --gateways x").unwrap();
    assert!(
        files(dir) == before && first.lines().all(|line| again.contains(line)),
        "{again}"
    );

    fs::remove_file(dir.join("cluster.secret")).unwrap();
    let said = init(dir, "--nodes a,b,c --gateways x").unwrap();
    let after = files(dir);
    for (path, text) in before.iter().filter(|(path, _)| *path != "targets.yaml") {
        assert_eq!(
            after[path],
            text.replace(r#"["a:7200"]"#, r#"["a:7200", "b:7200", "c:7200"]"#),
            "{path}"
        );
    }
    assert_eq!(after["c/cluster.secret"], before["cluster.secret"]);
    assert!(
        said.contains("/x gateway.toml |") && said.contains("ssh -n b 'sudo systemctl"),
        "{said}"
    );
    assert!(!said.contains("ssh -n a 'sudo systemctl"), "{said}");
    assert!(
        first.contains("keys create shop") && !said.contains("keys create shop"),
        "{said}"
    );
}

#[test]
fn the_targets_follow_the_hosts_and_keep_the_label_of_their_cluster() {
    let scratch = tempfile::tempdir().unwrap();
    let [one, other] = ["one", "other"].map(|name| scratch.path().join(name));
    init(&one, "--nodes a --gateways fd00::2").unwrap();
    init(&other, "--nodes a:7201").unwrap();
    assert!(files(&other)["targets.yaml"].ends_with("namespace: \"switchboard-a-7201\"\n"));
    init(&one, "--nodes b,a,c --gateways fd00::2").unwrap();
    let text = files(&one)["targets.yaml"].clone();
    assert!(
        text.contains(r#"- targets: ["b:7100", "a:7100", "c:7100", "[fd00::2]:8100"]"#),
        "{text}"
    );
    assert!(text.ends_with("namespace: \"switchboard-a\"\n"), "{text}");

    let rewritten = "- targets:\n  - a:7101\n";
    fs::write(other.join("targets.yaml"), rewritten).unwrap();
    assert!(
        init(&other, "--nodes a:7201,b")
            .unwrap()
            .contains("update that by hand")
    );
    assert_eq!(files(&other)["targets.yaml"], rewritten);
}

#[test]
fn a_run_that_could_split_a_cluster_is_refused_and_writes_nothing() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path();
    init(dir, "--nodes a --gateways x").unwrap();
    let refuses = |flags: &str, why: &str| {
        let before = files(dir);
        let refused = init(dir, flags).unwrap_err();
        assert!(
            refused.contains(why) && files(dir) == before,
            "{flags}: {refused}"
        );
    };
    refuses(
        "--nodes b,c --gateways x",
        "a/directory.toml belongs to a process that --nodes does not name",
    );
    refuses("--nodes a:7201 --gateways x", "--nodes does not name");
    refuses("--nodes a,b,c", "--gateways does not name");
    refuses("--gateways x", "--nodes");
    refuses("--nodes a --gateways x --config-dir etc", "absolute path");
    let grown = "--nodes a,b,c --gateways x";
    refuses(
        &format!("{grown} --from {}", dir.display()),
        "not the --data-dir of `switchboard serve`",
    );
    fs::write(dir.join("x/token.secret"), "another".repeat(5)).unwrap();
    refuses(grown, "x/token.secret differ");
    fs::write(dir.join("x/token.secret"), "\n").unwrap();
    refuses(grown, "x/token.secret holds no secret");
    for file in ["x/token.secret", "token.secret"] {
        fs::remove_file(dir.join(file)).unwrap();
    }
    refuses(grown, "token.secret is missing");
}
