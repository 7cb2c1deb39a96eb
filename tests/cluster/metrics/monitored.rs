//! Secured cluster at work under a real Prometheus: the dashboard has data, health raises nothing,
//! and each fault raises its alert.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::{
    Authority, RedisServer, Socket, SocketEvent, StandIn, TlsClient, installed,
};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio_rustls::client::TlsStream;

use super::firewall::Firewall;
use super::prometheus::{Prometheus, shipped};
use crate::harness::{Cluster, Http, Process, in_time, scaled, within};
use crate::stored::redis::open_store;

const GATEWAYS: [&str; 2] = ["gw-1", "gw-2"];

/// Host name of the certificate of all listeners.
const HOST: &str = "chat.test";

const METRICS_KEY: &str = "metrics-0123456789abcdef0123456789abcdef";

/// Three nodes behind a firewall, two gateways, a webhook and a bridge.
struct Installation {
    cluster: Cluster,
    tls: TlsClient,
    firewall: Firewall,
    /// Peer addresses of the nodes, which lead through the firewall.
    members: Vec<String>,
    webhook: StandIn,
    bridge: Process,
    _redis: RedisServer,
}

/// Gives all processes a certificate, and the key for metrics.
fn secure_listeners(cluster: &mut Cluster) -> TlsClient {
    let root = Authority::new("root");
    let mut hosts = vec![HOST.to_owned()];
    hosts.extend((1..=3).map(|id| cluster.peer(id).replace(":7200", "")));
    hosts.extend(GATEWAYS.map(|id| cluster.gateway_ip(id)));
    let certificate = root.intermediate("of listeners").issue(&hosts);
    cluster.set_file("SWITCHBOARD_TLS_CERT_FILE", "tls.pem", &certificate.chain);
    cluster.set_file("SWITCHBOARD_TLS_KEY_FILE", "tls.key", &certificate.key);
    cluster.set_file("SWITCHBOARD_CA_FILE", "ca.pem", &root.pem());
    cluster.set_file("SWITCHBOARD_METRICS_KEY_FILE", "metrics.key", METRICS_KEY);
    let tls = TlsClient::trusting(&root.pem());
    cluster.http = Http::trusting(&tls).with_key(cluster.http.key().unwrap());
    tls
}

/// Starts the nodes, each with backups, and known to all at its address in `members`.
async fn start_nodes(cluster: &mut Cluster, members: &[String]) {
    let [shortest, longest] = [300, 600].map(|ms| scaled(Duration::from_millis(ms)).as_millis());
    for id in 1..=3 {
        let mut arguments = cluster.node_arguments(id);
        *arguments.last_mut().unwrap() =
            format!("1={},2={},3={}", members[0], members[1], members[2]);
        let (election, backups) = (
            format!("{shortest}ms-{longest}ms"),
            cluster.file(&format!("backups-{id}")),
        );
        let flags = [
            "--election",
            &election,
            "--backup-every",
            "10s",
            "--backup-dir",
            backups.to_str().unwrap(),
        ];
        arguments.extend(flags.map(str::to_owned));
        let log = cluster.file(&format!("node-{id}.log"));
        let node = Process::start_program(
            cluster.program.clone(),
            &arguments,
            &log,
            &cluster.environment,
        )
        .await;
        cluster.nodes.insert(id, node);
    }
}

/// Starts Redis, and a bridge that reads its stream `orders`.
async fn start_bridge(cluster: &Cluster) -> (RedisServer, Process) {
    let redis = RedisServer::start(&cluster.file(""), None, "")
        .await
        .unwrap();
    let arguments = "bridge redis --listen-metrics 127.0.0.1:0 --stream orders --user-from field:user --from-start";
    let arguments: Vec<String> = arguments.split(' ').map(str::to_owned).collect();
    let environment = [
        (
            "SWITCHBOARD_API",
            GATEWAYS.map(|id| cluster.gateway(id).api()).join(","),
        ),
        ("SWITCHBOARD_KEY", cluster.http.key().unwrap().to_owned()),
        (
            "SWITCHBOARD_CA_FILE",
            cluster.file("ca.pem").display().to_string(),
        ),
        (
            "SWITCHBOARD_REDIS_URL",
            format!("unix://{}", redis.socket().display()),
        ),
    ];
    let environment = environment.map(|(name, value)| (name.to_owned(), value));
    let bridge = Process::start_program(
        cluster.program.clone(),
        &arguments,
        &cluster.file("bridge.log"),
        &environment,
    )
    .await;
    Http::default()
        .wait_ready(&format!("http://{}", bridge.address("metrics")))
        .await;
    (redis, bridge)
}

