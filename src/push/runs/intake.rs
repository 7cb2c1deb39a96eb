//! Batches from the queue of a sequence, and their way through the store.
//!
//! A stored push keeps its place while the store answers. If the store is away, the push steps
//! aside, with the later pushes to its target. All others pass them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use smallvec::smallvec;
use switchboard_deadline::Deadline;
use switchboard_wire::delivery::SmallList;

use super::results::{FinishedPush, OnResults};
use crate::order::{QueuedPush, Sequence};
use crate::request::{PushRequest, Target};
use crate::router::{Local, Router};
use crate::storage::append::{Appended, apply_link};
use crate::view::{Need, TopicSessions, View};

/// Time without an answer after which a store that has announced no pause counts as away.
const STORE_AWAY_AFTER: Duration = Duration::from_millis(250);

/// Pushes that are ready to find their receivers.
pub(super) struct ReadyBatch {
    pub(super) pushes: Vec<QueuedPush>,
    /// Whether no majority has confirmed the view for them.
    pub(super) is_stale: bool,
}

/// Source of the batches of one sequence.
pub(super) struct Intake<'a, V, L> {
    router: &'a Router<V, L>,
    sequence: &'a Sequence,
    on_results: &'a OnResults<'a>,
    parked: Option<ParkedPushes<'a>>,
}

/// Pushes that wait for a store which is away.
struct ParkedPushes<'a> {
    /// Results for the tags of the stored ones among `pushes`, in their order.
    append: BoxFuture<'a, Vec<(usize, Appended)>>,
    pushes: Vec<QueuedPush>,
    /// Pushes that came after the start of the append.
    later: Vec<QueuedPush>,
    targets: BTreeSet<Target>,
}

impl<'a, V: View, L: Local> Intake<'a, V, L> {
    pub(super) fn new(
        router: &'a Router<V, L>,
        sequence: &'a Sequence,
        on_results: &'a OnResults<'a>,
    ) -> Self {
        Self {
            router,
            sequence,
            on_results,
            parked: None,
        }
    }

    /// Waits for the next batch, which may be empty.
    pub(super) async fn next(&mut self) -> ReadyBatch {
        let pushes = match &mut self.parked {
            None => self.sequence.take().await,
            Some(parked) => tokio::select! {
                biased;
                appended = &mut parked.append => {
                    return Box::pin(self.unpark(appended)).await;
                }
                pushes = self.sequence.take() => pushes,
            },
        };

        let batch = self.freshen(pushes).await;
        let view = &*self.router.view;
        let needs_store = |push: &QueuedPush| push.request.needs_store(view);
        if let Some(parked) = &mut self.parked {
            // Only one append is open at a time, so that stored pushes keep their order.
            let mut pushes = batch.pushes;
            let held = extract_held(&mut pushes, &mut parked.targets, needs_store);
            parked.later.extend(held);
            ReadyBatch { pushes, ..batch }
        } else if batch.pushes.iter().any(needs_store) {
            Box::pin(self.store(batch)).await
        } else {
            batch
        }
    }

    /// Makes the view young, and has it hold the targets, so that the runs need no lookups.
    async fn freshen(&mut self, pushes: Vec<QueuedPush>) -> ReadyBatch {
        let requests = pushes.iter().map(|push| &push.request);
        let is_stale = !self.router.freshen(requests).await;

        let view = &*self.router.view;
        if pushes.len() > 1 && !(view.holds_all() && view.holds_all_topics()) {
            Box::pin(look_up(view, &pushes)).await;
        }
        ReadyBatch { pushes, is_stale }
    }

    /// Stores the pushes that need it. If the store is away, only the others are returned.
    async fn store(&mut self, batch: ReadyBatch) -> ReadyBatch {
        let router = self.router;
        let mut pushes = batch.pushes;
        let (tags, requests): (Vec<usize>, Vec<PushRequest>) = pushes
            .iter()
            .filter(|push| push.request.needs_store(&*router.view))
            .map(|push| (push.tag, push.request.clone()))
            .unzip();
        let stored_tags = BTreeSet::from_iter(tags.clone());

        // The future owns its requests, because it outlives this call if the store is away.
        let append = async move {
            tags.into_iter()
                .zip(router.append(&requests).await)
                .collect()
        };
        let mut append = append.boxed();

        if let Ok(appended) = Deadline::after(STORE_AWAY_AFTER).limit(&mut append).await {
            return self.link(pushes, appended).await;
        }

        let mut targets = BTreeSet::new();
        let is_stored = |push: &QueuedPush| stored_tags.contains(&push.tag);
        let held = extract_held(&mut pushes, &mut targets, is_stored);
        self.parked = Some(ParkedPushes {
            append,
            pushes: held,
            later: Vec::new(),
            targets,
        });
        ReadyBatch { pushes, ..batch }
    }

    async fn unpark(&mut self, appended: Vec<(usize, Appended)>) -> ReadyBatch {
        let parked = self.parked.take().expect("its append has just ended");
        self.sequence.put_back(parked.later);
        self.link(parked.pushes, appended).await
    }

    /// Gives stored pushes their ids in the store, and answers those that the store has refused.
    async fn link(
        &mut self,
        pushes: Vec<QueuedPush>,
        appended: Vec<(usize, Appended)>,
    ) -> ReadyBatch {
        let mut appended = appended.into_iter().peekable();
        let mut routed = Vec::with_capacity(pushes.len());
        for mut push in pushes {
            match appended.next_if(|(tag, _)| *tag == push.tag) {
                Some((_, Err(refused))) => {
                    (self.on_results)(smallvec![FinishedPush {
                        tag: push.tag,
                        request: &push.request,
                        result: Err(refused),
                    }]);
                    self.sequence.conclude(1);
                    continue;
                }
                Some((_, Ok(Some(link)))) => {
                    push.stored = Some(apply_link(&mut push.request, link))
                }
                Some((_, Ok(None))) | None => {}
            }
            routed.push(push);
        }

        // A client that joins a stream and then reads its head gets each message in one of the two
        // ways, so the view must be young after the append.
        self.freshen(routed).await
    }
}

/// Takes out the pushes that wait for the store or follow such a push, and adds their targets.
fn extract_held(
    pushes: &mut Vec<QueuedPush>,
    targets: &mut BTreeSet<Target>,
    is_stored: impl Fn(&QueuedPush) -> bool,
) -> Vec<QueuedPush> {
    let is_held = |push: &mut QueuedPush| {
        let own = single_targets(&push.request.target);
        let is_held = is_stored(push) || own.iter().any(|target| targets.contains(target));
        if is_held {
            targets.extend(own);
        }
        is_held
    };
    pushes.extract_if(.., is_held).collect()
}

/// The topics of a list as targets of their own, or else the target itself.
fn single_targets(target: &Target) -> SmallList<Target> {
    match target {
        Target::Topics(topics) => topics.iter().map(Arc::clone).map(Target::Topic).collect(),
        target => smallvec![target.clone()],
    }
}

/// Has a partial view ask for all users and topics at once. Each run reports its own failure.
async fn look_up(view: &dyn View, pushes: &[QueuedPush]) {
    let mut users = BTreeSet::new();
    let mut topics = BTreeSet::new();
    for push in pushes {
        match &push.request.target {
            Target::User(user) => {
                users.insert(&**user);
            }
            target => topics.extend(target.topics()),
        }
    }

    let users = Vec::from_iter(users);
    let topics = TopicSessions::find_all(view, topics, Need::Recurring);
    let _ = tokio::join!(view.users(&users), topics);
}
