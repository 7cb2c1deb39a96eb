//! Stored messages for the clients of this gateway: the places at which their streams begin, and
//! the answers to the checks of their cursors.
//!
//! - `confirmations`: confirmations of inboxes, which all clients send together
//! - `reads`: requests to the store, which the clients of a topic share
//! - `segment`: a part of a stream, encoded for clients

mod confirmations;
mod reads;
mod segment;

use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_directory::{Stream, StreamKind, scope};
use switchboard_push::storage::message::stream_of;
use switchboard_push::storage::store::{MessageStore, STORE_TIMEOUT};
use switchboard_push::view::View;
use switchboard_runtime::random;
use switchboard_wire::stored::Position;
use tokio::time::sleep;

use crate::connection::handle::Handle;
use crate::metrics::GatewayMetrics;
use crate::recovery::cursors::{
    Check, CheckResult, CursorPlace, GapReason, INBOX, Need, Start, StreamOpening,
};
use crate::replica::Replica;
use crate::table::ConnectionTable;
use confirmations::Confirmations;
use reads::{Bounds, NoAnswer, Reads};
use segment::RecoveredMessage;

/// Longest delay of a `welcome` or a subscription for the start of a stream. After it, the stream
/// begins with a gap. The delay outlasts the election of a leader.
const OPEN_WITHIN: Duration = STORE_TIMEOUT;

/// Wait of an early message for its predecessor, which another sender is routing.
const EARLY_GRACE: Duration = Duration::from_millis(20);

/// Pause of a cursor after the store has failed.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Access of clients to the store.
#[derive(Debug)]
pub(crate) struct StoredStreams {
    replica: Arc<Replica>,
    table: Arc<ConnectionTable>,
    reads: Reads,
    confirmations: Confirmations,
}

impl StoredStreams {
    pub(crate) fn new(
        replica: Arc<Replica>,
        table: Arc<ConnectionTable>,
        store: Arc<dyn MessageStore>,
        metrics: GatewayMetrics,
    ) -> Self {
        Self {
            replica,
            table,
            confirmations: Confirmations::new(Arc::clone(&store), metrics.clone()),
            reads: Reads::new(store, metrics),
        }
    }

    /// Confirms the inbox of a client up to a position, if a rule covers it.
    pub(crate) fn confirm(&self, handle: &Handle, position: Position) {
        if let Some(stream) = self.replica.stream(StreamKind::Inbox, &handle.client.user) {
            self.confirmations.add(stream, position);
        }
    }

    /// Finds the places at which streams begin: the inbox, or topics as the client names them. Call
    /// this before the client is confirmed, so that no later push lies before its place.
    pub(crate) async fn openings(
        &self,
        handle: &Handle,
        starts: Vec<(Arc<str>, Start)>,
    ) -> Vec<StreamOpening> {
        let deadline = Deadline::after(OPEN_WITHIN);
        let open = |(name, start): (Arc<str>, Start)| {
            let (kind, stored) = stored_name(handle, &name);
            let stream = self.replica.stream(kind, &stored);
            let is_wanted = start.is_named() || stream.is_some();
            is_wanted.then_some(async move {
                StreamOpening {
                    place: self.place(stream, start, deadline).await,
                    name,
                    start,
                }
            })
        };

        join_all(starts.into_iter().filter_map(open).collect::<Vec<_>>()).await
    }

    /// Begins the streams that have got a rule since their subscription, for a client that follows
    /// all. Nothing else reveals a first message whose sender has died.
    pub(crate) fn follow_new_rules(&self, handle: &Handle) {
        let rules = self.replica.message_rules();
        if rules.of_app(scope::app_of(&handle.client.user)).is_none()
            || !handle.follows_all_streams()
        {
            return;
        }

        if rules
            .stream(StreamKind::Inbox, &handle.client.user)
            .is_some()
        {
            handle.open_late_stream(INBOX);
        }
        for topic in self.table.subscriptions().of_connection(handle.serial()) {
            let name = scope::bare(&topic);
            if !handle.follows_stream(name) && rules.stream(StreamKind::Topic, &topic).is_some() {
                handle.open_late_stream(name);
            }
        }
    }

    async fn place(&self, stream: Option<Stream>, start: Start, deadline: Deadline) -> CursorPlace {
        let last = match start {
            Start::Since(position) => return CursorPlace::At(position),
            Start::Confirmed => {
                let bounds = self.first_bounds(stream, 0, deadline).await;
                return bounds.map_or(CursorPlace::Confirmed, |it| CursorPlace::At(it.confirmed));
            }
            Start::Invalid => {
                return CursorPlace::Unknown {
                    reason: GapReason::InvalidPosition,
                    last: 0,
                };
            }
            Start::AfterGap(last) => {
                return CursorPlace::Unknown {
                    reason: GapReason::NoPosition,
                    last: last.unwrap_or(0),
                };
            }
            Start::Last(last) => last,
            Start::Now => 0,
        };

        let unknown = CursorPlace::Unknown {
            reason: GapReason::NoPosition,
            last,
        };
        let bounds = self.first_bounds(stream, last, deadline).await;
        bounds.map_or(unknown, |bounds| CursorPlace::At(bounds.start))
    }

