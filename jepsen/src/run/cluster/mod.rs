//! Cluster under test: real processes, each with its own address, disk and log.

mod claims;
mod command;
mod copies;
mod credentials;
mod disk;
mod failover;
mod group;
mod launch;
mod netem;
mod network;
mod shim;
mod store;
mod streams;
mod sweep;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::Value;
use switchboard_node as node;
use switchboard_test_kit::arguments::{HOST_API_PORT, HOST_PEER_PORT};
use switchboard_test_kit::http::{Client as HttpClient, Method};
use switchboard_test_kit::{self as kit, ClusterApi, StartError};
use thiserror::Error;
use tokio::task::JoinSet;

pub use claims::{Claims, PARTITIONS};
pub use copies::{Copies, Membership, OldCopy};
pub use credentials::{Credentials, PeerTrust, new_secret};
pub use disk::{Disks, Image};
pub use netem::Delay;
pub use network::{BlockedLinks, Namespaces, Network, Packets};
pub use shim::Shim;
pub use store::{BUSY_STREAMS, Engine, QUIET_STREAM, REDIS};
pub use sweep::sweep;
pub use switchboard_test_kit::{Host, Process};

use group::Group;
use sweep::Workplace;

use super::reach;
use crate::age::{Age, Past};
use crate::limits::{Limits, Tolerance};

/// Failure of the harness or of the system below it. It is no verdict on Switchboard.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct HarnessError(pub String);

impl From<std::io::Error> for HarnessError {
    fn from(error: std::io::Error) -> Self {
        Self(error.to_string())
    }
}

impl From<StartError> for HarnessError {
    fn from(error: StartError) -> Self {
        Self(error.to_string())
    }
}

/// Maximum time for a process to start, and for all processes to become ready after healing.
pub const READY_WITHIN: Duration = Duration::from_secs(60);

/// Offset of the last byte of a server's address.
const FIRST_SERVER: u64 = 130;

/// Cluster to start.
#[derive(Debug, Clone)]
pub struct Plan {
    /// Number of founding directory nodes.
    pub nodes: u64,
    /// Whether the nodes join, get their votes and replace lost members by themselves.
    pub autopilot: bool,
    /// Whether each node shares its process, and its name, with a gateway.
    pub serve: bool,
    /// Number of gateways.
    pub gateways: u64,
    /// Number of servers with session streams.
    pub servers: u64,
    /// Additional flags of every directory node.
    pub node_flags: Vec<String>,
    /// Additional flags of every gateway.
    pub gateway_flags: Vec<String>,
    /// Whether all gateways but the first hold only a few users and topics.
    pub partial_replicas: bool,
    /// Switchboard program.
    pub binary: PathBuf,
    /// Another version of the program, for upgrades and downgrades.
    pub previous: Option<PathBuf>,
    /// Lease duration of the gateways.
    pub lease: Duration,
    /// Network between the processes.
    pub network: Network,
    /// Storage of the nodes' data.
    pub disks: Disks,
    /// Whether a preloaded library can make disks fail and wall clocks jump.
    pub shim: bool,
    /// Number of hosts for directory nodes that join later.
    pub spares: u64,
    /// Age of the cluster at its start.
    pub age: Age,
    /// Limits that the checkers of the workload allow for.
    pub tolerance: Tolerance,
    /// Shrunken limits of all processes.
    pub limits: Limits,
    /// Seed of the plan's own random choices.
    pub seed: u64,
    /// Whether a workload with stages runs its short form.
    pub short: bool,
    /// Trust between the processes of a cluster with credentials and TLS on all listeners.
    pub security: Option<PeerTrust>,
    /// Engine of a cluster that stores the messages of all users and topics.
    pub store: Option<Engine>,
    /// Whether the cluster grows from one node, and keeps copies of the data from every membership.
    pub old_copies: bool,
    /// Whether each fault lasts long, and a quiet minute follows the last one.
    pub lasting_faults: bool,
}

impl Plan {
    /// Three nodes and three gateways with default settings.
    pub fn of(binary: PathBuf) -> Self {
        Self {
            nodes: 3,
            autopilot: false,
            serve: false,
            gateways: 3,
            servers: 0,
            node_flags: Vec::new(),
            gateway_flags: Vec::new(),
            partial_replicas: false,
            binary,
            previous: None,
            lease: Duration::from_secs(3),
            network: Network::best(),
            disks: Disks::Folder,
            shim: false,
            spares: 0,
            age: Age::New,
            tolerance: Tolerance::Hidden,
            limits: Limits::default(),
            seed: 0,
            short: false,
            security: None,
            store: None,
            old_copies: false,
            lasting_faults: false,
        }
    }

