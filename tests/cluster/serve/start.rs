//! Start of hosts: their secrets, their help, and the growth of one machine.

use serde_json::json;
use switchboard_test_kit::released_program;

use super::{HOSTS, key};
use crate::harness::{Cluster, Http, PROGRAM, Process, eventually, verb};
use crate::released::rolling::replace;

const TOKEN_SECRET: &str = "SWITCHBOARD_CLIENT_TOKEN_HMAC_SECRET_FILE";

async fn logs(cluster: &Cluster, place: u64, part: &str) {
    let has_part = async || cluster.host(place).log().contains(part).then_some(());
    eventually(&format!("host {place} logs {part:?}"), has_part).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_hosts_are_a_secured_cluster_for_all_commands_and_for_a_plain_gateway() {
    let mut cluster = Cluster::secured(3);
    cluster.new_secret(TOKEN_SECRET);
    cluster.start_hosts().await;
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;

    let api = cluster.host(2).api();
    assert_eq!(cluster.host(2).ready()["role"], "serve");
    assert_eq!(Http::default().get(&api, "/v1/gateways").await.status, 401);
    let wait = ["status", "--wait=nodes", "--api", &api, "-o", "json"];
    let status = cluster.verb(&wait).await.json();
    assert_eq!(status["diagnosis"]["findings"], json!([]), "{status}");
    let members = status["members"].as_array().unwrap();
    assert!(members.len() == 3 && members.iter().all(|member| member["role"] == "voter"));

    let gateways = cluster.read("/v1/gateways").await;
    let gateways = gateways["gateways"].as_array().unwrap();
    let names: Vec<&str> = gateways
        .iter()
        .map(|it| it["id"].as_str().unwrap())
        .collect();
    assert!(
        HOSTS
            .iter()
            .all(|place| names.contains(&&*cluster.ip(*place)))
    );
    assert!(names.contains(&"gw-1"), "{names:?}");

    cluster.check().await;
    let backup = cluster.file("backup").display().to_string();
    let save = ["snapshot", "save", &backup, "--api", &api];
    assert_eq!(cluster.verb(&save).await.code, 0);
    for place in HOSTS {
        let log = cluster.host(place).log();
        assert!(!log.contains("is not that of"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_missing_secret_is_named_and_never_created() {
    let cluster = Cluster::secured(3);
    let data = cluster.file("data");
    let line = switchboard_test_kit::arguments::host(&cluster.ip(1), &data, &cluster.peers());
    let line: Vec<&str> = line.iter().map(String::as_str).collect();
    let secrets = cluster.environment.iter();
    let secrets: Vec<_> = secrets.map(|(name, file)| (&**name, &**file)).collect();

    for (given, lacking) in [
        (&[][..], "lacks cluster.secret, first.key, token.secret."),
        (&secrets, "Give --client-token-hmac-secret-file, or"),
    ] {
        let done = verb(&line, given).await;
        assert!(done.code == 2 && done.err.contains(lacking), "{done:?}");
        assert!(!data.exists());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_takes_the_data_directory_of_a_host() {
    let mut cluster = Cluster::for_hosts();
    cluster.start_hosts().await;
    let api = cluster.host(1).api();
    let backup = cluster.file("backup").display().to_string();
    let ban = ["bans", "add", "mallory", "--api", &api];
    assert_eq!(cluster.verb(&ban).await.code, 0);
    let save = ["snapshot", "save", &backup, "--api", &api];
    assert_eq!(cluster.verb(&save).await.code, 0);

    for place in HOSTS {
        cluster.host_mut(place).kill();
        std::fs::remove_dir_all(cluster.file(&key(place))).unwrap();
    }
    let data = cluster.file(&key(1));
    let restore = [
        "snapshot",
        "restore",
        &backup,
        "--data-dir",
        data.to_str().unwrap(),
    ];
    assert_eq!(cluster.verb(&restore).await.code, 0);

    cluster.start_hosts().await;
    assert_eq!(cluster.read("/v1/bans").await["bans"][0]["user"], "mallory");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_different_cluster_secret_is_named_on_both_sides() {
    let mut cluster = Cluster::for_hosts();
    cluster.start_host(1).await;
    cluster.start_host(2).await;
    cluster.new_secret("SWITCHBOARD_CLUSTER_SECRET_FILE");
    cluster.start_host(3).await;

    for (place, other) in [(1, 3), (3, 1)] {
        let api = cluster.host(place).api();
        eventually("the health check names the secret", async || {
            let why = verb(&["health", "--api", &api], &[]).await.err;
            (why.contains("secret") && why.contains(&cluster.peer(other))).then_some(())
        })
        .await;
        logs(&cluster, place, "secret").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_different_first_key_or_secret_for_tokens_is_named() {
    let mut cluster = Cluster::secured(3);
    cluster.new_secret(TOKEN_SECRET);
    cluster.start_hosts().await;
    let odd = cluster.leading_host().await % 3 + 1;

    cluster.host_mut(odd).terminate();
    cluster.host_mut(odd).ended().await;
    cluster.new_secret(TOKEN_SECRET);
    cluster.new_secret("SWITCHBOARD_FIRST_KEY_FILE");
    cluster.start_host(odd).await;

    logs(&cluster, odd, "the same --client-token-hmac-secret-file").await;
    logs(&cluster, odd, "the same --first-key-file").await;
    let api = cluster.host(odd % 3 + 1).api();
    let finding = cluster.finding(&api, "token_secrets_differ").await;
    let text = format!("A token for the others is refused at {}.", cluster.ip(odd));
    assert_eq!(finding["text"], text);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_machine_grows_to_three_with_its_data_and_its_secrets() {
    let mut cluster = Cluster::found(3);
    let mut launch = cluster.host_launch(1, &[]);
    launch.arguments.retain(|flag| !flag.starts_with("--nodes"));
    let mut alone = Process::launched(launch).await;
    let api = alone.api();
    Http::default().wait_ready(&api).await;
    assert_eq!(alone.ready()["role"], "serve");

    let data = cluster.file(&key(1));
    let first_key = std::fs::read_to_string(data.join("first.key")).unwrap();
    cluster.http = cluster.http.with_key(first_key.trim());
    for command in [
        "bans add mallory",
        "messages rules set news --topics news",
        "push topic news --data 7",
    ] {
        let words: Vec<&str> = command.split(' ').chain(["--api", &api]).collect();
        let done = cluster.verb(&words).await;
        assert_eq!(done.code, 0, "{done:?}");
    }

    for place in [2, 3] {
        let other = cluster.file(&key(place));
        std::fs::create_dir(&other).unwrap();
        for secret in ["cluster.secret", "first.key", "token.secret"] {
            std::fs::copy(data.join(secret), other.join(secret)).unwrap();
        }
        cluster.start_host(place).await;
    }
    alone.terminate();
    assert_eq!(alone.ended().await, 0);
    cluster.start_host(1).await;
    cluster.wait_ready().await;
    let news = cluster.read("/v1/topics/news/messages").await;
    assert_eq!(news["messages"][0]["data"], 7, "{news}");

    // Ready hosts vote, so the first one may fail at once.
    cluster.host_mut(1).kill();
    let bans = cluster.read("/v1/bans").await;
    assert_eq!(bans["bans"][0]["user"], "mallory", "{bans}");
    assert_eq!(alone.run_again().await, 1);
    assert!(alone.log().contains("`switchboard serve --nodes`"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_data_of_a_released_standalone_opens_in_place() {
    let Some(released) = released_program() else {
        return;
    };
    let mut cluster = Cluster::found(1);
    cluster.program = released;
    let mut launch = cluster.host_launch(1, &[]);
    launch.arguments.retain(|flag| !flag.starts_with("--nodes"));
    launch.arguments[0] = String::from("standalone");
    let process = Process::launched(launch).await;
    let api = process.api();
    let name = process.ready()["id"].clone();
    cluster.gateways.insert(key(1), process);
    Http::default().wait_ready(&api).await;

    let data = cluster.file(&key(1));
    let secrets = || {
        ["first.key", "cluster.secret", "token.secret"]
            .map(|name| std::fs::read_to_string(data.join(name)).unwrap())
    };
    let before = secrets();
    cluster.http = cluster.http.with_key(before[0].trim());
    for command in [
        "bans add mallory",
        "messages rules set news --topics news",
        "push topic news --data 7",
    ] {
        let words: Vec<&str> = command.split(' ').chain(["--api", &api]).collect();
        let done = cluster.verb(&words).await;
        assert_eq!(done.code, 0, "{done:?}");
    }

    replace(cluster.host_mut(1), |launch| {
        launch.program = PROGRAM.into();
        launch.arguments[0] = String::from("serve");
    })
    .await;
    Http::default().wait_ready(&api).await;

    assert_eq!(cluster.host(1).ready()["id"], name);
    for (now, before) in secrets().iter().zip(&before) {
        assert_eq!(now.lines().next(), before.lines().next());
    }
    let bans = cluster.read("/v1/bans").await;
    assert_eq!(bans["bans"][0]["user"], "mallory", "{bans}");
    let news = cluster.read("/v1/topics/news/messages").await;
    assert_eq!(news["messages"][0]["data"], 7, "{news}");
}

#[tokio::test]
async fn the_errors_for_the_verb_and_the_table_standalone_name_serve() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("settings.toml");
    std::fs::write(&file, "[standalone]\nmax = 1").unwrap();

    let of_verb = verb(&["standalone", "--data-dir", "data"], &[]).await;
    assert!(
        of_verb.code == 2 && of_verb.err.contains("serve --data-dir data"),
        "{of_verb:?}"
    );

    let check = ["config", "check", "--config", file.to_str().unwrap()];
    let of_table = verb(&check, &[]).await;
    let error = "there is no table [standalone]; there are [serve]";
    assert!(
        of_table.code == 2 && of_table.err.contains(error),
        "{of_table:?}"
    );
}

#[tokio::test]
async fn without_a_list_the_flags_of_hosts_are_refused_and_their_variables_ignored() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("settings.toml");
    let data = json!(scratch.path().join("data"));
    std::fs::write(&file, format!("[serve]\ndata_dir = {data}\nmax = 0")).unwrap();
    let file = file.to_str().unwrap();

    for (flags, code, said) in [
        (&[][..], 2, "[serve] max"),
        (&["--max=1"], 0, "serve: ok"),
        (&["--max=1", "--insecure"], 2, "--insecure needs the hosts"),
    ] {
        let words = [&["config", "check", "--config", file, "serve"], flags].concat();
        let done = verb(&words, &[("SWITCHBOARD_ELECTION", "1ms-2ms")]).await;
        let all = format!("{}{}", done.out, done.err);
        assert!(done.code == code && all.contains(said), "{done:?}");
    }
}

#[tokio::test]
async fn the_short_help_fits_one_screen_and_the_long_one_has_the_rest() {
    let short = verb(&["serve", "-h"], &[]).await.out;
    assert!(short.lines().count() <= 30, "{short}");

    let long = verb(&["serve", "--help"], &[]).await.out;
    for setting in [
        "--lease",
        "SWITCHBOARD_LEASE",
        "--audit-keep",
        "SWITCHBOARD_DATA_DIR",
        "SWITCHBOARD_FIRST_KEY_FILE",
    ] {
        assert!(long.contains(setting), "{setting}");
    }
}
