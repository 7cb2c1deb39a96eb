//! Test harness for whole clusters: start, kill and freeze processes, connect clients, push, and
//! wait.
//!
//! The [cluster of the test kit](kit::Cluster) has the addresses, folders and command lines. The
//! harness adds scaled timeouts, and fails the test where the kit returns an error.

mod custom_session;
mod events;
mod faults;
mod follower;
mod goim;
mod http;
mod https;
mod lag;
mod load;
pub mod packages;
mod process;
mod socket;
mod time;

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::{Deref, RangeInclusive};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use switchboard_runtime::platform::{self, PortReservation};
use switchboard_test_kit::{self as kit, GroupChange, Launch, arguments};
use tokio::time::Instant;

pub use custom_session::{CustomSession, SYNC};
pub use events::Events;
pub use faults::Disk;
pub use follower::Follower;
pub use goim::{GoimClient, frame as goim_frame};
pub use http::{Answer, Http};
pub use https::Https;
pub use lag::LaggingLink;
pub use load::Load;
pub use process::{PROGRAM, Process, verb};
pub use socket::{Socket, connect_from, while_they_stay};
pub use switchboard_test_kit::{CommandOutput, pause};
pub(crate) use switchboard_test_support::{effort, patience, scaled};
pub use time::let_pass;

/// Default lease of a gateway. Test clusters use it [`scaled`].
pub const LEASE: Duration = Duration::from_secs(3);

/// Default election timeout, minimum and maximum. Test clusters use it [`scaled`].
const ELECTION: [Duration; 2] = [Duration::from_millis(300), Duration::from_millis(600)];

/// Variable with another build of the program for nodes and gateways, such as the one that ships.
const OTHER_PROGRAM: &str = "SWITCHBOARD_TEST_PROGRAM";

/// Formats a [`scaled`] duration for a setting of the program.
fn setting(time: Duration) -> String {
    format!("{}ms", scaled(time).as_millis())
}

/// Cluster of real processes.
pub struct Cluster {
    pub nodes: BTreeMap<u64, Process>,
    pub gateways: BTreeMap<String, Process>,
    pub http: Http,
    /// Environment variables of all processes that are started from now on.
    pub environment: Vec<(String, String)>,
    /// Program that is started from now on.
    pub program: PathBuf,
    base: kit::Cluster,
    data: tempfile::TempDir,
    /// Whether a preloaded library can make the disks of the nodes fail.
    faults: bool,
    /// Whether elections and leases have their default timeouts. Otherwise these are scaled,
    /// because on a slow machine a leader or gateway is late more often, and must not be replaced
    /// for that.
    defaults: bool,
}

impl Deref for Cluster {
    type Target = kit::Cluster;

    fn deref(&self) -> &kit::Cluster {
        &self.base
    }
}

impl Cluster {
    /// Starts directory nodes and gateways, and waits until all are ready.
    pub async fn start(nodes: u64, gateways: u64) -> Self {
        Self::start_with(nodes, gateways, &[]).await
    }

    /// Starts a cluster like [`Self::start`], with additional flags for the nodes.
    pub async fn start_with(nodes: u64, gateways: u64, flags: &[&str]) -> Self {
        let mut cluster = Self::found(nodes);
        cluster.start_all(flags, gateways).await;
        cluster
    }

    /// Creates a cluster without starting any process.
    pub fn found(nodes: u64) -> Self {
        // macOS starts a process with 256 files, which tests in parallel exceed.
        if cfg!(target_os = "macos") {
            switchboard_runtime::net::raise_open_files_limit();
        }

        let data = tempfile::tempdir().unwrap();
        Self {
            nodes: BTreeMap::new(),
            gateways: BTreeMap::new(),
            http: Http::default(),
            environment: Vec::new(),
            program: std::env::var_os(OTHER_PROGRAM).map_or_else(|| PROGRAM.into(), PathBuf::from),
            base: kit::Cluster::on_loopback(data.path(), nodes).unwrap(),
            data,
            faults: false,
            defaults: false,
        }
    }

    /// Changes the cluster to default timeouts, for tests of these timeouts.
    pub fn with_defaults(self) -> Self {
        Self {
            defaults: true,
            ..self
        }
    }

    /// Creates a cluster whose disks can be made to fail, without starting any process.
    pub fn on_failing_disks(nodes: u64) -> Self {
        Self::found(nodes).with_failing_disks()
    }

