//! Starts that would found a second cluster with the secrets of the first.

use switchboard_test_kit::{Launch, run_command};

use super::{HOSTS, key};
use crate::harness::{Cluster, Http, Process, eventually, in_time};

const SECRETS: [&str; 3] = ["cluster.secret", "first.key", "token.secret"];

fn without_list(cluster: &Cluster, place: u64) -> Launch {
    let mut launch = cluster.host_launch(place, &[]);
    launch.arguments.retain(|flag| !flag.starts_with("--nodes"));
    launch
}

/// Asserts that a start ends with an error of usage, which has these words.
async fn assert_refused(launch: &Launch, words: &str) {
    let line: Vec<&str> = launch.arguments.iter().map(String::as_str).collect();
    let variables = launch.environment.iter();
    let variables: Vec<_> = variables.map(|(name, text)| (&**name, &**text)).collect();

    let done = in_time("a refusal", run_command(&launch.program, &line, &variables)).await;
    let done = done.unwrap();
    assert!(done.code == 2 && done.err.contains(words), "{done:?}");
}

/// Runs the first host alone until mallory is banned, and copies its secrets to the other hosts.
async fn run_alone(cluster: &mut Cluster) {
    let mut alone = Process::launched(without_list(cluster, 1)).await;
    let api = alone.api();
    Http::default().wait_ready(&api).await;

    let data = cluster.file(&key(1));
    let first_key = std::fs::read_to_string(data.join("first.key")).unwrap();
    cluster.http = cluster.http.with_key(first_key.trim());
    let ban = cluster
        .verb(&["bans", "add", "mallory", "--api", &api])
        .await;
    assert_eq!(ban.code, 0, "{ban:?}");
    alone.terminate();
    assert_eq!(alone.ended().await, 0);

    for place in [2, 3] {
        copy_secrets(cluster, &key(1), &key(place));
    }
}

fn copy_secrets(cluster: &Cluster, from: &str, to: &str) {
    let [from, to] = [from, to].map(|name| cluster.file(name));
    std::fs::create_dir(&to).unwrap();
    for secret in SECRETS {
        std::fs::copy(from.join(secret), to.join(secret)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_with_shared_secrets_and_no_list_is_refused() {
    let given = Cluster::for_hosts();
    assert_refused(&without_list(&given, 1), "Give --nodes").await;

    let mut copied = Cluster::found(3);
    run_alone(&mut copied).await;
    assert_refused(&without_list(&copied, 2), "Give --nodes").await;
    assert_refused(&copied.host_launch(2, &[copied.ip(2)]), "a cluster has run").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_empty_hosts_with_the_secrets_of_one_machine_wait_for_its_data() {
    let mut cluster = Cluster::found(3);
    run_alone(&mut cluster).await;
    let data = cluster.file(&key(1));
    let aside = cluster.file("aside");
    std::fs::rename(&data, &aside).unwrap();
    copy_secrets(&cluster, "aside", &key(1));

    for place in HOSTS {
        cluster.start_host(place).await;
    }
    for api in cluster.apis() {
        eventually("the host names the obstacle", async || {
            let answer = cluster.http.try_get(&api, "/readyz").await?;
            assert_eq!(answer.status, 503, "{}", answer.body);
            let why = answer.body.to_string();
            (why.contains("refuse to found") && why.contains("a cluster has run")).then_some(())
        })
        .await;
    }

    cluster.host_mut(1).kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&aside, &data).unwrap();
    cluster.start_host(1).await;
    cluster.wait_ready().await;
    assert_eq!(cluster.read("/v1/bans").await["bans"][0]["user"], "mallory");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hosts_that_have_lost_all_data_begin_again_only_when_the_mark_is_deleted() {
    let mut cluster = Cluster::for_hosts();
    cluster.start_hosts().await;
    let lose_data = |cluster: &mut Cluster| {
        for place in HOSTS {
            cluster.host_mut(place).kill();
            std::fs::remove_dir_all(cluster.file(&key(place))).unwrap();
        }
    };
    let file = cluster.file("cluster-secret");
    let marked = eventually("the secret has its mark", async || {
        let text = std::fs::read_to_string(&file).unwrap();
        (text.lines().count() == 2).then_some(text)
    })
    .await;

    lose_data(&mut cluster);
    for place in HOSTS {
        cluster.start_host(place).await;
    }
    let refuses = async || {
        cluster
            .host(1)
            .log()
            .contains("refuse to found")
            .then_some(())
    };
    eventually("the log names the obstacle", refuses).await;

    lose_data(&mut cluster);
    std::fs::write(&file, marked.lines().next().unwrap()).unwrap();
    cluster.start_hosts().await;
}
