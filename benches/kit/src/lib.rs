//! Processes of the release program. The benchmark starts and observes them, and ends them by their
//! ids.

mod rare_work;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use switchboard_peer::{Directory, Settings};
use switchboard_runtime::net::tls::{PeerCredentials, PeerName, PeerTls};
use switchboard_runtime::secrets::ClusterSecrets;
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{
    Launch, Loopback, Process as Program, Signal, arguments, cpu_seconds, poll, resident_bytes,
};
use switchboard_wire::http::Cluster as Group;
use tempfile::TempDir;

pub use rare_work::RareWork;

/// Variable with the file of the cluster secret.
pub const SECRET_VARIABLE: &str = "SWITCHBOARD_CLUSTER_SECRET_FILE";

/// Maximum wait until a process or the group is ready.
pub const READY: Duration = Duration::from_secs(600);

/// Maximum wait for one answer.
const ANSWER: Duration = Duration::from_secs(3);

/// Name of the cluster.
pub const CLUSTER: &str = "bench";

/// Process of this benchmark. Killed when dropped.
#[derive(Debug)]
pub struct Process {
    program: Program,
    /// Address of the listener for services.
    pub api: String,
    /// Address of the listener for clients; empty for a node.
    pub clients: String,
}

/// Program to measure: the one of this build, or `SWITCHBOARD_PROGRAM`.
pub fn program() -> PathBuf {
    std::env::var_os("SWITCHBOARD_PROGRAM")
        .map_or_else(|| build_folder().join("switchboard"), PathBuf::from)
}

/// Folder of the programs of this build. Benchmarks are one level below.
fn build_folder() -> PathBuf {
    std::env::current_exe()
        .expect("a program has a path")
        .ancestors()
        .nth(2)
        .expect("it is in `deps`")
        .to_owned()
}

impl Process {
    async fn start(
        prefix: Vec<String>,
        program: PathBuf,
        mut arguments: Vec<String>,
        log: &Path,
        environment: &[(String, String)],
    ) -> Self {
        arguments.extend(["--cluster", CLUSTER].map(str::to_owned));
        let mut program = Program::new(Launch {
            prefix,
            program,
            arguments,
            environment: environment.to_vec(),
            log: log.to_owned(),
        });
        let ready = program
            .start(READY)
            .await
            .unwrap_or_else(|error| panic!("{error}"));
        let address = |key: &str| ready[key].as_str().unwrap_or_default().to_owned();
        Self {
            api: address("api"),
            clients: address("clients"),
            program,
        }
    }

    /// Sends a signal to this process alone.
    pub fn signal(&self, signal: Signal) {
        self.program.signal(signal).expect("the process is there");
    }

    /// Kills the process like `kill -9`, and waits until it is gone.
    pub fn kill(&mut self) {
        self.program
            .kill_blocking()
            .expect("the process belongs to this benchmark");
    }

    /// CPU time since the start of the process, in seconds.
    pub fn cpu(&self) -> f64 {
        cpu_seconds(self.pid())
    }

    /// Process id.
    pub fn pid(&self) -> u32 {
        self.program.pid().expect("the process runs")
    }

    /// Resident memory of the process.
    pub fn resident_bytes(&self) -> u64 {
        resident_bytes(self.pid())
    }

    /// Sum of all samples of a metric.
    pub async fn metric(&self, http: &Client, name: &str) -> f64 {
        http.metric(&format!("http://{}", self.api), name, ANSWER)
            .await
            .expect("there are metrics")
    }

    async fn wait_until_ready(&self, http: &Client) {
        let ready = http
            .wait_ready(&format!("http://{}", self.api), READY)
            .await;
        ready.unwrap_or_else(|why| panic!("{why}"));
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // An error must not hide the panic that may be under way.
        let _ = self.program.kill_blocking();
    }
}

/// Three directory nodes and any number of gateways, on loopback addresses that no other run uses.
#[derive(Debug)]
pub struct Cluster {
    /// Directory nodes, in the order of their ids.
    pub nodes: Vec<Process>,
    /// Client for the API.
    pub http: Client,
    network: Loopback,
    dir: TempDir,
    /// Port at which the others reach the peer listener of each node.
    peer_port: u16,
    /// Environment variables of all processes.
    environment: Vec<(String, String)>,
}

impl Cluster {
    /// Starts the directory nodes.
    pub async fn start() -> Self {
        Self::start_with(|_| Vec::new()).await
    }

    /// Like [`Self::start`], with environment variables for all processes. `environment` may write
    /// files into the folder of the cluster.
    pub async fn start_with(environment: impl FnOnce(&Path) -> Vec<(String, String)>) -> Self {
        Self::start_behind(arguments::PEER_PORT, |_| {}, environment).await
    }

    /// Like [`Self::start_with`], with nodes that name another peer port. `listen` gets the address
    /// of each node before its start, and has to pass that port on.
    pub async fn start_behind(
        peer_port: u16,
        mut listen: impl FnMut(&str),
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        // Uses the disk of the build, because the usual temporary directory may be in memory.
        let dir = TempDir::new_in(build_folder()).expect("a directory for the data");
        let (network, http) = (
            Loopback::reserve().expect("a free network"),
            Client::default(),
        );
        let environment = environment(dir.path());
        let mut cluster = Self {
            nodes: Vec::new(),
            http,
            network,
            dir,
            peer_port,
            environment,
        };
        for id in 1..=3 {
            listen(&cluster.host(id));
            let node = cluster.start_node(id).await;
            cluster.nodes.push(node);
        }
        cluster.leader().await;
        for node in &cluster.nodes {
            node.wait_until_ready(&cluster.http).await;
        }
        cluster
    }

