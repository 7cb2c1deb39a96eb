//! The Rust SDK with keys, over TLS.

use switchboard_client::{Client, Error, ErrorCode, Push, To};
use switchboard_test_kit::{Authority, TlsClient};

use crate::harness::{Cluster, Http, LEASE, in_time, scaled};

/// Secured cluster of one node, whose API has a certificate of this authority.
async fn encrypted_cluster(authority: &Authority) -> Cluster {
    let mut cluster = Cluster::secured(1);
    let [chain, key] = ["api.pem", "api.key"].map(|name| cluster.file(name));
    let host = cluster.peer(1).split(':').next().unwrap().to_owned();
    authority.issue(&[host]).write(&chain, &key).unwrap();
    cluster.set("SWITCHBOARD_TLS_CERT_FILE", chain.to_str().unwrap());
    cluster.set("SWITCHBOARD_TLS_KEY_FILE", key.to_str().unwrap());
    let first_key = cluster.http.key().unwrap().to_owned();
    cluster.http = Http::trusting(&TlsClient::trusting(&authority.pem())).with_key(&first_key);
    cluster.start_all(&[], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_needs_a_key_with_the_role_and_a_trusted_authority() {
    let authority = Authority::new("an authority of a company");
    let cluster = encrypted_cluster(&authority).await;
    let api = format!("https://{}", cluster.node(1).address("api"));
    let client = |key: Option<&str>| {
        let builder = Client::builder(&api).authorities(authority.pem());
        key.into_iter()
            .fold(builder, |builder, key| builder.key(key))
            .build()
            .unwrap()
    };
    let first_key = cluster.http.key().unwrap();
    let stranger = Client::builder(&api)
        .key(first_key)
        .build()
        .unwrap()
        .user("cart-7")
        .await
        .unwrap_err();
    assert!(
        matches!(&stranger, Error::Unavailable { why, .. } if why.contains("certificate")),
        "{stranger}"
    );
    assert_eq!(
        client(None).user("cart-7").await.unwrap_err().code(),
        Some(ErrorCode::Unauthorized)
    );
    let reader = cluster.create_key("reader", &["read"]).await;
    let reader = client(reader.key());
    assert!(!reader.user("cart-7").await.unwrap().online);
    assert_eq!(
        reader.worker("worker-1").start().await.unwrap_err().code(),
        Some(ErrorCode::Forbidden)
    );

    let worker = client(Some(first_key))
        .worker("worker-1")
        .lease(scaled(LEASE))
        .start()
        .await
        .unwrap();
    let mut cart = worker.claim("cart-7").await.unwrap();
    let push = Push::bytes([0, 255]).event("raw").wait_for_reply();
    let pushing = client(Some(first_key));
    let (answer, ()) = tokio::join!(pushing.push(To::User("cart-7"), &push), async {
        let message = in_time("a message", cart.next()).await.unwrap();
        assert_eq!(
            (message.event(), message.bytes()),
            (Some("raw"), vec![0, 255])
        );
        message.ack();
    });
    assert_eq!(answer.unwrap().delivered, 1);
}
