//! Tokens that the last release has minted.

use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
use serde_json::json;

use super::Program;
use crate::harness::{Cluster, Socket};

/// Long enough for HS512.
const SECRET: &str =
    "a secret of the tests that is long enough, also for the longest of the hashes";

/// Claims of every token.
const CLAIMS: [&str; 6] = [
    "--device=tv",
    "--topic=news",
    "--subscribe=room:*",
    "--audience=chat",
    "--issuer=login",
    r#"--claims={"meta":{"plan":"gold"}}"#,
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_of_the_last_release_grant_what_they_granted() {
    let Some(release) = Program::released() else {
        return;
    };
    let mut cluster = Cluster::start(1, 0).await;
    let write = |name: String, text: String| {
        std::fs::write(cluster.file(&name), text).unwrap();
        cluster.file(&name).display().to_string()
    };
    let secret = format!("--secret={SECRET}");
    let mut signers = ["HS256", "HS384", "HS512"]
        .map(|name| vec![secret.clone(), format!("--algorithm={name}")])
        .to_vec();
    let mut public_files = Vec::new();
    for (n, algorithm) in [
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ED25519,
    ]
    .into_iter()
    .enumerate()
    {
        let key = KeyPair::generate_for(algorithm).unwrap();
        signers.push(vec![format!(
            "--key-file={}",
            write(format!("private-{n}"), key.serialize_pem())
        )]);
        public_files.push(write(format!("public-{n}"), key.public_key_pem()));
    }
    let keys = [
        "--client-token-hmac-secret-key",
        SECRET,
        "--client-token-public-key-file",
        &public_files.join(","),
    ];
    let flags = [
        &keys[..],
        &[
            "--client-token-audience=chat",
            "--client-token-issuer=login",
        ],
    ]
    .concat();
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    let api = cluster.gateway("gw-1").api();

    for (n, signer) in signers.iter().enumerate() {
        let user = format!("user-{n}");
        let signer: Vec<&str> = signer.iter().map(String::as_str).collect();
        let token = release
            .output(&[&["token", "mint", "--user", &user], &CLAIMS[..], &signer].concat())
            .await;
        let opened = Socket::try_open(
            cluster.gateway("gw-1"),
            &format!("/ws?token={}", token.trim()),
        )
        .await;
        let mut client = opened.unwrap_or_else(|error| panic!("{user} with {signer:?}: {error}"));
        assert_eq!(client.welcome().await["user"], user);
        let connection = cluster.user(&api, &user).await["connections"][0].take();
        assert_eq!(
            json!([connection["device"], connection["meta"]]),
            json!(["tv", { "plan": "gold" }])
        );
        for (topic, answer) in [("room:7", "ok"), ("private", "error")] {
            client
                .send(json!({ "type": "subscribe", "id": 1, "topics": [topic] }))
                .await;
            client.frame(answer).await;
        }
        cluster
            .http
            .post(&api, "/v1/topics/news/push", json!({ "data": user }))
            .await;
        assert_eq!(client.expect_push().await, user);
    }
}
