//! Bridges between a cluster of real processes and Kafka.
//!
//! Each test has its own broker: Apache's, or the mock one of librdkafka if the test makes it
//! answer wrongly.

#![expect(clippy::unwrap_used, reason = "in a test, a panic is the verdict")]

mod broker;
mod dead_letters;
mod faults;
mod groups;
mod raw;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, OwnedHeaders, OwnedMessage};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{DefaultProducerContext, FutureProducer, FutureRecord};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use serde_json::{Value, json};
use switchboard_api::telemetry;
use switchboard_bridge::api::WatchFilter;
use switchboard_bridge::changes::ChangesRequest;
use switchboard_bridge::error::BrokerError;
use switchboard_bridge::health::Health;
use switchboard_bridge::kafka::KafkaSettings;
use switchboard_bridge::rules::{Format, Rules};
use switchboard_bridge::{Bridge, Broker};
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{Launch, Loopback, Process, Socket, SocketEvent, arguments, poll};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use broker::ApacheBroker;

/// Limit of every wait. Only failing tests need all of it.
const PATIENCE: Duration = Duration::from_secs(90);

const TOPIC: &str = "orders";

const TRIMMED: &str = r#"switchboard_bridge_messages_total{outcome="trimmed"}"#;

/// Partitions of each topic.
const PARTITIONS: i32 = 3;

/// Runtime of all bridges. It outlives the test, because a consumer that is dropped waits for its
/// brokers.
static BRIDGES: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(2).enable_all().build().unwrap()
});

type MockBroker = MockCluster<'static, DefaultProducerContext>;

enum Kafka {
    Apache(Box<ApacheBroker>),
    Mock(MockBroker),
}

/// Directory node and gateway, with a broker.
struct World {
    kafka: Kafka,
    api: String,
    clients: String,
    _processes: [Process; 2],
    _folder: tempfile::TempDir,
    _network: Loopback,
}

impl World {
    /// Starts everything, with Apache's broker; `None` if a program is missing.
    async fn start() -> Option<Self> {
        let network = Loopback::reserve().unwrap();
        let folder = tempfile::tempdir().unwrap();
        let broker = ApacheBroker::start(folder.path(), &network.ip(200)).await?;
        Self::start_with(Kafka::Apache(Box::new(broker)), network, folder).await
    }

    async fn with_mock() -> Option<Self> {
        let broker = MockCluster::new(1).unwrap();
        let network = Loopback::reserve().unwrap();
        Self::start_with(Kafka::Mock(broker), network, tempfile::tempdir().unwrap()).await
    }

    async fn start_with(
        kafka: Kafka,
        network: Loopback,
        folder: tempfile::TempDir,
    ) -> Option<Self> {
        // Tests are in a folder beside the programs.
        let program = std::env::current_exe()
            .unwrap()
            .parent()
            .unwrap()
            .with_file_name("switchboard");
        if !program.exists() {
            switchboard_test_kit::skip(
                "the program is not built; run `cargo build --workspace` first",
            );
            return None;
        }
        let peer = format!("{}:{}", network.ip(1), arguments::PEER_PORT);
        let node = arguments::directory_node(
            1,
            &network.ip(1),
            &folder.path().join("data"),
            &[(1, peer.clone())],
        );
        let mut gateway = arguments::gateway("gw-1", &network.ip(101), &[peer]);
        // A client answers no ping while its test waits for the broker.
        gateway.extend(["--ping", "5m"].map(str::to_owned));
        let start = async |arguments: Vec<String>, log: &str| {
            let program = program.clone();
            let log = folder.path().join(log);
            let mut process = Process::new(launch(program, arguments, log));
            let ready = process.start(PATIENCE).await.unwrap();
            (process, ready)
        };
        let (node, _) = start(node, "node.log").await;
        let (gateway, ready) = start(gateway, "gateway.log").await;
        let api = format!("http://{}", ready["api"].as_str().unwrap());
        Client::default().wait_ready(&api, PATIENCE).await.unwrap();
        let clients = ready["clients"].as_str().unwrap().to_owned();
        let _processes = [node, gateway];
        let world = Self {
            kafka,
            api,
            clients,
            _processes,
            _folder: folder,
            _network: network,
        };
        for topic in [TOPIC, "dead", "presence"] {
            world.create(topic).await;
        }
        Some(world)
    }

