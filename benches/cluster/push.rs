//! Pushes from an HTTP request at one gateway to a socket of another one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_test_kit::TlsClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, sleep_until};

use super::floors;
use super::processes::{Cluster, Process, load, own_cpu};
use super::sockets::Sockets;
use super::table::{Table, Target, Times, median};

const SOCKETS: usize = 1000;

/// Pushes per second, and connections for their requests.
pub(crate) const RATE: f64 = 1500.0;
pub(crate) const CALLERS: usize = 64;

/// Half of the target rate of a core.
const HALF_RATE: f64 = 7500.0;

/// Number of pushes that can be distinguished; far more than are ever in flight.
const NUMBERS: u64 = 1 << 16;

const RUNS: usize = 3;
const RUN: Duration = Duration::from_secs(8);
const WARM_UP: Duration = Duration::from_secs(2);
const FLOOD: Duration = Duration::from_secs(4);

/// Pushes per batch.
pub(crate) const BATCH: usize = 100;

/// Part of the answer to a push that reached all its receivers.
pub(crate) const DELIVERED: &str = "\"outcome\":\"delivered\"";

/// Delay after which the driver, not the gateway, held up a push.
const LATE: Duration = Duration::from_millis(5);

/// Clients that receive pushes at a steady pace.
pub(crate) struct Receivers {
    clock: Arc<PushTimes>,
    next: Arc<AtomicU64>,
    _sockets: Sockets,
}

impl Receivers {
    /// Connects clients to `exit`, and returns after pushes at `entrance` have reached them for a
    /// while.
    pub(crate) async fn gather(entrance: &Process, exit: &Process) -> Self {
        Self::gather_with(entrance, exit, None).await
    }

    /// Like [`Self::gather`], over TLS if there is such a client.
    pub(crate) async fn gather_with(
        entrance: &Process,
        exit: &Process,
        tls: Option<&TlsClient>,
    ) -> Self {
        Self::at((&entrance.api, &exit.clients), "", tls).await
    }

    /// Like [`Self::gather_with`], for any server with these addresses. Each client adds `more` to
    /// its query.
    pub(crate) async fn at(
        (api, clients): (&str, &str),
        more: &str,
        tls: Option<&TlsClient>,
    ) -> Self {
        let clock = Arc::new(PushTimes {
            zero: Instant::now(),
            left: (0..NUMBERS).map(|_| AtomicU64::new(0)).collect(),
            took: Mutex::default(),
        });
        let arrivals = Arc::clone(&clock);
        let users = (0..SOCKETS).map(|n| format!("u{n}{more}")).collect();
        let sockets =
            Sockets::open_with(clients, tls, users, move |text| arrivals.arrived(text)).await;
        let receivers = Self {
            clock,
            next: Arc::default(),
            _sockets: sockets,
        };
        receivers.times(api, HALF_RATE, WARM_UP).await;
        receivers
    }

    /// Sends pushes as fast as the answers arrive, and returns their number.
    pub(crate) async fn flood(&self, api: &str, form: Form, time: Duration) -> usize {
        round(
            api,
            &self.clock,
            &self.next,
            Load { rate: None, form },
            time,
        )
        .await;
        self.clock.taken().len()
    }

    /// Sends `rate` pushes per second, and returns the 99th percentile of their durations.
    pub(crate) async fn p99_ms(&self, entrance: &Process, rate: f64, time: Duration) -> f64 {
        self.times(&entrance.api, rate, time)
            .await
            .percentile_ms(0.99)
    }

    /// Sends `rate` pushes per second, and returns their durations.
    pub(crate) async fn times(&self, api: &str, rate: f64, time: Duration) -> Times {
        round(
            api,
            &self.clock,
            &self.next,
            Load {
                rate: Some(rate),
                form: Form::Single,
            },
            time,
        )
        .await;
        self.clock.taken()
    }
}

/// Form of the requests.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Form {
    Single,
    /// [`BATCH`] pushes with one answer.
    Batch,
    /// [`BATCH`] independent pushes with a line for each result.
    Independent,
}

impl Form {
    fn pushes(self) -> usize {
        match self {
            Self::Single => 1,
            Self::Batch | Self::Independent => BATCH,
        }
    }
}

