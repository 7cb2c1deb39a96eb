//! Links of the internal protocol: routes to other processes, the start of a link, and requests
//! that are multiplexed over one link.

mod address_choice;
mod greeting;
mod names;
mod persistent_link;
mod request_link;
mod routes;
#[cfg(test)]
mod tests;

pub use greeting::{
    CallerLimit, CallerPermit, HTTP_PREAMBLE, Identity, IncomingLink, OutgoingLink, RAFT_PREAMBLE,
    greet,
};
pub use persistent_link::PersistentLink;
pub use request_link::{BrokenLink, PendingRequest, RequestLink, TaggedAnswer};
pub use routes::{RoutedLink, Routes};
