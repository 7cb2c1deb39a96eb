//! Process groups: names with several owners.

use std::collections::BTreeSet;

use serde_json::json;
use switchboard_client::{Claim, ClaimError, Client, ConnectionFilter, Error, OwnedName, Push, To};

use crate::harness::{Cluster, eventually};

/// Members of a group, as worker and metadata.
async fn members(client: &Client, group: &str) -> BTreeSet<(String, String)> {
    let found = client.user(group).await.unwrap();
    found
        .connections
        .into_iter()
        .map(|member| (member.gateway, member.meta.get().to_owned()))
        .collect()
}

fn member(worker: &str, meta: &serde_json::Value) -> (String, String) {
    (worker.to_owned(), meta.to_string())
}

/// Answers calls with its name.
async fn answer(mut membership: OwnedName, name: &'static str) {
    while let Some(message) = membership.next().await {
        let got: u32 = message.json().unwrap();
        message.reply(&json!({ "from": name, "got": got })).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_has_members_with_metadata() {
    let cluster = Cluster::start(1, 1).await;
    let (client, one, other) = (
        cluster.client(),
        cluster.registry("worker-1"),
        cluster.registry("worker-2"),
    );
    let join = |n: u32| {
        Claim::new("room-7")
            .shared(3)
            .device("group")
            .meta(&json!({ "n": n }))
            .unwrap()
    };
    let first = one.claim(join(1)).await.unwrap();
    let second = one.claim(join(2)).await.unwrap();
    let third = other.claim(join(3)).await.unwrap();
    assert!(matches!(other.claim(join(4)).await, Err(ClaimError::Full)));
    let [a, b, c] = [("worker-1", 1), ("worker-1", 2), ("worker-2", 3)]
        .map(|(worker, n)| member(worker, &json!({ "n": n })));
    assert_eq!(
        members(&client, "room-7").await,
        [a, b.clone(), c.clone()].into()
    );

    // Changed metadata, a member that leaves, and groups by name.
    first.set_meta(&json!({ "n": 9 }), None).await.unwrap();
    assert_eq!(
        members(&client, "room-7").await,
        [member("worker-1", &json!({ "n": 9 })), b.clone(), c.clone()].into()
    );
    let left = first.connection().to_owned();
    drop(first);
    eventually("the member has left", async || {
        (client.connection(&left).await.unwrap().is_none()).then_some(())
    })
    .await;
    assert_eq!(members(&client, "room-7").await, [b, c].into());
    let _other_room = other
        .claim(Claim::new("room-8").shared(3).device("group"))
        .await
        .unwrap();
    let mut groups = ConnectionFilter::default();
    groups.device = Some("group".to_owned());
    let groups = client.connections(groups).all().await.unwrap();
    let names: BTreeSet<_> = groups
        .into_iter()
        .map(|member| member.user.unwrap())
        .collect();
    assert_eq!(names, ["room-7".to_owned(), "room-8".to_owned()].into());
    drop((second, third));
}

/// Calls these members, and returns the names of those that answer.
async fn call(client: &Client, to: To<'_>) -> BTreeSet<String> {
    let answer = client
        .push(to, &Push::json(&7).unwrap().wait_for_reply())
        .await
        .unwrap();
    let replies = answer.replies::<serde_json::Value>().unwrap().into_iter();
    replies
        .map(|reply| reply["from"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_of_a_group_get_messages_and_answer_together() {
    let cluster = Cluster::start(1, 1).await;
    let (client, one, other) = (
        cluster.client(),
        cluster.registry("worker-1"),
        cluster.registry("worker-2"),
    );
    let join = || Claim::new("room-7").shared(100);
    let tasks = [
        tokio::spawn(answer(one.claim(join()).await.unwrap(), "a")),
        tokio::spawn(answer(one.claim(join()).await.unwrap(), "b")),
        tokio::spawn(answer(other.claim(join()).await.unwrap(), "c")),
    ];
    assert_eq!(
        call(&client, To::User("room-7")).await,
        ["a", "b", "c"].map(str::to_owned).into()
    );
    // Only the members of one worker.
    let mut local = BTreeSet::new();
    for member in client.user("room-7").await.unwrap().connections {
        if member.gateway == one.name() {
            local.extend(call(&client, To::Connection(&member.id)).await);
        }
    }
    assert_eq!(local, ["a", "b"].map(str::to_owned).into());
    let published = client
        .push(To::User("room-7"), &Push::json(&8).unwrap())
        .await
        .unwrap();
    assert_eq!((published.delivered, published.failed), (3, 0));
    tasks.iter().for_each(tokio::task::JoinHandle::abort);
    eventually("the group is empty", async || {
        let sent = client
            .push(To::User("room-7"), &Push::json(&9).unwrap())
            .await;
        matches!(sent, Err(Error::Offline { .. })).then_some(())
    })
    .await;
}