/// Rate and batches of the pushes.
#[derive(Debug, Clone, Copy)]
struct Load {
    /// Pushes per second, regardless of the time for the answers. Without a rate, each caller sends
    /// its next request as soon as it has the answer.
    rate: Option<f64>,
    form: Form,
}

/// Time in nanoseconds at which each push left, or 0, and the durations until pushes arrived.
struct PushTimes {
    zero: Instant,
    left: Vec<AtomicU64>,
    took: Mutex<Times>,
}

#[expect(clippy::too_many_lines, reason = "its steps share their values")]
pub(crate) async fn run(table: &mut Table) {
    let cluster = Cluster::start().await;
    let (entrance, exit) = (
        cluster.gateway(1, "3s").await,
        cluster.gateway(2, "3s").await,
    );
    let Receivers {
        clock,
        next,
        _sockets,
    } = Receivers::gather(&entrance, &exit).await;
    let paced = Load {
        rate: Some(RATE),
        form: Form::Single,
    };
    let (mut p50s, mut p99s, mut answered, mut late) =
        (Vec::new(), Vec::new(), Times::default(), 0);
    let (gateways, nodes, own) = (entrance.cpu() + exit.cpu(), cluster.cpu(), own_cpu());
    let mut total = 0;
    for _ in 0..RUNS {
        let sent = round(&entrance.api, &clock, &next, paced, RUN).await;
        let mut times = clock.taken();
        assert_eq!(times.len(), sent.times.len(), "a push did not arrive");
        total += times.len();
        p50s.push(times.percentile_ms(0.5));
        p99s.push(times.percentile_ms(0.99));
        answered.extend(sent.times);
        late += sent.late;
    }
    let each = 1e6 / total as f64;
    let cpu = [
        entrance.cpu() + exit.cpu() - gateways,
        cluster.cpu() - nodes,
        own_cpu() - own,
    ]
    .map(|cpu| cpu * each);
    println!(
        "  {total} pushes at {RATE:.0}/s over {SOCKETS} sockets, {late} sent late; load {}",
        load()
    );
    println!(
        "  CPU each: {:.0} us in two gateways, {:.0} us in three nodes, {:.0} us in the driver",
        cpu[0], cpu[1], cpu[2]
    );
    let mut floor = floors::ping_pong(
        &format!("{}:9000", cluster.host(99)),
        CALLERS,
        Some(RATE),
        RUN / 2,
    )
    .await;
    let floor = (floor.percentile_ms(0.5), floor.percentile_ms(0.99));
    let (p50, low, high) = median(&p50s);
    println!("  p50 {p50:.3} ms ({low:.3} to {high:.3}); p99 of each run: {p99s:.2?} ms");
    let name = "TCP there and back, same pace";
    table.line(
        "push to another gateway's socket, p50",
        "ms",
        Target::AtMost(1.0),
        p50,
        Some((name, floor.0)),
    );
    table.line(
        "... p99",
        "ms",
        Target::AtMost(5.0),
        median(&p99s).0,
        Some((name, floor.1)),
    );
    table.line(
        "... answered to the caller, p50",
        "ms",
        Target::None,
        answered.percentile_ms(0.5),
        None,
    );
    table.line(
        "... answered to the caller, p99",
        "ms",
        Target::None,
        answered.percentile_ms(0.99),
        None,
    );
    let gateways = [&entrance, &exit];
    let pushes = flood(gateways, &clock, &next, Form::Single).await;
    let echoes = floors::ping_pong(&format!("{}:9001", cluster.host(99)), CALLERS, None, FLOOD)
        .await
        .len() as f64;
    let beside = Some((
        "TCP packets there and back, the same way",
        echoes / FLOOD.as_secs_f64(),
    ));
    table.line(
        "pushes by 64 callers, each after the answer to the one before",
        "1/s",
        Target::None,
        pushes.0,
        beside,
    );
    table.line(
        "... per second and core of both gateways",
        "1/s",
        Target::AtLeast(15_000.0),
        pushes.1,
        None,
    );
    at_half(
        table,
        &entrance,
        &clock,
        &next,
        Load {
            rate: Some(HALF_RATE),
            form: Form::Single,
        },
    )
    .await;
    let pushes = flood(gateways, &clock, &next, Form::Batch).await;
    table.line(
        "pushes by the same callers, 100 in a request",
        "1/s",
        Target::None,
        pushes.0,
        None,
    );
    table.line(
        "... per second and core of both gateways",
        "1/s",
        Target::AtLeast(40_000.0),
        pushes.1,
        None,
    );
    at_half(
        table,
        &entrance,
        &clock,
        &next,
        Load {
            rate: Some(20_000.0),
            form: Form::Batch,
        },
    )
    .await;
}

