//! Tests of the client for URLs of callers, with receivers on loopback addresses.

use std::future::ready;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::header::CONNECTION;

use super::*;
use crate::net::http::addresses::ResolveFn;
use crate::net::http::dialer::Dialer;
use crate::net::http::tls::Tls;
use crate::net::http::{Authorities, Destinations};

/// Server that counts its requests, and answers one per connection.
async fn counting() -> (Server, Arc<AtomicUsize>) {
    let count = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&count);
    let answer = async move || {
        counted.fetch_add(1, Ordering::Relaxed);
        [(CONNECTION, "close")]
    };
    (
        Server::start(
            Router::new().route("/", get(answer)),
            ServeLimits::default(),
        )
        .await,
        count,
    )
}

fn allowing(address: &str) -> Destinations {
    Destinations::allowing(vec![address.parse().unwrap()])
}

async fn refused(client: &Client, url: &str) -> String {
    let refused = get_from(client, url, patience()).await.unwrap_err();
    assert!(
        matches!(refused, ClientError::Forbidden { .. }) && refused.not_sent(),
        "{refused}"
    );
    refused.to_string()
}

#[tokio::test]
async fn a_request_goes_only_to_allowed_addresses() {
    let (server, count) = counting().await;
    let url = server.url("/");
    for rule in [Destinations::default(), allowing("127.0.0.0/8")] {
        assert_eq!(
            get_from(&Client::to_callers(Arc::new(rule)), &url, patience())
                .await
                .unwrap()
                .status,
            200
        );
    }
    let elsewhere = Arc::new(allowing("127.0.0.2"));
    let why = refused(&Client::to_callers(Arc::clone(&elsewhere)), &url).await;
    assert_eq!(
        why,
        format!(
            "{} is refused: 127.0.0.1 is not among --callback-allow",
            server.address
        )
    );

    let encrypting = Client::with_tls(
        Arc::new(Tls::trusting(authorities())),
        Dialer::Limited(elsewhere),
    );
    refused(&encrypting, &url.replace("http:", "https:")).await;
    assert_eq!(count.load(Ordering::Relaxed), 2);
}

fn authorities() -> Authorities {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), authority::Authority::new("trusted").pem()).unwrap();
    Authorities::read(file.path()).unwrap()
}

#[tokio::test]
async fn a_name_is_checked_again_at_every_connection() {
    let (server, count) = counting().await;
    let port = server.address.rsplit_once(':').unwrap().1;
    let at = |ip: &str| -> SocketAddr { format!("{ip}:{port}").parse().unwrap() };
    // Addresses of the name, the last one first.
    let answers = Mutex::new(vec![
        vec![at("127.0.0.2")],
        vec![at("127.0.0.2"), at("127.0.0.1")],
    ]);
    let resolve: ResolveFn = Arc::new(move |name| {
        assert!(name.starts_with("hooks.example.com:"), "{name}");
        Box::pin(ready(Ok(answers
            .lock()
            .unwrap()
            .pop()
            .expect("two connections are made"))))
    });
    let allowed = ["127.0.0.1".parse().unwrap()];
    let client = Client::to_callers(Arc::new(Destinations::new(allowed.into(), None, resolve)));
    let url = format!("http://hooks.example.com:{port}/");
    assert_eq!(
        get_from(&client, &url, patience()).await.unwrap().status,
        200,
        "one of its addresses is allowed"
    );
    let why = refused(&client, &url).await;
    assert!(why.contains("127.0.0.2 is not among"), "{why}");
    assert_eq!(count.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn the_cluster_itself_gets_no_request_even_if_its_network_is_allowed() {
    let (here, count) = counting().await;
    let (there, other) = counting().await;
    let bound = vec![here.address.parse().unwrap()];
    let listed = vec![there.address.clone()];
    let rule = allowing("127.0.0.1")
        .except_cluster(bound, Arc::new(move || Box::pin(ready(listed.clone()))));
    let client = Client::to_callers(Arc::new(rule));
    for server in [&here, &there] {
        let why = refused(&client, &server.url("/")).await;
        assert!(
            why.contains(&format!("the cluster itself listens on {}", server.address)),
            "{why}"
        );
    }
    assert_eq!(
        count.load(Ordering::Relaxed) + other.load(Ordering::Relaxed),
        0
    );
    let (receiver, _) = counting().await;
    assert_eq!(
        get_from(&client, &receiver.url("/"), patience())
            .await
            .unwrap()
            .status,
        200
    );
}
