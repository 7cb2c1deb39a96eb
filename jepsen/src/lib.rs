//! Failure tests of Switchboard.
//!
//! A run starts a cluster of real processes, lets clients use its public interfaces, injects
//! faults, heals them, and records every operation in a history. Checkers then judge the history.
//!
//! | module | content |
//! |---|---|
//! | [`run`] | one run: [cluster](run::cluster), [clients](run::workload), [faults](run::nemesis) |
//! | [`age`] | terms, revisions and serials at which a cluster starts |
//! | [`limits`] | tiny values for the memories and queues of the processes |
//! | [`history`] | operations of clients and nemesis, with their outcomes |
//! | [`check`] | checkers: pure functions from a history to a [`verdict`] |
//! | [`report`] | folder with the verdict, charts and a timeline |
//! | [`simulation`] | the whole cluster in one thread on simulated time |
//! | `calls`, `residents`, `rooms`, `sockets` | clients for both kinds of runs |
//! | `server` | WebSocket server on the registry of the SDK, for both kinds of runs |
//! | [`mutants`] | changes that each break a promise or revert a fix, to test the tests |
//!
//! Invariants of the harness:
//! - An operation without an answer stays `info` forever. A checker must accept both outcomes.
//! - All times come from one clock, the monotonic clock of this process.
//! - A failure of the harness is no verdict. It stops the run, has its own exit code, and keeps the
//!   history recorded so far.
//! - A run removes everything that it created (processes, namespaces, rules, mounts), also after an
//!   interruption.

pub mod age;
mod calls;
pub mod check;
pub mod command_line;
mod correspondents;
pub mod history;
pub mod limits;
pub mod mutants;
pub mod report;
mod residents;
mod rooms;
pub mod run;
mod server;
pub mod simulation;
mod sockets;
pub mod verdict;
