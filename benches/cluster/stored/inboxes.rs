//! Costs of confirmations, of inboxes that wait, and of many that fall due together.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_test_kit::http::Method;
use switchboard_test_kit::{cpu_seconds, poll};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::client::{Client, gather};
use super::{ANSWER_WITHIN, Service, ask};
use crate::crowd::PATIENCE;
use crate::floors::connect;
use crate::peers::has_flag;
use crate::push::post;
use crate::scale::limited;
use crate::table::{Table, Target, median};

const CLIENTS: usize = 1000;
const CALLERS: usize = 64;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(2);

/// Time in which the last confirmations of a round reach all nodes.
const SETTLE: Duration = Duration::from_millis(300);

const WAITING: usize = 1_000_000;
const REST: Duration = Duration::from_secs(10);

/// Users in one request.
const LIST: usize = 1000;

/// Delay that no run reaches, in seconds.
const HOUR_S: u64 = 3600;

pub(crate) async fn run(table: &mut Table) {
    if !has_flag("--redis") {
        measure(table, Service::embedded().await).await;
    }
    if let Some(service) = Service::with_redis().await {
        measure(table, service).await;
    }
}

async fn measure(table: &mut Table, service: Service) {
    set_delay(&service, HOUR_S).await;
    confirmations(table, &service).await;

    let waiting = limited(WAITING);
    let empty_us = rest_us(&service).await;
    let began = Instant::now();
    for users in lists(0..waiting) {
        fill(&service, users).await;
    }
    let filled_in = began.elapsed();

    let what = format!(
        "{}: a second at rest beside {waiting} unconfirmed inboxes, CPU time",
        service.engine
    );
    let without = Some(("without them", empty_us));
    table.line(
        &what,
        "us",
        Target::RatioAtMost(1.2),
        rest_us(&service).await,
        without,
    );

    fall_due(
        table,
        &service,
        waiting..waiting + waiting / 10,
        filled_in / 10,
    )
    .await;
}

async fn set_delay(service: &Service, delay_s: u64) {
    let rule = Some(json!({ "unconfirmed_after_s": delay_s }));
    let path = "/v1/message-rules/all";
    ask(&service.cluster, Method::PUT, &service.entrance, path, rule).await;
}

fn cpu_us(service: &Service) -> f64 {
    let all = [service.servers(), service.store.clone()].concat();
    all.into_iter().map(cpu_seconds).sum::<f64>() * 1e6
}

fn redis_us(service: &Service) -> f64 {
    service.store.iter().copied().map(cpu_seconds).sum::<f64>() * 1e6
}

async fn rest_us(service: &Service) -> f64 {
    sleep(REST).await;
    let before = cpu_us(service);
    sleep(REST).await;
    (cpu_us(service) - before) / REST.as_secs_f64()
}

/// Stored pushes to clients that confirm each one, in turns with clients that confirm none.
async fn confirmations(table: &mut Table, service: &Service) {
    let arrived = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    let open = async |n| {
        let query = format!("user=u{n}&inbox_since=confirmed");
        Client::upgraded(&service.exit.clients, n, &query).await
    };
    for (n, client) in gather(2 * CLIENTS, open).await.into_iter().enumerate() {
        clients.spawn(follow(client, n >= CLIENTS, Arc::clone(&arrived)));
    }

    let mut rounds = [Vec::new(), Vec::new()];
    let mut in_redis = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for kind in 0..2 {
            let before = redis_us(service);
            let (pushes, cpu_us) = round(service, kind * CLIENTS, &arrived).await;
            rounds[kind].push(cpu_us / pushes);
            in_redis[kind].push((redis_us(service) - before) / pushes);
        }
    }

    let path = format!("/v1/users/u{CLIENTS}/messages?last=0");
    let inbox = ask(
        &service.cluster,
        Method::GET,
        &service.entrance,
        &path,
        None,
    )
    .await;
    assert_eq!(inbox["unconfirmed"], 0);

    let [plain, confirmed] = rounds.map(|rounds| median(&rounds).0);
    let what = format!(
        "{}: a stored push with its confirmation, CPU time",
        service.engine
    );
    let without = Some(("without one", plain));
    table.line(&what, "us", Target::RatioAtMost(1.3), confirmed, without);

    let [plain, confirmed] = in_redis.map(|rounds| median(&rounds).0);
    if plain > 0.0 {
        let without = Some(("without one", plain));
        table.line("... in Redis alone", "us", Target::None, confirmed, without);
    }
}

