//! Records of the open and the recently closed streams of a carrier, for operators.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::AttachmentId;
use switchboard_runtime::clock::millis;
use switchboard_wire::stream_report::{StreamClose, StreamEnd, StreamOrigin, StreamReport};
use tokio::time::Instant;

/// Most records of closed streams. A node lists as many ends of sessions.
const CLOSED_MAX: usize = 4096;

/// Time for which a closed stream is reported. Its session may outlast it by a lease, and a node
/// lists that end for 10 minutes.
const CLOSED_RETENTION: Duration = Duration::from_secs(12 * 60);

/// Records of one carrier.
#[derive(Debug, Default)]
pub(super) struct Records {
    open: BTreeMap<AttachmentId, Record>,
    /// The oldest first.
    closed: VecDeque<ClosedRecord>,
}

/// Facts about one stream.
#[derive(Debug)]
pub(super) struct Record {
    id: AttachmentId,
    name: Arc<str>,
    origin: Arc<StreamOrigin>,
    opened: Instant,
    pub(super) draining_since: Option<Instant>,
    /// End that the stream has if it closes now. `None` until the directory has accepted the
    /// attachment, because a caller can name any session.
    pub(super) end: Option<StreamEnd>,
}

#[derive(Debug)]
struct ClosedRecord {
    record: Record,
    end: StreamEnd,
    at: Instant,
}

impl Records {
    pub(super) fn open(&mut self, id: AttachmentId, name: Arc<str>, origin: Arc<StreamOrigin>) {
        let record = Record {
            id,
            name,
            origin,
            opened: Instant::now(),
            draining_since: None,
            end: None,
        };
        self.open.insert(id, record);
    }

    pub(super) fn of_open(&mut self, id: AttachmentId) -> &mut Record {
        self.open.get_mut(&id).expect("an open stream has a record")
    }

    pub(super) fn close(&mut self, id: AttachmentId) {
        let Some(record @ Record { end: Some(end), .. }) = self.open.remove(&id) else {
            return;
        };

        if self.closed.len() >= CLOSED_MAX {
            self.closed.pop_front();
        }
        let at = Instant::now();
        self.closed.push_back(ClosedRecord { record, end, at });
    }

    /// Lists all streams. The caller adds their stalls.
    pub(super) fn list(&mut self) -> Vec<StreamReport> {
        self.closed
            .retain(|closed| closed.at.elapsed() < CLOSED_RETENTION);

        let open = self.open.values().map(|record| record.report(None));
        let closed = self.closed.iter().map(|closed| {
            closed.record.report(Some(StreamClose {
                end: closed.end,
                age_ms: millis(closed.at.elapsed()),
            }))
        });
        open.chain(closed).collect()
    }
}

impl Record {
    fn report(&self, close: Option<StreamClose>) -> StreamReport {
        StreamReport {
            id: self.id,
            name: Arc::clone(&self.name),
            origin: Arc::clone(&self.origin),
            age_ms: millis(self.opened.elapsed()),
            is_stalled: false,
            draining_ms: self.draining_since.map(|since| millis(since.elapsed())),
            close,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_and_close(records: &mut Records, epoch: u64, end: Option<StreamEnd>) {
        let id = AttachmentId { epoch, number: 1 };
        records.open(id, "chat".into(), Arc::default());
        records.of_open(id).end = end;
        records.close(id);
    }

    #[tokio::test(start_paused = true)]
    async fn only_attached_streams_leave_records_and_these_are_limited() {
        let mut records = Records::default();
        open_and_close(&mut records, 1, None);
        assert_eq!(records.list(), []);

        for epoch in 0..CLOSED_MAX as u64 + 5 {
            open_and_close(&mut records, epoch, Some(StreamEnd::Lost));
        }
        assert_eq!(records.list().len(), CLOSED_MAX);
        assert_eq!(records.list()[0].id.epoch, 5);

        tokio::time::advance(CLOSED_RETENTION).await;
        assert_eq!(records.list(), []);
    }
}
