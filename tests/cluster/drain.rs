//! Draining gateways: no push is lost, and no client that follows its goodbye is called offline.

mod absent_clients;
mod kept_alive;
mod late_frames;
mod queries;
mod without_urls;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;
use tokio::task::JoinSet;

use crate::harness::{Cluster, Follower, Http, Socket, eventually, pause};

/// Pushes numbers to users in turn until `stop` is set. Returns the numbers acknowledged as
/// written, by user.
async fn push_steadily(
    apis: Vec<String>,
    users: Vec<String>,
    stop: Arc<AtomicBool>,
) -> BTreeMap<String, Vec<u64>> {
    let http = Http::default();
    let mut written: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for (number, (user, api)) in (1..).zip(users.iter().cycle().zip(apis.iter().cycle())) {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let answer = http
            .post(
                api,
                &format!("/v1/users/{user}/push"),
                json!({ "data": number }),
            )
            .await;
        assert_ne!(
            answer.status, 404,
            "{user} was connected all the time: {}",
            answer.body
        );
        let results = answer.body["results"].as_array();
        if results
            .into_iter()
            .flatten()
            .any(|result| result["status"] == "written")
        {
            written.entry(user.clone()).or_default().push(number);
        }
        pause().await;
    }
    written
}

/// Asserts that all acknowledged pushes arrive.
async fn assert_nothing_lost(
    followers: &BTreeMap<String, Follower>,
    written: BTreeMap<String, Vec<u64>>,
) {
    assert_eq!(written.len(), followers.len(), "everybody was pushed to");
    for (user, numbers) in written {
        let follower = &followers[&user];
        eventually(
            &format!("{user} has all that was acknowledged"),
            async || {
                follower
                    .seen(|seen| numbers.iter().all(|number| seen.pushes.contains(number)))
                    .then_some(())
            },
        )
        .await;
    }
}

/// Number of users. It is large enough that some of them always change gateways and receive pushes
/// at the same time.
const USERS: usize = 60;
const PUSHERS: usize = 6;

async fn rolling_restart(flags: &[&str]) {
    let mut cluster = Cluster::start(3, 0).await;
    let names = ["gw-1", "gw-2", "gw-3"];
    for name in names {
        cluster.start_gateway_with(name, flags).await;
    }
    cluster.wait_ready().await;
    let addresses: Vec<String> = names
        .map(|name| cluster.gateway(name).address("clients").to_owned())
        .to_vec();
    let users: Vec<String> = (0..USERS).map(|n| format!("roamer-{n}")).collect();
    let followers: BTreeMap<String, Follower> = (0..)
        .zip(&users)
        .map(|(n, user)| {
            let mut addresses = addresses.clone();
            addresses.rotate_left(n % 3);
            (user.clone(), Follower::start(user, addresses))
        })
        .collect();
    for follower in followers.values() {
        follower.welcomed().await;
    }
    let apis: Vec<String> = (1..=3).map(|id| cluster.node(id).api()).collect();
    let stop = Arc::<AtomicBool>::default();
    let mut load = JoinSet::new();
    for some in users.chunks(USERS / PUSHERS) {
        load.spawn(push_steadily(
            apis.clone(),
            some.to_vec(),
            Arc::clone(&stop),
        ));
    }

    for name in names {
        cluster.gateway(name).terminate();
        assert_eq!(
            cluster.gateways.get_mut(name).unwrap().ended().await,
            0,
            "{name} ends in order"
        );
        cluster.start_gateway_with(name, flags).await;
        cluster.wait_ready().await;
    }
    stop.store(true, Ordering::Relaxed);
    let written = load.join_all().await.into_iter().flatten().collect();
    assert_nothing_lost(&followers, written).await;
    let moved = followers
        .values()
        .filter(|follower| follower.seen(|seen| seen.welcomes > 1))
        .count();
    assert_eq!(moved, followers.len(), "each was sent away at least once");
    for (user, follower) in &followers {
        follower.seen(|seen| {
            assert_eq!(seen.losses, Vec::<String>::new(), "{user}");
            assert!(
                seen.goodbyes.iter().all(|goodbye| goodbye["code"] == 4200),
                "{user}: {:?}",
                seen.goodbyes
            );
            assert!(
                seen.goodbyes
                    .iter()
                    .all(|goodbye| goodbye["redirect"].is_string()),
                "{user}: {:?}",
                seen.goodbyes
            );
        });
    }
}