    /// Numbers that the cluster has used before its start; `None` for a new one.
    pub fn past(&self) -> Option<Past> {
        self.age.past(self.seed)
    }

    /// Reason why this machine can't run the plan.
    fn refused(&self) -> Option<String> {
        let namespaces = (self.network == Network::Namespaces)
            .then(network::missing)
            .flatten();
        let images = || (self.disks == Disks::Images).then(disk::missing).flatten();
        let servers = || {
            (self.servers > 0 && self.security.is_some()).then(|| "servers speak no TLS".to_owned())
        };
        let serve = || {
            let fits = self.security.is_none() && self.gateways >= self.nodes;
            let why = "--serve needs a gateway for each node, and a workload without credentials";
            (self.serve && !fits).then(|| why.to_owned())
        };
        namespaces.or_else(images).or_else(servers).or_else(serve)
    }
}

/// Hosts of a cluster, which stay the same for the whole run. A directory node with a new id takes
/// over the host of the node that it replaces.
#[derive(Debug, Clone, Default)]
pub struct Addresses {
    /// Founding directory nodes, in the order of their ids from 1.
    pub nodes: Vec<Host>,
    /// Hosts where directory nodes may join and leave. They are unused at the start.
    pub spares: Vec<Host>,
    /// Gateways. One in the process of a node has the name and the IP address of that node.
    pub gateways: Vec<Host>,
    /// Servers with session streams. They take clients, and have no API.
    pub servers: Vec<Host>,
}

impl Addresses {
    fn of(plan: &Plan, base: &kit::Cluster) -> Self {
        let node = |id| base.node_host(id);
        let server = |nth| base.host_at(&format!("srv-{nth}"), FIRST_SERVER + nth);
        let gateway = |nth| {
            if plan.serve && nth <= plan.nodes {
                beside(node(nth))
            } else {
                base.gateway_host(nth)
            }
        };
        Self {
            nodes: (1..=plan.nodes).map(node).collect(),
            spares: (plan.nodes + 1..=plan.nodes + plan.spares)
                .map(node)
                .collect(),
            gateways: (1..=plan.gateways).map(gateway).collect(),
            servers: (1..=plan.servers).map(server).collect(),
        }
    }

    /// Base URLs of all HTTP APIs, nodes first.
    pub fn apis(&self) -> Vec<String> {
        self.nodes
            .iter()
            .chain(&self.gateways)
            .map(|place| place.api.clone())
            .collect()
    }

    /// Hosts that take clients: gateways and servers.
    pub fn for_clients(&self) -> Vec<&Host> {
        self.gateways.iter().chain(&self.servers).collect()
    }

    /// Gateways with a process of their own.
    pub fn separate_gateways(&self) -> impl Iterator<Item = &Host> {
        let has_node = |gateway: &Host| self.nodes.iter().any(|node| node.name == gateway.name);
        self.gateways.iter().filter(move |it| !has_node(it))
    }

    /// Hosts that take clients and have no node.
    pub fn without_nodes(&self) -> impl Iterator<Item = &Host> {
        self.separate_gateways().chain(&self.servers)
    }

    /// All hosts, including unused ones.
    pub fn all(&self) -> impl Iterator<Item = &Host> {
        self.nodes
            .iter()
            .chain(&self.spares)
            .chain(self.without_nodes())
    }

    /// Returns the host with this name.
    ///
    /// # Panics
    /// When no host has this name.
    pub fn place(&self, name: &str) -> &Host {
        self.all()
            .find(|place| place.name == name)
            .unwrap_or_else(|| panic!("no place is called {name}"))
    }
}

/// Addresses of the gateway in the process of a node.
fn beside(node: Host) -> Host {
    Host {
        api: format!("http://{}:{HOST_API_PORT}", node.ip),
        peer: format!("{}:{HOST_PEER_PORT}", node.ip),
        ..node
    }
}

