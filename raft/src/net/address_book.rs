//! Current peer addresses of the members.
//!
//! openraft keeps the sender to a member when the member's address changes, and members that all
//! have moved must reach each other before they can commit their new addresses. So every connection
//! to a member takes its address from here.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::time::Instant;

use crate::settings::NodeId;

/// Lifetime of an announced address. A member repeats its announcement every few seconds until the
/// membership has the address.
const ANNOUNCED_FOR: Duration = Duration::from_secs(15);

/// Peer addresses by member.
#[derive(Default)]
pub(crate) struct AddressBook(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    recorded: BTreeMap<NodeId, String>,
    announced: BTreeMap<NodeId, AnnouncedAddress>,
}

struct AnnouncedAddress {
    address: String,
    at: Instant,
}

impl AddressBook {
    /// Takes over the addresses of the latest membership.
    pub(crate) fn record(&self, recorded: BTreeMap<NodeId, String>) {
        let mut entries = self.entries();
        entries.announced.retain(|id, announced| {
            recorded
                .get(id)
                .is_some_and(|known| *known != announced.address)
        });
        entries.recorded = recorded;
    }

    /// Notes the verified address of a member that has moved.
    pub(crate) fn announce(&self, id: NodeId, address: &str) {
        self.entries().announced.insert(
            id,
            AnnouncedAddress {
                address: address.to_owned(),
                at: Instant::now(),
            },
        );
    }

    /// Address of a member, unless the latest membership lacks the member.
    pub(crate) fn of(&self, id: NodeId) -> Option<String> {
        let entries = self.entries();
        if let Some(announced) = entries.announced.get(&id)
            && announced.at.elapsed() < ANNOUNCED_FOR
        {
            return Some(announced.address.clone());
        }
        entries.recorded.get(&id).cloned()
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.0
            .lock()
            .expect("nothing panics while it holds the addresses")
    }
}
