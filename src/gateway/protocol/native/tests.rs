//! Tests of client sockets over real TCP, with an in-memory directory behind the registrar.

mod admission;
mod auth_service;
mod deliver;
mod drain;
mod event_source;
mod limits;
mod link;
mod links;
mod ownership;
mod raw;
mod refusal;
mod resume;
mod rfc6455;
mod size;
mod tokens;
mod topics;
mod upstream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use switchboard_peer::links::Routes;
use switchboard_push::{Local, QueryLinks};
use switchboard_runtime::clock;
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{ServeLimits, serve};
use switchboard_wire::close::CloseCode;
use switchboard_wire::delivery::{Delivery, DeliveryResult, Message, Recipients};
use switchboard_wire::peer::TargetStatus;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::Native;
use super::upgrade::router;
use crate::Policy;
use crate::admission::authenticator::Authenticator;
use crate::delivery::Deliveries;
use crate::driver::Driver;
use crate::lease::Lease;
use crate::lifecycle::{backend, deliveries, run_timers};
use crate::metrics::GatewayMetrics;
use crate::peers::context::PeerContext;
use crate::recovery::resume::report_late_broadcasts;
use crate::replica::Replica;
use crate::session::directory_events::DirectoryEventHandler;
use crate::session::registrar::{Registrar, RegistrarChannels};
use crate::settings::{ReplicaMode, Settings};
use crate::table::ConnectionTable;
use crate::testing::TestDirectory;
use raw::{BINARY, CLOSE, PING, PONG, RawClient, TEXT, frame};
use switchboard_test_support::patience;

/// Test bench: one gateway without a cluster.
struct Bench {
    driver: Arc<Driver>,
    native: Arc<Native>,
    event_handler: Arc<DirectoryEventHandler>,
    world: TestDirectory,
    deliveries: Arc<Deliveries>,
    address: SocketAddr,
    session: watch::Sender<Option<u64>>,
    epoch: u64,
    _tasks: JoinSet<()>,
}

impl Bench {
    /// Starts a gateway that has a session.
    async fn start(change: impl FnOnce(&mut Settings)) -> Self {
        let mut bench = Self::start_without_session(change).await;
        bench.epoch = bench.world.open_session(1);
        bench.lease(bench.epoch);
        bench.driver.replica().load_nothing();
        bench
    }

    async fn start_without_session(change: impl FnOnce(&mut Settings)) -> Self {
        let mut settings = Settings {
            id: String::from("gw-1"),
            anonymous_clients: true,
            ..Settings::default()
        };
        // The replica gets no updates here, so waiting for it would only take time.
        settings.clients.welcome_wait = Duration::ZERO;
        change(&mut settings);
        let settings = Arc::new(settings);
        let world = TestDirectory::new(1);
        let metrics = GatewayMetrics::new("test");
        let table = Arc::<ConnectionTable>::default();
        let lease = Arc::<Lease>::default();
        let replica = Arc::new(Replica::alone(ReplicaMode::Full));
        let (commands, commands_out) = mpsc::channel(1000);
        let (session, session_out) = watch::channel(None);
        let channels = RegistrarChannels {
            commands: commands_out,
            session: session_out,
            fenced: watch::channel(0).0,
            member_rules: replica.directory().member_rules().follow(),
        };
        let event_handler = Arc::new(DirectoryEventHandler::new(
            Arc::clone(&table),
            Arc::clone(&lease),
            commands.clone(),
        ));
        world.watched_by(Some(Arc::clone(&event_handler)));
        let queries = QueryLinks::for_queries("test", "a test", Routes::new("test", "a test"));
        let parts = (Arc::clone(&table), Arc::clone(&lease), Arc::clone(&replica));
        let peers = PeerContext::new(
            Arc::clone(&settings),
            metrics.clone(),
            parts,
            commands,
            queries,
            "".into(),
        );
        let driver = Arc::new(Driver::new(Arc::new(peers)));
        let authenticator = Arc::new(Authenticator::new(
            &settings,
            Arc::clone(&replica),
            metrics.clone(),
        ));
        let nobody = switchboard_peer::Settings {
            cluster: "test".into(),
            name: "a test".into(),
            nodes: Vec::new(),
        };
        let deliveries = deliveries(&driver.peers);
        let backend = backend(
            &driver,
            &switchboard_peer::Directory::new(nobody),
            &deliveries,
            "a test",
            &"".into(),
        );
        let native = Native::new(&driver, authenticator, backend);
        let registrar = Registrar::new(
            world.clone(),
            Arc::clone(&table),
            settings.registrar.clone(),
            settings.policy,
            channels,
        );
        let listener = Listener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.address();
        let mut tasks = JoinSet::new();
        let never = CancellationToken::new;
        tasks.spawn(registrar.run(never()));
        tasks.spawn(run_timers(Arc::clone(&driver), never()));
        tasks.spawn(report_late_broadcasts(Arc::clone(&driver.peers), never()));
        tasks.spawn(Arc::clone(&native.authenticator).keep_keys(never()));
        let limits = ServeLimits {
            proxies: settings.proxies.clone(),
            ..ServeLimits::default()
        };
        tasks.spawn(serve(
            listener,
            router(Arc::clone(&native)),
            limits,
            never(),
        ));
        Self {
            driver,
            native,
            event_handler,
            world,
            deliveries,
            address,
            session,
            epoch: 0,
            _tasks: tasks,
        }
    }

