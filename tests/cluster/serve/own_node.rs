//! Gateways that read the state of their own node, also while that node loads or stalls.

use serde_json::{Value, json};
use switchboard_test_kit::arguments::API_PORT;

use super::{HOSTS, key};
use crate::harness::{Cluster, Disk, Process, Socket, eventually, in_time};
use crate::security::urls::receiver;

impl Cluster {
    fn disk_of_host(&self, place: u64) -> Disk {
        Disk::new(
            &self.file(&key(place)),
            &self.file(&format!("disk-{place}")),
        )
    }

    /// Starts three hosts whose disks can fail.
    async fn with_hosts_on_failing_disks() -> Self {
        let mut cluster = Self::for_hosts();
        for place in HOSTS {
            let disk = cluster.disk_of_host(place).environment();
            let launch = cluster.host_launch(place, &HOSTS.map(|place| cluster.ip(place)));
            let host = Process::launched(launch.with_environment(&disk)).await;
            cluster.gateways.insert(key(place), host);
        }
        cluster.wait_ready().await;
        cluster.await_own_watches().await;
        cluster
    }

    async fn watches_at(&self, place: u64) -> f64 {
        let api = self.host(place).api();
        self.metric(&api, "switchboard_watchers").await
    }

    /// Waits until each node has one watch, and each gateway shows the same number of users.
    async fn await_own_watches(&self) {
        eventually("each gateway watches its own node", async || {
            let mut all = Vec::new();
            for place in HOSTS {
                let api = self.host(place).api();
                let users = self.metric(&api, "switchboard_cache_users").await;
                all.push((self.watches_at(place).await, users));
            }
            all.iter().all(|of| *of == (1.0, all[0].1)).then_some(())
        })
        .await;
    }

    /// Body of a lookup that a host has to answer in the end.
    async fn look_up_at(&self, place: u64, user_and_query: &str) -> Value {
        let path = format!("/v1/users/{user_and_query}");
        eventually(&path, async || {
            let answer = self.http.try_get(&self.host(place).api(), &path).await?;
            (answer.status == 200).then_some(answer.body)
        })
        .await
    }

    async fn assert_push_from(&self, place: u64, path: &str, client: &mut Socket) {
        let api = self.host(place).api();
        let pushed = self.http.post(&api, path, json!({ "data": path })).await;
        assert_eq!(pushed.status, 200, "{path}: {}", pushed.body);
        assert_eq!(client.expect_push().await, path);
    }

    /// Checks that a host finds a client that has just connected to another one.
    async fn assert_serves(&self, place: u64, user: &str) {
        let query = format!("{user}&topics=of-{user}");
        let mut client = self.connect_to_host(place % 3 + 1, &query).await;

        let found = self.look_up_at(place, user).await;
        assert_eq!(found["online"], true, "{found}");
        let cached = format!("{user}?consistency=cached");
        let later = self.look_up_at(place, &cached).await;
        assert!(later["revision"].as_u64() >= found["revision"].as_u64());
        assert_eq!(self.look_up_at(place, "nobody").await["online"], false);

        for path in [
            format!("/v1/users/{user}/push"),
            format!("/v1/topics/of-{user}/push"),
        ] {
            self.assert_push_from(place, &path, &mut client).await;
        }
        let api = self.host(place).api();
        let search = format!("/v1/connections?search={user}");
        let listed = self.http.get(&api, &search).await.body;
        assert_eq!(listed["connections"][0]["user"], user, "{listed}");
    }