    async fn first_bounds(
        &self,
        stream: Option<Stream>,
        last: u32,
        deadline: Deadline,
    ) -> Option<Bounds> {
        deadline
            .limit(self.reads.bounds(&stream?, last))
            .await
            .ok()?
            .ok()
    }

    /// Whether a client has the stream with this name. Its rights were checked when it subscribed.
    pub(crate) fn is_subscribed(&self, handle: &Handle, name: &str) -> bool {
        name == INBOX
            || self
                .table
                .subscriptions()
                .has(handle.serial(), &stored_name(handle, name).1)
    }

    /// Answers the question of a cursor.
    pub(crate) async fn answer(&self, handle: &Handle, check: &Check) -> CheckResult {
        if !self.is_subscribed(handle, &check.name) {
            return CheckResult::Left;
        }

        match check.need {
            Need::Local => CheckResult::Skipped,
            Need::AfterGrace => {
                sleep(EARLY_GRACE).await;
                CheckResult::Skipped
            }
            Need::Routine | Need::Fresh | Need::NextPage => {
                match self.ask_store(handle, check).await {
                    Ok(finding) => finding,
                    Err(NoAnswer) => {
                        sleep(random::jittered(RETRY_AFTER, 0.5)).await;
                        CheckResult::Failed
                    }
                }
            }
        }
    }

    async fn ask_store(&self, handle: &Handle, check: &Check) -> Result<CheckResult, NoAnswer> {
        let (kind, name) = stored_name(handle, &check.name);
        let Some(stream) = stream_of(&*self.replica, kind, &name)
            .await
            .map_err(|_| NoAnswer)?
        else {
            return Ok(CheckResult::NotStored);
        };

        let position = match check.place {
            CursorPlace::At(position) => position,
            CursorPlace::Confirmed => {
                let bounds = self.reads.bounds(&stream, 0).await?;
                return Ok(CheckResult::Confirmed(bounds.confirmed));
            }
            CursorPlace::Unknown { last, .. } => {
                return Ok(CheckResult::Gap(
                    self.reads.bounds(&stream, last).await?.start,
                ));
            }
        };

        let is_meant = |message: &RecoveredMessage| self.is_meant(handle, message);
        if kind == StreamKind::Inbox {
            return Ok(self
                .reads
                .own_segment(stream, position.offset)
                .await?
                .after(position, is_meant));
        }

        let head = match self.by_bounds(&stream, position, check.need).await? {
            Break(finding) => return Ok(finding),
            Continue(head) => head,
        };

        let segment = self
            .reads
            .shared_segment(&stream, &name, position.offset)
            .await?;
        Ok(match segment.after(position, is_meant) {
            CheckResult::Messages(messages, former_head) => {
                CheckResult::Messages(messages, head.max(former_head))
            }
            other => other,
        })
    }

    /// Answer that needs no messages, or else an offset that the head has reached: a segment in
    /// memory may be older. Fresh bounds also keep deleted messages from being served out of it.
    async fn by_bounds(
        &self,
        stream: &Stream,
        at: Position,
        need: Need,
    ) -> Result<ControlFlow<CheckResult, u64>, NoAnswer> {
        match need {
            Need::NextPage => return Ok(Continue(at.offset)),
            Need::Routine if self.reads.recent_head(stream) == Some(at) => {
                return Ok(Break(CheckResult::Current));
            }
            _ => {}
        }

        let bounds = self.reads.bounds(stream, 0).await?;
        if at == bounds.head {
            return Ok(Break(CheckResult::Current));
        }
        // The position is from another history than the one in the store.
        if at.offset >= bounds.head.offset {
            return Ok(Break(CheckResult::Gap(bounds.head)));
        }
        // The store has dropped the messages that follow the position.
        if at.offset < bounds.oldest.offset {
            return Ok(Break(CheckResult::Gap(bounds.oldest)));
        }
        Ok(Continue(bounds.head.offset))
    }

    fn is_meant(&self, handle: &Handle, message: &RecoveredMessage) -> bool {
        let RecoveredMessage {
            devices, except, ..
        } = message;
        (devices.is_empty() || devices.contains(&handle.client.device))
            && !except
                .iter()
                .any(|id| self.table.names(*id, handle.serial()))
    }
}

/// Kind and stored name of a client's stream.
fn stored_name(handle: &Handle, name: &str) -> (StreamKind, Arc<str>) {
    match name {
        INBOX => (StreamKind::Inbox, Arc::clone(&handle.client.user)),
        topic => (
            StreamKind::Topic,
            scope::stored(scope::app_of(&handle.client.user), topic),
        ),
    }
}
