//! CPU time of pushes and fan-out in this build, beside another build: an earlier release, or one
//! with another allocator.

use std::path::PathBuf;

use super::gateways::{Audience, BURST};
use super::processes::Cluster;
use super::push::{Form, Receivers};
use super::streams;
use super::table::{Table, Target, median};

/// Variable with the path of the other program.
const PEER_VARIABLE: &str = "SWITCHBOARD_PEER";

const ROUNDS: usize = 9;

/// Pushes that a busy process has open on its stream.
const OPEN_PUSHES: usize = 64;

/// Subscribers at the gateway of each build.
const LISTENERS: usize = 5000;

/// Program of the other build. Prints a note if there is none.
pub(crate) fn other_program() -> Option<PathBuf> {
    let program = std::env::var_os(PEER_VARIABLE).map(PathBuf::from);
    if program.is_none() {
        println!("  SKIPPED the other build: {PEER_VARIABLE} names no program");
    }
    program
}

pub(crate) async fn run(table: &mut Table) {
    let Some(peer) = other_program() else {
        return;
    };
    let cluster = Cluster::start().await;
    let own = [
        cluster.gateway(1, "3s").await,
        cluster.gateway(2, "3s").await,
    ];
    let other = [
        cluster.gateway_of(peer.clone(), 3, "3s", &[]).await,
        cluster.gateway_of(peer, 4, "3s", &[]).await,
    ];
    let builds = [&own, &other];
    let pushes = in_turns(async |build| {
        let [entrance, exit] = builds[build];
        let receivers = Receivers::gather(entrance, exit).await;
        [
            receivers.cpu_us([entrance, exit], Form::Single).await,
            receivers.cpu_us([entrance, exit], Form::Batch).await,
            receivers.cpu_us([entrance, exit], Form::Gathered).await,
        ]
    });
    report(
        table,
        [
            "CPU time of a push, 1 in a request",
            "... 100 in a request",
            "... 100 gathered by a library",
        ],
        &pushes.await,
    );

    let streamed = in_turns(async |build| {
        let carriers = builds[build].each_ref();
        [
            streams::cpu_us(carriers, 1).await,
            streams::cpu_us(carriers, OPEN_PUSHES).await,
        ]
    });
    report(
        table,
        ["CPU time of a push between streams, 1 open", "... 64 open"],
        &streamed.await,
    );

    let audiences = [
        Audience::gather(&own[1], "room-a", LISTENERS).await,
        Audience::gather(&other[1], "room-b", LISTENERS).await,
    ];
    let frames = in_turns(async |build| {
        [
            audiences[build].cpu_us(20, 1).await,
            audiences[build].cpu_us(8, BURST).await,
        ]
    });
    report(
        table,
        [
            "CPU time of a frame to a topic, 1 message at a time",
            "... 50 at a time",
        ],
        &frames.await,
    );
}

/// Measures some things with both builds. The builds take turns, so that other load on the machine
/// affects both. Returns the rounds of each build.
async fn in_turns<const N: usize>(measure: impl AsyncFn(usize) -> [f64; N]) -> [Vec<[f64; N]>; 2] {
    let mut rounds = [Vec::new(), Vec::new()];
    for build in [0, 1, 1, 0].into_iter().cycle().take(2 * ROUNDS) {
        rounds[build].push(measure(build).await);
    }
    rounds
}

fn report<const N: usize>(table: &mut Table, names: [&str; N], rounds: &[Vec<[f64; N]>; 2]) {
    for (position, name) in names.into_iter().enumerate() {
        let of = |build: usize| {
            median(
                &rounds[build]
                    .iter()
                    .map(|round| round[position])
                    .collect::<Vec<_>>(),
            )
            .0
        };
        table.line(
            name,
            "us",
            Target::None,
            of(0),
            Some(("the other build", of(1))),
        );
    }
}
