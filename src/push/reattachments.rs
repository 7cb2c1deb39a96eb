//! Sessions whose stream was lost a moment ago, so that senders wait for the next one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{AttachmentId, Epoch};
use switchboard_runtime::lock::ReadMostly;
use tokio::sync::Mutex;

/// Time from the loss of a stream in which messages wait for the next one. It covers the restart
/// of a load balancer, and the pause of a process between two attempts.
const REATTACH_WITHIN: Duration = Duration::from_secs(3);

/// Further time for which the loss is remembered, so that nobody waits for it again. It is the
/// longest lease.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);

/// Latest loss of each session.
#[derive(Debug, Default)]
pub(super) struct Reattachments(ReadMostly<BTreeMap<Epoch, Arc<Loss>>>);

/// Loss of the stream of one session, or of the link to its carrier.
#[derive(Debug)]
pub(super) struct Loss {
    /// Number of the attachment.
    attachment: u64,
    pub(super) deadline: Deadline,
    /// Held by the sender that looks for a way on behalf of all.
    pub(super) search: Mutex<()>,
}

impl Reattachments {
    /// Loss for which messages to this attachment wait.
    pub(super) fn awaited(&self, id: AttachmentId) -> Option<Arc<Loss>> {
        let is_awaited =
            |loss: &&Arc<Loss>| loss.attachment == id.number && !loss.deadline.has_passed();
        self.0.read().get(&id.epoch).filter(is_awaited).cloned()
    }

    /// Records the loss of an attachment, unless it is known.
    pub(super) fn note_loss(&self, id: AttachmentId) {
        // All open pushes report the same loss, and only the first needs the write lock.
        let is_known = |loss: &Arc<Loss>| loss.attachment >= id.number;
        if self.0.read().get(&id.epoch).is_some_and(is_known) {
            return;
        }

        let all = &mut *self.0.write();
        all.retain(|epoch, loss| {
            let is_replaced = *epoch == id.epoch && !is_known(loss);
            !is_replaced && !loss.deadline.extended(REMEMBERED_FOR).has_passed()
        });
        all.entry(id.epoch).or_insert_with(|| {
            Arc::new(Loss {
                attachment: id.number,
                deadline: Deadline::after(REATTACH_WITHIN),
                search: Mutex::default(),
            })
        });
    }

    /// Records that an attachment can be reached again.
    pub(super) fn note_return(&self, id: AttachmentId) {
        let is_other = |epoch: &Epoch, loss: &mut Arc<Loss>| {
            *epoch != id.epoch || loss.attachment != id.number
        };
        self.0.write().retain(is_other);
    }
}
