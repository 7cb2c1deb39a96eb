//! Ways to Redis: Sentinel and Cluster with TLS, client certificates and users, and a Unix socket.

use serde_json::json;
use switchboard_test_kit::Authority;

use super::clients::connect;
use super::redis::{PORT, Redis, open_store, read, store, texts};
use crate::harness::packages::project_file;
use crate::harness::{Cluster, eventually};

const VARIABLE: &str = "SWITCHBOARD_MESSAGE_STORE";

/// Files of the servers and of their clients.
struct Certificates {
    ip: String,
    /// Settings of a server that demands a certificate, and has no default user.
    settings: String,
    /// Parameters of a URL.
    parameters: String,
}

impl Certificates {
    fn issue(cluster: &mut Cluster) -> Self {
        let (authority, ip) = (Authority::new("of Redis"), cluster.gateway_ip("redis-102"));
        let [ca, chain, key, own_chain, own_key] = ["ca", "chain", "key", "own-chain", "own-key"]
            .map(|name| cluster.file(name).display().to_string());
        std::fs::write(&ca, authority.pem()).unwrap();
        authority
            .issue(&[&ip])
            .write(chain.as_ref(), key.as_ref())
            .unwrap();
        authority
            .issue(&["switchboard"])
            .write(own_chain.as_ref(), own_key.as_ref())
            .unwrap();
        let settings = format!(
            "tls-cert-file {chain}\ntls-key-file {key}\ntls-ca-cert-file {ca}\ntls-auth-clients yes\n\
             tls-replication yes\nuser default off"
        );
        cluster
            .environment
            .push((String::from("SWITCHBOARD_CA_FILE"), ca));
        Self {
            ip,
            settings,
            parameters: format!("ssl_certfile={own_chain}&ssl_keyfile={own_key}"),
        }
    }

    fn at(&self, port: u16) -> String {
        format!("port 0\ntls-port {port}\n{}", self.settings)
    }

    async fn server(&self, cluster: &Cluster, port: u16, lines: &str) -> Option<Redis> {
        Redis::start(
            cluster,
            port,
            &format!(
                "{}\nmasteruser admin\nmasterauth root\n{lines}",
                self.at(port)
            ),
            None,
        )
        .await
    }
}

fn use_store(cluster: &mut Cluster, url: String) {
    cluster.environment.retain(|(name, _)| name != VARIABLE);
    cluster.environment.push((VARIABLE.to_owned(), url));
}

/// Starts a gateway with a faulty URL, whose stored pushes must fail with these words.
async fn expect_refusal(cluster: &mut Cluster, gateway: &str, url: String, words: &str) {
    use_store(cluster, url);
    cluster.start_gateway(gateway).await;
    let (process, body) = (
        cluster.gateway(gateway),
        json!({ "data": 1, "store": true }),
    );
    let mut last = String::new();
    let is_refused = async || {
        let answer = cluster
            .http
            .post(&process.api(), "/v1/users/bob/push", body.clone())
            .await;
        assert!(answer.status >= 400, "{}", answer.body);
        last = answer.body.to_string();
        last.contains(words).then_some(())
    };
    eventually(&format!("the error says: {words}"), is_refused).await;
    assert!(
        !last.contains("hush") && !process.log().contains("hush"),
        "{last}"
    );
}

