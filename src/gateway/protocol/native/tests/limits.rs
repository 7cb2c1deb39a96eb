//! Tests of limits that protect clients from each other.

use switchboard_runtime::net::http::Proxies;
use switchboard_wire::peer::Ack;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::raw::RawClient;
use super::*;

fn behind_loopback(settings: &mut Settings) {
    settings.proxies = Proxies {
        trusted: ["127.0.0.0/8".parse().unwrap()].into(),
        proxy_protocol: false,
    };
}

#[tokio::test]
async fn behind_a_balancer_each_address_has_its_own_limit_and_is_shown() {
    let bench = Bench::start(|settings| {
        behind_loopback(settings);
        settings.clients.per_address_max = 1;
    })
    .await;
    let ask = async |user: &str, forwarded: &str| {
        let headers = format!("X-Forwarded-For: {forwarded}\r\n");
        RawClient::ask(bench.address, &format!("/ws?user={user}"), &headers).await
    };
    let (mut alice, _) = ask("alice", "198.51.100.1").await;
    alice.expect("welcome").await;
    let (mut bob, _) = ask("bob", "198.51.100.1, 2001:db8::2, 127.0.0.9").await;
    bob.expect("welcome").await;
    let (_, head) = ask("carol", "198.51.100.1").await;
    assert!(head.starts_with("HTTP/1.1 429 "), "{head}");
    let remote = |user: &str| {
        bench
            .world
            .read(|d| d.connections_of(user)[0].connection.remote.clone())
    };
    assert_eq!(remote("alice").as_deref(), Some("198.51.100.1"));
    assert_eq!(remote("bob").as_deref(), Some("2001:db8::2"));
}

#[tokio::test]
async fn a_flood_of_bad_and_silent_handshakes_keeps_nobody_out() {
    let bench = Bench::start(|_| {}).await;
    let mut flood = Vec::new();
    for nth in 0..300 {
        let mut stream = TcpStream::connect(bench.address).await.unwrap();
        let bytes: &[u8] = match nth % 4 {
            0 => b"",
            1 => b"GET /ws?user=a HTTP/1.1\r\nHost: x\r\nUpgrade: web",
            2 => b"GET /ws?user=a HTTP/1.1\r\nHost: x\r\n\r\n",
            _ => b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03 what is this\r\n\r\n",
        };
        stream.write_all(bytes).await.unwrap();
        flood.push(stream);
    }
    for user in ["alice", "bob", "carol"] {
        bench.welcomed(user).await;
    }
    drop(flood);
}

#[tokio::test]
async fn a_slow_consumer_is_told_so_if_it_reads_at_last() {
    let bench = Bench::start(|settings| {
        settings.clients.outbox_bytes_max = 1 << 20;
        settings.clients.close_wait = Duration::from_secs(10);
    })
    .await;
    let (mut slow, serial) = bench.welcomed("slow").await;
    let payload = format!("\"{}\"", "x".repeat(256 << 10));
    let push = deliver::delivery(&bench, "m-1", &payload, Ack::None, serial);
    while bench.deliver(push.clone()).await == [TargetStatus::Written] {
        tokio::task::yield_now().await;
    }
    let goodbye = loop {
        let frame = slow.json().await;
        if frame["type"] == "goodbye" {
            break frame;
        }
        assert_eq!(frame["type"], "push");
    };
    assert_eq!(
        (&goodbye["code"], &goodbye["reconnect"]),
        (&4130.into(), &true.into())
    );
    bench.held(0).await;
}

#[tokio::test]
async fn a_full_gateway_lets_a_client_pass_to_tell_it_so_and_keeps_no_place_for_it() {
    let bench = Bench::start(|settings| settings.clients.connections_max = 1).await;
    let (alice, _) = bench.welcomed("alice").await;
    for target in ["/ws?user=bob", "/ws"] {
        let mut beyond = RawClient::open(bench.address, target).await;
        assert_eq!(
            beyond.expect_end(4101).await["reconnect"],
            true,
            "web pages see no answer but this"
        );
    }
    assert_eq!(bench.driver.admission.connection_limit.taken(), 1);
    drop(alice);
    bench.held(0).await;
    tokio::time::timeout(
        patience(),
        bench.driver.admission.connection_limit.all_closed(),
    )
    .await
    .unwrap();
    bench.welcomed("bob").await;
}

#[tokio::test]
async fn too_many_topics_in_the_upgrade_are_refused_as_anywhere_else_and_the_client_stays() {
    let bench = Bench::start(|settings| settings.clients.subscriptions_max = 2).await;
    let mut client = RawClient::open(bench.address, "/ws?user=alice&topics=a,b,c").await;
    client.expect("welcome").await;
    assert_eq!(client.expect("error").await["code"], "limit");
}

#[tokio::test]
async fn a_client_at_its_limit_is_served_and_one_above_it_is_closed() {
    let bench = Bench::start(|settings| {
        settings.clients.messages_per_second = 1;
        settings.clients.messages_burst = 20;
    })
    .await;
    let (mut client, _) = bench.welcomed("alice").await;
    client
        .write(&frame(0x81, br#"{"type":"pong"}"#).repeat(19))
        .await;
    client.say(r#"{"type":"what","id":20}"#).await;
    assert_eq!(client.expect("error").await["re"], 20);
    client
        .write(&frame(0x81, br#"{"type":"pong"}"#).repeat(5))
        .await;
    client.expect_end(4129).await;
}

#[tokio::test]
async fn a_frame_that_never_ends_is_no_sign_of_life_however_many_bytes_come() {
    let bench = Bench::start(|settings| {
        settings.clients.heartbeat = Duration::from_millis(200);
        settings.clients.pong_timeout = Duration::from_millis(300);
    })
    .await;
    let (mut client, _) = bench.welcomed("slow").await;
    client.write(&frame(0x81, &[b' '; 60_000])[..10]).await;
    let mut pace = tokio::time::interval(Duration::from_millis(10));
    let trickle = async {
        loop {
            pace.tick().await;
            client.write(b" ").await;
        }
    };
    tokio::select! {
        () = bench.held(0) => {}
        () = trickle => {}
    }
    client.expect_end(4108).await;
}
