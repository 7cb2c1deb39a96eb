//! Registries of all four languages behind each configuration, while gateways hang, die and
//! restart. The cluster and the libraries have their default timeouts.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use switchboard_test_kit::installed;

use super::programs::{self, Configuration};
use crate::harness::packages::project_file;
use crate::harness::{Cluster, Socket, eventually, let_pass};

/// Servers of the conformance suite, by their toolchains.
const SERVERS: [(&str, &str); 4] = [
    ("node", "clients/node/test/conformance"),
    ("python3", "clients/python/tests/conformance"),
    ("go", "clients/go/conformance/run"),
    ("java", "clients/java/conformance/run"),
];

const WORKERS_PER_SERVER: usize = 8;

const GATEWAYS: [&str; 2] = ["gw-1", "gw-2"];

/// Default lease of a registry.
const LEASE: Duration = Duration::from_secs(10);

/// Time without any gateway. The rest of the promised 7.5 s is for the start of one, and for the
/// picks that a balancer without checks wastes on a gateway that still hangs.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
enum Fault {
    OneHangs,
    AllHangAndOneWakes,
    EachIsKilled,
    AllAreKilled,
    EachRestarts,
}

impl Fault {
    const ALL: [Self; 5] = [
        Self::OneHangs,
        Self::AllHangAndOneWakes,
        Self::EachIsKilled,
        Self::AllAreKilled,
        Self::EachRestarts,
    ];

    /// Leaves at least one gateway that works.
    async fn inflict(self, cluster: &mut Cluster) {
        let sessions = sessions(cluster).await;
        let mut by_load = GATEWAYS;
        by_load.sort_by_key(|name| sessions.values().filter(|carrier| carrier == name).count());
        let [idlest, busiest] = by_load;

        match self {
            Self::OneHangs => cluster.gateway(busiest).freeze(),
            Self::AllHangAndOneWakes => {
                for gateway in cluster.gateways.values() {
                    gateway.freeze();
                }
                let_pass(OUTAGE, "all gateways hang").await;
                cluster.gateway(idlest).thaw();
            }
            Self::AllAreKilled => {
                for gateway in cluster.gateways.values_mut() {
                    gateway.kill();
                }
                let_pass(OUTAGE, "all gateways are dead").await;
                for gateway in cluster.gateways.values_mut() {
                    gateway.restart().await;
                }
            }
            Self::EachIsKilled | Self::EachRestarts => {
                for name in [busiest, idlest] {
                    let gateway = cluster.gateways.get_mut(name).unwrap();
                    if matches!(self, Self::EachIsKilled) {
                        gateway.kill();
                    } else {
                        gateway.terminate();
                        gateway.ended().await;
                    }
                    gateway.restart().await;
                    cluster.wait_ready().await;
                }
            }
        }
    }
}

/// Workers behind one port. Dropping it kills them.
struct Server {
    child: Child,
    address: String,
}

impl Server {
    fn start(cluster: &Cluster, number: usize, script: &str, api: &str) -> Self {
        let address = format!("{}:{}", cluster.gateway_ip("gw-1"), 9000 + number);
        let log = File::create(cluster.file(&format!("server-{number}.log"))).unwrap();

        let child = Command::new(project_file(script))
            .env("CARGO_TARGET_TMPDIR", env!("CARGO_TARGET_TMPDIR"))
            .env("SWITCHBOARD_APIS", api)
            .env("LISTEN", &address)
            .env("LEASE_MS", LEASE.as_millis().to_string())
            .env("WORKERS", WORKERS_PER_SERVER.to_string())
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        Self { child, address }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
        let _ = self.child.wait();
    }
}

/// Carriers of all workers, by the epochs of their sessions.
async fn sessions(cluster: &Cluster) -> BTreeMap<u64, String> {
    let api = cluster.node(1).api();
    let list = cluster.http.get(&api, "/v1/gateways").await.body;
    let all = list["gateways"].as_array().unwrap();
    all.iter()
        .filter_map(|one| Some((one["epoch"].as_u64()?, one["carrier"].as_str()?.to_owned())))
        .collect()
}

/// Waits until each worker has a session, and returns the epochs.
async fn all_attached(cluster: &Cluster, servers: &[Server]) -> Vec<u64> {
    eventually("each worker has a session", async || {
        // A registry may start with its first client.
        for Server { address, .. } in servers {
            let socket = Socket::try_open_between([127, 0, 0, 1], address, "/?user=ann&device=web");
            socket.await.ok()?;
        }

        let epochs: Vec<_> = sessions(cluster).await.into_keys().collect();
        (epochs.len() == servers.len() * WORKERS_PER_SERVER).then_some(epochs)
    })
    .await
}

/// Describes each fault that has cost sessions or streams.
async fn losses_behind(configuration: &Configuration) -> Vec<String> {
    let mut cluster = Cluster::found(1).with_defaults();
    cluster.start_all(&[], 2).await;
    let Some(proxy) = configuration.start(&cluster, &[]).await else {
        return Vec::new();
    };

    let mut servers = Vec::new();
    for (toolchain, script) in SERVERS {
        if installed(toolchain).is_some() {
            servers.push(Server::start(&cluster, servers.len(), script, &proxy.api));
            all_attached(&cluster, &servers).await;
        }
    }

    let mut losses = Vec::new();
    for fault in Fault::ALL {
        let before = all_attached(&cluster, &servers).await;
        fault.inflict(&mut cluster).await;
        let_pass(LEASE.mul_f64(1.1), "a lease without a renewal ends").await;

        let after = sessions(&cluster).await;
        let lost = before.iter().filter(|epoch| !after.contains_key(epoch));
        let lost = lost.count();
        let line = format!("{}, {fault:?}: {lost} of {}", proxy.name, before.len());
        println!("{line}");
        if lost > 0 {
            losses.push(line);
        }

        for gateway in cluster.gateways.values() {
            gateway.thaw();
        }
        cluster.wait_ready().await;
    }

    // Only a balancer that never avoids a draining gateway may keep a stream there.
    let has_cut = |gateway| cluster.gateway(gateway).log().contains("CarrierStopped");
    if proxy.name != programs::RANDOM.name && GATEWAYS.into_iter().any(has_cut) {
        losses.push(format!("{}: a restart has cut streams off", proxy.name));
    }
    losses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "waits for 35 leases: .ci/full balancers"]
async fn no_worker_loses_its_session_behind_any_configuration() {
    let chosen = std::env::var("PROXIES").ok();
    let is_chosen = |name| chosen.as_ref().is_none_or(|names| names.contains(name));

    let mut losses = Vec::new();
    for configuration in programs::ALL.iter().chain([&programs::RANDOM]) {
        if is_chosen(configuration.name) {
            losses.extend(losses_behind(configuration).await);
        }
    }
    assert!(losses.is_empty(), "lost sessions: {losses:#?}");
}
