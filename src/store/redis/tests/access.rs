//! Ways to a single server, and servers that refuse or stay silent.

use futures_util::FutureExt;
use switchboard_push::storage::store::MessageStore;
use switchboard_runtime::net::http::Authorities;
use switchboard_test_kit::{Authority, Signal, skip_unsupported};
use switchboard_wire::stored::{ReadFrom, StoreError};

use super::server::{CLUSTER_NODE, Network, PORT, store_at};
use crate::redis::RedisStore;
use crate::suite::{
    append, bodies, keyed, message, read_all, request, stream, try_append, wait_until,
    wait_until_up,
};

/// Rights of the user in the manual.
pub(super) fn documented_rights() -> String {
    let manual = std::fs::read_to_string(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../docs/operate/message-store.md"
    ));
    let manual = manual.unwrap();
    let (_, rest) = manual
        .split_once("ACL SETUSER switchboard on '>PASSWORD'")
        .unwrap();
    rest.split_once("```")
        .unwrap()
        .0
        .replace('\'', "")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// Waits until an append is refused with a text, and checks that no refusal has a password.
pub(super) async fn expect_refusal(store: &RedisStore, text: &str) {
    let is_refused = async || match try_append(store, message(&stream("s"), "refused")).await {
        Err(StoreError::Unavailable(why)) => {
            assert!(!why.contains("hush"), "{why}");
            why.contains(text)
        }
        other => panic!("{other:?} instead of {text}"),
    };
    wait_until(text, is_refused).await;
}

async fn expect_service(url: &str) {
    let store = store_at(url);
    let stream = stream(url);
    wait_until_up(&store).await;
    try_append(&store, keyed(&stream, "a", "k", 1))
        .await
        .unwrap();
    append(&store, &stream, "b").await;
    assert_eq!(bodies(&read_all(&store, &stream).await), ["a", "b"]);
    assert_eq!(store.delete(stream, None).await, Ok(2));
}

#[tokio::test]
async fn passwords_users_and_databases_work_and_wrong_ones_are_explained() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let users = format!(
        "user ann on >hush@1 {}\nuser bob on >hush ~other:* +@all",
        documented_rights()
    );
    let server = network
        .server(&format!("unixsocket redis.sock\n{users}"))
        .await;
    let address = server.address();
    expect_service(&format!("valkey://ann:hush%401@{address}/3")).await;
    let keyspace: String = server.ask("INFO keyspace").await;
    assert!(
        keyspace.contains("db3:") && !keyspace.contains("db0:"),
        "{keyspace}"
    );
    expect_service(&format!(
        "unix://{}/redis.sock",
        server.folder.path().display()
    ))
    .await;
    expect_refusal(
        &store_at(&format!("redis://bob:hush@{address}")),
        "lacks a right",
    )
    .await;

    server.run("CONFIG SET requirepass hush").await;
    expect_service(&format!("redis://:hush@{address}")).await;
    expect_refusal(&server.store(), "check the user and the password").await;
    expect_refusal(
        &store_at(&format!("redis://:hush2@{address}")),
        "check the user and the password",
    )
    .await;
}

/// Redis 7.0 names no command. Later versions and Valkey do, behind the words "in script: ".
#[tokio::test]
async fn a_missing_right_of_a_script_is_named_as_the_server_names_it() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let server = network
        .server(&format!("user ann on >hush {} -rpush", documented_rights()))
        .await;
    let store = store_at(&format!("redis://ann:hush@{}", server.address()));
    wait_until_up(&store).await;
    let why = try_append(&store, message(&stream("s"), "a"))
        .await
        .unwrap_err()
        .to_string();
    let is_old = server
        .ask::<String>("INFO server")
        .await
        .contains("redis_version:7.0.");
    let cause = if is_old {
        "can't run this command"
    } else {
        "no permissions to run the 'rpush' command"
    };
    assert!(
        why.contains(cause) && why.contains("lacks a right") && !why.contains("user_script"),
        "{why}"
    );
}