    /// Folder for files of the benchmark.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Loopback address of a process of this cluster. The nodes have the numbers 1 to 3.
    pub fn host(&self, n: usize) -> String {
        self.network.ip(n as u64)
    }

    async fn start_node(&self, id: usize) -> Process {
        let founders: Vec<(u64, String)> = (1..).zip(self.peers()).collect();
        let data = self.dir.path().join(format!("node-{id}"));
        let arguments = arguments::directory_node(id as u64, &self.host(id), &data, &founders);
        Process::start(
            Vec::new(),
            program(),
            arguments,
            &data.with_extension("log"),
            &self.environment,
        )
        .await
    }

    /// Restarts a node with the data on its disk, and waits until it has caught up with the leader.
    pub async fn restart(&mut self, position: usize) {
        self.nodes[position] = self.start_node(position + 1).await;
        let leader = self.leader().await;
        let committed = self.group(leader).await.map_or(0, |group| group.committed);
        let caught_up = async || {
            self.group(position)
                .await
                .filter(|group| group.applied >= committed)
        };
        assert!(
            poll(READY, caught_up).await.is_some(),
            "node {} does not catch up",
            position + 1
        );
        self.nodes[position].wait_until_ready(&self.http).await;
    }

    /// Starts a gateway, and waits until it accepts clients.
    pub async fn gateway(&self, n: usize, lease: &str) -> Process {
        self.gateway_with(n, lease, &[]).await
    }

    /// Like [`Self::gateway`], with further flags.
    pub async fn gateway_with(&self, n: usize, lease: &str, more: &[&str]) -> Process {
        self.gateway_of(program(), n, lease, more).await
    }

    /// Like [`Self::gateway_with`], of another build.
    pub async fn gateway_of(
        &self,
        program: PathBuf,
        n: usize,
        lease: &str,
        more: &[&str],
    ) -> Process {
        self.start_gateway(Vec::new(), program, n, lease, more)
            .await
    }

    /// Like [`Self::gateway`], as an argument of another command that keeps the process id.
    pub async fn gateway_under(&self, prefix: Vec<String>, n: usize, lease: &str) -> Process {
        self.start_gateway(prefix, program(), n, lease, &[]).await
    }

    async fn start_gateway(
        &self,
        prefix: Vec<String>,
        program: PathBuf,
        n: usize,
        lease: &str,
        more: &[&str],
    ) -> Process {
        let id = format!("gw-{n}");
        let mut arguments = arguments::gateway(&id, &self.host(10 + n), &self.peers());
        arguments.extend(
            ["--lease", lease]
                .iter()
                .chain(more)
                .map(|flag| (*flag).to_owned()),
        );
        let log = self.dir.path().join(format!("{id}.log"));
        let gateway = Process::start(prefix, program, arguments, &log, &self.environment).await;
        gateway.wait_until_ready(&self.http).await;
        gateway
    }

    /// Peer addresses of the nodes.
    pub fn peers(&self) -> Vec<String> {
        (1..=3)
            .map(|id| format!("{}:{}", self.host(id), self.peer_port))
            .collect()
    }

    /// SDK client of this cluster, with its own streams.
    pub fn directory(&self, name: &str) -> Directory {
        let settings = Settings {
            cluster: CLUSTER.to_owned(),
            name: name.to_owned(),
            nodes: self.peers(),
        };
        Directory::with_tls(settings, self.credentials(name))
    }

    /// Credentials for streams of the gateway `name`, in a cluster with a secret.
    fn credentials(&self, name: &str) -> Option<Arc<PeerTls>> {
        let (_, secret) = self
            .environment
            .iter()
            .find(|(variable, _)| variable == SECRET_VARIABLE)?;
        let id = name
            .strip_prefix("gateway ")
            .expect("only gateways have credentials");
        let secrets =
            Arc::new(ClusterSecrets::read(&[secret.into()]).expect("the file was just written"));
        let tls = PeerTls::load(
            PeerCredentials::Secret(secrets),
            PeerName::gateway(id),
            false,
        );
        Some(Arc::new(tls.expect("the secret is long enough")))
    }

    /// State of the group, as a node reports it.
    async fn group(&self, position: usize) -> Option<Group> {
        let (_, body) = get(
            &self.http,
            &format!("http://{}/v1/cluster", self.nodes[position].api),
        )
        .await?;
        serde_json::from_slice(&body).ok()
    }

    /// Position of the node that reports itself as the leader.
    pub async fn leader(&self) -> usize {
        let leading = poll(READY, async || {
            for position in 0..self.nodes.len() {
                let group = self.group(position).await;
                if group.is_some_and(|group| group.node.is_some() && group.leader == group.node) {
                    return Some(position);
                }
            }
            None
        });
        leading.await.expect("a node leads")
    }

    /// CPU time of all nodes, in seconds.
    pub fn cpu(&self) -> f64 {
        self.nodes.iter().map(Process::cpu).sum()
    }
}

/// Sends a GET request. Returns whether the status is a success, and the body.
pub async fn get(http: &Client, url: &str) -> Option<(bool, Bytes)> {
    let answer = http.get(url, ANSWER).await.ok()?;
    Some((answer.status.is_success(), answer.body))
}

/// CPU time of this process, in seconds.
pub fn own_cpu() -> f64 {
    cpu_seconds(std::process::id())
}

/// Load averages.
pub fn load() -> String {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').take(3).collect::<Vec<_>>().join(" ")
}

/// Cores, CPU model and load of this machine.
pub fn machine() -> String {
    let cpuinfo = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpuinfo
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .map_or("unknown", |rest| rest);
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "{cores} cores, {}, load {}",
        model.trim_start_matches([' ', '\t', ':']),
        load()
    )
}
