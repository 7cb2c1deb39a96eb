//! Instructions of a push in user space, counted by callgrind, beside the floor that answers after
//! its write. Unlike times, the counts hardly depend on other load.

use std::path::{Path, PathBuf};
use std::time::Duration;

use switchboard_test_kit::installed_as;
use tokio::process::Command;

use super::CLIENTS;
use super::bare::{Answer, EXIT};
use super::callers::{BATCH, NodeLibrary, push_rounds};
use super::clients::{Clients, Dialect};
use super::profile::{PARTS, Profile};
use crate::floors::{Program, connect_within};
use crate::processes::{Cluster, READY};
use crate::push::CALLERS;
use crate::table::{Table, Target, shown};

/// Messages for each client in a measurement.
const ROUNDS: usize = 5;

/// Lease that outlasts the pauses of a gateway under valgrind.
const LEASE: &str = "30s";

/// Longest time of the Node library for its pushes.
const LIBRARY_WITHIN: Duration = Duration::from_secs(120);

/// Load of one measurement.
struct Case {
    /// Part of the names of the profiles.
    name: &'static str,
    what: &'static str,
    is_across: bool,
    load: Load,
}

/// Senders of the pushes.
enum Load {
    Requests { callers: usize, batch: usize },
    NodeLibrary,
}

/// Batches have one caller, so that each write to a client has one message.
const CASES: [Case; 4] = [
    Case {
        name: "single",
        what: "one server",
        is_across: false,
        load: Load::Requests {
            callers: CALLERS,
            batch: 1,
        },
    },
    Case {
        name: "across",
        what: "across",
        is_across: true,
        load: Load::Requests {
            callers: CALLERS,
            batch: 1,
        },
    },
    Case {
        name: "batch",
        what: "across, 100 a request",
        is_across: true,
        load: Load::Requests {
            callers: 1,
            batch: BATCH,
        },
    },
    Case {
        name: "library",
        what: "across, Node library",
        is_across: true,
        load: Load::NodeLibrary,
    },
];

/// Server under callgrind.
struct Profiled {
    /// Start of the names of its profiles.
    name: &'static str,
    pid: u32,
    api: String,
}

/// Folder of the profiles, which stay for `callgrind_annotate`.
fn folder() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("callgrind")
}

/// Words before the command of the server with this name.
fn callgrind(name: &str) -> Vec<String> {
    let file = format!("--callgrind-out-file={}", folder().join(name).display());
    // Valgrind runs one thread at a time; by default a busy one starves the others.
    [
        "valgrind",
        "--quiet",
        "--tool=callgrind",
        "--fair-sched=yes",
        &file,
    ]
    .map(str::to_owned)
    .into()
}

impl Profiled {
    async fn control(&self, command: &str) {
        let output = Command::new("callgrind_control")
            .args([command, &self.pid.to_string()])
            .output()
            .await;
        let output = output.expect("callgrind_control comes with valgrind");
        assert!(output.status.success(), "{output:?}");
    }

    /// Writes the profile since the last `--zero`, and reads it.
    async fn dump(&self, number: usize, case: &Case) -> Profile {
        self.control("--dump").await;
        let [dumped, kept] = [&number.to_string(), case.name]
            .map(|end| folder().join(self.name).with_extension(end));
        std::fs::rename(dumped, &kept).expect("callgrind numbers its dumps from 1");
        Profile::of(&std::fs::read_to_string(kept).expect("a profile is text"))
    }
}