impl Installation {
    async fn start() -> Self {
        let (mut cluster, mut firewall, mut members) =
            (Cluster::secured(3), Firewall::default(), Vec::new());
        let tls = secure_listeners(&mut cluster);
        for id in 1..=3 {
            members.push(firewall.lead_to(cluster.peer(id)).await);
        }
        start_nodes(&mut cluster, &members).await;
        for id in GATEWAYS {
            cluster
                .start_gateway_with(id, &["--directory", &members.join(",")])
                .await;
        }
        cluster.wait_ready().await;
        cluster.wait_for_key(&cluster.http).await;

        let (api, mut webhook) = (
            cluster.node(1).api(),
            StandIn::at(format!("{}:9000", cluster.gateway_ip("hook-8"))),
        );
        webhook.answer(200, "").await;
        assert_eq!(
            cluster
                .http
                .post(&api, "/v1/webhooks", json!({ "url": webhook.url() }))
                .await
                .status,
            201
        );
        open_store(&cluster).await;

        // The dashboard has a panel for keys that expire.
        let key = json!({ "name": "shop", "roles": ["push"], "ttl": "90d" });
        assert_eq!(cluster.http.post(&api, "/v1/keys", key).await.status, 201);

        let (redis, bridge) = start_bridge(&cluster).await;
        Self {
            cluster,
            tls,
            firewall,
            members,
            webhook,
            bridge,
            _redis: redis,
        }
    }

    async fn monitor(&self) -> Prometheus {
        let processes = self
            .cluster
            .nodes
            .values()
            .chain(self.cluster.gateways.values());
        let apis: Vec<&str> = processes.map(|process| process.address("api")).collect();
        let address = format!("{}:9090", self.cluster.gateway_ip("prometheus-9"));
        Prometheus::start(
            self.cluster.data(),
            &address,
            [&apis, &[self.bridge.address("metrics")]],
        )
        .await
    }

    /// Connects a client to the first gateway, and has it receive a push at the second gateway and
    /// a message of the bridge.
    async fn work(&self) {
        let address = self.cluster.gateway(GATEWAYS[0]).address("clients");
        let stream = in_time("a handshake", self.tls.connect(address, HOST))
            .await
            .unwrap();
        let mut alice = in_time(
            "an upgrade",
            Socket::upgrade(stream, address, "/ws?user=alice", &[]),
        )
        .await
        .unwrap();
        expect(&mut alice, "welcome").await;
        let api = self.cluster.gateway(GATEWAYS[1]).api();
        let pushed = self
            .cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": 1 }))
            .await;
        assert_eq!(pushed.status, 200, "{}", pushed.body);
        expect(&mut alice, "push").await;
        self.shell("redis-cli -s redis.sock XADD orders '*' user alice")
            .await;
        expect(&mut alice, "push").await;
    }