/// Sends pushes as fast as the answers arrive. Returns the pushes per second, and per second of CPU
/// time of both gateways.
async fn flood(
    gateways: [&Process; 2],
    clock: &Arc<PushTimes>,
    next: &Arc<AtomicU64>,
    form: Form,
) -> (f64, f64) {
    let cpu = || gateways.iter().map(|gateway| gateway.cpu()).sum::<f64>();
    let before = cpu();
    round(
        &gateways[0].api,
        clock,
        next,
        Load { rate: None, form },
        FLOOD,
    )
    .await;
    let (pushes, cpu) = (clock.taken().len() as f64, cpu() - before);
    let rate = pushes / FLOOD.as_secs_f64();
    println!(
        "  {} in a request, as fast as they are answered: {rate:.0}/s, {:.1} us CPU each",
        form.pushes(),
        cpu * 1e6 / pushes
    );
    (rate, pushes / cpu)
}

/// Measures pushes at half of the target rate of a core.
async fn at_half(
    table: &mut Table,
    entrance: &Process,
    clock: &Arc<PushTimes>,
    next: &Arc<AtomicU64>,
    load: Load,
) {
    let (mut p99s, mut late) = (Vec::new(), 0);
    for _ in 0..RUNS {
        late += round(&entrance.api, clock, next, load, RUN / 2).await.late;
        p99s.push(clock.taken().percentile_ms(0.99));
    }
    let rate = load.rate.unwrap_or_default();
    println!(
        "  {} in a request at {rate:.0}/s: p99 of each run {p99s:.2?} ms; {late} requests sent late",
        load.form.pushes()
    );
    table.line(
        &format!("... at {rate:.0}/s, p99"),
        "ms",
        Target::AtMost(5.0),
        median(&p99s).0,
        None,
    );
}

impl PushTimes {
    fn now(&self) -> u64 {
        u64::try_from(self.zero.elapsed().as_nanos()).expect("a run is shorter than centuries")
    }

    /// Records that a frame has reached a client.
    fn arrived(&self, text: &str) {
        let now = self.now();
        let Some(n) = text.split("\"data\":{\"n\":").nth(1) else {
            return;
        };
        let n: usize = n
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .and_then(|n| n.parse().ok())
            .expect("a number");
        let took = Duration::from_nanos(now - self.left[n].load(Ordering::Acquire));
        self.took
            .lock()
            .expect("no code panics while holding this lock")
            .push(took);
    }

    /// Takes the durations since the last call.
    fn taken(&self) -> Times {
        std::mem::take(
            &mut *self
                .took
                .lock()
                .expect("no code panics while holding this lock"),
        )
    }
}

/// Measurements of the callers.
#[derive(Default)]
struct CallerStats {
    times: Times,
    late: usize,
}

/// Sends pushes through all callers for some time.
async fn round(
    api: &str,
    clock: &Arc<PushTimes>,
    next: &Arc<AtomicU64>,
    load: Load,
    time: Duration,
) -> CallerStats {
    let every = floors::every(
        CALLERS,
        load.rate.map(|rate| rate / load.form.pushes() as f64),
    );
    let begin = Instant::now() + Duration::from_millis(50);
    let callers: Vec<_> = (0..CALLERS)
        .map(|caller| {
            let (clock, next, api) = (Arc::clone(clock), Arc::clone(next), api.to_owned());
            tokio::spawn(async move {
                let mut stream = floors::connect(&api).await;
                let (begin, mut sent) = (
                    begin + every.mul_f64(caller as f64 / CALLERS as f64),
                    CallerStats::default(),
                );
                for turn in 0.. {
                    let due = begin + every * turn;
                    sleep_until(due).await;
                    let asked = Instant::now();
                    if due.max(asked) >= begin + time {
                        break;
                    }
                    sent.late += usize::from(asked - due > LATE);
                    let first = next.fetch_add(load.form.pushes() as u64, Ordering::Relaxed);
                    push(&mut stream, &api, &clock, first, load.form).await;
                    sent.times.push(asked.elapsed());
                }
                sent
            })
        })
        .collect();
    let mut all = CallerStats::default();
    for caller in callers {
        let sent = caller.await.expect("no caller panics");
        all.times.extend(sent.times);
        all.late += sent.late;
    }
    // A frame that counts as written may need a few more microseconds to the client.
    sleep(Duration::from_millis(200)).await;
    all
}

