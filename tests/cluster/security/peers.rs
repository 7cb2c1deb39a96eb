//! Processes that authenticate each other, by a shared secret or by certificates of the operator.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::traffic::Traffic;
use super::{random_text, replace};
use crate::harness::{Cluster, Load, Process, eventually, in_time};
use crate::waiting::{ObservedProcess, gateway, reason};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_one_secret_works_and_survives_its_leader() {
    let mut cluster = Cluster::start_secured(3, 2).await;
    let mut client = cluster.connect("gw-1", "alice").await;
    let push = async |cluster: &Cluster, number: u64| {
        let api = cluster.gateway("gw-2").api();
        let pushed = cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": number }))
            .await;
        assert_eq!(
            (pushed.status, &pushed.body["outcome"]),
            (200, &json!("delivered")),
            "{}",
            pushed.body
        );
    };
    let load = Load::start_with(&cluster.http, &cluster.apis(), 1);
    load.more(20).await;
    push(&cluster, 1).await;
    assert_eq!(client.expect_push().await, 1);
    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    load.more(20).await;
    push(&cluster, 2).await;
    assert_eq!(client.expect_push().await, 2);
    cluster.nodes.get_mut(&leader).unwrap().restart().await;
    cluster.wait_ready().await;
    let users = load.finish().await;
    cluster.assert_all_online(&users).await;
    cluster.check().await;
}

/// Passes connections on to an address, and records the bytes of both directions.
struct Wiretap {
    address: String,
    recorded: Arc<Mutex<Vec<u8>>>,
    _tasks: JoinSet<()>,
}

impl Wiretap {
    async fn start(to: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, recorded) = (
            listener.local_addr().unwrap().to_string(),
            Arc::<Mutex<Vec<u8>>>::default(),
        );
        let (mut tasks, record) = (JoinSet::new(), Arc::clone(&recorded));
        tasks.spawn(async move {
            let mut links = JoinSet::new();
            while let Ok((near, _)) = listener.accept().await {
                let Ok(far) = TcpStream::connect(&to).await else {
                    continue;
                };
                let ((from_near, to_near), (from_far, to_far)) =
                    (near.into_split(), far.into_split());
                links.spawn(copy(from_near, to_far, Arc::clone(&record)));
                links.spawn(copy(from_far, to_near, Arc::clone(&record)));
            }
        });
        Self {
            address,
            recorded,
            _tasks: tasks,
        }
    }
}

async fn copy(
    mut from: impl AsyncReadExt + Unpin,
    mut to: impl AsyncWriteExt + Unpin,
    record: Arc<Mutex<Vec<u8>>>,
) {
    let mut piece = vec![0; 16 << 10];
    while let Ok(read @ 1..) = from.read(&mut piece).await {
        record.lock().unwrap().extend_from_slice(&piece[..read]);
        if to.write_all(&piece[..read]).await.is_err() {
            return;
        }
    }
}

