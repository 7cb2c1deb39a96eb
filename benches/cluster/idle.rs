//! CPU time of an idle cluster while a peer stays dead, frozen or refusing, beside that of the same
//! cluster in health.
//!
//! Each fault has its own cluster, and the three run side by side. A short burst of work at the
//! beginning of each fault gives the processes something to repeat.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{
    Fault, Process as Program, PusherApp, PusherSocket, RedisServer, Signal, StandIn, arguments,
    cpu_seconds,
};
use tokio::time::{Instant, sleep};

use super::processes::{Cluster, Process, program};
use super::redis;
use super::sockets::Sockets;
use super::table::{Table, Target};

/// Variable with the length of each measurement, in seconds.
const SECONDS_VARIABLE: &str = "SWITCHBOARD_IDLE_SECONDS";
const SECONDS: u64 = 12;

/// Clients that connect at the beginning of a fault.
const CLIENTS: usize = 100;

/// Largest good ratio of the CPU time under a fault to that in health.
const RATIO_MAX: f64 = 2.0;

const PATIENCE: Duration = Duration::from_secs(30);
const APP: PusherApp = PusherApp {
    id: "1",
    key: "key",
    secret: "secret",
};

/// Key set with the public key of RFC 8037, appendix A.
const KEYS: &str =
    r#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"}]}"#;

/// Peer that a stand-in plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Peer {
    Gateway,
    CustomGateway,
    Webhook,
    AppWebhook,
    Upstream,
    KeySet,
    Redis,
}

const PEERS: [(Peer, &str); 7] = [
    (Peer::Gateway, "gateway"),
    (Peer::CustomGateway, "custom gateway"),
    (Peer::Webhook, "webhook receiver"),
    (Peer::AppWebhook, "webhook receiver of an app"),
    (Peer::Upstream, "upstream"),
    (Peer::KeySet, "key set"),
    (Peer::Redis, "Redis"),
];

/// Cluster with a peer of each kind.
struct Site {
    /// `gw-1` has the upstream, and `gw-2` the key set.
    gateways: Vec<Process>,
    /// Present if Redis is installed.
    bridge: Option<(Program, RedisServer)>,
    /// In the order of [`PEERS`].
    stand_ins: Vec<StandIn>,
    cluster: Cluster,
    window: Duration,
}

/// CPU load in percent of a core: of all processes, and of the busiest one.
type Load = [f64; 2];

pub(crate) async fn run(table: &mut Table) {
    let seconds = std::env::var(SECONDS_VARIABLE)
        .map_or(SECONDS, |text| text.parse().expect("it is a number"));
    let runs = Fault::ALL.map(async |fault| {
        Site::start(Duration::from_secs(seconds))
            .await
            .suffer(fault)
            .await
    });
    for (fault, (healthy, loads)) in Fault::ALL.into_iter().zip(join_all(runs).await) {
        for (peer, load) in loads {
            let fault = format!("{fault:?}").to_lowercase();
            for (n, what) in [
                format!("{peer} {fault}, all processes"),
                "... the busiest one".into(),
            ]
            .iter()
            .enumerate()
            {
                let target = Target::AtMost(RATIO_MAX * healthy[n]);
                table.line(
                    what,
                    "% of a core",
                    target,
                    load[n],
                    Some(("healthy", healthy[n])),
                );
            }
        }
    }
}

impl Site {
    async fn start(window: Duration) -> Self {
        let cluster = Cluster::start().await;
        let stand_ins = (0..PEERS.len())
            .map(|n| StandIn::at(format!("{}:9000", cluster.host(50 + n))))
            .collect();
        let mut site = Self {
            gateways: Vec::new(),
            bridge: None,
            stand_ins,
            cluster,
            window,
        };
        for (peer, _) in PEERS {
            site.heal(peer).await;
        }
        let [upstream, keys, hook, app_hook] = [
            Peer::Upstream,
            Peer::KeySet,
            Peer::Webhook,
            Peer::AppWebhook,
        ]
        .map(|peer| site.stand_in(peer).url());
        let address = site.stand_in(Peer::Gateway).address().to_owned();
        for (n, flags) in [
            (
                1,
                &[
                    "--advertise-peer",
                    &address,
                    "--upstream-url",
                    &upstream,
                    "--upstream-events=connect",
                ][..],
            ),
            (
                2,
                &[
                    "--client-token-jwks-url",
                    &keys,
                    "--client-token-jwks-refresh=10s",
                ],
            ),
        ] {
            site.gateways
                .push(site.cluster.gateway_with(n, "3s", flags).await);
        }
        site.post("/v1/webhooks", json!({ "url": hook })).await;
        let mut app = APP.definition();
        app["webhooks"] = json!([{ "url": app_hook }]);
        site.post("/v1/apps", app).await;
        site.bridge = site.start_bridge().await;
        site
    }

    async fn start_bridge(&self) -> Option<(Program, RedisServer)> {
        let redis = redis::start(&self.cluster.host(1), self.cluster.dir()).await?;
        let (server, api) = (
            self.stand_in(Peer::Redis).address(),
            format!("--api=http://{}", self.gateways[0].api),
        );
        let sources = [
            "--stream=orders",
            "--channel=news",
            "--changes-to=changes",
            "--user-from=field:user",
        ];
        let arguments = ["bridge", "redis", "--redis", server, &api]
            .into_iter()
            .chain(sources)
            .map(str::to_owned);
        let launch = self
            .cluster
            .launch("bridge", &program(), arguments.collect());
        let mut bridge = Program::new(launch);
        bridge
            .start(PATIENCE)
            .await
            .unwrap_or_else(|error| panic!("{error}"));
        Some((bridge, redis))
    }

