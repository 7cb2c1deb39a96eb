//! Logout of a user from all devices, and user names of maximum length.

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Error;

use crate::harness::{Cluster, Process, Socket, eventually};

const SECRET: &str = "a secret of the tests that is long enough";

/// Writes the secret of tokens, and returns the path of its file.
pub fn token_secret(cluster: &Cluster) -> String {
    let file = cluster.file("secret");
    std::fs::write(&file, SECRET).unwrap();
    file.display().to_string()
}

/// Starts three nodes and two gateways that accept tokens. Also returns the file with the secret.
async fn with_tokens() -> (Cluster, String) {
    let mut cluster = Cluster::found(3);
    let file = token_secret(&cluster);
    for id in 1..=3 {
        cluster.start_node(id).await;
    }
    for gateway in ["gw-1", "gw-2"] {
        cluster
            .start_gateway_with(gateway, &["--client-token-hmac-secret-file", &file])
            .await;
    }
    cluster.wait_ready().await;
    (cluster, file)
}

/// Path with a token of the user that was issued `age` seconds ago.
pub async fn path_of(cluster: &Cluster, file: &str, user: &str, age: u64) -> String {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = json!({ "iat": now - age }).to_string();
    let minted = cluster
        .verb(&[
            "token",
            "mint",
            "--secret-file",
            file,
            "--user",
            user,
            "--claims",
            &claims,
        ])
        .await;
    assert_eq!(minted.code, 0, "{minted:?}");
    format!("/ws?token={}", minted.out.trim())
}

/// Answer of a gateway that refuses a client.
async fn refusal(gateway: &Process, path: &str) -> Value {
    match Socket::try_open(gateway, path).await {
        Err(Error::Http(answer)) => {
            serde_json::from_slice(answer.body().as_ref().unwrap()).unwrap()
        }
        other => panic!("{path} was not refused: {:?}", other.map(|_| ())),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_is_logged_out_everywhere_needs_a_new_token_and_no_other_user_does() {
    let (mut cluster, file) = with_tokens().await;
    let old = path_of(&cluster, &file, "alice", 60).await;
    let of_bob = path_of(&cluster, &file, "bob", 60).await;
    let mut sockets = Vec::new();
    for gateway in ["gw-1", "gw-2"] {
        let mut socket = Socket::open(cluster.gateway(gateway), &old).await;
        socket.welcome().await;
        sockets.push(socket);
    }
    let mut bob = Socket::open(cluster.gateway("gw-1"), &of_bob).await;
    bob.welcome().await;

    let done = cluster
        .verb(&["logout", "alice", "--api", &cluster.gateway("gw-2").api()])
        .await;
    assert!(
        done.code == 0 && done.out.contains("alice is logged out everywhere"),
        "{done:?}"
    );
    for mut socket in sockets {
        let goodbye = socket.expect_close(4001).await;
        assert!(
            goodbye["message"].as_str().unwrap().contains("revoked"),
            "{goodbye}"
        );
    }
    eventually("alice is offline", async || {
        let user = cluster.user(&cluster.gateway("gw-1").api(), "alice").await;
        user["connections"]
            .as_array()
            .unwrap()
            .is_empty()
            .then_some(())
    })
    .await;

    // The logout survives a change of leader, and a gateway that starts later learns of it.
    let leader = cluster.leader().await;
    cluster.nodes.get_mut(&leader).unwrap().kill();
    cluster
        .start_gateway_with("gw-3", &["--client-token-hmac-secret-file", &file])
        .await;
    eventually("the new gateway takes clients", async || {
        (cluster
            .http
            .get(&cluster.gateway("gw-3").api(), "/readyz")
            .await
            .status
            == 200)
            .then_some(())
    })
    .await;
    for gateway in ["gw-1", "gw-3"] {
        let refusal = refusal(cluster.gateway(gateway), &old).await;
        assert!(
            refusal["error"]["message"]
                .as_str()
                .unwrap()
                .contains("revoked"),
            "{refusal}"
        );
        let new = path_of(&cluster, &file, "alice", 0).await;
        assert_eq!(
            Socket::open(cluster.gateway(gateway), &new)
                .await
                .welcome()
                .await["user"],
            "alice"
        );
    }
    assert_eq!(
        cluster
            .http
            .post(
                &cluster.gateway("gw-1").api(),
                "/v1/users/bob/push",
                json!({ "data": 1 })
            )
            .await
            .status,
        200
    );
    assert_eq!(bob.expect_push().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_may_have_a_name_of_255_bytes() {
    let cluster = Cluster::start(3, 1).await;
    let gateway = cluster.gateway("gw-1");
    let longest = "u".repeat(255);
    let mut socket = Socket::open(gateway, &format!("/ws?user={longest}")).await;
    assert_eq!(socket.welcome().await["user"], longest);
    let pushed = cluster
        .http
        .post(
            &gateway.api(),
            &format!("/v1/users/{longest}/push"),
            json!({ "data": 1 }),
        )
        .await;
    assert_eq!(pushed.status, 200, "{pushed:?}");
    assert_eq!(socket.expect_push().await, 1);
    let refusal = refusal(gateway, &format!("/ws?user={longest}u")).await;
    assert!(
        refusal["error"]["message"]
            .as_str()
            .unwrap()
            .contains("1 to 255 bytes"),
        "{refusal}"
    );
}