    fn brokers(&self) -> String {
        match &self.kafka {
            Kafka::Apache(broker) => broker.address.clone(),
            Kafka::Mock(broker) => broker.bootstrap_servers(),
        }
    }

    fn mock(&self) -> &MockBroker {
        let Kafka::Mock(broker) = &self.kafka else {
            panic!("the broker is Apache's")
        };
        broker
    }

    fn apache(&mut self) -> &mut ApacheBroker {
        let Kafka::Apache(broker) = &mut self.kafka else {
            panic!("the broker is the mock one")
        };
        broker
    }

    fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.brokers());
        config
    }

    fn group_client(&self, group: &str) -> BaseConsumer {
        self.client().set("group.id", group).create().unwrap()
    }

    fn committed(&self, group: &str, topic: &str, partitions: i32) -> TopicPartitionList {
        let mut all = TopicPartitionList::new();
        all.add_partition_range(topic, 0, partitions - 1);
        self.group_client(group)
            .committed_offsets(all, PATIENCE)
            .unwrap()
    }

    fn admin(&self) -> AdminClient<DefaultClientContext> {
        self.client().create().unwrap()
    }

    async fn create(&self, topic: &str) {
        self.create_with(topic, PARTITIONS, &[]).await;
    }

    /// Creates a topic, and waits until its partitions answer. The mock broker has no settings.
    async fn create_with(&self, topic: &str, partitions: i32, settings: &[(&str, &str)]) {
        if let Kafka::Mock(broker) = &self.kafka {
            broker.create_topic(topic, partitions, 1).unwrap();
        } else {
            let mut new = NewTopic::new(topic, partitions, TopicReplication::Fixed(1));
            new.config = settings.to_vec();
            let options = AdminOptions::new().operation_timeout(Some(PATIENCE / 3));
            let created = self.admin().create_topics(&[new], &options).await;
            created.unwrap().remove(0).unwrap();
        }

        let reader: BaseConsumer = self.client().create().unwrap();
        let answers = |partition| {
            reader
                .fetch_watermarks(topic, partition, PATIENCE / 9)
                .is_ok()
        };
        poll(PATIENCE, async || {
            (0..partitions).all(answers).then_some(())
        })
        .await
        .expect("the topic has leaders");
    }

    async fn connect(&self, user: &str) -> Socket {
        let mut client = Socket::open(&self.clients, &format!("/ws?user={user}"), PATIENCE)
            .await
            .unwrap();
        assert!(
            matches!(client.event().await, SocketEvent::Frame(welcome) if welcome["type"] == "welcome")
        );
        client
    }

    fn settings(&self) -> KafkaSettings {
        // The mock brokers wait for as long whenever a member joins or leaves the group.
        let session = [
            ("session.timeout.ms", "6000"),
            ("heartbeat.interval.ms", "1000"),
        ];
        KafkaSettings {
            brokers: self.brokers(),
            topics: Vec::new(),
            group: "switchboard".into(),
            from_start: true,
            dead_letters: Some("dead".into()),
            changes_to: None,
            properties: session
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .to_vec(),
        }
    }

    fn reading(&self) -> KafkaSettings {
        KafkaSettings {
            topics: vec![TOPIC.into()],
            ..self.settings()
        }
    }

    fn writing(&self) -> KafkaSettings {
        KafkaSettings {
            changes_to: Some("presence".into()),
            ..self.settings()
        }
    }

    /// Runs a bridge until the returned token is cancelled, or the task is aborted.
    fn bridge(
        &self,
        settings: KafkaSettings,
    ) -> (CancellationToken, JoinHandle<Result<(), BrokerError>>) {
        let (stop, running, _) = self.observed_bridge(settings);
        (stop, running)
    }

    fn observed_bridge(
        &self,
        settings: KafkaSettings,
    ) -> (
        CancellationToken,
        JoinHandle<Result<(), BrokerError>>,
        Health,
    ) {
        let part = |text: &str| vec![text.parse().unwrap()];
        self.bridge_with(
            settings,
            Rules {
                users: part("header:user"),
                topics: part("key"),
                ..Rules::default()
            },
        )
    }

    fn bridge_with(
        &self,
        settings: KafkaSettings,
        rules: Rules,
    ) -> (
        CancellationToken,
        JoinHandle<Result<(), BrokerError>>,
        Health,
    ) {
        telemetry::install_metrics();
        let types = Some(String::from("user.online,user.offline"));
        let changes = ChangesRequest {
            filter: WatchFilter {
                types,
                ..WatchFilter::default()
            },
            from: None,
        };
        let client = switchboard_client::Client::new(&self.api).unwrap();
        let bridge = Bridge::new(client, None, rules, changes);
        let stop = CancellationToken::new();
        let health = bridge.health().clone();
        let running = BRIDGES.spawn(bridge.run(Broker::Kafka(settings), stop.clone()));
        (stop, running, health)
    }

    fn producer(&self) -> FutureProducer {
        let mut config = self.client();
        config
            .set("message.max.bytes", "20000000")
            .create()
            .unwrap()
    }

    /// Stores records of 500 KB, of which a mock partition retains 5 MB.
    async fn overflow(&self, topic: &str, count: usize) {
        let producer = self.producer();
        let large = json!("x".repeat(500_000)).to_string();
        for _ in 0..count {
            producer
                .send(
                    FutureRecord::to(topic)
                        .partition(0)
                        .key("nobody")
                        .payload(&large),
                    PATIENCE,
                )
                .await
                .unwrap();
        }
    }

    /// Stores an order of each user for each of these numbers.
    async fn produce(&self, users: &[&str], numbers: std::ops::Range<u64>) {
        let producer = self.producer();
        for n in numbers {
            for user in users {
                let headers = OwnedHeaders::new().insert(Header {
                    key: "User",
                    value: Some(*user),
                });
                let payload = json!({ "n": n }).to_string();
                let record = FutureRecord::to(TOPIC)
                    .key(*user)
                    .payload(&payload)
                    .headers(headers);
                producer.send(record, PATIENCE).await.unwrap();
            }
        }
    }

    /// Stores an order, which has to be the next push at this client of `ann`.
    async fn round_trip(&self, client: &mut Socket, n: u64) {
        self.produce(&["ann"], n..n + 1).await;
        expect_orders(client, n..n + 1).await;
    }

    /// Stores a record without a receiver. Unlike a push, its dead letter shows each repetition.
    async fn poison(&self, n: u64) {
        let payload = n.to_string();
        let record = FutureRecord::<str, str>::to(TOPIC)
            .partition(0)
            .payload(&payload);
        self.producer().send(record, PATIENCE).await.unwrap();
    }

    /// Numbers of all dead letters, as soon as `last` is among them.
    async fn dead_until(&self, last: u64) -> Vec<u64> {
        let stored =
            async || Some(self.records("dead").await).filter(|all| all.contains(&json!(last)));
        let letters = poll(PATIENCE, stored).await.expect("a dead letter");

        let mut numbers: Vec<_> = letters.iter().filter_map(Value::as_u64).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Payloads of [`Self::raw_records`].
    async fn records(&self, topic: &str) -> Vec<Value> {
        let records = self.raw_records(topic).await;
        let json =
            |record: &OwnedMessage| serde_json::from_slice(record.payload().unwrap_or(b"null"));
        records.iter().map(|record| json(record).unwrap()).collect()
    }

    /// All records of a topic at the moment, in order for each partition.
    async fn raw_records(&self, topic: &str) -> Vec<OwnedMessage> {
        let mut config = self.client();
        config
            .set("group.id", "test")
            .set("enable.partition.eof", "true");
        let consumer: BaseConsumer = config.create().unwrap();
        let topic = topic.to_owned();

        let read = move || {
            let metadata = consumer.fetch_metadata(Some(&topic), PATIENCE).unwrap();
            let mut unread = BTreeSet::new();
            let mut places = TopicPartitionList::new();
            for partition in metadata.topics()[0].partitions() {
                unread.insert(partition.id());
                places.add_partition(&topic, partition.id());
            }
            places.set_all_offsets(Offset::Beginning).unwrap();
            consumer.assign(&places).unwrap();

            let mut records = Vec::new();
            while !unread.is_empty() {
                match consumer.poll(PATIENCE).expect("an event in time") {
                    Ok(record) => records.push(record.detach()),
                    Err(KafkaError::PartitionEOF(partition)) => drop(unread.remove(&partition)),
                    Err(error) => panic!("{error}"),
                }
            }
            records
        };
        tokio::task::spawn_blocking(read).await.unwrap()
    }

    /// Waits until the topic of changes has one about this user.
    async fn wait_for(&self, user: &str) {
        let found = async || {
            self.records("presence")
                .await
                .iter()
                .any(|change| change["user"] == user)
                .then_some(())
        };
        poll(PATIENCE, found).await.expect("the change is stored");
    }
}

