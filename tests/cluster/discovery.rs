//! Directory nodes with one list of addresses in place of ids: founding, growth, lost volumes,
//! moves and restores, with real processes under load.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use crate::harness::{Cluster, Load, eventually};

/// Starts the node at the address of `place`, with the list of `places`.
pub async fn start(cluster: &mut Cluster, place: u64, places: impl IntoIterator<Item = u64>) {
    let nodes: Vec<String> = places
        .into_iter()
        .map(|place| cluster.peer(place))
        .collect();
    cluster
        .start_listed_node(place, &nodes, &["--autopilot"])
        .await;
}

pub async fn start_all(cluster: &mut Cluster, new: RangeInclusive<u64>, all: RangeInclusive<u64>) {
    for place in new {
        start(cluster, place, all.clone()).await;
    }
}

/// Kills a node, and returns its id.
pub fn kill(cluster: &mut Cluster, place: u64) -> u64 {
    let id = id(cluster, place);
    cluster.nodes.remove(&place).unwrap().kill();
    id
}

pub fn lose_volume(cluster: &mut Cluster, place: u64) -> u64 {
    let id = kill(cluster, place);
    std::fs::remove_dir_all(cluster.data_dir(place)).unwrap();
    id
}

pub fn id(cluster: &Cluster, place: u64) -> u64 {
    cluster.node(place).ready()["id"]
        .as_str()
        .unwrap()
        .parse()
        .unwrap()
}

/// Waits until exactly the running nodes vote, at their addresses, and all are ready.
pub async fn all_vote(cluster: &Cluster) {
    let described = |(place, node): (&u64, &crate::harness::Process)| {
        json!([
            id(cluster, *place),
            "voter",
            cluster.peer(*place),
            node.address("api")
        ])
        .to_string()
    };
    let mut expected: Vec<String> = cluster.nodes.iter().map(described).collect();
    expected.sort();
    eventually("the running nodes are the voters", async || {
        let group = cluster
            .http
            .try_get(&cluster.apis()[0], "/v1/cluster")
            .await?
            .body;
        let described = |member: &Value| {
            json!([member["id"], member["role"], member["peer"], member["api"]]).to_string()
        };
        let mut members: Vec<String> = group["members"].as_array()?.iter().map(described).collect();
        members.sort();
        (members == expected && group["changing"] == false).then_some(())
    })
    .await;
    cluster.wait_ready().await;
}

