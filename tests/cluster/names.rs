//! Host names that are stale or gone. Each process has an `/etc/hosts` of its own.

use std::fs;
use std::net::UdpSocket;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use axum::http::Method;
use serde_json::{Value, json};
use switchboard_test_kit::{arguments, installed, poll, skip_unsupported};

use crate::harness::{Answer, Cluster, LEASE, Process, Socket, eventually, patience, scaled};

const NODES: [u64; 3] = [1, 2, 3];

/// Hosts of `gw-1` and `gw-2`.
const GATEWAYS: [u64; 2] = [101, 102];

const NAMESPACES: [&str; 3] = ["--user", "--map-root-user", "--mount"];

/// Script that puts the files of a folder in the place of those in /etc, and runs a program.
const WITH_FILES: &str =
    r#"for file in "$0"/*; do mount --bind "$file" "/etc/${file##*/}"; done; exec "$@""#;

const LOG: &str =
    "info,openraft=error,switchboard_peer::links::names=debug,switchboard_node::links=debug";

/// Secured cluster whose processes know each other only by name. A host is the last byte of its
/// address.
struct Site {
    cluster: Cluster,
    unshare: PathBuf,
    /// Sources of names, as in nsswitch.conf.
    sources: &'static str,
}

fn peer(host: u64) -> String {
    format!("host-{host}.test:{}", arguments::PEER_PORT)
}

impl Site {
    /// Starts the nodes; `None` without the permission to mount.
    async fn start(sources: &'static str) -> Option<Self> {
        let unshare = installed("unshare")?;
        let trial = Command::new(&unshare)
            .args(NAMESPACES)
            .args(["mount", "--bind", "/etc/hosts", "/etc/hosts"])
            .output();
        if !trial.unwrap().status.success() {
            skip_unsupported("no mount namespace");
            return None;
        }
        let mut site = Self {
            cluster: Cluster::secured(3),
            unshare,
            sources,
        };
        for host in NODES {
            site.resolve(host, &[]);
            site.start_node(host).await;
        }
        site.cluster.wait_ready().await;
        site.cluster.wait_for_key(&site.cluster.http).await;
        Some(site)
    }

    fn ip(&self, host: u64) -> String {
        self.cluster
            .peer(host)
            .split_once(':')
            .unwrap()
            .0
            .to_owned()
    }

    fn etc(&self, host: u64) -> PathBuf {
        self.cluster.file(&format!("etc-{host}"))
    }

    /// Gives a host the right names, but the first of each `stale` pair leads to the second.
    fn resolve(&self, host: u64, stale: &[(u64, u64)]) {
        let line = |named: u64| {
            let found = stale
                .iter()
                .find(|(name, _)| *name == named)
                .map_or(named, |(_, found)| *found);
            format!("{} host-{named}.test\n", self.ip(found))
        };
        let etc = self.etc(host);
        fs::create_dir_all(&etc).unwrap();
        fs::write(
            etc.join("hosts"),
            NODES
                .into_iter()
                .chain(GATEWAYS)
                .map(line)
                .collect::<String>(),
        )
        .unwrap();
        if !etc.join("nsswitch.conf").exists() {
            fs::write(
                etc.join("nsswitch.conf"),
                format!("hosts: {}\n", self.sources),
            )
            .unwrap();
            fs::write(
                etc.join("resolv.conf"),
                format!("nameserver {}\noptions timeout:30\n", self.ip(53)),
            )
            .unwrap();
        }
    }

    async fn launch(&self, host: u64, arguments: Vec<String>) -> Process {
        let (etc, program) = (self.etc(host), &self.cluster.program);
        let wrapper = [
            "sh",
            "-ec",
            WITH_FILES,
            etc.to_str().unwrap(),
            program.to_str().unwrap(),
        ];
        let mut words: Vec<String> = NAMESPACES
            .into_iter()
            .chain(wrapper)
            .map(str::to_owned)
            .collect();
        words.extend(
            arguments
                .into_iter()
                .chain([String::from("--advertise-peer"), peer(host)]),
        );
        let ms = |ms| scaled(Duration::from_millis(ms)).as_millis();
        let own = [
            (
                "SWITCHBOARD_ELECTION",
                format!("{}ms-{}ms", ms(300), ms(600)),
            ),
            (
                "SWITCHBOARD_LEASE",
                format!("{}ms", scaled(LEASE).as_millis()),
            ),
            ("SWITCHBOARD_PING", String::from("10min")),
            ("SWITCHBOARD_AUTOPILOT", String::from("true")),
            ("SWITCHBOARD_LOG", String::from(LOG)),
        ];
        let mut environment = self.cluster.environment.clone();
        environment.extend(own.map(|(name, value)| (name.to_owned(), value)));
        let log = self.cluster.file(&format!("host-{host}.log"));
        Process::start_program(self.unshare.clone(), &words, &log, &environment).await
    }

