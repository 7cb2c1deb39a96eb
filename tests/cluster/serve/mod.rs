//! Clusters of `serve`: processes that are a node and a gateway each.

mod diagnoses;
mod failures;
mod own_node;
mod restarts;
mod second_clusters;
mod start;

use serde_json::Value;

use crate::harness::{Cluster, Process, Socket, eventually};
use crate::security::random_text;

/// Places of the hosts.
const HOSTS: [u64; 3] = [1, 2, 3];

/// Name of a host in [`Cluster::gateways`].
fn key(place: u64) -> String {
    format!("host-{place}")
}

impl Cluster {
    /// Creates a secured cluster whose clients need no tokens, without starting any process.
    pub fn for_hosts() -> Self {
        let mut cluster = Self::secured(3);
        cluster.set("SWITCHBOARD_ANONYMOUS_CLIENTS", "true");
        cluster
    }

    /// Gives all processes that start from now on a new secret in this variable.
    fn new_secret(&mut self, variable: &str) {
        self.set_file(variable, &random_text(), &random_text());
    }

    /// Starts a host whose `--nodes` has only IP addresses.
    async fn start_host(&mut self, place: u64) {
        let launch = self.host_launch(place, &HOSTS.map(|place| self.ip(place)));
        let host = Process::launched(launch).await;
        self.gateways.insert(key(place), host);
    }

    pub async fn start_hosts(&mut self) {
        for place in HOSTS {
            self.start_host(place).await;
        }
        self.wait_ready().await;
    }

    pub fn host(&self, place: u64) -> &Process {
        self.gateway(&key(place))
    }

    pub fn host_mut(&mut self, place: u64) -> &mut Process {
        self.gateways.get_mut(&key(place)).unwrap()
    }

    /// Body of a route at the first host that runs.
    async fn read(&self, path: &str) -> Value {
        eventually(path, async || {
            let answer = self.http.try_get(&self.apis()[0], path).await?;
            (answer.status == 200).then_some(answer.body)
        })
        .await
    }

    async fn leading_host(&self) -> u64 {
        eventually("a running host leads", async || {
            let cluster = self.read("/v1/cluster").await;
            let mut members = cluster["members"].as_array()?.iter();
            let leader = members.find(|member| member["id"] == cluster["leader"])?;
            HOSTS
                .into_iter()
                .find(|place| leader["peer"] == self.peer(*place) && self.host(*place).is_running())
        })
        .await
    }

    async fn connect_to_host(&self, place: u64, user: &str) -> Socket {
        self.connect(&key(place), user).await
    }
}
