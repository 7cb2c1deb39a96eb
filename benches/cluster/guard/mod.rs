//! Guard against regressions: the costs of this build beside those of another one, such as the last
//! release. `benches/README.md` has the method.

mod builds;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::gateways::{Audience, BURST};
use crate::peers::has_flag;
use crate::processes::get;
use crate::push::{CALLERS, Form, Receivers};
use crate::realistic::servers::{Rooms, SESSIONS, Servers};
use crate::registrations::{self, Caller};
use crate::scale::wait_for_users;
use crate::table::Table;
use crate::usage::Usage;
use crate::{streams, topics};
use builds::{Build, Builds, ROUNDS, in_turns, report};

/// Variable with the path of the other program.
const PEER_VARIABLE: &str = "SWITCHBOARD_PEER";

/// Length of a round that has no fixed amount of work.
const ROUND: Duration = Duration::from_secs(1);

/// Pushes that a busy process has open on its stream.
const OPEN_PUSHES: usize = 64;

/// Subscribers at the gateway of each build.
const LISTENERS: usize = 5000;

/// Lone registrations in a round.
const LONE_REGISTRATIONS: usize = 300;

/// Connections with topics, of which each round replaces a tenth.
const CHURNING: usize = 200_000;

/// Connections without topics, and topics without connections.
const MILLION: usize = 1_000_000;

/// Program of the other build. Prints a note if there is none.
pub(crate) fn other_program() -> Option<PathBuf> {
    let program = std::env::var_os(PEER_VARIABLE).map(PathBuf::from);
    if program.is_none() {
        println!("  SKIPPED the other build: {PEER_VARIABLE} names no program");
    }
    program
}

pub(crate) async fn run(table: &mut Table) {
    let Some(other) = other_program() else {
        return;
    };

    hosts(table, &other).await;
    if has_flag("--hosts") {
        return;
    }

    let builds = Builds::start(&other, 2).await;
    at_rest(table, &builds).await;
    lookups_and_pushes(table, &builds).await;
    streams_and_topics(table, &builds).await;
    drop(builds);

    partial_replicas(table, &Builds::start(&other, 0).await).await;
    churn(table, &Builds::start(&other, 2).await).await;
    batched_registrations(table, &Builds::start(&other, 0).await).await;
    joins(table, &Builds::start(&other, 0).await).await;
}

/// Compares three processes of `serve`.
async fn hosts(table: &mut Table, other: &Path) {
    let builds = Builds::serving(other).await;
    table.set_prefix("serve: ");
    at_rest(table, &builds).await;
    lookups_and_pushes(table, &builds).await;
    drop(builds);

    let builds = Builds::serving(other).await;
    let rooms = Rooms::of(MILLION as u64);
    let fill = async |of: &Build| {
        let mut servers = Servers::open(&of.cluster, None, rooms).await;
        servers.fill().await;
        for host in &of.cluster.nodes {
            wait_for_users(&of.cluster, host, MILLION as u64).await;
        }
        servers
    };
    let _servers = builds.each(fill).await;
    let when = "with a million connections and their topics";
    builds.compare_memory(table, when).await;
    table.set_prefix("");
}

async fn at_rest(table: &mut Table, builds: &Builds) {
    builds.compare_memory(table, "that is empty").await;

    let rest = async |_| {
        sleep(Duration::from_secs(2)).await;
        2
    };
    builds.compare(table, "a second at rest", rest).await;

    let mut callers = builds
        .each(async |of| Caller::new(&of.cluster, 0).await)
        .await;
    let register = async |n: usize| {
        callers[n]
            .register_exactly(LONE_REGISTRATIONS as u64, 1)
            .await;
        LONE_REGISTRATIONS
    };
    builds.compare(table, "a lone registration", register).await;
}

async fn lookups_and_pushes(table: &mut Table, builds: &Builds) {
    let gather = async |of: &Build| Receivers::gather(of.gateway(0), of.gateway(1)).await;
    let receivers = builds.each(gather).await;

    for (what, callers) in [("a lookup by one caller", 1), ("a lookup by 64", CALLERS)] {
        let look_up = async |n: usize| {
            let counts = join_all((0..callers).map(|user| look_up(&builds.0[n], user)));
            counts.await.into_iter().sum()
        };
        builds.compare(table, what, look_up).await;
    }

    for (what, form) in [
        ("a push, 1 in a request", Form::Single),
        ("a push, 100 in a request", Form::Batch),
        (
            "a push, 100 independent ones in a request",
            Form::Independent,
        ),
    ] {
        let push = async |n: usize| {
            let api = &builds.0[n].gateway(0).api;
            receivers[n].flood(api, form, ROUND).await
        };
        builds.compare(table, what, push).await;
    }
}

