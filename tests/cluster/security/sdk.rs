//! The Rust SDK with keys, over TLS.

use switchboard_client::{ClaimError, Client, Error, ErrorCode, Push, Registry, To};
use switchboard_test_kit::{Authority, TlsClient};

use crate::harness::{Cluster, Http, LEASE, in_time, scaled};

/// Secured cluster of one node and one gateway, whose APIs have a certificate of this authority.
async fn encrypted_cluster(authority: &Authority) -> Cluster {
    let mut cluster = Cluster::secured(1);
    let [chain, key] = ["api.pem", "api.key"].map(|name| cluster.file(name));
    let host = cluster.peer(1).split(':').next().unwrap().to_owned();
    let hosts = [host, cluster.gateway_host(1).ip];
    authority.issue(&hosts).write(&chain, &key).unwrap();
    cluster.set("SWITCHBOARD_TLS_CERT_FILE", chain.to_str().unwrap());
    cluster.set("SWITCHBOARD_TLS_KEY_FILE", key.to_str().unwrap());
    let first_key = cluster.http.key().unwrap().to_owned();
    cluster.http = Http::trusting(&TlsClient::trusting(&authority.pem())).with_key(&first_key);
    cluster.start_all(&[], 1).await;
    cluster.wait_for_key(&cluster.http).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sdk_needs_a_key_with_the_role_and_a_trusted_authority() {
    let authority = Authority::new("an authority of a company");
    let cluster = encrypted_cluster(&authority).await;
    let api = format!("https://{}", cluster.gateway("gw-1").address("api"));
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
    let reader_key = cluster.create_key("reader", &["read"]).await;
    let reader = client(reader_key.key());
    assert!(!reader.user("cart-7").await.unwrap().online);

    let registry = |key: &str| {
        let builder = Registry::builder(&api).authorities(authority.pem());
        builder.key(key).lease(scaled(LEASE)).start().unwrap()
    };
    let without_role = registry(reader_key.key().unwrap());
    let refused = in_time("a refusal", without_role.claim_when_free("cart-7")).await;
    assert!(
        matches!(
            refused,
            Err(ClaimError::Refused {
                code: ErrorCode::Forbidden,
                ..
            })
        ),
        "{refused:?}"
    );

    let owner_key = cluster.create_key("owner", &["gateway"]).await;
    let owner = registry(owner_key.key().unwrap());
    let mut cart = owner.claim("cart-7").await.unwrap();
    let meta = serde_json::json!({ "items": 1 });
    cart.set_meta(&meta, None).await.unwrap();

    let push = Push::bytes([0, 255]).event("raw").wait_for_reply();
    let pushing = client(Some(first_key));
    let (answer, ()) = tokio::join!(pushing.push(To::User("cart-7"), &push), async {
        let message = in_time("a message", cart.next()).await.unwrap();
        assert_eq!(
            (message.event(), message.bytes()),
            (Some("raw"), &[0, 255][..])
        );
        message.ack();
    });
    assert_eq!(answer.unwrap().delivered, 1);
}