    async fn start_node(&mut self, host: u64) {
        let arguments = arguments::listed_node(
            &self.ip(host),
            &self.cluster.data_dir(host),
            &NODES.map(peer),
        );
        let node = self.launch(host, arguments).await;
        self.cluster.nodes.insert(host, node);
    }

    async fn start_gateway(&mut self, host: u64, stale: &[(u64, u64)]) {
        self.resolve(host, stale);
        let id = format!("gw-{}", host - 100);
        let gateway = self
            .launch(
                host,
                arguments::gateway(&id, &self.ip(host), &NODES.map(peer)),
            )
            .await;
        self.cluster.gateways.insert(id, gateway);
    }

    async fn start_gateways(&mut self) {
        for host in GATEWAYS {
            self.start_gateway(host, &[]).await;
        }
        self.cluster.wait_ready().await;
        self.cluster.wait_for_key(&self.cluster.http).await;
    }

    fn id(&self, host: u64) -> u64 {
        self.cluster.node(host).ready()["id"]
            .as_str()
            .unwrap()
            .parse()
            .unwrap()
    }

    /// Hosts of the leader and of its followers.
    async fn roles(&self) -> [u64; 3] {
        let group = async || {
            self.cluster
                .http
                .try_get(&self.cluster.apis()[0], "/v1/cluster")
                .await
        };
        let leader = eventually("a node leads", async || {
            group().await?.body["leader"].as_u64()
        })
        .await;
        let mut hosts = NODES;
        hosts.sort_by_key(|host| self.id(*host) != leader);
        hosts
    }

    /// Sends a request to `gw-1` until it succeeds.
    async fn succeed(&self, method: Method, path: &str, body: Option<&Value>) -> Answer {
        let api = self.cluster.gateway("gw-1").api();
        let send = async || {
            self.cluster
                .http
                .send(method.clone(), &api, path, &[], body)
                .await
                .ok()
        };
        eventually(path, async || {
            send().await.filter(|answer| answer.status < 300)
        })
        .await
    }

    /// Opens a store for all inboxes.
    async fn open_store(&self) {
        let rule = json!({ "users": ["*"] });
        self.succeed(Method::PUT, "/v1/message-rules/inboxes", Some(&rule))
            .await;
    }

