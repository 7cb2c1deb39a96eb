//! Waits of senders for the next attachment of a session whose carrier is lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch};
use switchboard_runtime::lock::ReadMostly;
use tokio::sync::Mutex;

/// Time from the loss of a carrier in which messages wait for the next one.
const REATTACH_WITHIN: Duration = Duration::from_secs(1);

/// Further time for which the loss is remembered, so that nobody waits for it again. It is the
/// longest lease.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Sessions whose carrier was lost a moment ago.
#[derive(Debug, Default)]
pub(super) struct Reattachments(ReadMostly<BTreeMap<Epoch, Arc<Reattachment>>>);

/// Wait for the next attachment of one session. Each waiting sender holds a reference.
#[derive(Debug)]
pub(super) struct Reattachment {
    /// Number of the lost attachment.
    pub(super) lost: u64,
    pub(super) deadline: Deadline,
    /// Queue of the senders.
    pub(super) turn: Mutex<()>,
}

impl Reattachments {
    /// Wait that has senders, which a new message must not overtake.
    pub(super) fn ongoing(&self, epoch: Epoch) -> Option<Arc<Reattachment>> {
        self.0
            .read()
            .get(&epoch)
            .filter(|wait| Arc::strong_count(wait) > 1)
            .cloned()
    }

    /// Wait that follows the loss of an attachment.
    pub(super) fn after(&self, AttachmentId { epoch, number }: AttachmentId) -> Arc<Reattachment> {
        let all = &mut *self.0.write();
        all.retain(|of, wait| {
            let is_over = wait.deadline.extended(REMEMBERED_FOR).has_passed()
                || (*of == epoch && wait.lost < number);
            !is_over || Arc::strong_count(wait) > 1
        });
        let deadline = Deadline::after(REATTACH_WITHIN);
        let wait = || {
            Arc::new(Reattachment {
                lost: number,
                deadline,
                turn: Mutex::default(),
            })
        };
        Arc::clone(all.entry(epoch).or_insert_with(wait))
    }
}
