//! Stored messages with both engines: those of every release open whole, and streams go on through
//! a rolling upgrade.

use std::cell::{Cell, RefCell};
use std::io::Write;
use std::path::Path;
use switchboard_test_kit::Launch;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::archive::{API, archives, copy, reserve_addresses, start, start_restored};
use super::rolling::replace;
use super::{Program, wait_usable};
use crate::harness::{Cluster, Http, PROGRAM, Socket, eventually};
use crate::stored::redis::{PORT, Redis, open_store, read, store, texts, try_store};

/// Age limit of the archived messages, less a day.
const KEPT: SignedDuration = SignedDuration::from_hours(365 * 24);

const NOT_IN_PATHS: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b' ');

fn json_in(archive: &Path, name: &str) -> Option<Value> {
    Some(serde_json::from_slice(&std::fs::read(archive.join(name)).ok()?).unwrap())
}

/// Whether the messages of these streams are still within their age limit.
fn are_retained(streams: &Value) -> bool {
    let messages = streams
        .as_object()
        .unwrap()
        .values()
        .flat_map(|messages| messages.as_array().unwrap());
    let oldest = messages
        .map(|message| {
            message["at"]
                .as_str()
                .unwrap()
                .parse::<Timestamp>()
                .unwrap()
        })
        .min();
    Timestamp::now().duration_since(oldest.unwrap()) < KEPT
}

