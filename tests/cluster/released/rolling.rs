//! Rolling upgrades under load, from the last release.

use switchboard_test_kit::arguments::CLIENT_PORT;
use switchboard_test_kit::{Launch, released_program};

use super::{Program, wait_usable};
use crate::harness::{Cluster, Load, PROGRAM, Process, in_time};
use crate::retention::take_snapshots;
use crate::security::traffic::{PushFailure, Traffic};

/// Settings of gateways with which clients have time to move on a slow machine.
const DRAIN: [(&str, &str); 3] = [
    ("DRAIN", "60s"),
    ("DRAIN_JITTER", "1s"),
    ("DRAIN_GRACE", "20s"),
];

/// Users who get pushes all the time.
const RECEIVERS: [&str; 2] = ["alice", "bob"];

/// Clients and services that go on while processes are replaced.
pub struct Users {
    traffic: Vec<Traffic>,
    load: Load,
}

impl Users {
    /// Starts three nodes with these flags, gateways, and their users.
    pub async fn start(cluster: &mut Cluster, flags: [&[&str]; 3], gateways: u64) -> Self {
        cluster
            .environment
            .extend(DRAIN.map(|(name, value)| (format!("SWITCHBOARD_{name}"), value.to_owned())));
        for (id, flags) in (1..).zip(flags) {
            cluster.start_node_with(id, flags).await;
        }
        let names: Vec<String> = (1..=gateways).map(|n| format!("gw-{n}")).collect();
        for name in &names {
            cluster.start_gateway(name).await;
        }
        wait_usable(cluster).await;
        let nodes: Vec<String> = cluster.nodes.values().map(Process::api).collect();
        let (mut names, mut traffic) = (
            names.iter().map(String::as_str).collect::<Vec<_>>(),
            Vec::new(),
        );
        for user in RECEIVERS {
            traffic.push(Traffic::start(cluster, user, nodes.clone(), &names).await);
            names.rotate_right(1);
        }
        let users = Self {
            traffic,
            load: Load::start_with(&cluster.http, &nodes, 1),
        };
        users.more().await;
        users
    }

    /// Waits until pushes and registrations have gone on.
    async fn more(&self) {
        for traffic in &self.traffic {
            traffic.more(5).await;
        }
        self.load.more(8).await;
    }

    /// Replaces all processes one after the other, the nodes first. Each is ready before the next
    /// ends.
    pub async fn replace_all(&self, cluster: &mut Cluster, change: impl Fn(&mut Launch)) {
        for id in 1..=3 {
            self.replace_node(cluster, id, &change).await;
        }
        self.replace_gateways(cluster, &change).await;
    }

    async fn replace_node(&self, cluster: &mut Cluster, id: u64, change: impl Fn(&mut Launch)) {
        let api = cluster.node(id).api();
        replace(cluster.nodes.get_mut(&id).unwrap(), |launch| {
            self.traffic
                .iter()
                .for_each(|traffic| traffic.note_starting(Some(api.clone())));
            change(launch);
        })
        .await;
        cluster.wait_ready().await;
        self.traffic
            .iter()
            .for_each(|traffic| traffic.note_starting(None));
        self.more().await;
    }

    async fn replace_gateways(&self, cluster: &mut Cluster, change: impl Fn(&mut Launch)) {
        for name in cluster.gateways.keys().cloned().collect::<Vec<_>>() {
            let mut gateway = end_gateway(cluster, &name).await;
            change(gateway.launch());
            gateway.restart().await;
            cluster.gateways.insert(name, gateway);

            cluster.wait_ready().await;
            self.more().await;
        }
    }

