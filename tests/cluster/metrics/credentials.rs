//! Metrics about secrets, certificates and keys.

use axum::http::Method;
use serde_json::json;
use switchboard_test_kit::{Authority, PusherApp, TlsClient};

use crate::harness::{Cluster, Http, eventually};

const CHECKSUM: &str = "switchboard_cluster_secrets_checksum";

/// Fixed secrets, because two random ones may have the same checksum.
const SECRETS: [&str; 2] = [
    "first-0123456789abcdef0123456789abcdef",
    "second-0123456789abcdef0123456789abcdef",
];

const APP: PusherApp = PusherApp {
    id: "shop",
    key: "shop-key",
    secret: "shop-secret",
};

/// Secured node that needs no key for its metrics, and so shows them while it starts.
fn with_open_metrics() -> Cluster {
    let mut cluster = Cluster::secured(1);
    cluster.set("SWITCHBOARD_OPEN_ROUTES", "health,metrics");
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rotation_of_the_cluster_secret_that_goes_wrong_shows_at_each_step() {
    let mut cluster = with_open_metrics();
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "of-node", SECRETS[0]);
    cluster.start_node(1).await;
    cluster.set_file("SWITCHBOARD_CLUSTER_SECRET_FILE", "of-gateway", SECRETS[0]);
    cluster.start_gateway("gw-1").await;
    cluster.wait_ready().await;
    cluster.wait_for_key(&cluster.http).await;
    let (node, gateway) = (cluster.node(1).api(), cluster.gateway("gw-1").api());
    let checksum = eventually("a checksum", async || {
        cluster.scrape(&node).await.value(CHECKSUM)
    })
    .await;
    cluster.scrape_with(&gateway, CHECKSUM, checksum).await;
    assert_eq!(
        cluster
            .http
            .post(&node, "/v1/apps", APP.definition())
            .await
            .status,
        201
    );

    let failing = r#"switchboard_credentials_reload_failing{credential="cluster_secret"}"#;
    std::fs::write(cluster.file("of-gateway"), "too short").unwrap();
    cluster.gateway("gw-1").reload();
    assert_eq!(
        cluster
            .scrape_with(&gateway, failing, 1.0)
            .await
            .value(CHECKSUM),
        Some(checksum)
    );
    std::fs::write(cluster.file("of-gateway"), SECRETS.join("\n")).unwrap();
    cluster.gateway("gw-1").reload();
    cluster.scrape_with(&gateway, failing, 0.0).await;
    assert!(
        cluster
            .metric(&gateway, "switchboard_credentials_reload_failures_total")
            .await
            >= 1.0
    );
    let differs = async || {
        cluster
            .scrape(&gateway)
            .await
            .value(CHECKSUM)
            .filter(|own| *own != checksum)
    };
    eventually("the checksums differ", differs).await;

    let denied = r#"switchboard_peers_refused_total{reason="denied"}"#;
    assert_eq!(
        cluster
            .scrape_with(&node, "switchboard_app_secrets_unreadable", 0.0)
            .await
            .value(denied),
        Some(0.0)
    );
    std::fs::write(cluster.file("of-node"), SECRETS[1]).unwrap();
    cluster.nodes.get_mut(&1).unwrap().kill();
    cluster.nodes.get_mut(&1).unwrap().restart().await;
    cluster
        .scrape_with(&node, "switchboard_app_secrets_unreadable", 1.0)
        .await;
    eventually("the gateway is refused", async || {
        (cluster.metric(&node, denied).await > 0.0).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_authorities_and_keys_show_their_ends_while_they_are_in_use() {
    const CERTIFICATES: &str = "switchboard_certificate_expiry_timestamp_seconds";
    let root = Authority::new("root");
    let mut cluster = with_open_metrics();
    let ip = cluster.peer(1).replace(":7200", "");
    let of_node = root
        .intermediate("of peers")
        .issue(&["spiffe://switchboard/node/1"]);
    let of_listener = root
        .intermediate("of \"listeners\"")
        .issue(&["former.test", &ip]);
    for (variable, text) in [
        ("SWITCHBOARD_PEER_CA_FILE", &root.pem()),
        ("SWITCHBOARD_PEER_CERT_FILE", &of_node.chain),
        ("SWITCHBOARD_PEER_KEY_FILE", &of_node.key),
        ("SWITCHBOARD_TLS_CERT_FILE", &of_listener.chain),
        ("SWITCHBOARD_TLS_KEY_FILE", &of_listener.key),
    ] {
        cluster.set_file(variable, variable, text);
    }
    cluster.http =
        Http::trusting(&TlsClient::trusting(&root.pem())).with_key(cluster.http.key().unwrap());
    cluster.start_all(&[], 0).await;
    cluster.wait_for_key(&cluster.http).await;
    let node = cluster.node(1).api();
    let shows = async |name: &str, expected: &[&str]| {
        eventually(&format!("{name} has {expected:?}"), async || {
            let scrape = cluster.scrape(&node).await;
            scrape
                .series(name)
                .iter()
                .map(|(labels, _)| labels)
                .eq(expected)
                .then_some(())
        })
        .await;
    };
    let own = r#"{certificate="spiffe://switchboard/node/1"}"#;
    let authorities = [
        r#"{authority="CN=of \\\"listeners\\\"",setting="tls-cert-file"}"#,
        r#"{authority="CN=of peers",setting="peer-cert-file"}"#,
        r#"{authority="CN=root",setting="peer-ca-file"}"#,
    ];
    shows(CERTIFICATES, &[r#"{certificate="former.test"}"#, own]).await;
    shows(
        "switchboard_authority_expiry_timestamp_seconds",
        &authorities,
    )
    .await;
    let [chain, key] =
        ["SWITCHBOARD_TLS_CERT_FILE", "SWITCHBOARD_TLS_KEY_FILE"].map(|name| cluster.file(name));
    root.issue(&["next.test", &ip]).write(&chain, &key).unwrap();
    cluster.node(1).reload();
    shows(CERTIFICATES, &[r#"{certificate="next.test"}"#, own]).await;
    shows(
        "switchboard_authority_expiry_timestamp_seconds",
        &authorities[1..],
    )
    .await;

    let key = json!({ "name": "shop", "roles": ["push"], "expires": "2100-01-01T00:00:00Z" });
    assert_eq!(cluster.http.post(&node, "/v1/keys", key).await.status, 201);
    let end = r#"switchboard_key_expiry_timestamp_seconds{app="",key="shop"}"#;
    cluster.scrape_with(&node, end, 4_102_444_800.0).await;
    shows(
        "switchboard_key_lifetime_seconds",
        &[r#"{app="",key="shop"}"#],
    )
    .await;
    assert_eq!(
        cluster
            .http
            .send(Method::DELETE, &node, "/v1/keys/shop", &[], None)
            .await
            .unwrap()
            .status,
        204
    );
    cluster
        .scrape_without(&node, "switchboard_key_expiry_timestamp_seconds")
        .await;
}
