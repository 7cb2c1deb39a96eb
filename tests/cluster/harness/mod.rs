//! Test harness for whole clusters: start, kill and freeze processes, connect clients, push, and
//! wait.
//!
//! Processes run the real program. Each cluster has its own loopback addresses, so tests can run in
//! parallel, and a restarted process finds its old address free.

mod events;
mod faults;
mod follower;
mod goim;
mod http;
mod https;
mod lag;
mod load;
pub mod packages;
mod preload;
mod process;
mod socket;

use std::collections::BTreeMap;
use std::future::Future;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::Method;
use serde_json::Value;
use switchboard_test_kit::{Loopback, arguments};
use tokio::time::Instant;

pub use events::Events;
pub use faults::Disk;
pub use follower::Follower;
pub use goim::{GoimClient, frame as goim_frame};
pub use http::{Answer, Http};
pub use https::Https;
pub use lag::LaggingLink;
pub use load::Load;
pub use preload::preloaded;
pub use process::{CommandOutput, PROGRAM, Process, verb};
pub use socket::{Socket, connect_from, while_they_stay};
pub use switchboard_test_kit::pause;
pub(crate) use switchboard_test_support::{effort, patience, scaled};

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
    network: Loopback,
    data: tempfile::TempDir,
    founders: u64,
    /// Whether a preloaded library can make the disks of the nodes fail.
    faults: bool,
    /// Whether elections and leases have their default timeouts. Otherwise these are scaled,
    /// because on a slow machine a leader or gateway is late more often, and must not be replaced
    /// for that.
    defaults: bool,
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
        let data = tempfile::tempdir().unwrap();
        Self {
            nodes: BTreeMap::new(),
            gateways: BTreeMap::new(),
            http: Http::default(),
            environment: Vec::new(),
            program: std::env::var_os(OTHER_PROGRAM).map_or_else(|| PROGRAM.into(), PathBuf::from),
            network: Loopback::reserve().unwrap(),
            data,
            founders: nodes,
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
        Self {
            faults: true,
            ..Self::found(nodes)
        }
    }

    /// Starts the founding nodes with additional flags, and gateways, and waits until all are
    /// ready.
    pub async fn start_all(&mut self, flags: &[&str], gateways: u64) {
        for id in 1..=self.founders {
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
        self.start_node_of(id, 1..=self.founders, flags).await;
    }

    /// Starts a node with these founders in its `--peers`, and with additional flags.
    pub async fn start_node_of(&mut self, id: u64, founders: RangeInclusive<u64>, flags: &[&str]) {
        self.launch_node(id, self.arguments_of(id, founders), flags)
            .await;
    }

    /// Starts the only node behind a link. The node gives the address of that link as its own, so
    /// gateways with it as their `--directory` learn of no other way.
    pub async fn start_node_behind_link(&mut self) -> LaggingLink {
        let link = LaggingLink::to(self.peer(1), Duration::ZERO).await;
        let founders = [(1, link.address.clone())];
        let arguments =
            arguments::directory_node(1, &self.network.ip(1), &self.data_dir(1), &founders);
        self.launch_node(1, arguments, &[]).await;
        link
    }

    /// Starts a node without an id, with these `--nodes`. The test refers to it as `place`.
    pub async fn start_listed_node(&mut self, place: u64, nodes: &[String], flags: &[&str]) {
        let arguments =
            arguments::listed_node(&self.network.ip(place), &self.data_dir(place), nodes);
        self.launch_node(place, arguments, flags).await;
    }

    async fn launch_node(&mut self, id: u64, mut arguments: Vec<String>, flags: &[&str]) {
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let log = self.data.path().join(format!("node-{id}.log"));
        let mut environment = self.environment.clone();
        if self.faults {
            environment.extend(self.disk(id).environment());
        }
        if !self.defaults {
            environment.push((
                "SWITCHBOARD_ELECTION".to_owned(),
                ELECTION.map(setting).join("-"),
            ));
            environment.push(("SWITCHBOARD_HEARTBEAT".to_owned(), setting(ELECTION[0] / 3)));
        }
        let process =
            Process::start_program(self.program.clone(), &arguments, &log, &environment).await;
        self.nodes.insert(id, process);
    }

    /// Verb and flags of a node, which is a founder or joins later.
    pub fn node_arguments(&self, id: u64) -> Vec<String> {
        self.arguments_of(id, 1..=self.founders)
    }

    fn arguments_of(&self, id: u64, founders: RangeInclusive<u64>) -> Vec<String> {
        let founders: Vec<(u64, String)> = founders.map(|id| (id, self.peer(id))).collect();
        arguments::directory_node(id, &self.network.ip(id), &self.data_dir(id), &founders)
    }

    /// Address of a node for peers.
    pub fn peer(&self, id: u64) -> String {
        format!("{}:{}", self.network.ip(id), arguments::PEER_PORT)
    }

    /// IP address of a gateway, also of one that has not started.
    pub fn gateway_ip(&self, place: &str) -> String {
        let nth: u64 = place
            .rsplit('-')
            .next()
            .and_then(|n| n.parse().ok())
            .unwrap();
        self.network.ip(100 + nth)
    }

    /// Starts a node that joins the cluster, and adds it with this role.
    pub async fn join(&mut self, id: u64, role: &str) {
        self.start_node(id).await;
        let body = serde_json::json!({ "id": id, "peer": self.peer(id), "role": role });
        self.change(
            &format!("node {id} becomes a {role}"),
            Method::POST,
            "/v1/cluster/members",
            &body,
        )
        .await;
    }

    /// Removes a node from the membership.
    pub async fn remove(&self, id: u64) {
        let path = format!("/v1/cluster/members/{id}");
        self.change(
            &format!("node {id} is removed"),
            Method::DELETE,
            &path,
            &Value::Null,
        )
        .await;
    }

    pub async fn transfer_leader(&self, to: u64) {
        let path = "/v1/cluster/transfer-leader";
        self.change(
            &format!("node {to} leads"),
            Method::POST,
            path,
            &serde_json::json!({ "to": to }),
        )
        .await;
    }

    /// Requests a membership change from one API after the other until it is done. Only temporary
    /// errors are accepted.
    async fn change(&self, what: &str, method: Method, path: &str, body: &Value) {
        let apis = self.apis();
        let mut turn = 0;
        eventually(what, async || {
            turn += 1;
            let asked = self
                .http
                .send(
                    method.clone(),
                    &apis[turn % apis.len()],
                    path,
                    &[],
                    Some(body),
                )
                .await
                .ok()?;
            let error = &asked.body["error"];
            // On a busy machine, a node that has just started may be late to answer the leader.
            let is_late = error["message"]
                .as_str()
                .is_some_and(|message| message.contains("(timed out)"));
            let passes = error["temporary"] == true || error["code"] == "unavailable" || is_late;
            assert!(
                asked.status < 300 || passes,
                "{what}: {} {}",
                asked.status,
                asked.body
            );
            (asked.status == 200).then_some(())
        })
        .await;
    }

    /// Runs the program to its end, with the APIs of this cluster. Returns the exit code, stdout
    /// and stderr.
    pub async fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        let api = self.apis().join(",");
        let mut command = tokio::process::Command::new(PROGRAM);
        command
            .args(arguments)
            .env("SWITCHBOARD_API", api)
            .env_remove("SWITCHBOARD_CONFIG")
            .kill_on_drop(true);
        let output = in_time(&format!("{arguments:?}"), command.output())
            .await
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (
            output.status.code().unwrap_or(-1),
            text(output.stdout),
            text(output.stderr),
        )
    }

    pub async fn start_gateway(&mut self, id: &str) {
        self.start_gateway_with(id, &[]).await;
    }

    /// Starts a gateway with additional flags.
    pub async fn start_gateway_with(&mut self, id: &str, flags: &[&str]) {
        let process = self.gateway_process(id, id, flags).await;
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

    /// Starts a gateway with the addresses of `place` and the name `id` of another gateway. The
    /// test refers to it as `place`.
    pub async fn start_twin(&mut self, place: &str, id: &str) {
        let process = self.gateway_process(place, id, &[]).await;
        self.gateways.insert(place.to_owned(), process);
    }

    /// Starts two gateways with one name at the same time.
    pub async fn start_twins(&mut self, places: [&str; 2], id: &str) {
        let [one, two] = places.map(|place| self.gateway_process(place, id, &[]));
        let (one, two) = tokio::join!(one, two);
        self.gateways
            .extend([(places[0].to_owned(), one), (places[1].to_owned(), two)]);
    }

    /// Starts a process with the addresses of `place` and the name `id`. `--directory` as the first
    /// flag replaces the addresses of the nodes.
    fn gateway_process(
        &self,
        place: &str,
        id: &str,
        flags: &[&str],
    ) -> impl Future<Output = Process> + use<> {
        let directory: Vec<String> = match flags {
            ["--directory", own, ..] => vec![(*own).to_owned()],
            _ => (1..=self.founders).map(|id| self.peer(id)).collect(),
        };
        let mut arguments = arguments::gateway(id, &self.gateway_ip(place), &directory);
        let flags = if flags.first() == Some(&"--directory") {
            &flags[2..]
        } else {
            flags
        };
        arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let log = self.data.path().join(format!("{place}.log"));
        // The clients of these tests read only when they expect a frame, so they would answer pings
        // too late.
        let mut environment = vec![("SWITCHBOARD_PING".to_owned(), "10min".to_owned())];
        environment.extend(self.environment.iter().cloned());
        if !self.defaults {
            environment.push(("SWITCHBOARD_LEASE".to_owned(), setting(LEASE)));
        }
        let program = self.program.clone();
        async move { Process::start_program(program, &arguments, &log, &environment).await }
    }

    /// Folder with the data directories of the nodes.
    pub fn data(&self) -> &Path {
        self.data.path()
    }

    pub fn data_dir(&self, id: u64) -> PathBuf {
        self.data.path().join(format!("node-{id}"))
    }

    /// Path for a file of the test.
    pub fn file(&self, name: &str) -> PathBuf {
        self.data.path().join(name)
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
        Disk::new(
            &self.data_dir(id),
            &self.data.path().join(format!("disk-{id}")),
        )
    }

    /// Waits until every running process is ready.
    pub async fn wait_ready(&self) {
        for process in self
            .nodes
            .values()
            .chain(self.gateways.values())
            .filter(|process| process.is_running())
        {
            self.http.wait_ready(&process.api()).await;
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
        let running: Vec<_> = self
            .nodes
            .iter()
            .filter(|(_, process)| process.is_running())
            .collect();
        eventually("the nodes agree on a leader", async || {
            let mut leaders = Vec::new();
            for (_, process) in &running {
                leaders.push(
                    self.http.try_get(&process.api(), "/v1/cluster").await?.body["leader"]
                        .as_u64()?,
                );
            }
            leaders.dedup();
            let runs = running.iter().any(|(id, _)| **id == leaders[0]);
            (leaders.len() == 1 && runs).then_some(leaders[0])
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

    /// Reads a user from one API.
    pub async fn user(&self, api: &str, user: &str) -> Value {
        let answer = self.http.get(api, &format!("/v1/users/{user}")).await;
        assert_eq!(answer.status, 200, "{}", answer.body);
        answer.body
    }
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