    /// Changes the cluster to disks that can be made to fail.
    pub fn with_failing_disks(self) -> Self {
        Self {
            faults: true,
            ..self
        }
    }

    /// Starts the founding nodes with additional flags, and gateways, and waits until all are
    /// ready.
    pub async fn start_all(&mut self, flags: &[&str], gateways: u64) {
        for id in 1..=self.founders.len() as u64 {
            self.start_node_with(id, flags).await;
        }
        for i in 1..=gateways {
            self.start_gateway(&format!("gw-{i}")).await;
        }
        self.wait_ready().await;
    }

    pub async fn start_node(&mut self, id: u64) {
        self.start_node_with(id, &[]).await;
    }

    /// Starts a node with additional flags.
    pub async fn start_node_with(&mut self, id: u64, flags: &[&str]) {
        self.launch_node(id, self.node_arguments(id), flags).await;
    }

    /// Starts a node with these founders in its `--peers`, and with additional flags.
    pub async fn start_node_of(&mut self, id: u64, founders: RangeInclusive<u64>, flags: &[&str]) {
        let founders: Vec<_> = founders.map(|id| (id, self.peer(id))).collect();
        let arguments = arguments::directory_node(id, &self.ip(id), &self.data_dir(id), &founders);
        self.launch_node(id, arguments, flags).await;
    }

    /// Starts the only node behind a link. The node gives the address of that link as its own, so
    /// gateways with it as their `--directory` learn of no other way.
    pub async fn start_node_behind_link(&mut self) -> LaggingLink {
        let link = LaggingLink::to(self.peer(1), Duration::ZERO).await;
        let founders = [(1, link.address.clone())];
        let arguments = arguments::directory_node(1, &self.ip(1), &self.data_dir(1), &founders);
        self.launch_node(1, arguments, &[]).await;
        link
    }

    /// Starts a node without an id, with these `--nodes`. The test refers to it as `place`.
    pub async fn start_listed_node(&mut self, place: u64, nodes: &[String], flags: &[&str]) {
        let arguments = arguments::listed_node(&self.ip(place), &self.data_dir(place), nodes);
        self.launch_node(place, arguments, flags).await;
    }

    async fn launch_node(&mut self, id: u64, arguments: Vec<String>, flags: &[&str]) {
        let host = self.node_host(id);
        let mut launch = self
            .launch(&host.name, &self.program, host.with_listeners(arguments))
            .with_flags(flags)
            .with_environment(&self.environment);
        if self.faults {
            launch = launch.with_environment(&self.disk(id).environment());
        }
        if !self.defaults {
            launch = launch
                .with_variable("SWITCHBOARD_ELECTION", &ELECTION.map(setting).join("-"))
                .with_variable("SWITCHBOARD_HEARTBEAT", &setting(ELECTION[0] / 3));
        }

        self.nodes.insert(id, Process::launched(launch).await);
    }

    /// Describes a process with both roles, at the IP address of this node. `nodes` is its list.
    pub fn host_launch(&self, place: u64, nodes: &[String]) -> Launch {
        let name = format!("host-{place}");
        let arguments = arguments::host(&self.ip(place), &self.file(&name), nodes);
        self.launch(&name, &self.program, arguments)
            .with_variable("SWITCHBOARD_PING", "10min")
            .with_variable("SWITCHBOARD_ELECTION", &ELECTION.map(setting).join("-"))
            .with_variable("SWITCHBOARD_HEARTBEAT", &setting(ELECTION[0] / 3))
            .with_variable("SWITCHBOARD_LEASE", &setting(LEASE))
            .with_environment(&self.environment)
    }

    /// IP address of a gateway, also of one that has not started.
    pub fn gateway_ip(&self, place: &str) -> String {
        self.host_of_gateway(place).ip
    }

    fn host_of_gateway(&self, place: &str) -> kit::Host {
        let nth: u64 = place
            .rsplit('-')
            .next()
            .and_then(|n| n.parse().ok())
            .unwrap();
        self.gateway_host(nth)
    }

    /// Starts a node that joins the cluster, and adds it with this role.
    pub async fn join(&mut self, id: u64, role: &str) {
        self.start_node(id).await;
        let peer = &self.peer(id);
        self.change(GroupChange::Add { id, peer, role }).await;
    }

    /// Removes a node from the membership.
    pub async fn remove(&self, id: u64) {
        self.change(GroupChange::Remove(id)).await;
    }