/// Asserts that the archived node shows these streams, and that each takes a further message.
async fn assert_whole(what: &str, http: &Http, streams: &Value) {
    let api = format!("http://{API}");
    for (path, shown) in streams.as_object().unwrap() {
        let (path, query) = path
            .split_once('?')
            .map_or((&**path, String::new()), |(path, app)| {
                (path, format!("{app}&"))
            });
        let path = percent_encoding::utf8_percent_encode(path, NOT_IN_PATHS).to_string();
        let get = async || {
            http.try_get(&api, &format!("/v1/{path}?{query}last=100"))
                .await
                .filter(|it| it.status == 200)
        };
        let page = eventually("the store answers", get).await.body;
        assert_eq!(&page["messages"], shown, "{what}: {path}");

        // The data is a copy, so a gap follows its messages.
        let head = http
            .get(&api, &format!("/v1/{path}?{query}last=0"))
            .await
            .body;
        let push = format!("/v1/{}push?{query}", path.strip_suffix("messages").unwrap());
        let pushed = http
            .post(&api, &push, json!({ "data": "next", "store": true }))
            .await
            .body;
        let since = format!(
            "/v1/{path}?{query}since={}",
            head["position"].as_str().unwrap()
        );
        let next = http.get(&api, &since).await.body;
        assert_eq!(
            (texts(&next), &next["recovered"]),
            (vec!["next"], &json!(true)),
            "{what}: {path}: {pushed}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn archived_messages_of_both_engines_and_of_a_backup_open_whole() {
    for (release, archive) in &archives() {
        let Some(in_redis) = json_in(archive, "redis.json") else {
            continue;
        };
        let embedded =
            |engine| json_in(archive, &format!("{engine}.json")).unwrap()["messages"].take();
        let cases = [
            ("raft-log", embedded("raft-log"), false),
            ("sled", embedded("sled"), false),
            ("raft-log", in_redis, true),
        ];
        if !cases.iter().all(|(_, streams, _)| are_retained(streams)) {
            // No failure in CI either: the rolling upgrade below opens messages that it makes.
            let line = format!(
                "SKIPPED archived messages of {release}: they have reached their age limit\n"
            );
            std::io::stderr().write_all(line.as_bytes()).unwrap();
            continue;
        }
        let _addresses = reserve_addresses().await;
        for (engine, streams, is_redis) in cases {
            let mut cluster = Cluster::found(1);
            copy(&archive.join(engine), &cluster.data_dir(1));
            let mut _redis = None;
            if is_redis {
                let Some(redis) =
                    Redis::start(&cluster, PORT, "", Some(&archive.join("redis.rdb"))).await
                else {
                    return;
                };
                cluster.environment.push(redis.setting("sender"));
                _redis = Some(redis);
            }
            start(&mut cluster, archive, engine).await;
            if is_redis {
                // The archive has no data directory of the cluster that used Redis.
                wait_usable(&cluster).await;
                let change = ["messages", "store", "--engine", "redis", "--accept-loss"];
                assert_eq!(Program::today().run_at(&cluster, &change).await.code, 0);
            }
            let what = format!("{release} with {}", if is_redis { "Redis" } else { engine });
            assert_whole(&what, &cluster.http, &streams).await;
        }

        let backup = archive.join("backup.messages");
        if backup.exists() {
            let cluster = start_restored(archive).await;
            wait_usable(&cluster).await;

            let restored = Program::today()
                .run_at(&cluster, &["messages", "restore", backup.to_str().unwrap()])
                .await;
            assert_eq!((restored.code, &*restored.err), (0, ""), "{restored:?}");
            assert_whole(
                &format!("the backup of {release}"),
                &cluster.http,
                &embedded("raft-log"),
            )
            .await;
        }
    }
}

/// Stores the numbers from 0 on for `ann`, at one process after the other, until it is stopped.
/// Each push is repeated at the next process, which may run the other program.
async fn send(http: &Http, apis: &[String], sent: &Cell<usize>, is_stopped: &Cell<bool>) {
    let mut apis = apis.iter().cycle();
    while !is_stopped.get() {
        let (text, mut positions) = (sent.get().to_string(), Vec::new());
        for _ in 0..2 {
            let attempt = async || try_store(http, apis.next().unwrap(), "ann", &text).await;
            positions.push(eventually("the message is stored", attempt).await);
        }
        assert_eq!(positions[0], positions[1], "message {text}");
        sent.set(sent.get() + 1);
    }
}

/// Collects the inbox of `ann` from a position on, at one gateway after the other.
async fn follow(gateways: &[String], mut since: String, got: &RefCell<Vec<String>>) {
    let mut gateways = gateways.iter().cycle();
    loop {
        let path = format!("/ws?user=ann&heartbeat_ms=1000&inbox_since={since}");
        let open = async || {
            Socket::try_open_at(gateways.next().unwrap(), &path)
                .await
                .ok()
        };
        let mut socket = eventually("a gateway takes the client", open).await;
        while let Some(frame) = socket.next_or_end().await {
            match frame["type"].as_str().unwrap() {
                "gap" => panic!("after {:?}: {frame}", got.borrow().last()),
                "push" => got
                    .borrow_mut()
                    .push(frame["data"].as_str().unwrap().to_owned()),
                "goodbye" => break,
                _ => {}
            }
            if let Some(position) = frame["position"].as_str() {
                position.clone_into(&mut since);
            }
        }
    }
}

/// Replaces the nodes in this order, and then the gateways. Calls `more` before each process and at
/// the end, but between the nodes only if the store serves then.
async fn upgrade(
    cluster: &mut Cluster,
    order: [u64; 3],
    serves_between: bool,
    more: impl AsyncFn(),
) {
    let change = |launch: &mut Launch| launch.program = PROGRAM.into();
    for node in order {
        if serves_between || node == order[0] {
            more().await;
        }
        replace(cluster.nodes.get_mut(&node).unwrap(), change).await;
        cluster.wait_ready().await;
    }

    for name in cluster.gateways.keys().cloned().collect::<Vec<_>>() {
        more().await;
        replace(cluster.gateways.get_mut(&name).unwrap(), change).await;
        cluster.wait_ready().await;
    }
    more().await;
}

/// Store of the release, and the turn of its node in the upgrade.
#[derive(Clone, Copy, PartialEq)]
enum FormerStore {
    InRedis,
    OnLastNode,
    OnFirstNode,
}

async fn go_on_through_an_upgrade(former: FormerStore) {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = release.found(3);
    let mut _redis = None;
    if former == FormerStore::InRedis {
        let Some(redis) = Redis::start(&cluster, PORT, "appendonly yes", None).await else {
            return;
        };
        cluster
            .environment
            .push(("SWITCHBOARD_MESSAGE_STORE".to_owned(), redis.url("sender")));
        _redis = Some(redis);
    }
    cluster
        .environment
        .push(("SWITCHBOARD_DRAIN_JITTER".to_owned(), "100ms".to_owned()));
    cluster.start_all(&[], 2).await;
    wait_usable(&cluster).await;
    open_store(&cluster).await;
    let (http, apis) = (cluster.http.clone(), cluster.apis());
    let gateways: Vec<String> = cluster
        .gateways
        .values()
        .map(|it| it.address("clients").to_owned())
        .collect();
    let first = store(&cluster, &apis[0], "ann", "first").await;
    let owner = http.get(&apis[0], "/v1/message-store").await.body["node"].as_u64();
    let serves_between = former != FormerStore::OnFirstNode;
    let mut order = [1, 2, 3];
    order.sort_by_key(|node| (Some(*node) == owner) == serves_between);

    let (sent, is_stopped, got) = (Cell::new(0), Cell::new(false), RefCell::new(Vec::new()));
    let has_arrived = async |count| {
        eventually("messages arrive", async || {
            (got.borrow().len() >= count).then_some(())
        })
        .await
    };
    let work = async {
        let upgrading = async {
            upgrade(&mut cluster, order, serves_between, async || {
                has_arrived(sent.get() + apis.len()).await
            })
            .await;
            is_stopped.set(true);
        };
        tokio::join!(upgrading, send(&http, &apis, &sent, &is_stopped));
        has_arrived(sent.get()).await;
    };
    tokio::select! {
        () = work => {}
        () = follow(&gateways, first.clone(), &got) => unreachable!(),
    }
    assert_eq!(
        got.into_inner(),
        (0..sent.get())
            .map(|number| number.to_string())
            .collect::<Vec<_>>()
    );
    let page = read(&cluster, &apis[0], &format!("since={first}")).await;
    assert_eq!((texts(&page)[0], &page["recovered"]), ("0", &json!(true)));

    if let Some(owner) = owner {
        let mut lost = cluster.nodes.remove(&owner).unwrap();
        lost.kill();
        let api = cluster.gateway("gw-1").api();
        assert_eq!(store(&cluster, &api, "ann", "first").await, first);
        assert_eq!(
            read(&cluster, &api, &format!("since={first}")).await["messages"],
            page["messages"]
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_of_the_embedded_store_go_on_through_a_rolling_upgrade() {
    go_on_through_an_upgrade(FormerStore::OnLastNode).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_that_begins_with_the_node_of_the_store_loses_nothing() {
    go_on_through_an_upgrade(FormerStore::OnFirstNode).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_in_redis_go_on_through_a_rolling_upgrade() {
    go_on_through_an_upgrade(FormerStore::InRedis).await;
}
