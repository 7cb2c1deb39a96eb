//! Processes of the release program. The benchmark starts and observes them, and ends them by their
//! ids.

mod rare_work;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use switchboard_peer::{Directory, Settings};
use switchboard_runtime::net::tls::{PeerCredentials, PeerName, PeerTls};
use switchboard_runtime::secrets::ClusterSecrets;
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{
    self as kit, ClusterApi, Launch, Process as Program, Signal, arguments, cpu_seconds, poll,
    resident_bytes,
};
use tempfile::TempDir;
use tokio::time::Instant;

pub use rare_work::{RareWork, rate_at_rest};

/// Variable with the file of the cluster secret.
pub const SECRET_VARIABLE: &str = "SWITCHBOARD_CLUSTER_SECRET_FILE";

/// Maximum wait until a process or the group is ready.
pub const READY: Duration = Duration::from_secs(900);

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
    async fn start(launch: Launch) -> Self {
        let mut program = Program::new(launch);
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

    /// Sends SIGTERM, and waits until the process is gone.
    pub async fn stop(&mut self) {
        self.signal(Signal::TERM);
        self.program.ended(READY).await.expect("the process ends");
    }

    /// Whether the process runs.
    pub fn runs(&mut self) -> bool {
        self.program.runs()
    }

    /// Log of all starts.
    pub fn log(&self) -> String {
        self.program.log()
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

    async fn wait_until_ready(&mut self, http: &Client) {
        let url = format!("http://{}", self.api);
        let began = Instant::now();
        while let Err(why) = http.wait_ready(&url, ANSWER).await {
            assert!(self.runs(), "{url} ended: {}", self.program.last_message());
            assert!(began.elapsed() < READY, "after {READY:?}: {why}");
        }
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
    base: kit::Cluster,
    _dir: TempDir,
    node_program: PathBuf,
    /// Environment variables of all processes.
    environment: Vec<(String, String)>,
}

impl Deref for Cluster {
    type Target = kit::Cluster;

    fn deref(&self) -> &kit::Cluster {
        &self.base
    }
}

impl Cluster {
    /// Starts the directory nodes.
    pub async fn start() -> Self {
        Self::start_with(|_| Vec::new()).await
    }

    /// Like [`Self::start`], with nodes of another build.
    pub async fn start_of(program: PathBuf) -> Self {
        Self::found(program, arguments::PEER_PORT, |_| {}, |_| Vec::new()).await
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
        listen: impl FnMut(&str),
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        Self::found(program(), peer_port, listen, environment).await
    }

    /// Starts three processes with a node and a gateway each, as [`Self::nodes`].
    pub async fn start_serving() -> Self {
        Self::start_serving_with(&["--insecure"], |_| Vec::new()).await
    }

    /// Like [`Self::start_serving`], with these flags in place of `--insecure`, and with
    /// environment variables as in [`Self::start_with`].
    pub async fn start_serving_with(
        flags: &[&str],
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        Self::serve(program(), flags, environment).await
    }

    /// Like [`Self::start_serving`], with any build. The leader is the last of [`Self::nodes`],
    /// because a read has another cost there.
    pub async fn start_serving_of(program: PathBuf) -> Self {
        let mut cluster = Self::serve(program, &["--insecure"], |_| Vec::new()).await;
        let leader = poll(READY, async || {
            for (position, host) in cluster.nodes.iter().enumerate() {
                let leads = host.metric(&cluster.http, "switchboard_raft_is_leader");
                if leads.await > 0.0 {
                    return Some(position);
                }
            }
            None
        });

        let leader = leader.await.expect("a host leads");
        cluster.nodes.swap(leader, 2);
        cluster
    }

    async fn serve(
        program: PathBuf,
        flags: &[&str],
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        let mut cluster = Self::empty(program.clone(), arguments::PEER_PORT, environment);
        for id in 1..=3 {
            let arguments =
                arguments::host(&cluster.ip(id), &cluster.data_dir(id), &cluster.peers());
            let launch = cluster.member_launch(&format!("host-{id}"), &program, arguments);
            let host = Process::start(launch.with_flags(flags)).await;
            cluster.nodes.push(host);
        }

        for host in &mut cluster.nodes {
            host.wait_until_ready(&cluster.http).await;
        }
        cluster
    }

    /// Restarts a process of [`Self::start_serving`], and waits until it is ready.
    pub async fn restart_host(&mut self, position: usize) {
        self.spawn(position);
        self.nodes[position].wait_until_ready(&self.http).await;
    }

    /// Creates a cluster without processes.
    fn empty(
        node_program: PathBuf,
        peer_port: u16,
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        // Uses the disk of the build, because the usual temporary directory may be in memory.
        let dir = TempDir::new_in(build_folder()).expect("a directory for the data");
        let mut base = kit::Cluster::on_loopback(dir.path(), 0).expect("a free network");
        base.founders = (1..=3)
            .map(|id| (id, format!("{}:{peer_port}", base.ip(id))))
            .collect();
        Self {
            nodes: Vec::new(),
            http: Client::default(),
            environment: environment(dir.path()),
            base,
            _dir: dir,
            node_program,
        }
    }

    async fn found(
        node_program: PathBuf,
        peer_port: u16,
        mut listen: impl FnMut(&str),
        environment: impl FnOnce(&Path) -> Vec<(String, String)>,
    ) -> Self {
        let mut cluster = Self::empty(node_program, peer_port, environment);
        for id in 1..=3 {
            listen(&cluster.ip(id));
            let node = cluster.start_node(id).await;
            cluster.nodes.push(node);
        }

        cluster.leader().await;
        if let Err(why) = cluster.api().wait_ready(READY).await {
            panic!("{why}");
        }
        cluster
    }

    /// Loopback address of a process of this cluster. The nodes have the numbers 1 to 3.
    pub fn host(&self, n: usize) -> String {
        self.ip(n as u64)
    }

    /// Describes a process with the name and the environment of this cluster.
    fn member_launch(&self, name: &str, program: &Path, arguments: Vec<String>) -> Launch {
        self.launch(name, program, arguments)
            .with_flags(&["--cluster", CLUSTER])
            .with_environment(&self.environment)
    }

    /// Starts a node. One with an id above 3 waits to be added.
    pub async fn start_node(&self, id: u64) -> Process {
        let name = self.node_host(id).name;
        Process::start(self.member_launch(&name, &self.node_program, self.node_arguments(id))).await
    }

    /// Restarts a node with the data on its disk, and waits until it serves.
    pub async fn restart(&mut self, position: usize) {
        self.spawn(position);
        self.until_serving(position).await;
    }

    /// Starts a node that has ended, without a wait.
    pub fn spawn(&mut self, position: usize) {
        let spawned = self.nodes[position].program.spawn();
        spawned.unwrap_or_else(|error| panic!("{error}"));
    }

    /// Waits until a node is ready and has caught up. A node already answers while it loads.
    pub async fn until_serving(&mut self, position: usize) {
        self.nodes[position].wait_until_ready(&self.http).await;

        let api = self.api();
        let committed = poll(READY, async || {
            let leader = self.node_host(api.latest_leader().await?);
            api.status(&leader.api).await["committed"].as_u64()
        });
        let committed = committed.await.expect("a node leads");

        let url = format!("http://{}", self.nodes[position].api);
        let caught_up = poll(READY, async || {
            let applied = api.status(&url).await["applied"].as_u64()?;
            (applied >= committed).then_some(())
        });
        assert!(caught_up.await.is_some(), "{url} does not catch up");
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
        let launch = self.gateway_launch(&program, n, lease);
        self.start_gateway(launch.with_flags(more)).await
    }

    /// Like [`Self::gateway`], as an argument of another command that keeps the process id.
    pub async fn gateway_under(&self, prefix: Vec<String>, n: usize, lease: &str) -> Process {
        let launch = self.gateway_launch(&program(), n, lease);
        self.start_gateway(Launch { prefix, ..launch }).await
    }

    fn gateway_launch(&self, program: &Path, n: usize, lease: &str) -> Launch {
        let id = format!("gw-{n}");
        let arguments = arguments::gateway(&id, &self.host(10 + n), &self.peers());
        self.member_launch(&id, program, arguments)
            .with_flags(&["--lease", lease])
    }

    async fn start_gateway(&self, launch: Launch) -> Process {
        let mut gateway = Process::start(launch).await;
        gateway.wait_until_ready(&self.http).await;
        gateway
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

    /// APIs of the three founding nodes.
    pub fn api(&self) -> ClusterApi<'_> {
        ClusterApi {
            http: &self.http,
            key: None,
            urls: (1..=3).map(|id| self.node_host(id).api).collect(),
            answer_within: ANSWER,
        }
    }

    /// Position of the leader, once all nodes agree on it.
    pub async fn leader(&self) -> usize {
        let api = self.api();
        let id = poll(READY, async || api.agreed_leader().await).await;
        id.expect("a node leads") as usize - 1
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