#[tokio::test]
async fn tls_works_with_a_private_authority_and_a_client_certificate() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let authority = Authority::new("of Redis");
    let ip = network.next_ip();
    let folder = tempfile::tempdir().unwrap();
    let [ca, chain, key] =
        ["ca", "chain", "key"].map(|name| folder.path().join(name).display().to_string());
    std::fs::write(&ca, authority.pem()).unwrap();
    authority
        .issue(&[&ip])
        .write(chain.as_ref(), key.as_ref())
        .unwrap();
    Authorities::read(ca.as_ref()).unwrap().trust();
    let lines =
        format!("tls-port 6392\ntls-cert-file {chain}\ntls-key-file {key}\ntls-ca-cert-file {ca}");
    let server = network.server(&lines).await;
    expect_service(&format!(
        "rediss://{ip}:6392?ssl_certfile={chain}&ssl_keyfile={key}"
    ))
    .await;
    expect_refusal(&store_at(&format!("rediss://{ip}:6392")), "rediss://").await;
    server.run("CONFIG SET tls-auth-clients no").await;
    expect_service(&format!("rediss://{ip}:6392")).await;
}

#[tokio::test]
#[ignore = "another test may take the port at the only loopback address of IPv6"]
async fn ipv6_works() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let Ok(port) =
        std::net::TcpListener::bind("[::1]:0").map(|free| free.local_addr().unwrap().port())
    else {
        return skip_unsupported("this machine has no IPv6");
    };
    let server = network.server("").await;
    server
        .send::<()>(&[
            b"CONFIG",
            b"SET",
            b"bind",
            b"::1",
            b"port",
            port.to_string().as_bytes(),
        ])
        .await;
    expect_service(&format!("redis://[::1]:{port}")).await;
}

#[tokio::test]
async fn a_url_of_the_wrong_kind_names_the_right_one() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let single = network.server("").await;
    let node = network.server(CLUSTER_NODE).await;
    let sentinel = network.sentinel(&single, "").await;
    expect_refusal(&node.store(), "name it with redis+cluster://").await;
    expect_refusal(&sentinel.store(), "this is a Sentinel").await;
    expect_refusal(
        &store_at(&format!("redis+cluster://{}", single.address())),
        "in no Cluster",
    )
    .await;
    expect_refusal(
        &store_at(&format!("redis+cluster://{}", node.address())),
        "no slots yet",
    )
    .await;
    expect_refusal(
        &store_at(&format!("redis+sentinel://{}/other", sentinel.address())),
        "knows no master",
    )
    .await;
}

#[tokio::test]
async fn a_replica_serves_nothing_and_its_promotion_begins_an_era() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let first = network.server("").await;
    let second = network.server("").await;
    let store = first.store();
    let stream = stream("s");
    wait_until_up(&store).await;
    let before = append(&store, &stream, "a").await[0];
    // The other server refuses to be copied, so the head keeps the run id of the first one.
    second.run("CONFIG SET requirepass hush").await;
    first.run(&format!("REPLICAOF {} {PORT}", second.ip)).await;
    let read = store.read(request(&stream, ReadFrom::Last(1))).await;
    assert!(matches!(read, Err(StoreError::Unavailable(_))), "{read:?}");
    expect_refusal(&store, "this is a replica").await;

    first.run("REPLICAOF NO ONE").await;
    wait_until_up(&store).await;
    let page = read_all(&store, &stream).await;
    assert!(
        bodies(&page) == ["a"] && page.head.offset > before.position.offset,
        "{page:?}"
    );
}

#[tokio::test]
async fn a_frozen_server_leaves_one_append_unknown_and_then_calls_fail_at_once() {
    let Some(mut network) = Network::reserve() else {
        return;
    };
    let server = network.server("").await;
    let store = server.store();
    let stream = stream("s");
    wait_until_up(&store).await;
    server.redis.process.signal(Signal::STOP).unwrap();
    wait_until("the server stands still", async || {
        server.redis.process.is_frozen()
    })
    .await;
    let unanswered = try_append(&store, keyed(&stream, "a", "k", 1)).await;
    assert!(
        matches!(unanswered, Err(StoreError::Unknown(_))),
        "{unanswered:?}"
    );
    expect_refusal(&store, "no answer").await;
    for _ in 0..300 {
        let results = store
            .append(vec![message(&stream, "refused")])
            .now_or_never();
        assert!(
            matches!(results.as_deref(), Some([Err(StoreError::Unavailable(_))])),
            "{results:?}"
        );
    }

    server.redis.process.signal(Signal::CONT).unwrap();
    wait_until_up(&store).await;
    let link = try_append(&store, keyed(&stream, "a", "k", 1))
        .await
        .unwrap();
    let page = read_all(&store, &stream).await;
    assert_eq!((bodies(&page), page.head), (vec!["a"], link.position));
}
