//! The command line in a cluster with servers.

use serde_json::{Value, json};

use super::process::Stream;
use crate::harness::{Cluster, CommandOutput, Http, eventually, verb};

const DESCRIPTION: &str = "application=chat&host=web-3&pid=4711&library=raw&version=1.2";

/// Starts a secured node, and two gateways whose sessions outlast any pause of the machine.
async fn start(mut cluster: Cluster) -> Cluster {
    cluster.start_node(1).await;
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--lease", "60s"])
            .await;
    }
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

/// Attaches a server of the application `chat` at gw-1, with one user.
async fn server(cluster: &Cluster, key: &Http, name: &str, user: &str) -> Stream {
    let api = cluster.gateway("gw-1").api();
    let stream = Stream::try_open_as(&api, key.key(), Some(DESCRIPTION)).await;
    let mut stream = stream.unwrap().attached(name, 1, None).await;
    stream.register(&[user], &["room:7"]).await;
    stream
}

/// Answers queries for the topics of a user, and renews the lease with each.
async fn report_topics(stream: &mut Stream) {
    loop {
        let query = stream.frame("query").await;
        stream
            .answer(&query, json!({ "topics": [["room:7", 1]] }))
            .await;
        stream.sync(json!({})).await;
    }
}

/// Command line with a key, at the first node.
struct Operator {
    api: String,
    key: String,
}

impl Operator {
    fn of(cluster: &Cluster, key: &Http) -> Self {
        Self {
            api: cluster.node(1).api(),
            key: key.key().unwrap().to_owned(),
        }
    }

    async fn run(&self, line: &str) -> CommandOutput {
        let words: Vec<_> = line.split(' ').chain(["--api", &self.api]).collect();
        verb(&words, &[("SWITCHBOARD_KEY", &self.key)]).await
    }

    /// Runs a command once, and checks its exit code and its output.
    async fn expect(&self, line: &str, code: i32, phrases: &[&str]) -> CommandOutput {
        let done = self.run(line).await;
        assert!(says(&done, code, phrases), "{line}: {done:?}");
        done
    }

    /// Repeats a command until it has this result. The report of a carrier may come too late.
    async fn until(&self, line: &str, code: i32, phrases: &[&str]) -> CommandOutput {
        eventually(&format!("`{line}` says {phrases:?}"), async || {
            let done = self.run(line).await;
            println!("$ {line}\n{}{}", done.out, done.err);
            says(&done, code, phrases).then_some(done)
        })
        .await
    }

    /// Creates a key, and waits until every process accepts it.
    async fn create_key(&self, cluster: &Cluster, arguments: &str) -> Http {
        let created = self
            .expect(&format!("keys create {arguments}"), 0, &[])
            .await;
        let key = cluster.http.with_key(created.out.trim());
        for api in cluster.apis() {
            // A linearizable read brings the key.
            assert_eq!(cluster.http.get(&api, "/v1/keys").await.status, 200);
        }
        key
    }
}

