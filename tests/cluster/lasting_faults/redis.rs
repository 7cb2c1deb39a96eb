//! Redis that fails for a bridge.

use redis::aio::MultiplexedConnection;
use redis::{Value, cmd};
use switchboard_test_kit::{Fault, RedisServer, StandIn};

use super::meter::{self, Outage};
use super::{for_each_fault, stand_in};
use crate::harness::{Cluster, Process, eventually, patience};

/// Streams of the bridge, as many as it can have beside a channel. Each has its own connections and
/// its own pauses.
const STREAMS: usize = 63;

/// Bridge whose connections to a real Redis pass a stand-in.
struct Bridged {
    cluster: Cluster,
    bridge: Process,
    stand_in: StandIn,
    address: String,
    connection: MultiplexedConnection,
    _server: RedisServer,
}

impl Bridged {
    /// Starts everything; `None` if Redis is not installed.
    async fn start(flags: &[String]) -> Option<Self> {
        let mut cluster = meter::found(1);
        let ip = cluster.gateway_ip("redis-101");
        let address = format!("{ip}:6379");
        let server = RedisServer::start(&cluster.file("redis"), Some(&address), "").await?;
        let client = redis::Client::open(format!("redis://{address}")).unwrap();
        let config = redis::AsyncConnectionConfig::new().set_response_timeout(Some(patience()));
        let connect = async || {
            client
                .get_multiplexed_async_connection_with_config(&config)
                .await
                .ok()
        };
        let connection = eventually("Redis answers", connect);
        let (connection, mut stand_in) = (connection.await, stand_in(&cluster));
        stand_in.forward(&address).await;
        cluster.start_all(&[], 1).await;
        let (api, listen) = (
            cluster.gateway("gw-1").api(),
            format!("--listen-metrics={ip}:9100"),
        );
        let words = [
            "bridge",
            "redis",
            "--redis",
            stand_in.address(),
            "--api",
            &api,
            "--user-from=field:user",
            &listen,
        ];
        let arguments = [&words.map(str::to_owned), flags].concat();
        let bridge = Process::start_in(
            &arguments,
            &cluster.file("bridge.log"),
            &cluster.environment,
        )
        .await;
        let bridged = Self {
            cluster,
            bridge,
            stand_in,
            address,
            connection,
            _server: server,
        };
        bridged.wait_ready().await;
        Some(bridged)
    }

    async fn wait_ready(&self) {
        self.cluster
            .http
            .wait_ready(&format!("http://{}", self.bridge.address("metrics")))
            .await;
    }

    async fn run(&self, words: &[&str]) -> Value {
        cmd(words[0])
            .arg(&words[1..])
            .query_async(&mut self.connection.clone())
            .await
            .unwrap()
    }

    fn outage(&self, name: String) -> Outage<'_> {
        Outage::new(&self.cluster, name, &[self.stand_in.address()]).and(&self.bridge)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_faulty_redis_costs_a_bridge_with_many_sources_little() {
    let mut flags: Vec<String> = (0..STREAMS).map(|n| format!("--stream=s{n}")).collect();
    flags.extend(["--channel=news", "--changes-to=changes"].map(str::to_owned));
    for_each_fault(async |fault| {
        let Some(mut bridged) = Bridged::start(&flags).await else {
            return;
        };
        let mut alice = bridged.cluster.connect("gw-1", "alice").await;
        if fault == Fault::Refusing {
            // New connections get NOAUTH for every command.
            bridged
                .run(&["CONFIG", "SET", "requirepass", "another"])
                .await;
            bridged.stand_in.forward(&bridged.address).await;
        } else {
            bridged.stand_in.fail(fault).await;
        }
        bridged.run(&["XADD", "s0", "*", "user", "alice"]).await;
        let outage = bridged.outage(format!("Redis {fault:?}"));
        outage.assert_cheap(async |_| ()).await;

        bridged.run(&["CONFIG", "SET", "requirepass", ""]).await;
        bridged.stand_in.forward(&bridged.address).await;
        assert_eq!(alice.expect_push().await["user"], "alice");
        bridged.wait_ready().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_that_redis_refuses_cost_little_and_are_all_stored_later() {
    const LETTERS: u64 = 120;
    let Some(bridged) =
        Bridged::start(&["--stream=orders", "--dead-letters=dead"].map(str::to_owned)).await
    else {
        return;
    };
    bridged.run(&["SET", "dead", "no stream"]).await;
    // Each letter is for another user, so that none waits for another.
    let add = async |n: u64| {
        if n <= LETTERS {
            bridged
                .run(&["XADD", "orders", "*", "user", &format!("{n:0300}")])
                .await;
        }
    };
    bridged
        .outage("dead letters Refusing".to_owned())
        .assert_cheap(add)
        .await;

    bridged.run(&["DEL", "dead"]).await;
    let all = Value::Int(LETTERS.try_into().unwrap());
    eventually("all letters are stored", async || {
        (bridged.run(&["XLEN", "dead"]).await == all).then_some(())
    })
    .await;
}