/// Running cluster, with access to everything that a fault needs. Dropping it removes everything
/// that the cluster created, except the report.
#[derive(Debug)]
pub struct Cluster {
    // The order of the fields is the order in which they must be dropped.
    tasks: JoinSet<()>,
    processes: BTreeMap<String, Process>,
    redis: Option<Process>,
    /// Master that a failover has replaced, until the fault ends.
    former_redis: Option<Process>,
    images: BTreeMap<String, Image>,
    namespaces: Option<Namespaces>,
    base: kit::Cluster,
    workplace: Workplace,
    /// Processes that are under a fault.
    pub claims: Claims,
    /// Credentials of a secured cluster.
    pub credentials: Option<Credentials>,
    shims: BTreeMap<String, Shim>,
    addresses: Addresses,
    group: Group,
    copies: Copies,
    http: HttpClient,
    plan: Plan,
    violations: Vec<String>,
}

fn http_client(credentials: Option<&Credentials>) -> HttpClient {
    credentials.map_or_else(HttpClient::default, |known| {
        HttpClient::trusting(&known.tls())
    })
}

impl Cluster {
    /// Starts a cluster and waits until all processes are ready. Data and logs go to `folder`.
    ///
    /// # Errors
    /// When a resource can't be created or a process can't be started.
    pub async fn start(plan: &Plan, folder: &Path) -> Result<Self, HarnessError> {
        if let Some(why) = plan.refused() {
            return Err(HarnessError(why));
        }
        sweep();
        let mut cluster = Self::prepare(plan, folder)?;
        if let Some(past) = plan.past() {
            cluster.write_past(past).await?;
        }
        cluster.add_redis().await?;
        if plan.old_copies {
            cluster.grow_from_one().await?;
        }
        let places = cluster
            .addresses
            .nodes
            .iter()
            .chain(cluster.addresses.separate_gateways());
        let names = places
            .map(|place| place.name.clone())
            .filter(|name| !cluster.processes.contains_key(name));
        for name in names.collect::<Vec<_>>() {
            // On a busy machine, the TLS handshakes of all processes at once outlast their
            // time-outs.
            if plan.security.is_some() && name.starts_with("gw-") {
                cluster.wait_ready(READY_WITHIN).await?;
            }
            cluster.start_process(&name).await?;
        }
        cluster.wait_ready(READY_WITHIN).await?;
        for server in cluster.addresses.servers.clone() {
            cluster.start_process(&server.name).await?;
        }
        if plan.store.is_some() {
            cluster.open_store().await?;
        }
        Ok(cluster)
    }

    /// Creates networks and disks.
    fn prepare(plan: &Plan, folder: &Path) -> Result<Self, HarnessError> {
        static CLUSTERS: AtomicU32 = AtomicU32::new(0);
        let nth = CLUSTERS.fetch_add(1, Ordering::Relaxed);
        let workplace = Workplace::new(nth)
            .map_err(|error| HarnessError(format!("a temporary folder: {error}")))?;
        // Processes receive this path as an argument, so it must not depend on their working
        // directory.
        let folder = std::path::absolute(folder)?;
        let founders = if plan.old_copies { 1 } else { plan.nodes };
        let namespaces = (plan.network == Network::Namespaces)
            .then(|| Namespaces::new(nth))
            .transpose()?;
        let mut base = match &namespaces {
            Some(made) => kit::Cluster::in_network(made.prefix(), &folder, founders),
            None => kit::Cluster::on_loopback(&folder, founders)?,
        };
        base.has_tls = plan.security.is_some();

        let library = if plan.shim {
            Some(shim::compile(workplace.path())?)
        } else {
            None
        };
        let addresses = Addresses::of(plan, &base);
        let credentials = plan
            .security
            .map(|trust| Credentials::new(workplace.path(), base.prefix(), trust))
            .transpose()?;
        let mut cluster = Self {
            tasks: JoinSet::new(),
            processes: BTreeMap::new(),
            redis: None,
            former_redis: None,
            images: BTreeMap::new(),
            namespaces,
            base,
            workplace,
            claims: Claims::default(),
            shims: BTreeMap::new(),
            group: Group::new(&addresses.nodes[..founders as usize]),
            copies: Copies::new(),
            addresses,
            http: http_client(credentials.as_ref()),
            credentials,
            plan: plan.clone(),
            violations: Vec::new(),
        };
        for place in cluster.addresses.clone().all() {
            let (name, is_node) = (place.name.as_str(), place.name.starts_with("node-"));
            if let Some(namespaces) = &mut cluster.namespaces {
                let last = place
                    .ip
                    .rsplit('.')
                    .next()
                    .and_then(|last| last.parse().ok());
                namespaces.add(name, last.expect("addresses are made here"))?;
            }
            if is_node && plan.disks == Disks::Images {
                let image = Image::new(cluster.workplace.path().join(name))?;
                cluster.images.insert(name.to_owned(), image);
            }
            if let Some(library) = &library {
                let shim = Shim::new(
                    library,
                    cluster.workplace.path(),
                    name,
                    &cluster.disk_of(name),
                );
                cluster.shims.insert(name.to_owned(), shim);
            }
        }
        Ok(cluster)
    }