    fn lease(&self, epoch: u64) {
        self.driver
            .peers
            .lease
            .hold(epoch, clock::boottime() + Duration::from_secs(3600));
        self.session.send_replace(Some(epoch));
    }

    async fn result(&self, delivery: Delivery) -> DeliveryResult {
        self.deliveries
            .deliver(&[delivery], || (), None)
            .await
            .remove(0)
    }

    /// Delivers a message to its targets and returns their statuses.
    async fn deliver(&self, delivery: Delivery) -> Vec<TargetStatus> {
        self.result(delivery)
            .await
            .receipts
            .iter()
            .map(|receipt| receipt.status)
            .collect()
    }

    /// Connects a client and returns it with its serial.
    async fn welcomed(&self, user: &str) -> (RawClient, u64) {
        let mut client =
            RawClient::open(self.address, &format!("/ws?user={user}&device=web")).await;
        let welcome = client.expect("welcome").await;
        let serial = welcome["connection"]
            .as_str()
            .unwrap()
            .rsplit('-')
            .next()
            .unwrap()
            .parse()
            .unwrap();
        (client, serial)
    }

    /// Waits until the directory has this number of connections.
    async fn held(&self, connections: u64) {
        let reached = tokio::time::timeout(patience(), async {
            while self.world.read(|directory| directory.stats().connections) != connections {
                tokio::task::yield_now().await;
            }
        });
        reached
            .await
            .expect("the directory has this number of connections");
    }
}

#[tokio::test]
async fn a_client_is_turned_away_before_the_upgrade_with_a_reason() {
    let bench = Bench::start_without_session(|settings| {
        settings.clients.lease_wait = Duration::from_millis(50)
    })
    .await;
    let (_, head) = RawClient::ask(bench.address, "/ws?user=alice", "").await;
    assert!(
        head.starts_with("HTTP/1.1 503 ")
            && head.to_ascii_lowercase().contains("\r\nretry-after: "),
        "{head}"
    );
    let bench = Bench::start(|_| {}).await;
    for (target, headers, status) in [
        ("/ws?user=alice&token=secret", "", 401),
        ("/ws?user=alice", "Authorization: Bearer secret\r\n", 401),
        (
            "/ws?user=alice",
            "Sec-WebSocket-Protocol: switchboard.v1, bearer.secret\r\n",
            401,
        ),
        ("/ws?user=", "", 400),
        ("/ws?user=a%0Ab", "", 400),
        ("/ws?user=alice&device=%00", "", 400),
        ("/ws?user=alice&topics=a,b%0A", "", 400),
        ("/elsewhere", "", 404),
    ] {
        let (_, head) = RawClient::ask(bench.address, target, headers).await;
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status} ")),
            "{target}: {head}"
        );
    }
    let bench = Bench::start(|settings| settings.clients.per_address_max = 0).await;
    let (_, head) = RawClient::ask(bench.address, "/ws?user=bob", "").await;
    assert!(head.starts_with("HTTP/1.1 429 "), "{head}");
}

