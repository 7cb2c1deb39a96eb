//! Directory nodes that are added and removed during normal operation.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_directory::{Batch, GatewayAddresses, Op, OpenSession, Policy, Register};
use switchboard_peer::{Directory, Settings};
use switchboard_wire::peer::{Answer, WatchFrame, WatchFrom};
use switchboard_wire::request::DirectoryRequest;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::harness::{Cluster, Load, Socket, eventually, in_time, patience};

/// Maximum pause of registrations during a planned transfer of the leadership. The aim is 50 ms,
/// but a test machine is busy. `benches/README.md` has the measured time.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// Maximum duration of a transfer on a slow machine, as a multiple of the usual time for an answer.
const TRANSFER_ROUNDS: u32 = 8;

/// Ids and roles of the members, according to one API.
async fn members(cluster: &Cluster, api: &str) -> Vec<(u64, String)> {
    let group = cluster.http.get(api, "/v1/cluster").await.body;
    let member = |member: &Value| {
        (
            member["id"].as_u64().unwrap(),
            member["role"].as_str().unwrap().to_owned(),
        )
    };
    group["members"]
        .as_array()
        .unwrap()
        .iter()
        .map(member)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_line_grows_and_shrinks_a_cluster() {
    let mut cluster = Cluster::start(1, 1).await;
    let gone = cluster.run(&["members", "add", "2", "127.0.0.1:1"]).await;
    assert!(
        gone.0 == 1 && gone.2.contains("127.0.0.1:1") && gone.2.contains("--join"),
        "{gone:?}"
    );
    for id in [2, 3] {
        cluster.start_node(id).await;
    }
    let (two, three) = (cluster.peer(2), cluster.peer(3));
    let waiting = cluster
        .http
        .get(&cluster.node(2).api(), "/readyz")
        .await
        .body;
    assert!(
        waiting["error"]["message"]
            .as_str()
            .unwrap()
            .contains("members add"),
        "{waiting}"
    );
    let (code, out, err) = cluster.run(&["members", "add", "2", &two]).await;
    assert!(
        code == 0 && out.contains("learner") && out.contains("members promote 2"),
        "{out}{err}"
    );
    let (code, out, _) = cluster.run(&["status"]).await;
    assert!(
        code == 0 && out.contains("learner") && out.contains("1 voter, 1 must answer"),
        "{out}"
    );
    let (code, out, err) = cluster.run(&["members", "transfer-leader", "2"]).await;
    assert!(code == 1 && err.contains("promote it first"), "{out}{err}");
    let (code, out, err) = cluster.run(&["members", "promote", "2"]).await;
    assert!(code == 0 && out.contains("voter"), "{out}{err}");
    let (code, out, err) = cluster
        .run(&["members", "add", "3", &three, "--voter", "-o", "json"])
        .await;
    let answer: Value = serde_json::from_str(&out).unwrap_or_else(|_| panic!("{out}{err}"));
    assert_eq!((code, &answer["role"]), (0, &json!("voter")));
    cluster.wait_ready().await;

    let (code, out, err) = cluster.run(&["members", "transfer-leader", "3"]).await;
    assert!(code == 0 && out.contains("node 3 leads"), "{out}{err}");
    assert_eq!(cluster.leader().await, 3);
    let (code, out, err) = cluster.run(&["members", "remove", "3"]).await;
    assert!(code == 0 && out.contains("removed for ever"), "{out}{err}");
    let (code, out, err) = cluster.run(&["members", "add", "3", &three]).await;
    assert!(
        code == 1 && err.contains("empty directory and a new id"),
        "{out}{err}"
    );
    let (code, _, err) = cluster.run(&["members", "remove", "77"]).await;
    assert!(code == 3 && err.contains("never was"), "{err}");
    let (code, _, err) = cluster.run(&["members", "add", "4", "nowhere"]).await;
    assert!(code == 2 && err.contains("host:port"), "{err}");
    let (code, out, _) = cluster.run(&["members", "list", "-o", "json"]).await;
    let list: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        (
            code,
            list["quorum"].as_u64(),
            list["members"].as_array().unwrap().len()
        ),
        (0, Some(2), 2)
    );
    assert_eq!(list["cluster_id"].as_str().unwrap().len(), 16, "{list}");
    let (code, out, _) = cluster.run(&["members", "list"]).await;
    assert!(
        code == 0 && out.contains("2 voters, 2 must answer"),
        "{out}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_ends_its_watches_refuses_everything_and_does_not_start_again() {
    let mut cluster = Cluster::start(3, 0).await;
    let watched = Settings {
        cluster: "switchboard".into(),
        name: "test".into(),
        nodes: vec![cluster.peer(3)],
    };
    let mut watch = Directory::new(watched)
        .watch(WatchFrom::Sessions)
        .await
        .unwrap();
    let mut feed = cluster
        .http
        .lines(&cluster.node(3).api(), "/v1/watch")
        .await;
    cluster.remove(3).await;
    let mut known = Vec::new();
    let why = loop {
        match in_time("the end of the watch", watch.next()).await.unwrap() {
            WatchFrame::Ended { why } => break why,
            WatchFrame::Members(members) => known = members,
            _ => {}
        }
    };
    assert!(why.contains("removed"), "{why}");
    assert!(
        known.contains(&cluster.peer(2)),
        "a watcher is told who the members are: {known:?}"
    );
    in_time("the end of the feed", async {
        while let Ok(Some(_)) = feed.line().await {}
    })
    .await;
    let removed = cluster.node(3).api();
    for path in [
        "/readyz",
        "/v1/users/anybody",
        "/v1/cluster",
        "/v1/users/anybody?consistency=cached",
    ] {
        let why = eventually("it knows that it was removed", async || {
            let answer = cluster.http.get(&removed, path).await;
            answer.body["error"]["message"]
                .as_str()
                .filter(|why| why.contains("was removed"))
                .map(str::to_owned)
        })
        .await;
        assert!(why.contains("new id"), "{path}: {why}");
    }
    cluster.nodes.get_mut(&3).unwrap().terminate();
    assert_eq!(cluster.nodes.get_mut(&3).unwrap().ended().await, 0);
    let arguments = cluster.node_arguments(3);
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let (code, _, err) = cluster.run(&arguments).await;
    assert!(
        code == 1 && err.contains("was removed") && err.contains("--join"),
        "{err}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learners_serve_reads_watches_and_gateways() {
    let mut cluster = Cluster::start(1, 1).await;
    cluster.join(2, "learner").await;
    cluster.wait_ready().await;
    let learner = cluster.node(2).api();
    let client = cluster.connect("gw-1", "ann").await;
    let start = client.greeting["granted"].as_u64().unwrap();
    assert_eq!(
        cluster.user(&learner, "ann").await["connections"][0]["id"],
        client.id
    );
    let cached = cluster
        .http
        .get(
            &learner,
            "/v1/users/ann?consistency=cached&max_stale_ms=5000",
        )
        .await;
    assert_eq!((cached.status, &cached.body["online"]), (200, &json!(true)));
    // A gateway that only knows the learner finds the leader through it, and watches the learner.
    cluster
        .start_gateway_with("gw-2", &["--directory", &cluster.peer(2)])
        .await;
    cluster.wait_ready().await;
    let mut bob = cluster.connect("gw-2", "bob").await;
    let pushed = cluster
        .http
        .post(&learner, "/v1/users/bob/push", json!({ "data": 1 }))
        .await;
    assert_eq!(pushed.body["outcome"], "delivered", "{}", pushed.body);
    assert_eq!(bob.expect_push().await, 1);
    let mut lines = cluster
        .http
        .lines(
            &learner,
            &format!("/v1/watch?from_revision={}&user=bob", start),
        )
        .await;
    let line: Value = serde_json::from_slice(&lines.line().await.unwrap().unwrap()).unwrap();
    assert_eq!(
        (&line["type"], &line["user"]),
        (&json!("connection.opened"), &json!("bob"))
    );
    // The learner forwards writes and shows the members.
    cluster
        .http
        .open_session(&learner, json!({ "gateway": "own" }))
        .await;
    let roles = [(1, "voter".to_owned()), (2, "learner".to_owned())];
    assert_eq!(members(&cluster, &learner).await, roles);
    assert_eq!(
        members(&cluster, &cluster.gateway("gw-2").api()).await,
        roles
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_founders_are_replaced_under_load_and_nobody_notices() {
    let mut cluster = Cluster::start(3, 0).await;
    cluster.start_steady_gateways(2).await;
    let mut calm = cluster.connect("gw-1", "calm").await;
    // Services use the gateways, which only know the founders from their settings.
    let gateways: Vec<String> = cluster
        .gateways
        .values()
        .map(|gateway| gateway.api())
        .collect();
    let load = Load::start(&gateways, 2);
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        load.more(40).await;
        cluster.join(new, "voter").await;
        load.more(40).await;
        cluster.remove(old).await;
        load.more(40).await;
        let process = cluster.nodes.get_mut(&old).unwrap();
        process.kill();
        std::fs::remove_dir_all(cluster.data_dir(old)).unwrap();
        cluster.nodes.remove(&old);
    }
    cluster.wait_ready().await;
    load.more(40).await;
    let users = load.finish().await;
    cluster.assert_all_online(&users).await;
    let api = cluster.gateway("gw-2").api();
    let voters: Vec<_> = [4, 5, 6].map(|id| (id, "voter".to_owned())).into();
    assert_eq!(members(&cluster, &api).await, voters);
    let user = cluster.user(&api, "calm").await;
    assert_eq!(
        user["connections"][0]["id"], calm.id,
        "its session lived through it"
    );
    cluster
        .http
        .post(&api, "/v1/users/calm/push", json!({ "data": "still here" }))
        .await;
    assert_eq!(calm.expect_push().await, "still here");
    for gateway in cluster.gateways.values() {
        assert_eq!(
            cluster
                .metric(&gateway.api(), "switchboard_gateway_self_fenced_total")
                .await,
            0.0
        );
    }
    let mut late = Socket::open(cluster.gateway("gw-2"), "/ws?user=late").await;
    late.welcome().await;
}

/// Registers one user after the other, and records the time of each answer.
async fn register(directory: Directory, caller: usize, answered: Arc<Mutex<Vec<Instant>>>) {
    let open = OpenSession {
        gateway: format!("caller-{caller}").into(),
        nonce: "n".into(),
        attempt: 1,
        lease_ms: 60_000,
        addresses: GatewayAddresses::default(),
    };
    let opened = directory
        .ask(DirectoryRequest::OpenSession(open), patience())
        .await;
    let Ok(Answer::Opened { epoch, .. }) = opened else {
        panic!("{opened:?}")
    };
    for seq in 1.. {
        let user = format!("c{caller}-{seq}").into();
        let register = Register {
            serial: seq,
            user,
            device: "web".into(),
            policy: Policy::multi(16),
            since: None,
            connected_at_ms: 0,
            remote: None,
            meta: None,
        };
        let batch = Batch {
            epoch,
            seq: Some(seq),
            ops: vec![Op::Register(register)],
        };
        let answer = directory
            .ask(DirectoryRequest::Batch(batch), patience())
            .await;
        assert!(matches!(answer, Ok(Answer::Batch(Ok(_)))), "{answer:?}");
        answered.lock().unwrap().push(Instant::now());
    }
}

/// Longest time between two answers, starting with the last answer before `since`.
fn longest(answered: &Mutex<Vec<Instant>>, since: Instant) -> Duration {
    let answered = answered.lock().unwrap();
    let from = answered.iter().rposition(|at| *at < since).unwrap_or(0);
    answered[from..]
        .windows(2)
        .map(|pair| pair[1] - pair[0])
        .max()
        .unwrap_or(Duration::MAX)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_with_hardly_a_pause() {
    let mut cluster = Cluster::start(3, 0).await;
    let answered = Arc::<Mutex<Vec<Instant>>>::default();
    let mut callers = JoinSet::new();
    for caller in 0..4 {
        let nodes = (1..=3).map(|id| cluster.peer(id)).collect();
        let directory = Directory::new(Settings {
            cluster: "switchboard".into(),
            name: "test".into(),
            nodes,
        });
        callers.spawn(register(directory, caller, Arc::clone(&answered)));
    }
    let more = async |count: usize| {
        let before = answered.lock().unwrap().len();
        eventually("registrations go on", async || {
            (answered.lock().unwrap().len() > before + count).then_some(())
        })
        .await;
    };
    let (mut pauses, mut calm) = (Vec::new(), Vec::new());
    for _ in 0..5 {
        let began = Instant::now();
        more(100).await;
        calm.push(longest(&answered, began));
        let to = cluster.leader().await % 3 + 1;
        let began = Instant::now();
        cluster.transfer_leader(to).await;
        more(100).await;
        pauses.push(longest(&answered, began));
    }
    // A node that stops transfers its leadership in the same way.
    let leader = cluster.leader().await;
    let began = Instant::now();
    let node = cluster.nodes.get_mut(&leader).unwrap();
    node.terminate();
    assert_eq!(node.ended().await, 0);
    more(100).await;
    pauses.push(longest(&answered, began));
    println!("{pauses:?}; without a transfer {calm:?}");
    // One transfer may coincide with other work of the machine, and the machine may be busy all the
    // time.
    pauses.sort_unstable();
    calm.sort_unstable();
    let most = TRANSFER_MAX.max(calm[calm.len() / 2] * TRANSFER_ROUNDS);
    assert!(
        pauses[pauses.len() - 2] < most,
        "{pauses:?}; without a transfer {calm:?}"
    );
    assert!(callers.try_join_next().is_none(), "nobody was refused");
}