    pub async fn transfer_leader(&self, to: u64) {
        self.change(GroupChange::TransferLeader(to)).await;
    }

    /// Requests a change from one API after the other, beginning with the second, until it is done.
    async fn change(&self, change: GroupChange<'_>) {
        let mut api = self.http.cluster_api(self.apis());
        eventually(&format!("{change:?}"), async || {
            api.urls.rotate_left(1);
            match api.change(change, patience()).await {
                Ok(()) => Some(()),
                // On a busy machine, a node that has just started may be late to answer the leader.
                Err(why) if why.contains("(timed out)") => None,
                Err(why) => panic!("{why}"),
            }
        })
        .await;
    }

    /// Runs the program to its end, with the APIs of this cluster. Returns the exit code, stdout
    /// and stderr.
    pub async fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        let api = self.apis().join(",");
        let environment = [("SWITCHBOARD_API", api.as_str())];
        let done = in_time(&format!("{arguments:?}"), verb(arguments, &environment)).await;
        (done.code, done.out, done.err)
    }

    pub async fn start_gateway(&mut self, id: &str) {
        self.start_gateway_with(id, &[]).await;
    }

    /// Starts a gateway with additional flags.
    pub async fn start_gateway_with(&mut self, id: &str, flags: &[&str]) {
        let process = Process::launched(self.gateway_launch(id, flags)).await;
        self.gateways.insert(id.to_owned(), process);
    }

    /// Starts gateways with twice the usual lease, for tests that a late renewal on a busy machine
    /// must not disturb.
    pub async fn start_steady_gateways(&mut self, count: u64) {
        for i in 1..=count {
            self.start_gateway_with(&format!("gw-{i}"), &["--lease", &setting(LEASE * 2)])
                .await;
        }
        self.wait_ready().await;
    }

    /// Describes a gateway. `--directory` as the first flag replaces the addresses of the nodes.
    fn gateway_launch(&self, id: &str, flags: &[&str]) -> Launch {
        let (directory, flags) = match flags {
            ["--directory", own, others @ ..] => (vec![(*own).to_owned()], others),
            _ => (self.peers(), flags),
        };
        let host = self.host_of_gateway(id);
        let arguments = host.with_listeners(arguments::gateway(id, &host.ip, &directory));

        // The clients of these tests read only when they expect a frame, so they would answer pings
        // too late.
        let launch = self
            .launch(id, &self.program, arguments)
            .with_flags(flags)
            .with_variable("SWITCHBOARD_PING", "10min")
            .with_environment(&self.environment);
        if self.defaults {
            launch
        } else {
            launch.with_variable("SWITCHBOARD_LEASE", &setting(LEASE))
        }
    }

    /// Folder with the data directories of the nodes.
    pub fn data(&self) -> &Path {
        self.data.path()
    }

    /// Runs a verb of the command line to its end, with the key of [`Self::http`].
    pub async fn verb(&self, words: &[&str]) -> CommandOutput {
        let key = self.http.key().map(|key| ("SWITCHBOARD_KEY", key));
        verb(words, key.as_slice()).await
    }

    /// Runs the verb `check` on the cluster, which must find no problem, and returns its output.
    pub async fn check(&self) -> Value {
        let done = self
            .verb(&["check", "-o", "json", "--api", &self.apis().join(",")])
            .await;
        assert_eq!(done.code, 0, "{done:?}");
        let found = done.json();
        assert_eq!(
            (&found["ok"], &found["problems"]),
            (&Value::Bool(true), &serde_json::json!([]))
        );
        found
    }

    /// Control of a node's disk.
    pub fn disk(&self, id: u64) -> Disk {
        Disk::new(&self.data_dir(id), &self.file(&format!("disk-{id}")))
    }

    /// Waits until every running process is ready.
    pub async fn wait_ready(&self) {
        let api = self.http.cluster_api(self.apis());
        if let Err(why) = api.wait_ready(patience()).await {
            panic!("{why}");
        }
    }

    /// Base URLs of the APIs of all running processes, nodes first.
    pub fn apis(&self) -> Vec<String> {
        let running = self
            .nodes
            .values()
            .chain(self.gateways.values())
            .filter(|process| process.is_running());
        running.map(Process::api).collect()
    }

    pub fn node(&self, id: u64) -> &Process {
        &self.nodes[&id]
    }

    pub fn gateway(&self, id: &str) -> &Process {
        &self.gateways[id]
    }

    /// Waits until all running nodes agree on a running leader.
    pub async fn leader(&self) -> u64 {
        let running = self.nodes.values().filter(|node| node.is_running());
        let api = self.http.cluster_api(running.map(Process::api).collect());
        eventually("the nodes agree on a leader", async || {
            let leader = api.agreed_leader().await?;
            self.nodes.get(&leader)?.is_running().then_some(leader)
        })
        .await
    }

    /// A running node that does not lead.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        let mut running = self
            .nodes
            .iter()
            .filter(|(_, process)| process.is_running());
        *running.find(|(id, _)| **id != leader).unwrap().0
    }

    /// Value of a metric in one process, summed over its labels.
    pub async fn metric(&self, api: &str, name: &str) -> f64 {
        self.http.metric(api, name).await
    }

    /// Number of renewals that the running nodes have acknowledged.
    pub async fn renewals(&self) -> f64 {
        let mut all = 0.0;
        for node in self.nodes.values().filter(|node| node.is_running()) {
            all += self
                .metric(&node.api(), "switchboard_lease_renewals_total")
                .await;
        }
        all
    }

    /// Connects a client and waits for its welcome.
    pub async fn connect(&self, gateway: &str, user: &str) -> Socket {
        let mut socket = Socket::open(
            self.gateway(gateway),
            &format!("/ws?user={user}&device=web"),
        )
        .await;
        socket.welcome().await;
        socket
    }

    /// Asserts that every running API shows all these users as online.
    pub async fn assert_all_online(&self, users: &[String]) {
        for api in self.apis() {
            for chunk in users.chunks(5000) {
                let found = self
                    .http
                    .post(
                        &api,
                        "/v1/users:lookup",
                        serde_json::json!({ "users": chunk }),
                    )
                    .await
                    .body;
                for user in chunk {
                    assert_eq!(
                        found["users"][user]["online"], true,
                        "{user} was acknowledged; {api} does not know it"
                    );
                }
            }
        }
    }

    /// Waits until the diagnosis at an API has a finding of this kind, and returns that finding.
    pub async fn finding(&self, api: &str, kind: &str) -> Value {
        eventually(&format!("{api} finds {kind}"), async || {
            let diagnosis = self.http.try_get(api, "/v1/diagnosis").await?.body;
            let findings = diagnosis["findings"].as_array()?;
            println!("{}", diagnosis["findings"]);
            findings.iter().find(|it| it["kind"] == kind).cloned()
        })
        .await
    }

    /// Reads a user from one API.
    pub async fn user(&self, api: &str, user: &str) -> Value {
        let answer = self.http.get(api, &format!("/v1/users/{user}")).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.body
    }
}