/// Stores a message, loses its master, and stores another one. A client gets both, around a gap.
async fn fail_over(cluster: &Cluster, mut servers: Vec<Redis>, replica: &Redis) {
    let api = cluster.gateway("gw-1").api();
    let (mut ann, _) = connect(cluster, "gw-1", "user=ann&recover=true").await;
    ann.frame("synced").await;
    let first = store(cluster, &api, "ann", "before").await;
    assert_eq!(ann.expect_push().await, "before");
    let written = servers[0].figure("master_repl_offset").await.unwrap();
    let has_all = async || (replica.figure("slave_repl_offset").await? >= written).then_some(());
    eventually("the replica has the message", has_all).await;

    drop(servers.remove(0));
    let promoted = async {
        replica.wait_for("INFO", "role:master").await;
        store(cluster, &api, "ann", "after").await;
    };
    let received = async {
        ann.frame("gap").await;
        while ann.next().await.unwrap()["data"] != "after" {}
    };
    tokio::join!(promoted, received);
    assert_eq!(
        store(cluster, &cluster.node(1).api(), "ann", "before").await,
        first
    );
    assert_eq!(texts(&read(cluster, &api, "last=1").await), ["after"]);
    assert_eq!(
        read(cluster, &api, &format!("since={first}")).await["recovered"],
        false
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_with_tls_and_their_own_users_lead_through_a_failover() {
    let mut cluster = Cluster::found(1);
    let tls = Certificates::issue(&mut cluster);
    let ip = &tls.ip;
    let Some(master) = tls.server(&cluster, PORT, "").await else {
        return;
    };
    let replica = tls
        .server(&cluster, PORT + 1, &format!("replicaof {ip} {PORT}"))
        .await
        .unwrap();
    replica.wait_for("INFO", "master_link_status:up").await;
    let watch = format!(
        "{}\nsentinel monitor main {ip} {PORT} 1\nsentinel auth-user main admin\nsentinel auth-pass main root\n\
         sentinel down-after-milliseconds main 3000\n\
         user finder on >hush@2 +sentinel|get-master-addr-by-name +sentinel|master",
        tls.at(PORT + 2)
    );
    let sentinel = Redis::sentinel(&cluster, PORT + 2, &watch).await.unwrap();
    sentinel.wait_for("INFO", "slaves=1").await;
    let url = |password: &str, rest: &str| {
        format!(
            "rediss+sentinel://sender:{password}@{ip}:{}/main/2?sentinel_username=finder&accept_loss=true&{rest}",
            PORT + 2
        )
    };
    let right = format!("sentinel_password=hush%402&{}", tls.parameters);
    use_store(&mut cluster, url("hush", &right));
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;
    fail_over(&cluster, vec![master], &replica).await;

    let wrong = format!("sentinel_password=hush&{}", tls.parameters);
    expect_refusal(
        &mut cluster,
        "gw-2",
        url("hush", &wrong),
        "sentinel_password",
    )
    .await;
    expect_refusal(
        &mut cluster,
        "gw-3",
        url("hush2", &right),
        "the password in the URL",
    )
    .await;
    expect_refusal(
        &mut cluster,
        "gw-4",
        url("hush", "sentinel_password=hush%402"),
        "ssl_certfile",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_tls_and_users_leads_through_a_failover() {
    let mut cluster = Cluster::found(1);
    let (tls, mut nodes) = (Certificates::issue(&mut cluster), Vec::new());
    let ip = &tls.ip;
    for (port, slots) in (PORT..).zip([
        Some("0 5460"),
        Some("5461 10922"),
        Some("10923 16383"),
        None,
    ]) {
        let lines = "cluster-enabled yes\ntls-cluster yes\ncluster-node-timeout 3000";
        let Some(node) = tls.server(&cluster, port, lines).await else {
            return;
        };
        node.ask::<()>("ACL SETUSER sender +asking +cluster|slots +cluster|info")
            .await;
        if let Some(slots) = slots {
            node.ask::<()>(&format!("CLUSTER ADDSLOTSRANGE {slots}"))
                .await;
        }
        node.ask::<()>(&format!("CLUSTER SET-CONFIG-EPOCH {}", port - PORT + 1))
            .await;
        for other in PORT..port {
            node.ask::<()>(&format!("CLUSTER MEET {ip} {other}")).await;
        }
        nodes.push(node);
    }
    for node in &nodes {
        node.wait_for("CLUSTER INFO", "cluster_state:ok").await;
    }
    let url = |password: &str, rest: &str| {
        format!(
            "rediss+cluster://sender:{password}@{ip}:{PORT},{ip}:{}{rest}",
            PORT + 1
        )
    };
    let certificate = format!("?accept_loss=true&{}", tls.parameters);
    use_store(&mut cluster, url("hush", &certificate));
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;

    // The slot of the inbox is random, so its master gets the replica only now.
    let replica = nodes.pop().unwrap();
    while nodes[0].try_count("*ann}:head").await != Some(1) {
        nodes.rotate_left(1);
    }
    let (master_id, replica_id): (String, String) = (
        nodes[0].ask("CLUSTER MYID").await,
        replica.ask("CLUSTER MYID").await,
    );
    replica
        .ask::<()>(&format!("CLUSTER REPLICATE {master_id}"))
        .await;
    for node in &nodes {
        node.wait_for(&format!("CLUSTER REPLICAS {master_id}"), &replica_id)
            .await;
    }
    replica.wait_for("INFO", "master_link_status:up").await;
    expect_refusal(
        &mut cluster,
        "gw-2",
        url("hush2", &certificate),
        "the password in the URL",
    )
    .await;
    expect_refusal(&mut cluster, "gw-3", url("hush", ""), "ssl_certfile").await;
    fail_over(&cluster, nodes, &replica).await;
}

/// `tests/packages/deb` does the same under systemd.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_unix_socket_works_and_the_units_allow_it() {
    for unit in [
        "switchboard",
        "switchboard-serve@",
        "switchboard-directory@",
        "switchboard-gateway@",
    ] {
        let text =
            std::fs::read_to_string(project_file(&format!("deploy/{unit}.service"))).unwrap();
        let families = text
            .lines()
            .filter_map(|line| line.strip_prefix("RestrictAddressFamilies="));
        assert_eq!(
            families.collect::<Vec<_>>(),
            ["AF_INET AF_INET6 AF_UNIX"],
            "{unit}"
        );
    }
    let mut cluster = Cluster::found(1);
    let Some(redis) = Redis::start(&cluster, PORT, "port 0", None).await else {
        return;
    };
    use_store(
        &mut cluster,
        format!(
            "unix://{}/socket?db=2&user=sender&pass=hush&accept_loss=true",
            redis.folder.display()
        ),
    );
    cluster.start_all(&[], 1).await;
    open_store(&cluster).await;
    store(&cluster, &cluster.node(1).api(), "ann", "local").await;
    assert_eq!(
        texts(&read(&cluster, &cluster.gateway("gw-1").api(), "last=1").await),
        ["local"]
    );
}
