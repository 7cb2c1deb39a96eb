//! Stored pushes beside plain ones and beside Nchan with Redis, from a caller at one server to
//! clients of another. All contenders run at once and take turns.

use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_test_kit::{cpu_seconds, poll};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::Service;
use super::client::{Client, gather, number_after};
use crate::crowd::PATIENCE;
use crate::floors::{Program, connect, every};
use crate::peers::servers::{JOINING, Retention, nginx, redis};
use crate::processes::Cluster;
use crate::push::post;
use crate::table::{Table, Target, Times, median, shown};

const CALLERS: usize = 64;
const SUBSCRIBERS: usize = 10;
const ROUNDS: usize = 3;
const ROUND: Duration = Duration::from_millis(1_500);

/// Pushes per second and client, while latencies are measured.
const PACE: f64 = 0.5;

/// Text before the time at which a message was sent, in nanoseconds.
const STAMP: &str = r#""sent":"#;

/// Messages since the last call of [`Audience::take`].
#[derive(Default)]
struct Arrivals {
    times: Times,
    /// Sum of the stamps. It differs if one message is missing and another came twice.
    stamps: u64,
    /// Messages with a position.
    stored: usize,
}

/// Listening clients of one server.
struct Audience {
    zero: Instant,
    arrivals: Arc<Mutex<Arrivals>>,
    _tasks: JoinSet<()>,
}

fn lock(arrivals: &Mutex<Arrivals>) -> MutexGuard<'_, Arrivals> {
    arrivals
        .lock()
        .expect("no code panics while holding this lock")
}

impl Audience {
    async fn gather(address: &str, count: usize, query: impl Fn(usize) -> String) -> Self {
        let (zero, arrivals, mut tasks) = (
            Instant::now(),
            Arc::<Mutex<Arrivals>>::default(),
            JoinSet::new(),
        );
        for mut client in gather(count, async |n| {
            Client::upgraded(address, n, &query(n)).await
        })
        .await
        {
            let arrivals = Arc::clone(&arrivals);
            let take = move |text: &str| {
                if let Some(stamp) = number_after(text, STAMP) {
                    let mut arrivals = lock(&arrivals);
                    arrivals
                        .times
                        .push(zero.elapsed() - Duration::from_nanos(stamp));
                    arrivals.stamps = arrivals.stamps.wrapping_add(stamp);
                    arrivals.stored += usize::from(text.contains(r#""position":"#));
                }
                ControlFlow::Continue(())
            };
            tasks.spawn(async move { client.read(take).await.unwrap_or_default() });
        }
        sleep(JOINING).await;
        Self {
            zero,
            arrivals,
            _tasks: tasks,
        }
    }

    /// Waits for this number of messages.
    async fn take(&self, count: usize) -> Arrivals {
        poll(PATIENCE, async || {
            (lock(&self.arrivals).times.len() >= count).then_some(())
        })
        .await;
        std::mem::take(&mut lock(&self.arrivals))
    }
}

/// One kind of push to one system.
struct Contender<'a> {
    name: String,
    entrance: &'a str,
    /// Path of a push, up to the number of its receiver.
    path: &'static str,
    receivers: usize,
    /// Clients that get each push.
    fan_out: usize,
    /// Value of `store`, if Switchboard is measured.
    is_stored: Option<bool>,
    audience: &'a Audience,
    servers: Vec<u32>,
    store: Vec<u32>,
}

/// Results of a contender.
#[derive(Debug, Clone, Copy)]
struct Figures {
    cpu_us: f64,
    store_cpu_us: f64,
    rate: f64,
    p50_ms: f64,
    p99_ms: f64,
}

impl Contender<'_> {
    /// Pushes for one round, and asserts that each message arrives once at each of its clients.
    /// Without a rate, each caller sends its next push when it has the answer.
    async fn round(&self, rate: Option<f64>) -> Figures {
        let cpu = || {
            [
                self.servers.iter().copied().map(cpu_seconds).sum(),
                self.store.iter().copied().map(cpu_seconds).sum(),
            ]
        };
        let (before, began): ([f64; 2], _) = (cpu(), Instant::now());
        let stamps =
            join_all((0..CALLERS).map(|caller| self.call(caller, began, every(CALLERS, rate))))
                .await
                .concat();
        let (pushes, messages) = (stamps.len() as f64, stamps.len() * self.fan_out);
        let mut arrivals = self.audience.take(messages).await;
        let (after, seconds) = (cpu(), began.elapsed().as_secs_f64());
        let sum = stamps
            .into_iter()
            .fold(0, u64::wrapping_add)
            .wrapping_mul(self.fan_out as u64);
        let stored = if self.is_stored == Some(true) {
            messages
        } else {
            0
        };
        assert_eq!(
            (arrivals.times.len(), arrivals.stored, arrivals.stamps),
            (messages, stored, sum),
            "{}",
            self.name
        );
        let [cpu_us, store_cpu_us] = [0, 1].map(|part| (after[part] - before[part]) * 1e6 / pushes);
        let [p50_ms, p99_ms] = [0.5, 0.99].map(|share| arrivals.times.percentile_ms(share));
        Figures {
            cpu_us,
            store_cpu_us,
            rate: pushes / seconds,
            p50_ms,
            p99_ms,
        }
    }