/// Sends pushes in one request, over a connection that stays open.
async fn push(stream: &mut TcpStream, api: &str, clock: &PushTimes, first: u64, form: Form) {
    let batch = form.pushes();
    let (list, headers) = match form {
        Form::Independent => ("independent", "accept: application/x-ndjson\r\n"),
        Form::Single | Form::Batch => ("items", ""),
    };

    let text = format!("{:x>100}", "");
    let pushes: Vec<(u64, String)> = (first..first + batch as u64)
        .map(|n| {
            let n = n % NUMBERS;
            (
                n.wrapping_mul(7919) % SOCKETS as u64,
                format!("\"event\":\"chat.message\",\"data\":{{\"n\":{n},\"text\":\"{text}\"}}"),
            )
        })
        .collect();
    let (path, body) = match &pushes[..] {
        [(user, push)] => (format!("/v1/users/u{user}/push"), format!("{{{push}}}")),
        many => {
            let items: Vec<_> = many
                .iter()
                .map(|(user, push)| format!("{{\"user\":\"u{user}\",{push}}}"))
                .collect();
            (
                String::from("/v1/push:batch"),
                format!("{{\"{list}\":[{}]}}", items.join(",")),
            )
        }
    };
    let now = clock.now();
    for n in first..first + batch as u64 {
        clock.left[(n % NUMBERS) as usize].store(now, Ordering::Release);
    }

    let answer = post_with(stream, api, &path, headers, &body).await;
    assert_eq!(answer.matches(DELIVERED).count(), batch, "{answer}");
}

/// Posts pushes, and asserts that all of them are delivered.
pub(crate) async fn deliver(
    stream: &mut TcpStream,
    api: &str,
    path: &str,
    body: &str,
    pushes: usize,
) {
    let answer = post(stream, api, path, body).await;
    assert_eq!(answer.matches(DELIVERED).count(), pushes, "{answer}");
}

/// Posts over a connection that stays open, and returns the answer.
pub(crate) async fn post(stream: &mut TcpStream, api: &str, path: &str, body: &str) -> String {
    post_with(stream, api, path, "", body).await
}

/// Like [`post`], with further lines of headers.
pub(crate) async fn post_with(
    stream: &mut TcpStream,
    api: &str,
    path: &str,
    headers: &str,
    body: &str,
) -> String {
    let head = format!("POST {path} HTTP/1.1\r\nhost: {api}\r\ncontent-type: application/json\r\n");
    let request = format!(
        "{head}{headers}content-length: {}\r\n\r\n{body}",
        body.len()
    );
    stream
        .write_all(request.as_bytes())
        .await
        .expect("the gateway reads");
    answer(stream).await
}

/// Reads an answer with its length in the header, or in chunks.
pub(crate) async fn answer(stream: &mut TcpStream) -> String {
    let mut text = Vec::with_capacity(1024);
    loop {
        assert_ne!(
            stream
                .read_buf(&mut text)
                .await
                .expect("the gateway answers"),
            0,
            "the gateway hung up"
        );
        let shown = String::from_utf8_lossy(&text);
        let Some((head, body)) = shown.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head.lines().find_map(|line| {
            line.strip_prefix("content-length: ")
                .or(line.strip_prefix("Content-Length: "))
        });
        let length = length.and_then(|length| length.parse::<usize>().ok());
        if length.map_or_else(
            || body.contains("\r\n0\r\n") && body.ends_with("\r\n\r\n"),
            |length| body.len() >= length,
        ) {
            return shown.into_owned();
        }
    }
}