/// Instructions of both servers for each push, for each of the [`CASES`]. Without a library, the
/// last case is missing.
async fn count(
    servers: &[Profiled; 2],
    clients: &Clients,
    mut library: Option<NodeLibrary>,
) -> Vec<Profile> {
    let ([entrance, exit], pushes, mut profiles) = (servers, ROUNDS * CLIENTS, Vec::new());
    for (number, case) in (1..).zip(&CASES) {
        let api = if case.is_across {
            &entrance.api
        } else {
            &exit.api
        };
        let mut push = async |rounds: usize| {
            match case.load {
                Load::Requests { callers, batch } => push_rounds(api, callers, batch, rounds).await,
                Load::NodeLibrary => drop(
                    library
                        .as_mut()?
                        .call(LIBRARY_WITHIN, rounds * CLIENTS)
                        .await,
                ),
            }
            Some(())
        };
        // The first round opens links and fills buffers.
        let Some(()) = push(1).await else { break };
        let received = clients.settled().await;
        for server in servers {
            server.control("--zero").await;
        }
        push(ROUNDS).await;
        let [first, second] = [
            entrance.dump(number, case).await,
            exit.dump(number, case).await,
        ]
        .map(|all| all.per(pushes));
        assert_eq!(
            clients.settled().await - received,
            pushes as u64,
            "{}: messages at the clients",
            case.what
        );
        println!(
            "  {}: {} in {}, {} in {}",
            case.what,
            shown(first.total()),
            entrance.name,
            shown(second.total()),
            exit.name
        );
        profiles.push(if case.is_across {
            first.plus(second)
        } else {
            second
        });
    }
    profiles
}

async fn of_floor(cluster: &Cluster) -> Vec<Profile> {
    let [a, b] = [88, 89].map(|n| format!("{}:8000", cluster.host(n)));
    let start = async |name, api: &String, addresses: &str| {
        let program =
            Program::start_under(&callgrind(name), &[Answer::AfterWrite.role(), addresses]);
        drop(connect_within(api, READY).await);
        (
            Profiled {
                name,
                pid: program.id(),
                api: api.clone(),
            },
            program,
        )
    };
    let (exit, _exit) = start("bare-exit", &b, &b).await;
    let (entrance, _entrance) = start("bare-entrance", &a, &format!("{a}{EXIT}{b}")).await;
    let clients = Clients::connect(&b, Dialect::Plain).await;
    // The floor does not serve the stream of the libraries.
    count(&[entrance, exit], &clients, None).await
}

async fn of_gateways(cluster: &Cluster) -> Vec<Profile> {
    let start = async |name, n| {
        let gateway = cluster.gateway_under(callgrind(name), n, LEASE).await;
        (
            Profiled {
                name,
                pid: gateway.pid(),
                api: gateway.api.clone(),
            },
            gateway,
        )
    };
    let ((entrance, _entrance), (exit, gateway)) = (
        start("gateway-entrance", 1).await,
        start("gateway-exit", 2).await,
    );
    let clients = Clients::connect(&gateway.clients, Dialect::Switchboard).await;
    let library = NodeLibrary::start(&entrance.api);
    count(&[entrance, exit], &clients, library).await
}

pub(crate) async fn run(table: &mut Table) {
    if installed_as(&["valgrind"]).is_none() {
        return;
    }
    std::fs::create_dir_all(folder()).expect("a folder can be created");
    let cluster = Cluster::start().await;
    let (floors, own) = (of_floor(&cluster).await, of_gateways(&cluster).await);
    for (index, (part, _)) in PARTS.iter().enumerate() {
        let thousands = |profile: &Profile| format!("{:.1}", profile.0[index] / 1e3);
        let cell = |(case, own): (usize, &Profile)| match floors.get(case) {
            Some(floor) => format!("{} ({})", thousands(own), thousands(floor)),
            None => thousands(own),
        };
        let cells = Vec::from_iter(own.iter().enumerate().map(cell));
        println!("  | {part} | {} |", cells.join(" | "));
    }
    for (position, (case, own)) in CASES.iter().zip(own).enumerate() {
        let floor = floors.get(position);
        let beside = floor.map(|floor| ("bare, answer after the write", floor.total()));
        table.line(
            &format!("push, {}", case.what),
            "instructions",
            Target::None,
            own.total(),
            beside,
        );
    }
    println!("  profiles: {}", folder().display());
}