    /// Runs a command in the folder of the cluster. It must succeed.
    async fn shell(&self, line: &str) {
        let mut command = Command::new("bash");
        let output = command
            .args(["-o", "pipefail", "-c", line])
            .current_dir(self.cluster.data())
            .output();
        let output = in_time(line, output).await.unwrap();
        assert!(
            output.status.success(),
            "{line}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    async fn assert_promtool_accepts_all_metrics(&self) {
        for url in self
            .cluster
            .apis()
            .into_iter()
            .chain([format!("http://{}", self.bridge.address("metrics"))])
        {
            let curl = r#"curl -fsS --noproxy '*' --cacert ca.pem -H "Authorization: Bearer $(<metrics.key)""#;
            self.shell(&format!("{curl} {url}/metrics | promtool check metrics"))
                .await;
        }
    }

    /// Cuts the watch of one gateway, and lets no new stream through. Large registrations reveal
    /// the watches: nodes send them on no other stream that another process has opened.
    async fn break_a_watch(&self) {
        const FILLER_BYTES: usize = 3000;
        const USERS: usize = 30;
        let (http, api) = (
            &self.cluster.http,
            self.cluster.node(self.cluster.leader().await).api(),
        );
        let session = http
            .open_session(&api, json!({ "gateway": "custom" }))
            .await;
        let meta = json!({ "filler": "x".repeat(FILLER_BYTES) });
        let register =
            |n| json!({ "op": "register", "serial": n, "user": format!("user-{n}"), "meta": meta });
        let batch = json!({ "seq": 1, "ops": (1..=USERS).map(register).collect::<Vec<_>>() });
        self.firewall.refuse_new_streams(true);
        self.firewall.reset_counts();
        session.batch(&api, batch).await;
        let cut = async || self.firewall.cut_stream_with(USERS * FILLER_BYTES);
        within(
            Duration::from_secs(5),
            "a watch carries the registrations",
            cut,
        )
        .await;
    }
}

async fn expect(socket: &mut Socket<TlsStream<TcpStream>>, kind: &str) {
    let SocketEvent::Frame(frame) = in_time(kind, socket.event()).await else {
        panic!("closed before a {kind}")
    };
    assert_eq!(frame["type"], kind, "{frame}");
}

/// Queries of all panels, with the values that Grafana gives to their variables.
fn dashboard_queries(cluster_id: &str) -> Vec<String> {
    let dashboard: Value = serde_json::from_str(&shipped("dashboard.json")).unwrap();
    let targets = dashboard["panels"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|panel| panel["targets"].as_array());
    let queries = targets
        .flatten()
        .map(|target| target["expr"].as_str().unwrap());
    let filled = |query: &str| {
        query
            .replace("$cluster", "switchboard")
            .replace("$namespace", ".*")
    };
    queries
        .map(|query| {
            filled(query)
                .replace("$id", cluster_id)
                .replace("$__rate_interval", "1m")
        })
        .collect()
}

async fn a_healthy_cluster_fills_the_dashboard_and_raises_nothing(
    installation: &Installation,
    prometheus: &Prometheus,
) {
    prometheus.wait_for("count(up == 1) == 6").await;
    // Rates need events between two scrapes, also in series that began with the first event.
    for scrapes in [2, 4, 6] {
        installation.work().await;
        prometheus
            .wait_for(&format!("min(count_over_time(up[1h])) > {scrapes}"))
            .await;
    }
    let processes = prometheus
        .query(r#"switchboard_process_info{role="directory"}"#)
        .await;
    let queries = dashboard_queries(&processes[0]["switchboard_cluster_id"]);
    assert!(queries.len() > 40, "{queries:?}");
    for query in &queries {
        prometheus.wait_for(query).await;
    }
    installation.assert_promtool_accepts_all_metrics().await;
    // A minute is longer than the longest `for`.
    prometheus
        .wait_for("min(count_over_time(up[1h])) > 70 and absent_over_time(ALERTS[1m])")
        .await;
    assert_eq!(prometheus.fired().await, BTreeSet::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Prometheus and some minutes: the stage `monitoring` of .ci/full"]
async fn prometheus_sees_a_healthy_cluster_and_each_of_its_faults() {
    if [
        "prometheus",
        "promtool",
        RedisServer::PROGRAM,
        "redis-cli",
        "curl",
    ]
    .into_iter()
    .any(|it| installed(it).is_none())
    {
        return;
    }
    let mut installation = Installation::start().await;
    let prometheus = installation.monitor().await;
    a_healthy_cluster_fills_the_dashboard_and_raises_nothing(&installation, &prometheus).await;

    installation.webhook.answer(500, "").await;
    installation.work().await;
    assert_eq!(
        prometheus.fires("SwitchboardWebhookFailing").await["switchboard_cluster"],
        "switchboard"
    );
    installation.webhook.answer(200, "").await;
    prometheus.is_quiet().await;
    assert_eq!(
        Vec::from_iter(prometheus.fired().await),
        ["SwitchboardWebhookFailing"]
    );

    installation.break_a_watch().await;
    let stale = prometheus.fires("SwitchboardReplicaStale").await;
    assert!(
        GATEWAYS
            .iter()
            .any(|id| installation.cluster.gateway(id).address("api") == stale["instance"])
    );
    assert_eq!(
        prometheus.fires("SwitchboardNotReady").await["instance"],
        stale["instance"]
    );
    installation.firewall.refuse_new_streams(false);
    prometheus.is_quiet().await;

    let Installation {
        cluster, members, ..
    } = &mut installation;
    let dead = cluster.leader().await;
    cluster.nodes.get_mut(&dead).unwrap().kill();
    assert_eq!(
        prometheus.fires("SwitchboardProcessDown").await["instance"],
        cluster.node(dead).address("api")
    );
    let silent = prometheus.fires("SwitchboardMemberSilent").await;
    assert_eq!(
        (&silent["member"], &silent["address"]),
        (&dead.to_string(), &members[dead as usize - 1])
    );
    prometheus.fires("SwitchboardNoFailureTolerated").await;
    assert!(!prometheus.fired().await.contains("SwitchboardNoQuorum"));

    let second = cluster.follower().await;
    cluster.nodes.get_mut(&second).unwrap().kill();
    prometheus.fires("SwitchboardNoQuorum").await;
    prometheus.fires("SwitchboardStoreUnavailable").await;
    for id in [dead, second] {
        cluster.nodes.get_mut(&id).unwrap().restart().await;
    }
    let of_the_outage = "Switchboard(NoQuorum|ProcessDown|MemberSilent|NoFailureTolerated|NotReady|Store.*|NoGateway)";
    prometheus
        .wait_for(&format!(
            r#"absent(ALERTS{{alertname=~"{of_the_outage}"}})"#
        ))
        .await;

    cluster.gateways.values_mut().for_each(Process::kill);
    prometheus.fires("SwitchboardNoGateway").await;
    cluster.nodes.values_mut().for_each(Process::kill);
    prometheus
        .wait_for(r#"absent(switchboard_process_info{role!="bridge"})"#)
        .await;
    prometheus.fires("SwitchboardNoQuorum").await;
    prometheus.assert_rules_work().await;
    println!("fired in all: {:?}", prometheus.fired().await);
}