    async fn await_unready_host(&self, place: u64, why: &str) {
        eventually(why, async || {
            let answer = self
                .http
                .try_get(&self.host(place).api(), "/readyz")
                .await?;
            (answer.status == 503 && answer.body.to_string().contains(why)).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_serves_through_the_others_while_its_node_loads() {
    let mut cluster = Cluster::with_hosts_on_failing_disks().await;
    let _early = cluster.connect_to_host(2, "early").await;
    let api = format!("http://{}:{API_PORT}", cluster.ip(1));
    eventually("the node takes a snapshot", async || {
        let taken = cluster
            .http
            .post(&api, "/v1/cluster/snapshot", json!({}))
            .await;
        (taken.status == 200).then_some(())
    })
    .await;

    cluster.host_mut(1).kill();
    cluster.disk_of_host(1).obey("pread hold in .snapshot");
    cluster.host_mut(1).spawn_again();
    cluster.await_unready_host(1, "loads its state").await;
    assert_eq!(cluster.look_up_at(1, "early").await["online"], true);
    cluster.assert_serves(1, "during").await;

    cluster.disk_of_host(1).heal();
    cluster.wait_ready().await;
    cluster.await_own_watches().await;
    cluster.assert_serves(1, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_serves_through_the_others_while_its_node_stalls() {
    let cluster = Cluster::with_hosts_on_failing_disks().await;
    let hung = cluster.leading_host().await % 3 + 1;
    let mut alice = cluster.connect_to_host(hung, "alice").await;
    let follow = json!({ "type": "follow", "id": 1, "users": ["bob-0", "bob-1"] });
    alice.send(follow).await;
    alice.frame("ok").await;
    assert_eq!(alice.frame("users").await["online"], json!([]));

    for round in 0..2 {
        cluster.disk_of_host(hung).obey("fsync hold");
        let user = format!("bob-{round}");
        let bob = cluster.connect_to_host(hung % 3 + 1, &user).await;
        assert_eq!(alice.frame("users").await["online"], json!([user]));
        cluster.await_unready_host(hung, "its disk").await;
        cluster
            .assert_serves(hung, &format!("during-{round}"))
            .await;

        cluster.disk_of_host(hung).heal();
        cluster.wait_ready().await;
        cluster.await_own_watches().await;
        cluster.assert_serves(hung, &format!("after-{round}")).await;
        bob.close().await;
        assert_eq!(alice.frame("users").await["offline"], json!([user]));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_finds_every_confirmed_client_while_its_node_lags() {
    let cluster = Cluster::with_hosts_on_failing_disks().await;
    let slow = cluster.leading_host().await % 3 + 1;

    // The other two nodes confirm each client before this one has its entry.
    cluster.disk_of_host(slow).obey("fsync delay 200");
    for round in 0..4 {
        cluster.assert_serves(slow, &format!("late-{round}")).await;
    }

    cluster.disk_of_host(slow).heal();
    cluster.wait_ready().await;
    cluster.await_own_watches().await;
    cluster.assert_serves(slow, "after").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_host_knows_all_users_and_topics_without_a_majority() {
    let mut cluster = Cluster::with_hosts_on_failing_disks().await;
    let mut alice = cluster.connect_to_host(1, "alice&topics=room").await;
    let _bob = cluster.connect_to_host(2, "bob").await;
    // This read brings the node up to date, and names none of the two.
    cluster.look_up_at(1, "nobody").await;

    for place in [2, 3] {
        cluster.host(place).freeze();
    }
    eventually("the node ends the watch", async || {
        (cluster.watches_at(1).await == 0.0).then_some(())
    })
    .await;
    for place in [2, 3] {
        cluster.host_mut(place).kill();
    }

    let bob = cluster.look_up_at(1, "bob?consistency=cached").await;
    assert_eq!(bob["online"], true, "{bob}");
    for path in ["/v1/users/alice/push", "/v1/topics/room/push"] {
        cluster.assert_push_from(1, path, &mut alice).await;
    }
    let api = cluster.host(1).api();
    assert_eq!(cluster.http.get(&api, "/v1/users/eve").await.status, 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_decrypts_the_password_of_a_custom_gateway() {
    let (url, mut paths) = receiver().await;
    let mut cluster = Cluster::for_hosts();
    cluster.start_hosts().await;
    cluster.await_own_watches().await;

    let api = cluster.host(1).api();
    let opening = json!({ "gateway": "own", "nonce": "n", "deliver_url": format!("{url}/own") });
    let session = cluster.http.open_session(&api, opening).await;
    let ops = json!([{ "op": "register", "serial": 1, "user": "bob" }]);
    session.apply(&api, ops).await;

    let push = json!({ "data": 1 });
    cluster.http.post(&api, "/v1/users/bob/push", push).await;
    assert_eq!(in_time("the push", paths.recv()).await.unwrap(), "/own");
}