const UNHURRIED: [&str; 6] = [
    "--drain",
    "60s",
    "--drain-jitter",
    "1s",
    "--drain-grace",
    "20s",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_gateways_are_restarted_one_after_the_other_and_no_push_is_lost() {
    rolling_restart(&UNHURRIED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_gateways_are_restarted_and_users_who_may_have_one_connection_lose_nothing_either() {
    rolling_restart(&[&UNHURRIED[..], &["--policy", "oldest_wins"]].concat()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[expect(clippy::too_many_lines, reason = "one scenario")]
async fn a_drained_gateway_sends_its_clients_to_others_and_takes_none_until_it_is_undrained() {
    let cluster = Cluster::start(3, 2).await;
    let addresses = vec![cluster.gateway("gw-1").address("clients").to_owned()];
    let follower = Follower::start("mover", addresses);
    follower.welcomed().await;
    let api = cluster.gateway("gw-2").api();

    let drain = [
        "gateways",
        "drain",
        "gw-1",
        "--rate",
        "100",
        "--jitter",
        "200ms",
        "--redirect",
        "gw-2",
    ];
    let (code, out, err) = cluster.run(&drain).await;
    assert_eq!(
        (code, out.contains("gw-1 is drained: all clients have left")),
        (0, true),
        "{out}{err}"
    );
    let other = cluster.gateway("gw-2").address("clients").to_owned();
    follower.seen(|seen| {
        let goodbye = &seen.goodbyes[0];
        assert_eq!(
            (&goodbye["code"], &goodbye["reconnect"]),
            (&json!(4200), &json!(true)),
            "{goodbye}"
        );
        assert_eq!(goodbye["redirect"], format!("ws://{other}/ws"), "{goodbye}");
        assert!(goodbye["after_ms"].as_u64().unwrap() < 200, "{goodbye}");
    });
    for api in cluster.apis() {
        eventually("every process shows that it is drained", async || {
            let gateways = cluster.http.get(&api, "/v1/gateways").await.body;
            let [first, second] = &gateways["gateways"].as_array()?[..] else {
                return None;
            };
            let shown = (
                &first["draining"],
                &first["weight"],
                &first["connections"],
                &second["draining"],
            );
            (shown == (&json!(true), &json!(0.0), &json!(0), &json!(false))).then_some(())
        })
        .await;
    }
    let own = cluster.gateway("gw-1").api();
    assert_eq!(cluster.http.get(&own, "/readyz").await.status, 503);
    let refused = Socket::try_open(cluster.gateway("gw-1"), "/ws?user=late")
        .await
        .err()
        .unwrap();
    let tokio_tungstenite::tungstenite::Error::Http(refused) = refused else {
        panic!("{refused}")
    };
    assert_eq!(
        (refused.status().as_u16(), &refused.headers()["retry-after"]),
        (503, &"1".parse().unwrap())
    );
    let body =
        serde_json::from_slice::<serde_json::Value>(refused.body().as_deref().unwrap()).unwrap();
    assert_eq!(
        body["gateways"],
        json!([format!("ws://{other}/ws")]),
        "{body}"
    );

    assert_eq!(cluster.run(&["gateways", "undrain", "gw-1"]).await.0, 0);
    eventually("it takes clients again", async || {
        Socket::try_open(cluster.gateway("gw-1"), "/ws?user=back")
            .await
            .ok()?
            .try_welcome()
            .await
            .then_some(())
    })
    .await;
    for verb in [
        &["gateways", "drain", "gw-9"][..],
        &["gateways", "undrain", "gw-9"],
    ] {
        assert_eq!(cluster.run(verb).await.0, 3, "nobody is called so");
    }
    let kinds: Vec<String> = {
        let mut lines = cluster
            .http
            .lines(
                &api,
                "/v1/watch?from_revision=0&types=gateway.draining,gateway.undrained",
            )
            .await;
        let mut kinds = Vec::new();
        while kinds.len() < 2 {
            let line: serde_json::Value =
                serde_json::from_slice(&lines.line().await.unwrap().unwrap()).unwrap();
            kinds.extend(
                (line["gateway"] == "gw-1").then(|| line["type"].as_str().unwrap().to_owned()),
            );
        }
        kinds
    };
    assert_eq!(kinds, ["gateway.draining", "gateway.undrained"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_that_was_away_finds_that_it_is_drained() {
    let mut cluster = Cluster::start(3, 2).await;
    let mut passive = cluster.connect("gw-1", "passive").await;
    let path = "/v1/gateways/gw-1/drain";
    let node = cluster.node(1).api();
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    let plan = json!({ "rate_per_s": 0, "deadline_ms": 60_000, "jitter_ms": 0 });
    let marked = cluster.http.post(&node, path, plan).await;
    assert_eq!(
        (marked.status, &marked.body["gateway"]),
        (200, &json!("gw-1")),
        "{}",
        marked.body
    );
    assert_eq!(passive.next().await, Err(None), "it was killed");
    cluster.start_gateway("gw-1").await;
    let own = cluster.gateway("gw-1").api();
    eventually("it knows that it is drained", async || {
        let ready = cluster.http.try_get(&own, "/readyz").await?;
        ready.body.to_string().contains("draining").then_some(())
    })
    .await;
    let lifted = cluster
        .http
        .send(axum::http::Method::DELETE, &node, path, &[], None)
        .await
        .unwrap();
    assert_eq!(lifted.status, 204);
    cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drain_of_a_gateway_that_does_not_run_is_listed() {
    let mut cluster = Cluster::start(1, 2).await;
    let node = cluster.node(1).api();
    assert!(
        cluster
            .http
            .post(&node, "/v1/gateways/gw-1/drain", serde_json::json!({}))
            .await
            .status
            < 300
    );
    cluster.gateways.get_mut("gw-1").unwrap().kill();
    for api in cluster.apis() {
        let is_listed = async || {
            cluster.http.get(&api, "/v1/gateways").await.body["drained_absent"][0] == "gw-1"
        };
        eventually("the drain is listed", async || {
            is_listed().await.then_some(())
        })
        .await;
    }
    let done = cluster.verb(&["gateways", "--api", &node]).await;
    assert!(
        done.err.contains("drained and not running: gw-1"),
        "{done:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_gateways_are_restarted_and_partial_replicas_lose_nothing_either() {
    rolling_restart(&[&UNHURRIED[..], &["--replica", "lru:4"]].concat()).await;
}