#[tokio::test]
async fn a_subprotocol_is_chosen_only_where_ours_was_offered() {
    let bench = Bench::start(|_| {}).await;
    for (headers, chosen) in [
        ("", false),
        ("Sec-WebSocket-Protocol: other, switchboard.v1\r\n", true),
    ] {
        let (mut client, head) = RawClient::ask(bench.address, "/ws?user=alice", headers).await;
        assert_eq!(
            head.to_ascii_lowercase()
                .contains("sec-websocket-protocol: switchboard.v1"),
            chosen,
            "{head}"
        );
        client.expect("welcome").await;
    }
}

#[tokio::test]
async fn a_client_is_welcomed_when_the_directory_has_it_and_forgotten_when_it_leaves() {
    let bench = Bench::start(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws?user=al%20ice&device=web").await;
    let welcome = client.expect("welcome").await;
    let epoch = bench.epoch;
    assert_eq!(welcome["connection"], format!("c-{epoch}-1"));
    assert_eq!(
        (&welcome["user"], &welcome["gateway"]),
        (&"al ice".into(), &"gw-1".into())
    );
    assert!(
        welcome["revision"].as_u64() >= welcome["granted"].as_u64(),
        "{welcome}"
    );
    bench.held(1).await;
    client.send(CLOSE, &1000_u16.to_be_bytes()).await;
    assert_eq!(
        client.frame().await,
        Some((CLOSE, 1000_u16.to_be_bytes().to_vec()))
    );
    assert_eq!(client.frame().await, None);
    bench.held(0).await;
    let (client, _) = bench.welcomed("bob").await;
    drop(client);
    bench.held(0).await;
}

#[tokio::test]
async fn without_a_user_in_the_upgrade_the_first_frame_tells() {
    let bench = Bench::start(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws").await;
    let hello = client.expect("hello").await;
    assert_eq!(hello["frame_bytes_max"], 65_536);
    client
        .say(r#"{"type":"subscribe","id":1,"topics":["a"]}"#)
        .await;
    assert_eq!(client.expect("error").await["re"], 1);
    for (connect, field) in [
        (r#"{"type":"connect","id":2}"#, "user"),
        (r#"{"type":"connect","id":2,"usr":"alice"}"#, "usr"),
        (r#"{"type":"connect","id":2,"user":"a\u0000"}"#, "user"),
        (r#"{"type":"connect","id":2,"user":"a","meta":[]}"#, "meta"),
        (
            r#"{"type":"connect","id":2,"user":"a","topics":"b"}"#,
            "topics",
        ),
    ] {
        client.say(connect).await;
        let error = client.expect("error").await;
        assert_eq!(
            (&error["re"], &error["code"]),
            (&2.into(), &"bad_request".into()),
            "{error}"
        );
        assert!(
            error["message"]
                .as_str()
                .unwrap()
                .contains(&format!("{field:?}")),
            "{error}"
        );
    }
    client
        .say(r#"{"type":"connect","user":"alice","device":"ios","meta":{"v":1}}"#)
        .await;
    assert_eq!(client.expect("welcome").await["user"], "alice");
    let meta = bench
        .world
        .read(|d| d.connections_of("alice")[0].connection.meta.clone());
    assert_eq!(meta.as_deref(), Some(r#"{"v":1}"#));
    for (connect, code) in [
        (r#"{"type":"connect","user":"a","token":"t"}"#, 4001),
        ("{", 4000),
    ] {
        let mut client = RawClient::open(bench.address, "/ws").await;
        client.expect("hello").await;
        client.say(connect).await;
        let goodbye = client.expect_end(code).await;
        assert!(
            goodbye["reconnect"] == false && goodbye["message"].is_string(),
            "{goodbye}"
        );
    }
}

#[tokio::test]
async fn query_parameters_count_even_if_the_connect_frame_names_the_user() {
    let bench = Bench::start(|_| {}).await;
    let mut client = RawClient::open(bench.address, "/ws?device=tv&topics=a,b").await;
    client.expect("hello").await;
    client
        .say(r#"{"type":"connect","user":"alice","topics":["c"]}"#)
        .await;
    client.expect("welcome").await;
    assert_eq!(
        &*bench
            .world
            .read(|d| d.connections_of("alice")[0].connection.device.clone()),
        "tv"
    );
    let topics = bench.driver.table().subscriptions().of_connection(1);
    assert_eq!(
        topics.iter().map(|topic| &**topic).collect::<Vec<_>>(),
        ["a", "b", "c"]
    );
}

#[tokio::test]
async fn a_client_that_does_not_identify_itself_is_closed() {
    let bench =
        Bench::start(|settings| settings.clients.connect_timeout = Duration::from_millis(50)).await;
    let mut client = RawClient::open(bench.address, "/ws").await;
    client.expect("hello").await;
    client.expect_end(4008).await;
}

#[tokio::test]
async fn requests_are_answered_pings_too_and_fragments_are_put_together() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, _) = bench.welcomed("alice").await;
    client.say(r#"{"type":"send","id":"x","data":1}"#).await;
    let error = client.expect("error").await;
    assert_eq!(
        (&error["re"], &error["code"]),
        (&"x".into(), &"not_implemented".into())
    );
    client.write(&frame(TEXT, br#"{"type":"#)).await;
    client.send(PING, b"between").await;
    client.write(&frame(0x80, br#""what","id":7}"#)).await;
    assert_eq!(client.frame().await, Some((PONG, b"between".to_vec())));
    let error = client.expect("error").await;
    assert_eq!(
        (&error["re"], &error["code"]),
        (&7.into(), &"bad_request".into())
    );
}

#[tokio::test]
async fn every_protocol_error_ends_with_a_goodbye_and_a_close_frame() {
    let bench = Bench::start(|settings| settings.policy = Policy::multi(100)).await;
    let ten_megabytes = frame(0x81, &vec![b'x'; 10 << 20]);
    let claims_an_exabyte = [&[0x81, 0xff][..], &(1_u64 << 60).to_be_bytes(), &[0; 4]].concat();
    for (what, bytes, code) in [
        ("not JSON", frame(0x81, b"what?"), 4000),
        ("a binary message", frame(0x80 | BINARY, b"{}"), 4000),
        (
            "a frame above the limit",
            frame(0x81, &vec![b' '; 65_537]),
            4009,
        ),
        ("a frame far above the limit", ten_megabytes, 4009),
        ("a length that nobody has", claims_an_exabyte, 4009),
        (
            "fragments above the limit",
            [frame(0x01, &[b' '; 65_000]), frame(0x80, &[b' '; 1000])].concat(),
            4009,
        ),
        ("no UTF-8", frame(0x81, b"\"\xff\xfe\""), 1007),
        ("an unmasked frame", b"\x81\x02{}".to_vec(), 1002),
        ("a reserved bit", frame(0xc1, b"{}"), 1002),
        ("an opcode that does not exist", frame(0x83, b""), 1002),
        (
            "a ping that is too long",
            frame(0x80 | PING, &[0; 126]),
            1002,
        ),
        ("a continuation of nothing", frame(0x80, b"x"), 1002),
        ("a fragmented ping", frame(PING, b""), 1002),
        (
            "too many messages",
            frame(0x81, br#"{"type":"pong"}"#).repeat(300),
            4129,
        ),
    ] {
        let (mut client, _) = bench.welcomed("mallory").await;
        eprintln!("{what}");
        client.write(&bytes).await;
        client.expect_end(code).await;
    }
    bench.held(0).await;
}

#[tokio::test]
async fn a_silent_client_is_pinged_and_then_closed_and_one_that_answers_stays() {
    let bench = Bench::start(|settings| {
        settings.clients.heartbeat = Duration::from_millis(250);
        settings.clients.pong_timeout = Duration::from_millis(1500);
    })
    .await;
    let (mut silent, _) = bench.welcomed("silent").await;
    let (mut alive, _) = bench.welcomed("alive").await;
    for _ in 0..8 {
        alive.expect("ping").await;
        alive.say(r#"{"type":"pong"}"#).await;
    }
    silent.expect("ping").await;
    silent.expect_end(4108).await;
    bench.held(1).await;
}

#[tokio::test]
async fn a_registration_that_is_not_committed_in_time_ends_with_4100_and_leaves_no_ghost() {
    let bench =
        Bench::start(|settings| settings.registrar.register_wait = Duration::from_millis(80)).await;
    bench.world.set_trouble(100);
    bench.world.watched_by(None);
    let mut client = RawClient::open(bench.address, "/ws?user=alice").await;
    assert_eq!(client.expect_end(4100).await["reconnect"], true);
    bench.world.set_trouble(0);
    bench.held(0).await;
}

#[tokio::test]
async fn one_connection_too_many_of_a_user_is_told_so() {
    let bench = Bench::start(|settings| settings.policy = Policy::multi(1)).await;
    let (_first, _) = bench.welcomed("alice").await;
    let mut second = RawClient::open(bench.address, "/ws?user=alice").await;
    let goodbye = second.expect_end(4105).await;
    assert_eq!(
        (&goodbye["reason"], &goodbye["reconnect"]),
        (&"connection_limit".into(), &true.into())
    );
    assert!(
        goodbye["after_ms"].as_u64() > Some(35_000),
        "dead connections are gone by then: {goodbye}"
    );
    assert!(
        goodbye["message"].as_str().unwrap().contains("limit of 1"),
        "{goodbye}"
    );
}

#[tokio::test]
async fn a_drain_closes_all_clients_and_those_that_are_connecting() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, _) = bench.welcomed("alice").await;
    let mut arriving = RawClient::open(bench.address, "/ws").await;
    arriving.expect("hello").await;
    bench.driver.admission.close_all(CloseCode::Drain);
    let goodbye = client.expect_end(4200).await;
    assert_eq!(
        (
            &goodbye["reconnect"],
            goodbye["after_ms"].as_u64() < Some(5000)
        ),
        (&true.into(), true)
    );
    arriving.expect_end(4200).await;
    // The server closes its sockets when the clients have closed theirs.
    drop((client, arriving));
    tokio::time::timeout(
        patience(),
        bench.driver.admission.connection_limit.all_closed(),
    )
    .await
    .unwrap();
    bench.held(0).await;
    let (_, head) = RawClient::ask(bench.address, "/ws?user=bob", "").await;
    assert!(head.starts_with("HTTP/1.1 503 "), "{head}");
}

#[tokio::test]
async fn a_new_session_keeps_the_socket_and_gives_a_new_id() {
    let bench = Bench::start(|_| {}).await;
    let (mut client, serial) = bench.welcomed("alice").await;
    bench.world.end_session(bench.epoch);
    bench.held(0).await;
    let epoch = bench.world.open_session(2);
    bench.lease(epoch);
    let rebound = client.expect("rebound").await;
    assert_eq!(rebound["connection"], format!("c-{epoch}-{serial}"));
    bench.held(1).await;
}
