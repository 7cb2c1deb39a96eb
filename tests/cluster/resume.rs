//! Clients that lose their sockets and resume at any gateway.

mod broken_streams;
mod failures;
mod repetitions;

use serde_json::{Value, json};

use crate::harness::{Cluster, Socket, eventually};

/// State that a client needs to resume.
struct ResumePoint {
    token: String,
    seq: u64,
}

impl ResumePoint {
    /// Resume state of a client that has received all pushes up to `seq`.
    fn of(socket: &Socket, seq: u64) -> Self {
        Self {
            token: socket.greeting["resume"].as_str().unwrap().to_owned(),
            seq,
        }
    }
}

async fn come_back(cluster: &Cluster, gateway: &str, user: &str, former: &ResumePoint) -> Socket {
    let path = format!("/ws?user={user}&resume={}&seq={}", former.token, former.seq);
    let mut socket = Socket::open(cluster.gateway(gateway), &path).await;
    socket.welcome().await;
    socket
}

async fn expect_pushes(socket: &mut Socket, expected: &[(u64, Value)]) {
    for (seq, data) in expected {
        let push = socket.frame("push").await;
        assert_eq!((&push["seq"], &push["data"]), (&json!(seq), data), "{push}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_goes_on_at_another_gateway_where_it_was() {
    let cluster = Cluster::start(1, 2).await;
    let (api, node) = (cluster.gateway("gw-2").api(), cluster.node(1).api());
    let push = async |path: &str, body: Value| cluster.http.post(&api, path, body).await;
    let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice&topics=room").await;
    socket.welcome().await;
    assert_eq!(
        push("/v1/users/alice/push", json!({ "data": 1 }))
            .await
            .status,
        200
    );
    expect_pushes(&mut socket, &[(1, json!(1))]).await;
    assert_eq!(
        push("/v1/users/alice/push", json!({ "data": 2 }))
            .await
            .status,
        200
    );

    let former = ResumePoint::of(&socket, 1);
    // The socket closes without a handshake.
    drop(socket);
    eventually("she is offline", async || {
        (cluster.user(&api, "alice").await["online"] == false).then_some(())
    })
    .await;
    let now_or_never = push("/v1/users/alice/push", json!({ "data": "lost" })).await;
    assert_eq!(
        (now_or_never.status, &now_or_never.body["error"]["code"]),
        (404, &json!("offline"))
    );
    for (api, data) in [(&api, 3), (&node, 4)] {
        let body = json!({ "data": data, "ttl_ms": 30_000 });
        let queued = cluster.http.post(api, "/v1/users/alice/push", body).await;
        assert_eq!(
            (queued.status, &queued.body["outcome"]),
            (202, &json!("accepted")),
            "{}",
            queued.body
        );
        assert_eq!(
            (&queued.body["queued"], &queued.body["results"][0]["status"]),
            (&json!(1), &json!("queued"))
        );
    }
    let topic = push("/v1/topics/room/push", json!({ "data": 5 })).await;
    assert_eq!(topic.status, 404, "nobody is there: {}", topic.body);

    let mut socket = come_back(&cluster, "gw-2", "alice", &former).await;
    assert_eq!(socket.greeting["resumed"], true);
    expect_pushes(
        &mut socket,
        &[(2, json!(2)), (3, json!(3)), (4, json!(4)), (5, json!(5))],
    )
    .await;
    let topic = push("/v1/topics/room/push", json!({ "data": 6 })).await;
    assert_eq!(
        (topic.status, &topic.body["delivered"]),
        (200, &json!(1)),
        "she is subscribed there"
    );
    expect_pushes(&mut socket, &[(6, json!(6))]).await;

    let twice = come_back(&cluster, "gw-1", "alice", &former).await;
    assert_eq!(twice.greeting["resumed"], false, "what she missed she has");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_comes_back_at_another_gateway_goes_on_to_see_who_is_subscribed() {
    let cluster = Cluster::start(1, 2).await;
    let mut socket = cluster.connect("gw-1", "alice").await;
    socket
        .send(json!({ "type": "subscribe", "id": 1, "topics": ["room"], "presence": true }))
        .await;
    socket.frame("ok").await;
    let users = async |socket: &mut Socket, change: &str| {
        let presence = socket.frame("presence").await;
        let members = presence[change]
            .as_object()
            .unwrap_or_else(|| panic!("{presence}"));
        members
            .values()
            .map(|member| member["user"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        users(&mut socket, "state").await,
        ["alice"],
        "the first state has the client itself"
    );
    let former = ResumePoint::of(&socket, 0);
    drop(socket);
    let mut socket = come_back(&cluster, "gw-2", "alice", &former).await;
    assert_eq!(socket.greeting["resumed"], true);
    assert_eq!(users(&mut socket, "state").await, ["alice"]);
    let mut bob = Socket::open(cluster.gateway("gw-1"), "/ws?user=bob&topics=room").await;
    bob.welcome().await;
    assert_eq!(users(&mut socket, "joins").await, ["bob"]);
}

/// The client's library closes the socket because a message is too large, and the program then
/// resumes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_a_client_does_not_take_does_not_come_back_for_ever() {
    let cluster = Cluster::start(1, 2).await;
    let api = cluster.gateway("gw-1").api();
    let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws?user=alice&topics=room").await;
    socket.welcome().await;
    let text = "x".repeat(300_000);
    let large = json!({ "data": text, "event": "picture", "ack": "client", "timeout_ms": 20_000 });
    let (answer, former) = tokio::join!(
        cluster.http.post(&api, "/v1/topics/room/push", large),
        async {
            let push = socket.frame("push").await;
            assert_eq!(push["seq"], 1);
            let former = ResumePoint::of(&socket, 0);
            socket.close_with(1009).await;
            former
        }
    );
    assert_eq!(
        answer.body["results"][0]["status"], "refused",
        "{}",
        answer.body
    );
    let mut socket = come_back(&cluster, "gw-2", "alice", &former).await;
    assert_eq!(socket.greeting["resumed"], true);
    let notice = socket.frame("push").await;
    assert_eq!(
        (&notice["event"], &notice["data"]["event"]),
        (&json!("switchboard.dropped"), &json!("picture"))
    );
    assert_eq!(
        cluster
            .http
            .post(&api, "/v1/users/alice/push", json!({ "data": 2 }))
            .await
            .status,
        200
    );
    expect_pushes(&mut socket, &[(2, json!(2))]).await;
    assert_eq!(
        cluster
            .metric(&api, "switchboard_gateway_dropped_messages_total")
            .await,
        1.0
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_whose_network_is_gone_unnoticed_comes_back_where_only_one_may_be() {
    let mut cluster = Cluster::found(1);
    cluster.start_node(1).await;
    for (gateway, policy) in [
        ("gw-1", "oldest_wins"),
        ("gw-2", "oldest_wins"),
        ("gw-3", "newest_wins"),
    ] {
        cluster
            .start_gateway_with(gateway, &["--policy", policy])
            .await;
    }
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();
    // The socket stays open, as if the network of the client had failed without notice.
    let mut silent = Socket::open(cluster.gateway("gw-1"), "/ws?user=bob").await;
    silent.welcome().await;
    let mut stranger = Socket::open(cluster.gateway("gw-2"), "/ws?user=bob").await;
    stranger.expect_close(4105).await;
    for (n, gateway) in (1..).zip(["gw-2", "gw-3", "gw-1"]) {
        assert_eq!(
            cluster
                .http
                .post(&api, "/v1/users/bob/push", json!({ "data": n }))
                .await
                .status,
            200
        );
        let former = ResumePoint::of(&silent, n - 1);
        let mut back = come_back(&cluster, gateway, "bob", &former).await;
        assert_eq!(back.greeting["resumed"], true, "at {gateway}");
        expect_pushes(&mut back, &[(n, json!(n))]).await;
        silent = back;
    }
}

/// Pushes numbers to a user who often loses the network. Each accepted number must arrive once and
/// in order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_is_taken_for_a_client_that_comes_and_goes_arrives_once_and_in_order() {
    let cluster = Cluster::start(1, 2).await;
    let apis = [cluster.gateway("gw-1").api(), cluster.gateway("gw-2").api()];
    let mut socket = Socket::open(cluster.gateway("gw-1"), "/ws?user=carol").await;
    socket.welcome().await;
    let (last, rounds) = (600_u64, 12);
    let pusher = async {
        let mut answers = Vec::new();
        for n in 1..=last {
            let body = json!({ "data": n, "ttl_ms": 30_000 });
            let answer = cluster
                .http
                .post(
                    &apis[usize::try_from(n).unwrap() % 2],
                    "/v1/users/carol/push",
                    body,
                )
                .await;
            assert!(matches!(answer.status, 200 | 202), "{n}: {}", answer.body);
            // A push with an unknown result must arrive, too.
            let is_in_doubt = answer.body["results"][0]["status"] == "timeout";
            assert!(
                is_in_doubt || answer.body["outcome"] != "failed",
                "{n}: {}",
                answer.body
            );
            answers.push(answer.body);
        }
        answers
    };
    let client = async {
        let (mut heard, mut seq, mut resumed) = (Vec::new(), 0_u64, 0_u64);
        while heard.last() != Some(&last) {
            let push = socket.frame("push").await;
            seq += 1;
            assert_eq!(push["seq"], seq);
            heard.push(push["data"].as_u64().unwrap());
            if resumed < rounds && seq.is_multiple_of(last / (rounds + 1)) {
                resumed += 1;
                let former = ResumePoint::of(&socket, seq);
                if resumed % 3 != 0 {
                    // In the other rounds, the client returns before its gateway notices the loss.
                    drop(std::mem::replace(
                        &mut socket,
                        Socket::open(cluster.gateway("gw-1"), "/ws?user=other").await,
                    ));
                }
                let gateway = ["gw-1", "gw-2"][usize::try_from(resumed).unwrap() % 2];
                socket = come_back(&cluster, gateway, "carol", &former).await;
                assert_eq!(socket.greeting["resumed"], true, "after {seq}");
            }
        }
        heard
    };
    let (answers, heard) = tokio::join!(pusher, client);
    let wrong = heard
        .iter()
        .zip(1..)
        .find(|(heard, expected)| *heard != expected);
    assert!(
        wrong.is_none(),
        "(heard, expected): {wrong:?}; {}",
        answers[*wrong.unwrap().0 as usize - 1]
    );
}