/// Port of 127.0.0.1 for a program that can't choose its own. Keep it as long as the program: the
/// system would give a port that is merely free to the next one who asks.
pub fn reserve_port() -> PortReservation {
    platform::reserve_port(([127, 0, 0, 1], 0).into()).unwrap()
}

/// Polls `look` until it returns a value, with the usual time limit.
pub async fn eventually<T>(what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    found(patience(), what, look).await
}

/// Polls `look` until it returns a value, with a [`scaled`] time limit.
pub async fn within<T>(limit: Duration, what: &str, look: impl AsyncFnMut() -> Option<T>) -> T {
    found(scaled(limit), what, look).await
}

/// Most checks are requests. A wait that lasts, such as one for a lease, adds a pause between two
/// checks for every 250 ms that it has taken, up to 6.
async fn found<T>(limit: Duration, what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(
            began.elapsed() < limit,
            "in vain waited {limit:?} until: {what}"
        );
        for _ in 0..=(began.elapsed().as_millis() / 250).min(6) {
            pause().await;
        }
    }
}

/// Waits for a future, and fails the test after the usual time limit.
pub async fn in_time<T>(what: &str, done: impl Future<Output = T>) -> T {
    let limit = patience();
    tokio::time::timeout(limit, done)
        .await
        .unwrap_or_else(|_| panic!("in vain waited {limit:?} for {what}"))
}

/// Path of the library `faults/NAME.rs`, for `LD_PRELOAD`.
pub fn preloaded(name: &str) -> String {
    let library = switchboard_test_kit::preloaded(name, env!("CARGO_TARGET_TMPDIR").as_ref());
    library.display().to_string()
}
