//! Operations of a batch: connections are registered, unregistered and get new metadata; sessions
//! join and leave topics.

use std::sync::Arc;

use super::command::{Batch, Op, Reason};
use super::ids::{ConnectionId, Epoch, Serial};
use super::outcome::{BatchDone, BatchRefused, Connection, Event, OpOutcome, OpRefused};
use super::sessions::SessionDeltas;
use super::state::{Directory, check_text};

/// Context of a batch while it is applied: copied data of its session, and the changes to it.
pub(super) struct BatchContext<'a> {
    pub(super) epoch: Epoch,
    pub(super) gateway: Arc<str>,
    /// Identity of the process that holds the session.
    pub(super) nonce: Arc<str>,
    pub(super) last_serial: Option<Serial>,
    pub(super) topics: u64,
    pub(super) counts: SessionDeltas,
    pub(super) events: &'a mut Vec<Event>,
}

impl BatchContext<'_> {
    pub(super) fn id(&self, serial: Serial) -> ConnectionId {
        ConnectionId {
            epoch: self.epoch,
            serial,
        }
    }
}

impl Directory {
    /// Applies a batch, unless its session has ended or its number is not the next one.
    pub(super) fn apply_batch(
        &mut self,
        batch: &Batch,
        events: &mut Vec<Event>,
    ) -> Result<BatchDone, BatchRefused> {
        let epoch = batch.epoch;
        let alive = self.sessions.get(&epoch).ok_or(BatchRefused::Fenced)?;
        if let Some(answer) = batch.seq.and_then(|seq| alive.window.answer(seq)) {
            return answer;
        }

        if batch.ops.len() > 1 {
            let newcomers = batch.ops.iter().filter_map(|op| {
                if let Op::Register(new) = op {
                    Some(new)
                } else {
                    None
                }
            });
            self.users
                .prefetch(newcomers.map(|register| &*register.user));
        }

        let mut context = BatchContext {
            epoch,
            gateway: Arc::clone(&alive.session.gateway),
            nonce: Arc::clone(&alive.session.nonce),
            last_serial: alive.last_serial,
            topics: alive.topics,
            counts: SessionDeltas::default(),
            events,
        };
        let ops = batch
            .ops
            .iter()
            .map(|op| {
                self.apply_op(&mut context, op)
                    .unwrap_or_else(OpOutcome::Refused)
            })
            .collect();
        self.apply_deltas(context.counts);

        let done = BatchDone {
            revision: self.revision,
            ops,
        };

        let alive = Arc::make_mut(
            self.sessions
                .get_mut(&epoch)
                .expect("no operation ends a session"),
        );
        alive.last_serial = context.last_serial;
        alive.topics = context.topics;
        if batch.seq.is_some() {
            alive.window.push(done.clone());
        }
        Ok(done)
    }

    fn apply_op(
        &mut self,
        context: &mut BatchContext<'_>,
        op: &Op,
    ) -> Result<OpOutcome, OpRefused> {
        match op {
            Op::Register(register) => self.register(context, register),
            Op::Unregister { serial, reason } => Ok(OpOutcome::Unregistered {
                existed: self.unregister(context, context.id(*serial), *reason),
            }),
            Op::Meta {
                serial,
                meta,
                if_version,
            } => self
                .set_meta(context, context.id(*serial), meta, *if_version)
                .map(|version| OpOutcome::MetaSet { version }),
            Op::Join { topics } => self
                .join(context, topics)
                .map(|changed| OpOutcome::Topics { changed }),
            Op::Leave { topics } => self
                .leave(context, topics)
                .map(|changed| OpOutcome::Topics { changed }),
            Op::MembersReported {
                version,
                except_apps,
            } => {
                self.report_members(context.epoch, *version, except_apps);
                Ok(OpOutcome::Topics { changed: 0 })
            }
        }
    }

    /// Removes a connection that is no longer served, or no longer waits. The same operation grants
    /// the connections that waited for it, so that the user is not offline in between.
    fn unregister(
        &mut self,
        context: &mut BatchContext<'_>,
        id: ConnectionId,
        reason: Reason,
    ) -> bool {
        let contested = self.withdraw(id);
        let closed = self.remove_connection(id);

        let user = match (&closed, &contested) {
            (Some(closed), _) => Arc::clone(&closed.user),
            (None, Some(user)) => Arc::clone(user),
            (None, None) => return false,
        };

        if let Some(closed) = &closed {
            context.counts.closed(id.epoch, closed);
        }

        let was_online = closed.is_some() || self.is_online(&user);
        let granted = match &contested {
            Some(user) => self.grant_unblocked(user, &mut context.counts),
            None => Vec::new(),
        };

        if let Some(closed) = closed {
            let last = !self.is_online(&user);
            let gateway = Arc::clone(&context.gateway);
            context.events.push(Event::Closed {
                id,
                user,
                gateway,
                granted: closed.granted,
                reason,
                last,
            });
        }
        self.emit_opened(granted, !was_online, context.events);
        true
    }

    fn set_meta(
        &mut self,
        context: &mut BatchContext<'_>,
        id: ConnectionId,
        meta: &Arc<str>,
        if_version: Option<u32>,
    ) -> Result<u32, OpRefused> {
        check_text(Some(meta)).map_err(OpRefused::Invalid)?;
        let before = self.pages.get(id).ok_or(OpRefused::NotFound)?;
        let current = before.meta_version;
        if if_version.is_some_and(|version| version != current) {
            return Err(OpRefused::VersionMismatch { current });
        }

        let version = current.saturating_add(1);
        let after = Connection {
            meta: Some(Arc::clone(meta)),
            meta_version: version,
            ..before.to_connection()
        };

        self.pages.put(id, &after);
        context.events.push(Event::MetaChanged {
            id,
            user: after.user,
            gateway: Arc::clone(&context.gateway),
            granted: after.granted,
            meta: Arc::clone(meta),
            version,
        });
        Ok(version)
    }
}