    /// Returns the stamps of the caller's pushes.
    async fn call(&self, caller: usize, began: Instant, every: Duration) -> Vec<u64> {
        let (mut stream, mut stamps) = (connect(self.entrance).await, Vec::new());
        let store = self
            .is_stored
            .map(|is_stored| format!(r#","store":{is_stored}"#))
            .unwrap_or_default();
        while began.elapsed() < ROUND {
            let turn = stamps.len() * CALLERS + caller;
            if !every.is_zero() {
                sleep_until(began + every.mul_f64(turn as f64 / CALLERS as f64)).await;
            }
            let stamp = u64::try_from(self.audience.zero.elapsed().as_nanos())
                .expect("a run is shorter than centuries");
            let body = format!(
                r#"{{"data":{{{STAMP}{stamp},"text":"{:x>70}"}}{store}}}"#,
                ""
            );
            let path = format!("{}{}/push", self.path, turn * 7919 % self.receivers);
            let answer = post(&mut stream, self.entrance, &path, &body).await;
            assert!(answer.starts_with("HTTP/1.1 20"), "{}: {answer}", self.name);
            stamps.push(stamp);
        }
        stamps
    }
}

/// Medians of the rounds at full speed, and the latencies of a paced round.
async fn in_turns(contenders: &[Contender<'_>], rate: f64) -> Vec<Figures> {
    let mut rounds = vec![Vec::new(); contenders.len()];
    for _ in 0..ROUNDS {
        for (contender, rounds) in contenders.iter().zip(&mut rounds) {
            rounds.push(contender.round(None).await);
        }
    }
    let mut all = Vec::new();
    for (contender, rounds) in contenders.iter().zip(rounds) {
        let of =
            |figure: fn(&Figures) -> f64| median(&rounds.iter().map(figure).collect::<Vec<_>>());
        let ((cpu_us, low, high), paced) =
            (of(|round| round.cpu_us), contender.round(Some(rate)).await);
        let figures = Figures {
            cpu_us,
            store_cpu_us: of(|round| round.store_cpu_us).0,
            rate: of(|round| round.rate).0,
            ..paced
        };
        println!(
            "  {}: {cpu_us:.1} us ({low:.1} to {high:.1}) and {:.1} us in the store, {:.0}/s, p50 {:.2} ms, p99 {:.2} ms",
            contender.name, figures.store_cpu_us, figures.rate, figures.p50_ms, figures.p99_ms
        );
        all.push(figures);
    }
    all
}

/// Two servers of Nchan that keep messages in Redis, with the limits of Switchboard's default rule.
struct Nchan {
    entrance: String,
    exit: String,
    servers: [Program; 2],
    redis: Program,
}

impl Nchan {
    async fn start(cluster: &Cluster) -> Option<Self> {
        let ((redis, store), [entrance, exit]) = (
            redis(cluster, 92).await?,
            [93, 94].map(|n| format!("{}:8000", cluster.host(n))),
        );
        let start = |address| nginx(cluster.dir(), address, Some(&store), Retention::History);
        let servers = [start(&entrance)?, start(&exit)?];
        drop((connect(&entrance).await, connect(&exit).await));
        sleep(JOINING).await;
        Some(Self {
            entrance,
            exit,
            servers,
            redis,
        })
    }
}

pub(super) async fn run(table: &mut Table, services: &[Service], clients: usize) {
    let nchan = Nchan::start(&services[0].cluster).await;
    let rate = PACE * clients as f64;
    for (kind, fan_out) in [("a user", 1), ("a topic of 10", SUBSCRIBERS)] {
        let (receivers, is_topic) = (clients / fan_out, fan_out > 1);
        let mut audiences = Vec::new();
        for service in services {
            let query = |n| {
                if is_topic {
                    format!("user=member-{n}&topics=t{}&recover=true", n % receivers)
                } else {
                    format!("user=u{n}&recover=true")
                }
            };
            audiences.push(Audience::gather(&service.exit.clients, clients, query).await);
        }
        if let Some(nchan) = &nchan {
            let query = |n| format!("user={}{}", if is_topic { "t" } else { "u" }, n % receivers);
            audiences.push(Audience::gather(&nchan.exit, clients, query).await);
        }
        let ways = services
            .iter()
            .zip(&audiences)
            .flat_map(|pair| [(pair, false), (pair, true)]);
        let own = ways.map(|((service, audience), is_stored)| Contender {
            name: format!(
                "{}, {} push to {kind}",
                service.engine,
                if is_stored { "stored" } else { "plain" }
            ),
            entrance: &service.entrance.api,
            path: if is_topic {
                "/v1/topics/t"
            } else {
                "/v1/users/u"
            },
            receivers,
            fan_out,
            is_stored: Some(is_stored),
            audience,
            servers: service.servers(),
            store: service.store.clone(),
        });
        let peer = nchan
            .as_ref()
            .zip(audiences.last())
            .map(|(nchan, audience)| Contender {
                name: format!("Nchan with Redis, push to {kind}"),
                entrance: &nchan.entrance,
                path: if is_topic {
                    "/v1/users/t"
                } else {
                    "/v1/users/u"
                },
                receivers,
                fan_out,
                is_stored: None,
                audience,
                servers: nchan.servers.iter().flat_map(Program::ids).collect(),
                store: vec![nchan.redis.id()],
            });
        let figures = in_turns(&own.chain(peer).collect::<Vec<_>>(), rate).await;
        for (service, pair) in services.iter().zip(figures.chunks(2)) {
            let what = format!("{}: stored push to {kind}", service.engine);
            report(
                table,
                &what,
                (pair[1], pair[0], figures.get(2 * services.len())),
                rate,
            );
        }
    }
}

fn report(
    table: &mut Table,
    what: &str,
    (stored, plain, nchan): (Figures, Figures, Option<&Figures>),
    rate: f64,
) {
    let beside = Some(("a plain push", plain.cpu_us));
    table.line(
        &format!("{what}, CPU time without the store"),
        "us",
        Target::RatioAtMost(2.0),
        stored.cpu_us,
        beside,
    );
    let mut line = |what: &str, unit, figure: fn(&Figures) -> f64| {
        table.line(
            what,
            unit,
            Target::None,
            figure(&stored),
            nchan.map(|nchan| ("Nchan with Redis", figure(nchan))),
        );
    };
    line("... the same", "us", |figures| figures.cpu_us);
    line("... CPU time with the store", "us", |figures| {
        figures.cpu_us + figures.store_cpu_us
    });
    line("... by 64 callers", "1/s", |figures| figures.rate);
    line(
        &format!("... to the client at {}/s, p50", shown(rate)),
        "ms",
        |figures| figures.p50_ms,
    );
    line("... p99", "ms", |figures| figures.p99_ms);
}