    fn stand_in(&self, peer: Peer) -> &StandIn {
        &self.stand_ins[peer as usize]
    }

    async fn heal(&mut self, peer: Peer) {
        let stand_in = &mut self.stand_ins[peer as usize];
        match peer {
            Peer::Gateway => {
                stand_in
                    .forward(&format!(
                        "{}:{}",
                        self.cluster.host(11),
                        arguments::PEER_PORT
                    ))
                    .await
            }
            Peer::Redis => {
                stand_in
                    .forward(&redis::address(&self.cluster.host(1)))
                    .await
            }
            Peer::KeySet => stand_in.answer(200, KEYS).await,
            _ => stand_in.answer(200, r#"{"results":[]}"#).await,
        }
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let url = format!("http://{}{path}", self.gateways[1].api);
        let answer = self
            .cluster
            .http
            .json(Method::POST, &url, &[], Some(&body), PATIENCE)
            .await;
        let answer = answer.expect("the gateway answers");
        assert!(
            answer.status < 300 || path.ends_with("/push"),
            "{path}: {}",
            answer.body
        );
        answer.body
    }

    /// Gives every peer work, and measures the load after it. The clients stay connected.
    async fn measure(&self, round: usize) -> Load {
        let clients = &self.gateways[0].clients;
        let users = (0..CLIENTS).map(|n| format!("u{round}-{n}")).collect();
        let _sockets = Sockets::open(clients, users, |_| {}).await;
        let mut of_app = PusherSocket::connect(clients, APP)
            .await
            .expect("the app exists");
        of_app
            .subscribe(&format!("room-{round}"), None)
            .await
            .expect("the channel is public");
        let url = self.stand_in(Peer::CustomGateway).url();
        // All rounds share one session, as long as its lease lasts.
        let mut sync =
            json!({ "gateway": "custom", "nonce": "n", "lease_ms": 60_000, "deliver_url": url });
        sync["session"] = self.post("/v1/sessions:sync", sync.clone()).await["session"].take();
        sync["ops"] =
            json!([{ "op": "register", "serial": round + 1, "user": format!("u{round}-0") }]);
        self.post("/v1/sessions:sync", sync).await;
        self.post(
            &format!("/v1/users/u{round}-0/push"),
            json!({ "data": 1, "timeout_ms": 500 }),
        )
        .await;
        self.load(0..0).await
    }

    /// Load once the cluster has settled, without the nodes at these positions.
    async fn load(&self, lost: impl IntoIterator<Item = usize>) -> Load {
        let lost: Vec<usize> = lost.into_iter().collect();
        let nodes = self
            .cluster
            .nodes
            .iter()
            .enumerate()
            .filter(|(n, _)| !lost.contains(n))
            .map(|(_, node)| node);
        let bridge = self.bridge.as_ref().and_then(|(bridge, _)| bridge.pid());
        let pids: Vec<u32> = nodes
            .chain(&self.gateways)
            .map(Process::pid)
            .chain(bridge)
            .collect();
        sleep(self.window / 3).await;
        let (began, before) = (
            Instant::now(),
            pids.iter().map(|pid| cpu_seconds(*pid)).collect::<Vec<_>>(),
        );
        sleep(self.window).await;
        let load = |(pid, before): (&u32, f64)| {
            100.0 * (cpu_seconds(*pid) - before) / began.elapsed().as_secs_f64()
        };
        pids.iter()
            .zip(before)
            .map(load)
            .fold([0.0; 2], |[all, most], one| [all + one, most.max(one)])
    }

    /// Lets one peer after the other fail, and at last the nodes, the leader first. Returns the
    /// load in health, and that under each fault.
    async fn suffer(mut self, fault: Fault) -> (Load, Vec<(String, Load)>) {
        let (healthy, mut loads) = (self.measure(0).await, Vec::new());
        let has_redis = self.bridge.is_some();
        for (round, (peer, name)) in (1..)
            .zip(PEERS)
            .filter(|(_, (peer, _))| has_redis || *peer != Peer::Redis)
        {
            match peer {
                Peer::Gateway | Peer::Redis => self.stand_ins[peer as usize].fail(fault).await,
                _ => self.stand_ins[peer as usize].fail_with(fault, 503).await,
            }
            loads.push((name.to_owned(), self.measure(round).await));
            self.heal(peer).await;
        }
        let leader = self.cluster.leader().await;
        for count in 1..=3 {
            let position = (leader + count - 1) % 3;
            let mut stand_in = StandIn::at(self.cluster.peers().remove(position));
            if fault == Fault::Frozen {
                self.cluster.nodes[position].signal(Signal::STOP);
            } else {
                self.cluster.nodes[position].kill();
                stand_in.fail(fault).await;
            }
            self.stand_ins.push(stand_in);
            loads.push((
                format!("{count} of 3 nodes"),
                self.load((leader..leader + count).map(|n| n % 3)).await,
            ));
        }
        (healthy, loads)
    }
}