    /// Replaces a node and a gateway with one process that has their data, name and clients' port.
    async fn merge(&self, cluster: &mut Cluster, id: u64) {
        let name = format!("gw-{id}");
        let api = cluster.node(id).api();
        end_gateway(cluster, &name).await;
        let mut node = cluster.nodes.remove(&id).unwrap();
        node.terminate();
        assert_eq!(node.ended().await, 0, "{}", node.log());

        let data = cluster.file(&format!("host-{id}"));
        std::fs::create_dir(&data).unwrap();
        std::fs::rename(cluster.data_dir(id), data.join("directory")).unwrap();

        let clients = format!(
            "--listen-clients={}:{CLIENT_PORT}",
            cluster.gateway_ip(&name)
        );
        let mut launch = cluster.host_launch(id, &cluster.peers());
        launch.program = PROGRAM.into();
        launch
            .arguments
            .retain(|flag| !flag.starts_with("--listen-clients"));
        let launch = launch.with_flags(&[&clients, "--id", &name, "--anonymous-clients"]);

        for traffic in &self.traffic {
            traffic.note_starting(Some(api.clone()));
        }
        cluster
            .gateways
            .insert(name, Process::launched(launch).await);
        cluster.wait_ready().await;
        for traffic in &self.traffic {
            traffic.note_starting(None);
        }
        self.more().await;
    }

    /// Asserts that each client has moved in each of these rounds and missed nothing, and that no
    /// acknowledged registration is lost.
    pub async fn finish(self, cluster: &Cluster, rounds: usize) {
        for traffic in self.traffic {
            assert!(
                traffic.welcomes() > rounds,
                "each client moved in each round"
            );
            let failures = in_time("the end of the pushes", traffic.finish()).await;
            // A service has to push at another node then.
            let others: Vec<_> = failures
                .iter()
                .filter(|failure| matches!(failure, PushFailure::Refused(_)))
                .collect();
            assert!(
                others.is_empty(),
                "pushes fail only at nodes that do not run: {others:?}"
            );
        }
        cluster.assert_all_online(&self.load.finish().await).await;
        cluster.check().await;
    }
}

/// Ends a gateway in order, and takes it out of the cluster.
async fn end_gateway(cluster: &mut Cluster, name: &str) -> Process {
    let mut gateway = cluster.gateways.remove(name).unwrap();
    gateway.terminate();
    assert_eq!(gateway.ended().await, 0, "{}", gateway.log());
    gateway
}

/// Ends a process in order, and starts it again with changed settings.
pub async fn replace(process: &mut Process, change: impl FnOnce(&mut Launch)) {
    process.terminate();
    assert_eq!(
        process.ended().await,
        0,
        "{} ends in order",
        process.ready()
    );
    change(process.launch());
    process.restart().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_the_last_release_is_upgraded_under_load_and_nobody_notices() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = release.found(3);
    let snapshots = "--snapshot-every=200";
    let users = Users::start(
        &mut cluster,
        [&[snapshots], &[snapshots, "--log-engine=sled"], &[]],
        2,
    )
    .await;
    let upgrade = |launch: &mut Launch| launch.program = PROGRAM.into();
    // Each program leads the other, as a minority and as a majority.
    for (id, leaders) in [(1, &[1, 2][..]), (2, &[3, 1]), (3, &[])] {
        users.replace_node(&mut cluster, id, upgrade).await;
        for leader in leaders {
            cluster.transfer_leader(*leader).await;
            users.more().await;
        }
    }
    users.replace_gateways(&mut cluster, upgrade).await;
    users.finish(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_the_last_release_becomes_three_processes_host_by_host() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = release.found(3);
    let users = Users::start(&mut cluster, [&[], &[], &[]], 3).await;

    // The gateways of today work with a leader of the release, and the other way round.
    cluster.transfer_leader(3).await;
    users.merge(&mut cluster, 1).await;
    cluster.transfer_leader(1).await;
    users.more().await;
    cluster.transfer_leader(3).await;
    users.merge(&mut cluster, 2).await;
    users.merge(&mut cluster, 3).await;
    users.finish(&cluster, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_goes_back_to_the_last_release_under_load_with_the_snapshots_of_today() {
    let Some(last) = released_program() else {
        return;
    };
    let mut cluster = Cluster::secured(3);
    let users = Users::start(&mut cluster, [&[], &["--log-engine=sled"], &[]], 2).await;
    take_snapshots(&cluster).await;

    let downgrade = |launch: &mut Launch| launch.program.clone_from(&last);
    users.replace_gateways(&mut cluster, downgrade).await;
    for id in 1..=3 {
        users.replace_node(&mut cluster, id, downgrade).await;
    }
    users.finish(&cluster, 1).await;
}
