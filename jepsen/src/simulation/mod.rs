//! Simulation of the whole cluster in one thread and in simulated time.
//!
//! Real nodes and gateways run over a simulated network, disks and clocks. The seed determines the
//! faults, and the invariants are checked after every step. The same seed gives the same trace,
//! byte for byte. Each run is a separate process, because a process contains state that no seed
//! controls.
//!
//! | module | content |
//! |---|---|
//! | `runs` | command-line verb: one seed, or many seeds in separate processes |
//! | `course` | one run: start, faults, recovery, final checks |
//! | `book` | trace of all events, and the state that follows from the log |
//! | `checks`, `availability`, `load_checks`, `stream_checks` | checks after each step |
//! | `warnings` | invariants checked in the logs |
//! | `cluster`, `servers` | processes |
//! | `clients`, `prober`, `resumers`, `calls`, `residents`, `rooms` | users and services |
//! | `messages` | services that store messages |
//! | `faults`, `planted` | random faults, and bugs planted on purpose |
//! | `tests` | scenarios: scripted steps in place of random faults and users |
//! | `machine`, `network`, `pipes`, `loads` | simulated clocks, links, sockets and load times |
//! | `randomness`, `world` | random numbers, and the interface to the product |

mod availability;
mod book;
mod calls;
mod checks;
mod clients;
mod cluster;
mod course;
mod faults;
mod load_checks;
mod loads;
mod machine;
mod messages;
mod network;
mod pipes;
mod planted;
mod prober;
mod randomness;
mod residents;
mod resumers;
mod rooms;
mod runs;
mod servers;
mod stream_checks;
#[cfg(test)]
mod tests;
mod warnings;
mod world;

pub use runs::{Arguments, run};