    /// Pushes to `ann` at `gw-1`, until `gw-2` writes the message.
    async fn push_across(&self, ann: &mut Socket, body: &Value) {
        eventually("the push is delivered", async || {
            (self
                .succeed(Method::POST, "/v1/users/ann/push", Some(body))
                .await
                .body["delivered"]
                == 1)
                .then_some(())
        })
        .await;
        assert_eq!(ann.expect_push().await, body["data"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_node_joins_when_its_stale_names_are_right_again() {
    let Some(mut site) = Site::start("files").await else {
        return;
    };
    let [leader, _, empty] = site.roles().await;
    site.cluster.nodes.remove(&empty).unwrap().kill();
    fs::remove_dir_all(site.cluster.data_dir(empty)).unwrap();
    site.resolve(empty, &[(leader, empty), (empty, leader)]);
    site.start_node(empty).await;
    let (http, api) = (&site.cluster.http, site.cluster.node(empty).api());
    let why = eventually("the node has met the others", async || {
        let why = http.try_get(&api, "/readyz").await?.body["error"]["message"]
            .as_str()?
            .to_owned();
        (why.contains(&peer(leader)) && !why.contains("does not answer")).then_some(why)
    })
    .await;
    site.resolve(empty, &[]);
    site.cluster.wait_ready().await;
    assert!(
        why.contains("follows a leader") && why.contains("correct the list or the name"),
        "{why}"
    );
    assert!(!why.contains("force-new-cluster"), "{why}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_finds_the_leader_when_its_stale_name_is_right_again() {
    let Some(mut site) = Site::start("files").await else {
        return;
    };
    let [leader, follower, _] = site.roles().await;
    site.start_gateway(
        GATEWAYS[0],
        &NODES.map(|host| (host, if host == leader { follower } else { host })),
    )
    .await;
    // Whichever node the gateway asks first, that one names the leader.
    let asks = |line: &&str| line.contains("gateway gw-1") && line.contains("Leases");
    let has_been_misled = async || {
        let streams = NODES
            .iter()
            .map(|host| site.cluster.node(*host).log().lines().filter(asks).count());
        let is_stuck = site.cluster.gateway("gw-1").log().contains("not ready");
        (streams.sum::<usize>() >= 2 || is_stuck).then_some(())
    };
    eventually(
        "the gateway has taken a follower for the leader",
        has_been_misled,
    )
    .await;
    site.resolve(GATEWAYS[0], &[]);
    site.cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_and_reads_reach_their_process_when_its_stale_name_is_right_again() {
    let Some(mut site) = Site::start("files").await else {
        return;
    };
    let ([_, keeper, other], [one, two]) = (site.roles().await, GATEWAYS);
    site.start_gateway(one, &[(two, one), (keeper, other)])
        .await;
    site.start_gateway(two, &[]).await;
    site.cluster.wait_ready().await;
    site.cluster.wait_for_key(&site.cluster.http).await;
    site.open_store().await;
    let (mut ann, api) = (
        site.cluster.connect("gw-2", "ann").await,
        site.cluster.gateway("gw-1").api(),
    );
    let (http, of_keeper) = (
        &site.cluster.http,
        format!("/v1/cluster/hash?directory_node={}", site.id(keeper)),
    );
    let live = http
        .post(&api, "/v1/users/ann/push", json!({ "data": "astray" }))
        .await;
    let read = http.get(&api, &of_keeper).await;

    site.resolve(one, &[]);
    site.push_across(&mut ann, &json!({ "data": "live" })).await;
    site.push_across(&mut ann, &json!({ "data": "stored", "store": true }))
        .await;
    site.succeed(Method::GET, &of_keeper, None).await;
    assert!(
        live.body.to_string().contains("unreachable"),
        "{}",
        live.body
    );
    assert_eq!(read.status, 503, "{}", read.body);
}

/// Takes all names and the leader away, after which everything has to work.
async fn lose_names_and_leader(mut site: Site) {
    site.start_gateways().await;
    let [leader, keeper, _] = site.roles().await;
    // A follower that has restarted has never connected to the other one.
    site.cluster.nodes.remove(&keeper).unwrap().kill();
    fs::remove_file(site.cluster.file(&format!("host-{keeper}.log"))).unwrap();
    site.start_node(keeper).await;
    site.cluster.wait_ready().await;
    site.open_store().await;
    let knows = |process: &Process, host: u64| {
        process
            .log()
            .lines()
            .any(|line| line.contains("has new addresses") && line.contains(&peer(host)))
    };
    let (nodes, gateways) = (&site.cluster.nodes, &site.cluster.gateways);
    poll(patience() / 6, async || {
        let of_nodes = nodes.values().all(|node| {
            NODES
                .into_iter()
                .chain(GATEWAYS)
                .all(|host| knows(node, host))
        });
        (of_nodes
            && gateways
                .values()
                .all(|gateway| NODES.into_iter().all(|host| knows(gateway, host))))
        .then_some(())
    })
    .await;

    for host in NODES.into_iter().chain(GATEWAYS) {
        fs::write(site.etc(host).join("hosts"), "").unwrap();
    }
    site.cluster.nodes.remove(&leader).unwrap().kill();
    let mut ann = eventually("a new leader registers a client", async || {
        let mut ann = Socket::try_open(site.cluster.gateway("gw-2"), "/ws?user=ann")
            .await
            .ok()?;
        ann.try_welcome().await.then_some(ann)
    })
    .await;
    site.push_across(&mut ann, &json!({ "data": "live" })).await;
    site.push_across(&mut ann, &json!({ "data": "stored", "store": true }))
        .await;
    site.cluster.wait_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_leader_is_replaced_while_no_name_resolves() {
    let Some(site) = Site::start("files").await else {
        return;
    };
    lose_names_and_leader(site).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_leader_is_replaced_while_the_name_server_is_silent() {
    let Some(site) = Site::start("files dns").await else {
        return;
    };
    let Ok(_silent) = UdpSocket::bind((site.ip(53), 53)) else {
        return skip_unsupported("a name server needs the permission for port 53");
    };
    lose_names_and_leader(site).await;
}