fn launch(program: PathBuf, arguments: Vec<String>, log: PathBuf) -> Launch {
    Launch {
        prefix: Vec::new(),
        program,
        arguments,
        environment: Vec::new(),
        log,
    }
}

async fn ready(health: &Health) {
    let ready = poll(PATIENCE, async || health.check().ok()).await;
    assert!(ready.is_some(), "{:?}", health.check());
}

async fn unready(health: &Health, reason: &str) {
    let has_reason = async || health.check().err().filter(|why| why.contains(reason));
    let found = poll(PATIENCE, has_reason).await;
    assert!(found.is_some(), "{reason}: {:?}", health.check());
}

async fn expect_orders(client: &mut Socket, numbers: std::ops::Range<u64>) {
    for n in numbers {
        let event = tokio::time::timeout(PATIENCE, client.event())
            .await
            .expect("a push in time");
        let SocketEvent::Frame(push) = event else {
            panic!("{event:?}")
        };
        assert_eq!(
            (&push["type"], &push["data"]["n"]),
            (&json!("push"), &json!(n)),
            "{push}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_reach_users_once_and_in_order_although_bridges_come_and_go() {
    let Some(world) = World::start().await else {
        return;
    };
    let [mut ann, mut bob] = [world.connect("ann").await, world.connect("bob").await];
    let settings = KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    };
    world.produce(&["ann", "bob"], 0..100).await;
    let poison = FutureRecord::<str, str>::to(TOPIC).payload("\"poison\"");
    let producer = world.producer();
    producer.send(poison, PATIENCE).await.unwrap();
    let (_, running) = world.bridge(settings.clone());
    tokio::join!(
        expect_orders(&mut ann, 0..30),
        expect_orders(&mut bob, 0..30)
    );
    running.abort();
    let (stop, running) = world.bridge(settings.clone());
    tokio::join!(
        expect_orders(&mut ann, 30..100),
        expect_orders(&mut bob, 30..100)
    );
    let dead = async || Some(world.records("dead").await).filter(|dead| !dead.is_empty());
    let mut dead = poll(PATIENCE, dead).await.unwrap();
    // The aborted bridge may have stored it, too, before it could confirm the record.
    dead.dedup();
    assert_eq!(dead, ["poison"]);
    stop.cancel();
    running.await.unwrap().unwrap();

    world.produce(&["ann", "bob"], 100..120).await;
    let (_stop, _running) = world.bridge(settings);
    tokio::join!(
        expect_orders(&mut ann, 100..120),
        expect_orders(&mut bob, 100..120)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_has_every_change_in_order_although_bridges_come_and_go() {
    let Some(world) = World::start().await else {
        return;
    };
    let settings = KafkaSettings {
        changes_to: Some("presence".into()),
        ..world.settings()
    };
    let (_, mut running) = world.bridge(settings.clone());
    // A new topic begins now, which is when the bridge has started.
    let mut probes = 0;
    let began = poll(PATIENCE, async || {
        probes += 1;
        world
            .connect(&format!("probe-{probes}"))
            .await
            .close()
            .await;
        (!world.records("presence").await.is_empty()).then_some(())
    });
    began.await.expect("the bridge begins");
    let mut expected = BTreeMap::new();
    for round in 0..3 {
        for user in 0..20 {
            let name = format!("user-{round}-{user}");
            world.connect(&name).await.close().await;
            expected.insert(name, vec![json!("user.online"), json!("user.offline")]);
            if user == 10 {
                running.abort();
                // Drops the producer, with the records that it has not sent.
                let _ = running.await;
                (_, running) = world.bridge(settings.clone());
            }
        }
        world.wait_for(&format!("user-{round}-19")).await;
    }
    let types = async || {
        let mut types = BTreeMap::<String, Vec<Value>>::new();
        let mut known = BTreeSet::new();
        for change in world.records("presence").await {
            // Records that were on their way when a bridge ended can be there twice.
            if !known.insert((change["revision"].as_u64(), change["n"].as_u64())) {
                continue;
            }
            let user = change["user"].as_str().unwrap().to_owned();
            types.entry(user).or_default().push(change["type"].clone());
        }
        types.retain(|user, _| user.starts_with("user-"));
        types
    };
    let complete = async || {
        Some(types().await).filter(|types| types.values().map(Vec::len).sum::<usize>() >= 120)
    };
    assert_eq!(
        poll(PATIENCE, complete).await.expect("all are stored"),
        expected
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_without_a_record_lose_nothing_over_a_restart() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let settings = KafkaSettings {
        topics: vec![TOPIC.into()],
        from_start: false,
        ..world.settings()
    };
    world.produce(&["ann"], 100..105).await;
    let (stop, running, health) = world.observed_bridge(settings.clone());
    poll(PATIENCE, async || health.check().ok())
        .await
        .expect("the bridge is ready");
    stop.cancel();
    running.await.unwrap().unwrap();
    world.produce(&["ann"], 0..5).await;
    let (_stop, _running) = world.bridge(settings);
    expect_orders(&mut ann, 0..5).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_reads_present_and_later_topics_but_no_dead_letters() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    let producer = world.producer();
    world.produce(&["ann"], 100..105).await;
    // The pattern matches the topic of dead letters, too.
    let topics = vec![String::from("^x?.*d.*")];
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        topics,
        from_start: false,
        ..world.settings()
    });
    poll(PATIENCE, async || health.check().ok())
        .await
        .unwrap_or_else(|| panic!("{:?}", health.check()));
    world.produce(&["ann"], 0..5).await;
    expect_orders(&mut ann, 0..5).await;

    let send = async |topic: &str, n: u64| {
        let payload = json!({ "n": n }).to_string();
        let headers = OwnedHeaders::new().insert(Header {
            key: "user",
            value: Some("ann"),
        });
        producer
            .send(
                FutureRecord::<str, str>::to(topic)
                    .payload(&payload)
                    .headers(headers),
                PATIENCE,
            )
            .await
            .unwrap();
    };
    send("dead", 200).await;
    send("presence", 300).await;
    world.create("refunds").await;
    send("refunds", 5).await;
    expect_orders(&mut ann, 5..6).await;
    poll(PATIENCE, async || health.check().ok())
        .await
        .expect("the bridge is ready");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_whose_pattern_matches_nothing_says_so() {
    let Some(world) = World::start().await else {
        return;
    };
    let topics = vec![String::from("^refund.*")];
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        topics,
        ..world.settings()
    });
    let refused = async || {
        health
            .check()
            .err()
            .filter(|why| why.contains("Unknown topic"))
    };
    poll(PATIENCE, refused)
        .await
        .unwrap_or_else(|| panic!("{:?}", health.check()));
    world.create("refunds").await;
    poll(PATIENCE, async || health.check().ok())
        .await
        .unwrap_or_else(|| panic!("{:?}", health.check()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_that_its_group_refuses_is_not_ready() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let refusals = [RDKafkaRespErr::RD_KAFKA_RESP_ERR_GROUP_AUTHORIZATION_FAILED; 100];
    world
        .mock()
        .request_errors(RDKafkaApiKey::JoinGroup, &refusals);
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    });
    let refused = async || {
        health
            .check()
            .err()
            .filter(|why| why.contains("Group authorization failed"))
    };
    poll(PATIENCE, refused)
        .await
        .expect("the refusal is the reason");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_were_paused_are_read_when_they_come_back() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let producer = world.producer();
    // Dead letters that can't be stored fill the bridge, which pauses after a minute.
    let poison = (0..10_200).map(|n| {
        producer.send(
            FutureRecord::<str, str>::to(TOPIC)
                .partition(n % PARTITIONS)
                .payload("1"),
            PATIENCE,
        )
    });
    futures_util::future::try_join_all(poison).await.unwrap();
    world
        .mock()
        .topic_error(
            "dead",
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        )
        .unwrap();
    let mut settings = KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    };
    settings.properties.push((
        String::from("topic.metadata.refresh.interval.ms"),
        String::from("1000"),
    ));
    let (_stop, _running, first) = world.observed_bridge(settings.clone());
    poll(PATIENCE, async || {
        first
            .check()
            .err()
            .filter(|why| why.contains("can't be stored"))
    })
    .await
    .expect("a refusal");
    let began = Instant::now();
    poll(PATIENCE, async || {
        (began.elapsed() > Duration::from_secs(66)).then_some(())
    })
    .await
    .unwrap();

    let (stop, running, second) = world.observed_bridge(settings);
    // The second bridge has partitions.
    unready(&second, "can't be stored").await;
    world
        .mock()
        .topic_error("dead", RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR)
        .unwrap();
    poll(PATIENCE, async || first.check().ok())
        .await
        .expect("the letters are stored");
    stop.cancel();
    running.await.unwrap().unwrap();
    let mut ann = world.connect("ann").await;
    for partition in 0..PARTITIONS {
        let headers = OwnedHeaders::new().insert(Header {
            key: "user",
            value: Some("ann"),
        });
        let record = FutureRecord::<str, str>::to(TOPIC)
            .partition(partition)
            .payload(r#"{"n":0}"#)
            .headers(headers);
        producer.send(record, PATIENCE).await.unwrap();
        expect_orders(&mut ann, 0..1).await;
    }
}

/// Value of a series. All bridges of this program count together.
fn metric(series: &str) -> f64 {
    let all = telemetry::render("bridge");
    all.lines()
        .find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
        .unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_of_goim_reach_clients() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;
    // A broadcast with the operation 7 and the message `hi`.
    let record = FutureRecord::<str, [u8]>::to(TOPIC).payload(b"\x08\x02\x10\x07\x3a\x02hi");
    world.producer().send(record, PATIENCE).await.unwrap();
    let settings = KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    };
    let _bridge = world.bridge_with(
        settings,
        Rules {
            format: Format::Goim,
            ..Rules::default()
        },
    );
    let SocketEvent::Frame(push) = tokio::time::timeout(PATIENCE, ann.event()).await.unwrap()
    else {
        panic!("closed")
    };
    assert_eq!(
        (&push["event"], &push["data_b64"]),
        (&json!("7"), &json!("aGk="))
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_kafka_deletes_unread_are_counted() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let (reader, mut ann): (BaseConsumer, _) = (
        ClientConfig::new()
            .set("bootstrap.servers", world.brokers())
            .create()
            .unwrap(),
        world.connect("ann").await,
    );
    let offsets = || reader.fetch_watermarks(TOPIC, 0, PATIENCE).unwrap();
    let mut read_all = async || {
        let headers = OwnedHeaders::new().insert(Header {
            key: "user",
            value: Some("ann"),
        });
        let record = FutureRecord::<str, str>::to(TOPIC)
            .partition(0)
            .payload(r#"{"n":0}"#)
            .headers(headers);
        world.producer().send(record, PATIENCE).await.unwrap();
        expect_orders(&mut ann, 0..1).await;
        offsets().1
    };
    let settings = KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    };
    let (stop, running) = world.bridge(settings.clone());
    let position = read_all().await;
    stop.cancel();
    running.await.unwrap().unwrap();

    world.overflow(TOPIC, 15).await;
    let mut lost = offsets().0 - position;
    let _bridge = world.bridge(settings);
    let position = read_all().await;
    assert!(
        lost > 0 && metric(TRIMMED) == lost as f64,
        "{lost} were deleted while no bridge ran"
    );

    let refusals = vec![RDKafkaRespErr::RD_KAFKA_RESP_ERR_REQUEST_TIMED_OUT; 100_000];
    world.mock().request_errors(RDKafkaApiKey::Fetch, &refusals);
    world.overflow(TOPIC, 15).await;
    lost += offsets().0 - position;
    world.mock().clear_request_errors(RDKafkaApiKey::Fetch);
    read_all().await;
    let counted = poll(PATIENCE, async || {
        (metric(TRIMMED) == lost as f64).then_some(())
    })
    .await;
    assert!(
        counted.is_some(),
        "{lost} were deleted in all, and {} counted",
        metric(TRIMMED)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_without_an_outcome_are_the_lag() {
    const LAG: &str = r#"switchboard_bridge_lag{source="late"}"#;
    let Some(world) = World::with_mock().await else {
        return;
    };
    world.mock().create_topic("late", 1, 1).unwrap();
    world
        .mock()
        .topic_error(
            "dead",
            RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED,
        )
        .unwrap();
    let mut settings = KafkaSettings {
        topics: vec!["late".into()],
        from_start: false,
        ..world.settings()
    };
    settings.properties.push((
        String::from("topic.metadata.refresh.interval.ms"),
        String::from("1000"),
    ));
    let (_stop, _running, health) = world.observed_bridge(settings);
    poll(PATIENCE, async || health.check().ok())
        .await
        .expect("the bridge is ready");
    for _ in 0..7 {
        world
            .producer()
            .send(FutureRecord::<str, str>::to("late").payload("1"), PATIENCE)
            .await
            .unwrap();
    }
    poll(PATIENCE, async || (metric(LAG) == 7.0).then_some(()))
        .await
        .expect("the dead letters wait");
    world
        .mock()
        .topic_error("dead", RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR)
        .unwrap();
    poll(PATIENCE, async || (metric(LAG) == 0.0).then_some(()))
        .await
        .expect("they are stored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_of_changes_whose_position_is_lost_gets_a_gap() {
    let Some(world) = World::start().await else {
        return;
    };
    world
        .producer()
        .send(
            FutureRecord::<str, str>::to("presence").payload("{}"),
            PATIENCE,
        )
        .await
        .unwrap();
    let _bridge = world.bridge(KafkaSettings {
        changes_to: Some("presence".into()),
        ..world.settings()
    });
    let gap = async || {
        world
            .records("presence")
            .await
            .into_iter()
            .find(|change| change["type"] == "gap")
    };
    assert_eq!(
        poll(PATIENCE, gap).await.expect("a gap is stored")["reason"],
        "position_lost"
    );
}

#[cfg(not(feature = "kafka-zstd"))]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_with_zstandard_stop_a_bridge_that_cannot_read_them() {
    let Some(world) = World::with_mock().await else {
        return;
    };
    let zstandard = 4;
    raw::produce(&world, zstandard, &[0; 16]).await;
    let (_stop, _running, health) = world.observed_bridge(KafkaSettings {
        topics: vec![TOPIC.into()],
        ..world.settings()
    });
    let stopped = async || {
        health
            .check()
            .err()
            .filter(|why| why.contains("need the feature kafka-zstd"))
    };
    poll(PATIENCE, stopped)
        .await
        .expect("the compression is the reason");
}