async fn follow(mut client: Client, confirms: bool, arrived: Arc<AtomicUsize>) -> Option<()> {
    loop {
        let mut ack = String::new();
        let take = |text: &str| {
            let rest = text
                .split_once(r#""position":"#)
                .filter(|_| text.contains(r#""data""#));
            let Some((position, _)) = rest.and_then(|(_, rest)| rest.split_once(',')) else {
                return ControlFlow::Continue(());
            };
            ack = format!(r#"{{"type":"ack","inbox":{position}}}"#);
            ControlFlow::Break(())
        };
        client.read(take).await?;

        if confirms {
            client.send(&ack).await?;
        }
        arrived.fetch_add(1, Ordering::Relaxed);
    }
}

/// Pushes to the clients from number `first` on, and returns the number and CPU time of all.
async fn round(service: &Service, first: usize, arrived: &AtomicUsize) -> (f64, f64) {
    let api = &service.entrance.api;
    let body = format!(r#"{{"data":"{:x>100}","store":true}}"#, "");
    let before = cpu_us(service);
    let began = Instant::now();

    let call = async |caller: usize| {
        let mut stream = connect(api).await;
        let mut count = 0;
        while began.elapsed() < ROUND {
            let user = first + (count * CALLERS + caller) * 7919 % CLIENTS;
            let answer = post(&mut stream, api, &format!("/v1/users/u{user}/push"), &body).await;
            assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
            count += 1;
        }
        count
    };
    let pushes: usize = join_all((0..CALLERS).map(call)).await.into_iter().sum();

    let has_all = async || (arrived.load(Ordering::Relaxed) >= pushes).then_some(());
    poll(PATIENCE, has_all).await;
    sleep(SETTLE).await;
    assert_eq!(arrived.swap(0, Ordering::Relaxed), pushes);
    (pushes as f64, cpu_us(service) - before)
}

fn lists(users: Range<usize>) -> impl Iterator<Item = Range<usize>> {
    let end = users.end;
    users
        .step_by(LIST)
        .map(move |first| first..end.min(first + LIST))
}

/// Stores one message for each of these users, who are offline.
async fn fill(service: &Service, users: Range<usize>) {
    let users = Vec::from_iter(users.map(|n| format!("idle-{n}")));
    let body = Some(json!({ "users": users, "data": 1, "store": true }));
    ask(
        &service.cluster,
        Method::POST,
        &service.entrance,
        "/v1/users:push",
        body,
    )
    .await;
}

/// Lets inboxes fall due within one second, while one client after the other connects.
async fn fall_due(table: &mut Table, service: &Service, users: Range<usize>, fill_time: Duration) {
    let count = users.len();
    let url = format!(
        "http://{}/v1/watch?types=inbox.unconfirmed",
        service.entrance.api
    );
    let watch = service
        .cluster
        .http
        .stream(&url, &[], ANSWER_WITHIN, PATIENCE);
    let mut lines = watch.await.expect("the watch opens");

    let due = Instant::now() + 3 * fill_time + REST;
    let mut delay_s = 0;
    for users in lists(users) {
        let left_s = due.duration_since(Instant::now()).as_secs() + 1;
        if std::mem::replace(&mut delay_s, left_s) != left_s {
            set_delay(service, delay_s).await;
        }
        fill(service, users).await;
    }
    let calm_ms = longest_connect_ms(service, sleep_until(due)).await;

    let reported = async {
        let mut left = count;
        while left > 0 {
            let line = lines.line().await.expect("the watch goes on");
            let line = line.expect("the watch does not end");
            left -= usize::from(line.windows(5).any(|part| part == b"idle-"));
        }
    };
    let busy_ms = longest_connect_ms(service, reported).await;

    let what = format!(
        "{}: longest connect while {count} inboxes fall due",
        service.engine
    );
    let before = Some(("before that", calm_ms));
    table.line(
        &what,
        "ms",
        Target::AtMost(calm_ms + 100.0),
        busy_ms,
        before,
    );
    let took = due.elapsed().as_secs_f64();
    table.line(
        "... time until a watch has all events",
        "s",
        Target::None,
        took,
        None,
    );
}

/// Longest time until a `welcome`, of clients that connect in turn until `end`.
async fn longest_connect_ms(service: &Service, end: impl Future<Output = ()>) -> f64 {
    let mut longest = Duration::ZERO;
    let connecting = async {
        for n in 0.. {
            let began = Instant::now();
            let query = format!("user=probe-{n}");
            let mut client = Client::upgraded(&service.exit.clients, n, &query).await;
            client
                .read(|_| ControlFlow::Break(()))
                .await
                .expect("a welcome comes");
            longest = longest.max(began.elapsed());
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = connecting => {}
        () = end => {}
    }
    longest.as_secs_f64() * 1e3
}
