//! Files with secrets and keys that change while a process runs.

use std::path::Path;

use axum::Router;
use axum::http::HeaderMap;
use axum::routing::post;
use rcgen::KeyPair;
use serde_json::json;
use switchboard_runtime::signature::Signer;
use tokio::sync::mpsc;

use crate::harness::{Cluster, Process, Socket, eventually, in_time};

use crate::security::sign;

const OLD: &str = "0123456789abcdef0123456789abcdef-old";
const NEW: &str = "0123456789abcdef0123456789abcdef-new";

/// Replaces a file, and asks for a reload. Waits for one more log line with `news`.
async fn replace(process: &Process, file: &Path, text: &str, news: &str) {
    let count = || process.log().matches(news).count();
    let before = count();
    let unfinished = file.with_extension("new");
    std::fs::write(&unfinished, text).unwrap();
    std::fs::rename(unfinished, file).unwrap();

    process.reload();
    eventually(news, async || (count() > before).then_some(())).await;
}

async fn start(flag: &str, text: &str, more: &[&str]) -> Cluster {
    let mut cluster = Cluster::start(1, 0).await;
    let file = cluster.file("keys");
    std::fs::write(&file, text).unwrap();
    let flags = [&[flag, file.to_str().unwrap()], more].concat();
    cluster.start_gateway_with("gw-1", &flags).await;
    cluster.wait_ready().await;
    cluster
}

async fn mint(cluster: &Cluster, flag: &str, key: &str) -> String {
    let file = cluster.file("signing-key");
    std::fs::write(&file, key).unwrap();
    let mint = [
        "token",
        "mint",
        flag,
        file.to_str().unwrap(),
        "--user",
        "alice",
    ];
    let (code, token, err) = cluster.run(&mint).await;
    assert_eq!(code, 0, "{err}");
    token.trim().to_owned()
}

async fn admitted(cluster: &Cluster, tokens: &[String; 2]) -> [bool; 2] {
    let is_admitted = async |token| {
        let path = format!("/ws?token={token}");
        Socket::try_open(cluster.gateway("gw-1"), &path)
            .await
            .is_ok()
    };
    [is_admitted(&tokens[0]).await, is_admitted(&tokens[1]).await]
}

/// Changes the only key of a file in three steps, of which the last is a mistake.
async fn rotate(flag: &str, [old, new]: [&str; 2], signing_flag: &str, signing: [&str; 2]) {
    let cluster = start(flag, old, &[]).await;
    let gateway = cluster.gateway("gw-1");
    let file = cluster.file("keys");
    let tokens = [
        mint(&cluster, signing_flag, signing[0]).await,
        mint(&cluster, signing_flag, signing[1]).await,
    ];
    assert_eq!(admitted(&cluster, &tokens).await, [true, false]);

    let changed = "keys for tokens of clients have changed";
    replace(gateway, &file, &format!("{old}\r\n{new}\r\n"), changed).await;
    assert_eq!(admitted(&cluster, &tokens).await, [true, true]);
    replace(gateway, &file, new, changed).await;
    assert_eq!(admitted(&cluster, &tokens).await, [false, true]);

    replace(gateway, &file, "oops", "stay in use").await;
    assert_eq!(admitted(&cluster, &tokens).await, [false, true]);
    let failing = cluster
        .metric(&gateway.api(), "switchboard_credentials_reload_failing")
        .await;
    assert_eq!(failing, 1.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_secret_of_tokens_changes_without_a_restart() {
    rotate(
        "--client-token-hmac-secret-file",
        [OLD, NEW],
        "--secret-file",
        [OLD, NEW],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_public_key_changes_without_a_restart() {
    let pairs = [(); 2].map(|()| KeyPair::generate().unwrap());
    let [old, new] = pairs.each_ref().map(KeyPair::public_key_pem);
    let [of_old, of_new] = pairs.each_ref().map(KeyPair::serialize_pem);
    rotate(
        "--client-token-public-key-file",
        [&old, &new],
        "--key-file",
        [&of_old, &of_new],
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_comment_signs_and_an_unfit_line_keeps_the_keys_in_use() {
    let comment = format!("#{NEW}");
    let cluster = start(
        "--client-token-hmac-secret-file",
        &format!("{comment}\n{OLD}"),
        &[],
    )
    .await;
    let token = |secret: &str| sign(secret, json!({ "sub": "alice" }));
    assert_eq!(
        admitted(&cluster, &[token(OLD), token(&comment)]).await,
        [true, false]
    );

    let gateway = cluster.gateway("gw-1");
    let file = cluster.file("keys");
    let tokens = [token(OLD), token(NEW)];
    let wide: String = NEW.chars().flat_map(|c| [c, '\0']).collect();
    for (text, line) in [
        (format!("{OLD}\n{}", &NEW[..24]), 2),
        (format!("{OLD}\n\n{wide}"), 3),
        (format!("{OLD}{NEW}\n"), 1),
        (format!("{OLD}\n;{NEW}"), 2),
    ] {
        replace(gateway, &file, &text, &format!("line {line} of")).await;
        assert_eq!(admitted(&cluster, &tokens).await, [true, false], "{text:?}");
    }

    replace(
        gateway,
        &file,
        &format!("{OLD}\n{NEW}  # since January"),
        "have changed",
    )
    .await;
    assert_eq!(admitted(&cluster, &tokens).await, [true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_leaves_the_file_of_a_key_set_stops_working() {
    use base64::Engine;
    let set = |secret: &str| {
        let key = base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(secret);
        json!({ "keys": [{ "kty": "oct", "k": key }] }).to_string()
    };
    let cluster = start("--client-token-jwks-file", &set(OLD), &[]).await;
    let tokens = [
        mint(&cluster, "--secret-file", OLD).await,
        mint(&cluster, "--secret-file", NEW).await,
    ];
    assert_eq!(admitted(&cluster, &tokens).await, [true, false]);

    std::fs::write(cluster.file("keys"), set(NEW)).unwrap();
    let is_replaced = async || (admitted(&cluster, &tokens).await == [false, true]).then_some(());
    eventually("only the new key works", is_replaced).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_upstream_gets_signatures_with_the_new_secret() {
    let (posts, mut posted) = mpsc::unbounded_channel();
    let hear = move |headers: HeaderMap, body: String| async move {
        posts.send((headers, body)).unwrap();
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    tokio::spawn(async { axum::serve(listener, Router::new().route("/", post(hear))).await });

    let cluster = start("--upstream-secret-file", OLD, &["--upstream-url", &url]).await;
    let mut alice = cluster.connect("gw-1", "alice").await;
    for secret in [OLD, NEW] {
        if secret == NEW {
            let changed = "secrets for the upstream have changed";
            replace(cluster.gateway("gw-1"), &cluster.file("keys"), NEW, changed).await;
        }

        alice
            .send(json!({ "type": "send", "event": "e", "data": 1 }))
            .await;
        let (headers, body) = in_time("a post", posted.recv()).await.unwrap();
        let header = |name: &str| headers[name].to_str().unwrap();
        let time = header("webhook-timestamp").parse().unwrap();
        let signed = Signer::new(secret)
            .unwrap()
            .sign(header("webhook-id"), time, body.as_bytes());
        assert_eq!(headers["webhook-signature"], signed["webhook-signature"]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_that_needs_a_restart_says_so() {
    let cluster = start("--message-store-file", "embedded", &[]).await;
    let warning = "the file of --message-store-file has changed, but is read only at the start";
    replace(
        cluster.gateway("gw-1"),
        &cluster.file("keys"),
        "EMBEDDED",
        warning,
    )
    .await;
}
