//! Workloads: operations of the clients during a run. Each file defines one workload, the
//! invariants that it proves, and its checkers.

mod append;
mod arrivals;
pub(crate) mod available;
mod broadcasts;
mod cache;
mod calls;
pub mod definition;
mod diagnosis;
mod inboxes;
mod last_look;
mod leaders;
mod lease;
mod lifetime;
mod membership;
mod messages;
mod ownership;
mod presence;
mod probes;
mod push;
mod pushers;
mod reachable;
mod register;
mod resume;
mod rooms;
mod streams;
mod topics;
mod upgrade;
mod users;
mod watch;
mod watchers;
mod webhooks;
mod writers;

use definition::Workload;

/// All workloads.
pub const WORKLOADS: &[Workload] = &[
    register::REGISTER,
    ownership::NEWEST,
    ownership::OLDEST,
    lease::LEASE,
    append::APPEND,
    watch::WATCH,
    webhooks::WEBHOOKS,
    cache::CACHE,
    push::PUSH,
    reachable::REACHABLE,
    broadcasts::BROADCASTS,
    resume::RESUME,
    calls::CALLS,
    streams::STREAMS,
    messages::EMBEDDED,
    messages::REDIS,
    inboxes::EMBEDDED,
    inboxes::REDIS,
    topics::TOPICS,
    presence::PRESENCE,
    rooms::ROOMS,
    arrivals::ARRIVALS,
    membership::MEMBERSHIP,
    leaders::LEADERS,
    upgrade::UPGRADE,
    available::AVAILABLE,
    diagnosis::DIAGNOSIS,
    lifetime::LIFETIME,
];