    /// Folder for the data of a process: the mount point of its disk, or a subfolder of the run.
    fn disk_of(&self, name: &str) -> PathBuf {
        self.images
            .get(name)
            .map_or_else(|| self.base.file(name), Image::place)
    }

    /// Data directory of the directory node on this host.
    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.data_dir_of(name, self.group.id(name))
    }

    fn data_dir_of(&self, name: &str, id: u64) -> PathBuf {
        let dir = self.disk_of(name).join(format!("id-{id}"));
        if self.plan.serve {
            dir.join("directory")
        } else {
            dir
        }
    }

    /// Creates the data directories of the founders, as those of a cluster with this past.
    async fn write_past(&self, past: Past) -> Result<(), HarnessError> {
        let founders = self
            .addresses
            .nodes
            .iter()
            .take(self.base.founders.len())
            .map(|host| node::Settings {
                id: self.group.id(&host.name),
                data_dir: self.data_dir(&host.name),
                listen_api: host.api_address().to_owned(),
                listen_peer: host.peer.clone(),
                disk_reserve: 0,
                ..node::Settings::default()
            });
        Ok(
            node::probe::write_aged(&founders.collect::<Vec<_>>(), past.term, past.revision)
                .await?,
        )
    }

    /// Path for a file that is removed with the cluster.
    pub fn temporary_file(&self, name: &str) -> String {
        self.workplace.path().join(name).display().to_string()
    }

    /// HTTP client that trusts the listeners.
    pub fn http(&self) -> &HttpClient {
        &self.http
    }

    /// Closes the idle connections of the HTTP client.
    pub fn close_connections(&mut self) {
        self.http = http_client(self.credentials.as_ref());
    }

    /// Process id of a process that runs.
    pub fn pid(&self, name: &str) -> Option<u32> {
        self.processes.get(name)?.pid()
    }

    /// Addresses of all processes.
    pub fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    /// Plan of the cluster.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Names of all nodes and gateways, running or not.
    pub fn names(&self) -> Vec<String> {
        self.processes
            .keys()
            .filter(|name| !name.starts_with("srv-"))
            .cloned()
            .collect()
    }

    /// Returns the process with this name.
    ///
    /// # Panics
    /// When no process has this name.
    pub fn process(&mut self, name: &str) -> &mut Process {
        let redis = self.redis.as_mut().filter(|_| name == REDIS);
        self.processes
            .get_mut(name)
            .or(redis)
            .unwrap_or_else(|| panic!("no process is called {name}"))
    }

    /// Ends a fault: thaws or restarts its processes.
    ///
    /// # Errors
    /// When the harness fails. A process that does not come back is a violation instead.
    pub async fn revive(&mut self, family: &str) -> Result<(), HarnessError> {
        for name in self.claims.of(family) {
            self.bring_back(&name).await?;
        }
        self.claims.release(family);
        Ok(())
    }

    /// Thaws a process, or restarts it.
    ///
    /// # Errors
    /// When the harness fails. A process that does not come back is a violation instead.
    pub async fn bring_back(&mut self, name: &str) -> Result<(), HarnessError> {
        if name == REDIS {
            return self.bring_redis_back().await;
        }
        let Some(process) = self.processes.get_mut(name) else {
            return Ok(());
        };
        process.thaw()?;
        if let Some(what) = process.ended_by_itself() {
            self.violations.push(format!("{name}: {what}"));
        }
        let process = self.process(name);
        if process.runs() {
            return Ok(());
        }
        match process.start(READY_WITHIN).await {
            Ok(_) => Ok(()),
            Err(StartError::Failed(why)) => Err(HarnessError(why)),
            Err(StartError::Ended(why)) => {
                self.violations
                    .push(format!("{name} did not come back: {why}"));
                Ok(())
            }
        }
    }

    /// Records a violation, such as a process that did not come back.
    pub fn violation(&mut self, what: String) {
        self.violations.push(what);
    }

    /// Takes the violations since the last call, including processes that ended by themselves.
    pub fn violations(&mut self) -> Vec<String> {
        let ended = self
            .processes
            .iter_mut()
            .filter_map(|(name, process)| Some((name, process.ended_by_itself()?)));
        let ended: Vec<String> = ended
            .map(|(name, what)| format!("{name}: {what}"))
            .collect();
        self.violations.extend(ended);
        std::mem::take(&mut self.violations)
    }

    /// Network namespaces of the processes.
    ///
    /// # Errors
    /// When the cluster has none.
    pub fn network(&mut self) -> Result<&mut Namespaces, HarnessError> {
        self.namespaces
            .as_mut()
            .ok_or_else(|| HarnessError("there are no network namespaces".to_owned()))
    }

    /// Disk of the directory node on this host.
    ///
    /// # Errors
    /// When the node has no disk of its own.
    pub fn disk(&mut self, name: &str) -> Result<&mut Image, HarnessError> {
        self.images
            .get_mut(name)
            .ok_or_else(|| HarnessError(format!("{name} has no disk of its own")))
    }

    /// Control of the library that is preloaded into a process. Clones control the same library.
    ///
    /// # Errors
    /// When the process has no preloaded library.
    pub fn shim(&self, name: &str) -> Result<Shim, HarnessError> {
        self.shims
            .get(name)
            .cloned()
            .ok_or_else(|| HarnessError(format!("nothing is preloaded into {name}")))
    }

    /// Background tasks of active faults.
    pub fn tasks(&mut self) -> &mut JoinSet<()> {
        &mut self.tasks
    }

    /// APIs of these processes, with a maximum wait for each answer.
    fn api(&self, names: &[String], answer_within: Duration) -> ClusterApi<'_> {
        let url = |name: &String| self.addresses.place(name).api.clone();
        ClusterApi {
            http: &self.http,
            key: self.credentials.as_ref().map(|known| known.key.as_str()),
            urls: names.iter().map(url).collect(),
            answer_within,
        }
    }

    /// Answer of a process to `GET /v1/cluster`; null without an answer in time.
    async fn status(&self, name: &str, within: Duration) -> Value {
        let api = self.api(&[name.to_owned()], within);
        api.status(&api.urls[0]).await
    }

    /// Sends a request to a process; `None` without an answer in time.
    pub fn ask(
        &self,
        method: Method,
        name: &str,
        path: &str,
        body: &Value,
        within: Duration,
    ) -> impl Future<Output = Option<(u16, Value)>> + use<> {
        let (http, url) = (
            self.http.clone(),
            format!("{}{path}", self.addresses.place(name).api),
        );
        let key = self.credentials.as_ref().map(|known| known.key.clone());
        let body = Some(body).filter(|body| !body.is_null()).cloned();
        async move {
            let key: Vec<_> = key.iter().map(|key| ("x-api-key", key.as_str())).collect();
            let answer = http
                .json(method, &url, &key, body.as_ref(), within)
                .await
                .ok()?;
            Some((answer.status, answer.body))
        }
    }

    /// Names of the running processes that reach a majority through any directory node.
    pub fn served(&self) -> BTreeSet<String> {
        let (unplugged, deaf) = match &self.namespaces {
            Some(made) => (made.unplugged().clone(), made.deaf().clone()),
            None => Default::default(),
        };
        let is_up = |name: &&String| !self.claims.is_harmed(name) && !unplugged.contains(*name);
        let up = self.processes.keys().filter(is_up).cloned().collect();
        reach::served(&self.members(), &up, &deaf)
    }

    /// Waits until every node and gateway is ready.
    ///
    /// # Errors
    /// When a process is not ready in time.
    pub async fn wait_ready(&self, within: Duration) -> Result<(), HarnessError> {
        let mut api = self.api(&self.names(), within);
        if self.plan.serve {
            let gateways = self.addresses.gateways.iter();
            api.urls.extend(gateways.map(|it| it.api.clone()));
        }
        api.wait_ready(within).await.map_err(HarnessError)
    }

    /// Stops all processes, waits for their end, and copies the nodes' disks to the folder of the
    /// run.
    ///
    /// # Errors
    /// When the system refuses.
    pub async fn end(mut self) -> Result<(), HarnessError> {
        self.tasks.shutdown().await;
        // A process that waits for a frozen disk can't be killed.
        for image in self.images.values_mut() {
            image.thaw()?;
        }
        for process in self
            .processes
            .values_mut()
            .chain(&mut self.redis)
            .chain(&mut self.former_redis)
        {
            process.kill().await?;
        }
        self.images
            .iter()
            .try_for_each(|(name, image)| image.copy_to(&self.base.file(name)))
    }
}