/// Value of a variable that all processes of the cluster have.
fn variable<'a>(cluster: &'a Cluster, name: &str) -> &'a str {
    let found = cluster
        .environment
        .iter()
        .find(|(variable, _)| variable == name);
    &found
        .unwrap_or_else(|| panic!("the cluster has no {name}"))
        .1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_of_a_secured_cluster_send_nothing_in_plain_text() {
    for is_secured in [false, true] {
        let mut cluster = if is_secured {
            Cluster::secured(1)
        } else {
            Cluster::found(1)
        }
        .with_defaults();
        cluster.start_all(&[], 0).await;
        let wiretap = Wiretap::start(cluster.peer(1)).await;
        let flags = if is_secured {
            vec![
                "--cluster-secret-file",
                variable(&cluster, "SWITCHBOARD_CLUSTER_SECRET_FILE"),
            ]
        } else {
            Vec::new()
        };
        let mut process = gateway(&cluster, "gw-with-a-long-name", &[&wiretap.address], &flags);
        while process.line().await["ready"] != true {}
        let recorded = String::from_utf8_lossy(&wiretap.recorded.lock().unwrap()).into_owned();
        let shows_the_name = recorded.contains("gw-with-a-long-name");
        assert_eq!(
            shows_the_name,
            !is_secured,
            "secured: {is_secured}, {} bytes recorded",
            recorded.len()
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_caller_that_leaves_before_its_hello_is_not_logged_as_refused() {
    let cluster = Cluster::start(1, 0).await;
    for bytes in ["", "SW", "hello"] {
        let mut caller = TcpStream::connect(cluster.peer(1)).await.unwrap();
        caller.write_all(bytes.as_bytes()).await.unwrap();
        caller.shutdown().await.unwrap();
        let _ = in_time("the node closes", caller.read_to_end(&mut Vec::new())).await;
    }

    let log = eventually("the node logs the last caller", async || {
        Some(cluster.node(1).log()).filter(|log| log.contains("speaks another protocol"))
    })
    .await;
    assert_eq!(log.matches("a peer stream was refused").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_with_another_secret_or_none_is_refused_and_learns_why() {
    let cluster = Cluster::start_secured(1, 1).await;
    let (peer, other) = (cluster.peer(1), cluster.file("other-secret"));
    std::fs::write(&other, random_text()).unwrap();
    let with_other = ["--cluster-secret-file", other.to_str().unwrap()];
    for (name, flags) in [("other-secret", &with_other[..]), ("no-secret", &[])] {
        let mut stranger = gateway(&cluster, name, &[&peer], flags);
        let line = stranger.line().await;
        assert_eq!(line["ready"], false, "{name}: {line}");
        reason(
            &cluster,
            line["api"].as_str().unwrap(),
            &[&peer, "--cluster-secret-file"],
        )
        .await;
    }
    let refused = "a peer stream was refused";
    eventually("the node logs the refusal", async || {
        cluster.node(1).log().contains(refused).then_some(())
    })
    .await;
    let gateways = cluster
        .http
        .get(&cluster.node(1).api(), "/v1/gateways")
        .await
        .body;
    assert_eq!(
        gateways["gateways"].as_array().map(Vec::len),
        Some(1),
        "only gw-1 has a session: {gateways}"
    );

    let plain = Cluster::start(1, 0).await;
    let secret = variable(&cluster, "SWITCHBOARD_CLUSTER_SECRET_FILE");
    let mut careful = gateway(
        &plain,
        "careful",
        &[&plain.peer(1)],
        &["--cluster-secret-file", secret],
    );
    let line = careful.line().await;
    assert_eq!(
        line["ready"], false,
        "a secured gateway trusts no node without the secret: {line}"
    );
    reason(
        &plain,
        line["api"].as_str().unwrap(),
        &[&plain.peer(1), "--cluster-secret-file"],
    )
    .await;
}

/// Certificate authority made by `switchboard cert`.
struct Pki {
    dir: PathBuf,
}

impl Pki {
    async fn init(cluster: &Cluster, name: &str) -> Self {
        let pki = Self {
            dir: cluster.file(name),
        };
        pki.run(cluster, &["init"], &[]).await;
        pki
    }

    async fn issue(&self, cluster: &Cluster, role: &str, id: &str) {
        self.run(cluster, &["issue"], &[role, id]).await;
    }

    async fn run(&self, cluster: &Cluster, verb: &[&str], subject: &[&str]) {
        let dir = ["--dir", self.dir.to_str().unwrap()];
        let done = cluster
            .verb(&[&["cert"], verb, &dir, subject].concat())
            .await;
        assert_eq!(done.code, 0, "cert {verb:?} {subject:?}: {done:?}");
    }

    fn path(&self, file: &str) -> String {
        self.dir.join(file).display().to_string()
    }

    /// Settings of a process with this certificate.
    fn flags(&self, certificate: &str) -> Vec<String> {
        let files = [
            ("ca", "ca.pem".to_owned()),
            ("cert", format!("{certificate}.pem")),
        ];
        let files = files
            .into_iter()
            .chain([("key", format!("{certificate}.key"))]);
        files
            .flat_map(|(kind, file)| [format!("--peer-{kind}-file"), self.path(&file)])
            .collect()
    }
}

/// Starts three nodes and two gateways with certificates of this authority.
async fn start_with_certificates(cluster: &mut Cluster, pki: &Pki) {
    let first_key = random_text();
    cluster.set_file("SWITCHBOARD_FIRST_KEY_FILE", "first-key", &first_key);
    cluster.http = cluster.http.with_key(&first_key);
    for id in 1..=3 {
        pki.issue(cluster, "node", &id.to_string()).await;
        let flags = pki.flags(&format!("node-{id}"));
        cluster
            .start_node_with(id, &flags.iter().map(String::as_str).collect::<Vec<_>>())
            .await;
    }
    for name in ["gw-1", "gw-2"] {
        pki.issue(cluster, "gateway", name).await;
        let flags = pki.flags(&format!("gateway-{name}"));
        cluster
            .start_gateway_with(name, &flags.iter().map(String::as_str).collect::<Vec<_>>())
            .await;
    }
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
}

/// Waits until a process logs that its certificate is for this role and id.
async fn names_subject(process: &ObservedProcess, subject: &str) {
    eventually(
        &format!("the log says that the certificate is for {subject}"),
        async || {
            let log = process.log();
            log.lines()
                .any(|line| line.contains("certificate") && line.contains(subject))
                .then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_is_good_for_its_role_and_id_alone() {
    let mut cluster = Cluster::found(3);
    let pki = Pki::init(&cluster, "pki").await;
    start_with_certificates(&mut cluster, &pki).await;
    let mut client = cluster.connect("gw-1", "alice").await;
    let pushed = cluster
        .http
        .post(
            &cluster.gateway("gw-2").api(),
            "/v1/users/alice/push",
            json!({ "data": 1 }),
        )
        .await;
    assert_eq!(pushed.status, 200, "{}", pushed.body);
    assert_eq!(client.expect_push().await, 1);

    for (certificate, subject) in [("gateway-gw-1", "gateway gw-1"), ("node-2", "node 2")] {
        let arguments = [cluster.node_arguments(4), pki.flags(certificate)].concat();
        let process = ObservedProcess::start(
            &arguments,
            &cluster.file(&format!("node-4-as-{certificate}.log")),
        );
        names_subject(&process, subject).await;
    }
    let node = pki.flags("node-1");
    let flags: Vec<&str> = node.iter().map(String::as_str).collect();
    let process = gateway(&cluster, "gw-3", &[&cluster.peer(1)], &flags);
    names_subject(&process, "node 1").await;
    cluster.check().await;
}

/// Part of the log line of a process that uses other secrets or certificates from now on.
const RELOADED: &str = "credentials for other processes have changed";

/// Changes files, and waits until every process uses them.
async fn reload(cluster: &Cluster, change: impl FnOnce()) {
    let reloads = |process: &Process| process.log().matches(RELOADED).count();
    let processes = || cluster.nodes.values().chain(cluster.gateways.values());
    let before: Vec<usize> = processes().map(reloads).collect();
    change();
    for process in processes() {
        process.reload();
    }
    for (process, before) in processes().zip(before) {
        eventually(
            &format!("{} logs that its {RELOADED}", process.ready()),
            async || (reloads(process) > before).then_some(()),
        )
        .await;
    }
}

/// Starts a new gateway, whose connections all have new handshakes, pushes to a client of it, and
/// ends it.
async fn check_newcomer(cluster: &mut Cluster, name: &str, flags: &[String]) {
    cluster
        .start_gateway_with(name, &flags.iter().map(String::as_str).collect::<Vec<_>>())
        .await;
    cluster.http.wait_ready(&cluster.gateway(name).api()).await;
    let user = format!("of-{name}");
    let mut client = cluster.connect(name, &user).await;
    for api in cluster.apis() {
        let path = format!("/v1/users/{user}/push?consistency=linearizable");
        let pushed = cluster.http.post(&api, &path, json!({ "data": api })).await;
        assert_eq!(pushed.status, 200, "{api} reaches {name}: {}", pushed.body);
        assert_eq!(client.expect_push().await, api);
    }
    client.close().await;
    cluster.gateway(name).terminate();
    assert_eq!(
        cluster.gateways.get_mut(name).unwrap().ended().await,
        0,
        "{name} ends in order"
    );
    cluster.gateways.remove(name);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_is_replaced_under_load_without_a_failed_request() {
    let mut cluster = Cluster::start_secured(3, 2).await;
    let file = PathBuf::from(variable(&cluster, "SWITCHBOARD_CLUSTER_SECRET_FILE"));
    let (old, new) = (std::fs::read_to_string(&file).unwrap(), random_text());
    let traffic = Traffic::start(&cluster, "alice", cluster.apis(), &["gw-1"]).await;
    let load = Load::start_with(&cluster.http, &cluster.apis(), 1);
    let late = cluster.file("old-secret");
    std::fs::write(&late, &old).unwrap();
    for (step, secrets) in (3..).zip([
        format!("{old}\n{new}\n"),
        format!("{new}\n{old}\n"),
        format!("{new}\n"),
    ]) {
        reload(&cluster, || replace(&file, &secrets)).await;
        check_newcomer(&mut cluster, &format!("gw-{step}"), &[]).await;
        traffic.more(10).await;
        load.more(10).await;
    }
    for node in cluster.nodes.values() {
        eventually("the streams of the old secret are closed", async || {
            node.reload();
            node.log().contains(CLOSED).then_some(())
        })
        .await;
    }
    traffic.more(10).await;
    load.more(10).await;
    let mut stranger = gateway(
        &cluster,
        "late",
        &[&cluster.peer(1)],
        &["--cluster-secret-file", late.to_str().unwrap()],
    );
    assert_eq!(
        stranger.line().await["ready"],
        false,
        "the old secret is no longer accepted"
    );
    assert_eq!(traffic.finish().await, [], "every push succeeds");
    let users = load.finish().await;
    cluster.assert_all_online(&users).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_authority_is_replaced_under_load_without_a_failed_request() {
    const SUBJECTS: [(&str, &str); 6] = [
        ("node", "1"),
        ("node", "2"),
        ("node", "3"),
        ("gateway", "gw-1"),
        ("gateway", "gw-2"),
        ("gateway", "gw-3"),
    ];
    let mut cluster = Cluster::found(3);
    let (live, next) = (
        Pki::init(&cluster, "pki").await,
        Pki::init(&cluster, "next").await,
    );
    start_with_certificates(&mut cluster, &live).await;
    live.issue(&cluster, "gateway", "gw-3").await;
    for (role, id) in SUBJECTS {
        next.issue(&cluster, role, id).await;
    }
    let traffic = Traffic::start(&cluster, "alice", cluster.apis(), &["gw-1"]).await;
    let [old_authority, new_authority] =
        [&live, &next].map(|pki| std::fs::read_to_string(pki.path("ca.pem")).unwrap());
    let trusted = live.dir.join("ca.pem");
    let newcomer = live.flags("gateway-gw-3");

    reload(&cluster, || {
        replace(&trusted, &format!("{old_authority}{new_authority}"))
    })
    .await;
    check_newcomer(&mut cluster, "gw-3", &newcomer).await;
    let reissue = || {
        for (role, id) in SUBJECTS {
            // The key first, because a process may notice the new certificate at once.
            for file in [format!("{role}-{id}.key"), format!("{role}-{id}.pem")] {
                replace(
                    &live.dir.join(&file),
                    &std::fs::read_to_string(next.path(&file)).unwrap(),
                );
            }
        }
    };
    reload(&cluster, reissue).await;
    check_newcomer(&mut cluster, "gw-3", &newcomer).await;
    reload(&cluster, || replace(&trusted, &new_authority)).await;
    check_newcomer(&mut cluster, "gw-3", &newcomer).await;
    traffic.more(10).await;
    assert_eq!(traffic.finish().await, [], "every push succeeds");
}

/// Log line of a process that has closed streams.
const CLOSED: &str = "streams are closed, because their secret or authority was removed";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_with_a_removed_secret_loses_its_open_streams() {
    let mut cluster = Cluster::start_secured(1, 0).await;
    let (file, stolen) = (
        PathBuf::from(variable(&cluster, "SWITCHBOARD_CLUSTER_SECRET_FILE")),
        cluster.file("stolen"),
    );
    std::fs::copy(&file, &stolen).unwrap();
    cluster
        .start_gateway_with("gw-1", &["--cluster-secret-file", stolen.to_str().unwrap()])
        .await;
    cluster.wait_ready().await;
    let _alice = cluster.connect("gw-1", "alice").await;
    replace(&file, &random_text());
    eventually("the gateway has lost its session", async || {
        cluster.node(1).reload();
        (cluster.user(&cluster.node(1).api(), "alice").await["online"] == false).then_some(())
    })
    .await;
    assert!(cluster.node(1).log().contains(CLOSED));
    assert_eq!(
        cluster
            .http
            .get(&cluster.gateway("gw-1").api(), "/v1/users/alice")
            .await
            .status,
        503
    );
}