/// Whether a command has this exit code and these phrases, whatever the widths of its columns.
fn says(done: &CommandOutput, code: i32, phrases: &[&str]) -> bool {
    let text = format!("{}{}", done.out, done.err);
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    done.code == code && phrases.iter().all(|phrase| text.contains(phrase))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_tell_servers_from_gateways_and_crashes_from_stops() {
    let cluster = start(Cluster::secured(1)).await;
    let operator = Operator::of(&cluster, &cluster.http);
    let key = cluster.create_key("chat-1", &["gateway"]).await;

    let mut first = server(&cluster, &key, "worker-1", "ann").await;
    let totals = "1 connection 1 user 2 gateways 1 server revision";
    operator.until("status", 0, &[totals]).await;

    let second = server(&cluster, &key, "worker-2", "bob").await;
    let row = "chat 2 2 serving web-3 raw 1.2 chat-1 gw-1 -";
    operator.until("servers", 0, &[row]).await;
    let row = "worker-2 chat 1 serving no web-3 4711 raw 1.2 chat-1 gw-1";
    operator
        .until("servers processes --application chat", 0, &[row])
        .await;
    let others = operator
        .expect("servers --application mail --no-headers", 0, &[])
        .await;
    assert_eq!(others.out, "");

    let gateways = operator.expect("gateways", 0, &["2 servers"]).await;
    let streams = gateways
        .out
        .lines()
        .filter_map(|row| row.split_whitespace().nth_back(1));
    assert!(streams.eq(["STREAMS", "2", "0"]), "{gateways:?}");
    operator
        .until("gateways -o wide", 0, &["worker-1", "server gw-1"])
        .await;

    assert_eq!(first.request("end", json!({ "fenced": true })).await.0, 204);
    drop(second);
    let rows = ["worker-1 chat closed", "worker-2 chat crashed"];
    operator.until("servers ends", 0, &rows).await;
    operator
        .until("servers", 0, &["chat 0 0 gone", "1 crashed, 1 closed"])
        .await;
    operator
        .until("status", 0, &["problem:", "crashed", "next step:"])
        .await;
    operator
        .until("whereis bob", 3, &["last end: crashed", "host web-3"])
        .await;
    operator
        .until("history ann", 0, &["last end: closed"])
        .await;
    operator
        .until("gateways drain worker-1", 0, &["has ended"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_ends_when_its_streams_have_moved_and_fails_if_they_can_not() {
    let cluster = start(Cluster::secured(1)).await;
    let operator = Operator::of(&cluster, &cluster.http);
    let mut stream = server(&cluster, &cluster.http, "worker-1", "ann").await;

    operator
        .expect("gateways drain gw-2", 0, &["is drained"])
        .await;
    let dead_end = [
        "1 server with 1 connection",
        "nowhere to go",
        "undrain gw-2",
    ];
    let failed = operator.expect("gateways drain gw-1", 1, &dead_end).await;
    assert_eq!(failed.out, "");
    operator
        .expect("gateways drain gw-1 --no-wait", 0, &dead_end)
        .await;
    operator
        .until("status", 0, &["2 gateways (2 drained)", "nowhere to go"])
        .await;

    // The server is not drained, but takes no clients of gateways.
    operator
        .expect("status --wait=clients --timeout 500ms", 5, &[])
        .await;

    operator.expect("gateways undrain gw-2", 0, &[]).await;
    let drain = async {
        operator
            .expect("gateways drain gw-1", 0, &["no stream remains"])
            .await;
        operator
            .expect("gateways -o wide", 0, &["server gw-2"])
            .await;
    };
    let follow = async {
        stream.frame("move").await;
        cluster
            .http
            .wait_ready(&cluster.gateway("gw-2").api())
            .await;
        stream.moved(&cluster, "gw-2", ("worker-1", 2)).await
    };
    let ((), mut stream) = tokio::join!(drain, follow);

    operator
        .expect("gateways drain worker-1 --no-wait", 0, &["is asked"])
        .await;
    stream
        .sync(json!({ "seq": 2, "ops": [{ "op": "unregister", "serial": 1 }] }))
        .await;
    operator
        .expect("gateways drain worker-1", 0, &["ends with its session"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_end_of_a_key_or_an_app_names_its_servers() {
    let cluster = start(Cluster::secured(1)).await;
    let operator = Operator::of(&cluster, &cluster.http);
    operator.expect("apps create shop", 0, &[]).await;
    let key = operator.create_key(&cluster, "chat-1 --role gateway").await;
    let namesake = operator
        .create_key(&cluster, "chat-1 --role gateway --app shop")
        .await;
    let _servers = [
        server(&cluster, &key, "worker-1", "ann").await,
        server(&cluster, &key, "worker-2", "bob").await,
        server(&cluster, &namesake, "worker-3", "ann").await,
    ];

    let of_key = "chat (2 servers, 2 connections)";
    let of_app = "shop/chat (1 server, 1 connection)";
    operator.until("keys", 0, &[of_key, of_app]).await;
    operator.until("keys -o json", 0, &[r#""servers":2"#]).await;

    // These commands can't be repeated, so they ask the carrier, whose own report is never late.
    let at_carrier = Operator {
        api: cluster.gateway("gw-1").api(),
        key: operator.key.clone(),
    };
    at_carrier.until("keys", 0, &[of_key, of_app]).await;
    for (line, servers) in [
        ("keys revoke chat-1", of_key),
        ("apps update shop --enabled=false", of_app),
    ] {
        let warning = format!("this cuts off {servers}.");
        at_carrier.expect(line, 0, &[&warning]).await;
    }

    operator
        .until("whereis bob", 3, &["last end: key revoked", "key chat-1"])
        .await;
    operator
        .until("whereis carl", 3, &["problem:", "count as offline"])
        .await;

    let api = cluster.gateway("gw-1").api();
    assert!(
        Stream::try_open_as(&api, key.key(), Some(DESCRIPTION))
            .await
            .is_err()
    );
    operator
        .until("servers refusals", 0, &["key 1 chat web-3"])
        .await;
    operator
        .until("status", 0, &["problem:", "locked out"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whereis_says_why_a_user_gets_no_pushes() {
    let cluster = start(Cluster::secured(1)).await;
    let operator = Operator::of(&cluster, &cluster.http);
    let mut stream = server(&cluster, &cluster.http, "worker-1", "ann").await;

    let facts = [
        "server: worker-1 is serving (application chat, host web-3",
        "carrier: gw-1 is serving",
        "topics: room:7",
        "next step: No fault is known",
    ];
    let table = tokio::select! {
        done = operator.until("whereis ann", 0, &facts) => done.out,
        () = report_topics(&mut stream) => unreachable!(),
    };
    assert_eq!(table.lines().count(), 2, "{table}");

    // The server has stopped reading.
    let facts = [
        "worker-1 is stalled",
        "not known: topics",
        "blocked event loop",
    ];
    operator.until("whereis ann", 0, &facts).await;

    let narrow = operator
        .create_key(&cluster, "narrow --role read --user ann")
        .await;
    let facts = ["not known: gateways and servers", "not all facts"];
    Operator::of(&cluster, &narrow)
        .until("whereis ann", 0, &facts)
        .await;

    let _bob = cluster.connect("gw-2", "bob").await;
    operator
        .until(
            "whereis bob",
            0,
            &["gateway: gw-2 is serving", "topics: none"],
        )
        .await;
    operator.expect("bans add bob --reason spam", 0, &[]).await;
    let facts = ["last end: banned", "(spam)", "bans remove"];
    assert_eq!(operator.until("whereis bob", 3, &facts).await.out, "");

    let done = operator.until("whereis bob -o json", 3, &["spam"]).await;
    let body: Value = serde_json::from_str(&done.out).unwrap();
    assert_eq!(body["online"], false);
    assert_eq!(body["diagnosis"]["last_end"]["cause"], "banned");

    operator.until("whereis carl", 3, &["spelling"]).await;
    operator.expect("logout carl", 0, &[]).await;
    operator
        .until("whereis carl", 3, &["logout:", "new token"])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_shows_the_applied_revisions_of_followers() {
    let cluster = Cluster::start(3, 0).await;
    let has_applied = |row: &&str| {
        let cells: Vec<_> = row.split_whitespace().collect();
        matches!(cells[..], [_, "voter", _, applied, ..] if applied.parse::<u64>().is_ok())
    };

    eventually("all nodes have a number", async || {
        let (_, out, _) = cluster.run(&["status"]).await;
        (out.lines().filter(has_applied).count() == 3).then_some(())
    })
    .await;
}