pub async fn waits_because(cluster: &Cluster, place: u64, reason: &str) {
    eventually(reason, async || {
        let answer = cluster
            .http
            .try_get(&cluster.node(place).api(), "/readyz")
            .await?;
        answer.body["error"]["message"]
            .as_str()?
            .contains(reason)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_become_five_lose_two_volumes_and_become_three_under_load() {
    let mut cluster = Cluster::found(3);
    start_all(&mut cluster, 1..=2, 1..=3).await;
    waits_because(&cluster, 1, &format!("{} does not answer", cluster.peer(3))).await;
    start(&mut cluster, 3, 1..=3).await;
    cluster.start_steady_gateways(1).await;
    let api = cluster.gateway("gw-1").api();
    let mut calm = cluster.connect("gw-1", "calm").await;
    let load = Load::start(std::slice::from_ref(&api), 1);
    start_all(&mut cluster, 4..=5, 1..=5).await;
    all_vote(&cluster).await;
    let former = [lose_volume(&mut cluster, 1), lose_volume(&mut cluster, 2)];
    start_all(&mut cluster, 1..=2, 1..=5).await;
    load.more(40).await;
    all_vote(&cluster).await;
    assert!(!former.contains(&id(&cluster, 1)) && !former.contains(&id(&cluster, 2)));
    for place in [5, 4] {
        let peer = cluster.peer(place);
        eventually("the node is removed by its address", async || {
            matches!(
                cluster
                    .verb(&["members", "remove", &peer, "--api", &api])
                    .await
                    .code,
                0 | 3
            )
            .then_some(())
        })
        .await;
        kill(&mut cluster, place);
    }
    let unknown = cluster
        .verb(&["members", "remove", "nobody", "--api", &api])
        .await;
    assert!(
        unknown.code == 3 && unknown.err.contains(&cluster.peer(3)),
        "{unknown:?}"
    );
    all_vote(&cluster).await;
    load.more(40).await;
    cluster.assert_all_online(&load.finish().await).await;
    cluster
        .http
        .post(&api, "/v1/users/calm/push", json!({ "data": "still here" }))
        .await;
    assert_eq!(calm.expect_push().await, "still here");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_empty_nodes_of_three_wait_until_the_survivor_begins_a_new_cluster() {
    let mut cluster = Cluster::found(3);
    start_all(&mut cluster, 1..=3, 1..=3).await;
    cluster.wait_ready().await;
    let banned = cluster
        .verb(&["bans", "add", "mallory", "--api", &cluster.node(3).api()])
        .await;
    assert_eq!(banned.code, 0, "{banned:?}");
    cluster
        .http
        .get(&cluster.node(3).api(), "/v1/users/mallory")
        .await;
    cluster.node(3).freeze();
    lose_volume(&mut cluster, 1);
    lose_volume(&mut cluster, 2);
    start_all(&mut cluster, 1..=2, 1..=3).await;
    waits_because(&cluster, 1, &format!("{} does not answer", cluster.peer(3))).await;
    cluster.node(3).thaw();
    for place in 1..=3 {
        waits_because(&cluster, place, "force-new-cluster").await;
    }
    let status = cluster
        .verb(&["status", "--api", &cluster.node(3).api()])
        .await;
    assert!(
        status.code == 4 && status.err.contains("1 of 3 voters answer"),
        "{status:?}"
    );

    kill(&mut cluster, 3);
    let (old, new) = (cluster.file("survivor"), cluster.data_dir(3));
    std::fs::rename(&new, &old).unwrap();
    let (old, new) = (old.to_str().unwrap(), new.to_str().unwrap());
    let forced = cluster
        .verb(&[
            "force-new-cluster",
            "--data-dir",
            old,
            "--into",
            new,
            "--accept-loss",
        ])
        .await;
    assert_eq!(forced.code, 0, "{forced:?}");
    start(&mut cluster, 3, 1..=3).await;
    all_vote(&cluster).await;
    let bans = cluster
        .verb(&["bans", "--api", &cluster.node(1).api()])
        .await;
    assert!(bans.out.contains("mallory"), "{bans:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn numbered_nodes_keep_their_ids_with_a_list_and_change_their_addresses() {
    let mut cluster = Cluster::start(3, 0).await;
    kill(&mut cluster, 2);
    let balancer = cluster.peer(9);
    cluster
        .start_node_with(2, &["--advertise-api", &balancer])
        .await;
    eventually("the API address follows the settings", async || {
        let group = cluster
            .http
            .try_get(&cluster.node(1).api(), "/v1/cluster")
            .await?
            .body;
        (group["members"][1]["api"] == balancer.as_str()).then_some(())
    })
    .await;
    for place in 1..=3 {
        kill(&mut cluster, place);
        std::fs::rename(cluster.data_dir(place), cluster.data_dir(10 + place)).unwrap();
    }
    start_all(&mut cluster, 11..=13, 11..=13).await;
    all_vote(&cluster).await;
    assert_eq!([11, 12, 13].map(|place| id(&cluster, place)), [1, 2, 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_on_an_old_copy_of_its_directory_is_reported_and_gets_its_entries_again() {
    let mut cluster = Cluster::start(3, 0).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (dir, copy) = (cluster.data_dir(follower), cluster.file("copy"));
    kill(&mut cluster, follower);
    assert!(
        std::process::Command::new("cp")
            .arg("-a")
            .args([&dir, &copy])
            .status()
            .unwrap()
            .success()
    );
    cluster.start_node(follower).await;
    let banned = cluster
        .verb(&[
            "bans",
            "add",
            "mallory",
            "--api",
            &cluster.node(leader).api(),
        ])
        .await;
    assert_eq!(banned.code, 0, "{banned:?}");
    eventually("the follower has acknowledged everything", async || {
        let group = cluster
            .http
            .try_get(&cluster.node(leader).api(), "/v1/cluster")
            .await?
            .body;
        group["members"]
            .as_array()?
            .iter()
            .all(|member| member["last_log"] == group["applied"])
            .then_some(())
    })
    .await;
    kill(&mut cluster, follower);
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::rename(&copy, &dir).unwrap();
    cluster.start_node(follower).await;
    cluster.wait_ready().await;
    let bans = cluster
        .verb(&["bans", "--api", &cluster.node(follower).api()])
        .await;
    assert!(bans.out.contains("mallory"), "{bans:?}");
    assert!(
        cluster
            .nodes
            .values()
            .any(|node| node.log().contains("has lost entries that it acknowledged"))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clones_of_a_disk_that_was_started_once_name_their_remedy() {
    let mut cluster = Cluster::found(3);
    start(&mut cluster, 1, 1..=3).await;
    kill(&mut cluster, 1);
    for place in 2..=3 {
        let folders = [cluster.data_dir(1), cluster.data_dir(place)];
        assert!(
            std::process::Command::new("cp")
                .arg("-a")
                .args(folders)
                .status()
                .unwrap()
                .success()
        );
    }
    start_all(&mut cluster, 1..=3, 1..=3).await;
    for place in 2..=3 {
        waits_because(&cluster, 1, &format!("{} has the id", cluster.peer(place))).await;
        waits_because(
            &cluster,
            1,
            "stop it, empty its data directory and start it again",
        )
        .await;
        lose_volume(&mut cluster, place);
        start(&mut cluster, place, 1..=3).await;
    }
    all_vote(&cluster).await;
}