/// Looks one of the [`Receivers`] up for a round. Returns the number of answers.
async fn look_up(build: &Build, user: usize) -> usize {
    let url = format!("http://{}/v1/users/u{user}", build.gateway(0).api);
    let began = Instant::now();

    let mut count = 0;
    while began.elapsed() < ROUND {
        let answer = get(&build.cluster.http, &url).await;
        assert!(matches!(answer, Some((true, _))), "{url}: {answer:?}");
        count += 1;
    }
    count
}

async fn streams_and_topics(table: &mut Table, builds: &Builds) {
    for open in [1, OPEN_PUSHES] {
        let rounds = in_turns(async |n| {
            let gateways = &builds.0[n].gateways;
            streams::cpu_us([&gateways[0], &gateways[1]], open).await
        });
        let what = format!("a push between streams, {open} open: CPU time of the gateways");
        report(table, &what, "us", &rounds.await, |us| *us);
    }

    let audiences = [
        Audience::gather(&builds.0[0].gateways[1], "room", LISTENERS).await,
        Audience::gather(&builds.0[1].gateways[1], "room", LISTENERS).await,
    ];
    builds.compare_memory(table, "beside 5,000 clients").await;
    for (times, messages) in [(10, 1), (3, BURST)] {
        let rounds = in_turns(async |n| audiences[n].cpu_us(times, messages).await).await;
        let what = format!("a frame to a topic, {messages} at a time: CPU time of the gateway");
        report(table, &what, "us", &rounds, |us| *us);
    }
}

/// Measures the follower that has the watches of some partial replicas, which no entry concerns.
async fn partial_replicas(table: &mut Table, builds: &Builds) {
    let watched = builds.each(Build::follower_with_partial_replicas).await;
    let mut callers = builds
        .each(async |of| Caller::new(&of.cluster, 0).await)
        .await;

    let rounds = in_turns(async |n| {
        let register = async {
            callers[n]
                .register_exactly(LONE_REGISTRATIONS as u64, 1)
                .await;
            LONE_REGISTRATIONS
        };
        Usage::of(&[watched[n].0], register).await
    })
    .await;
    let what = "an entry at a follower with 12 partial replicas: CPU time";
    report(table, what, "us", &rounds, |of| of.cpu_us);
    report(table, "... wake-ups", "count", &rounds, |of| of.wake_ups);
}

async fn churn(table: &mut Table, builds: &Builds) {
    let rooms = Rooms::of(CHURNING as u64);
    let open = async |of: &Build| Servers::open(&of.cluster, None, rooms).await;
    let mut servers = builds.each(open).await;
    for serials in rooms.batches() {
        for servers in &mut servers {
            servers.register(0..SESSIONS, &serials).await;
        }
    }

    let replace = async |n: usize| {
        for _ in 0..CHURNING / 10 / rooms.replaced_at_once() as usize {
            servers[n].replace_next().await;
        }
        CHURNING / 10
    };
    builds
        .compare(table, "a replaced connection with topics", replace)
        .await;
    builds.compare_memory(table, "after that churn").await;
}

async fn batched_registrations(table: &mut Table, builds: &Builds) {
    let open = async |of: &Build| registrations::gateways(&of.cluster).await;
    let mut callers = builds.each(open).await;

    let register =
        async |n: usize| registrations::in_batches(&mut callers[n], MILLION / ROUNDS).await;
    let rounds = builds
        .compare(table, "a batched registration", register)
        .await;
    report(
        table,
        "... time, the inverse of the rate",
        "us",
        &rounds,
        |of| of.wait_us,
    );
    builds
        .compare_memory(table, "with a million connections")
        .await;
}

async fn joins(table: &mut Table, builds: &Builds) {
    let open = async |of: &Build| topics::sessions(&of.cluster).await;
    let mut sessions = builds.each(open).await;

    let count = MILLION / ROUNDS;
    let mut joined = [0; 2];
    let join = async |n: usize| {
        let first = joined[n];
        joined[n] += count as u64;
        topics::join(&mut sessions[n], first..joined[n]).await;
        count
    };
    builds.compare(table, "a new topic", join).await;
    builds.compare_memory(table, "with a million topics").await;
}
