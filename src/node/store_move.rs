//! Moves of the embedded store with its messages, as the leader directs and records them.
//!
//! The node with the store copies it, and reports when it has handed the store over. That report
//! outlasts restarts, so any later leader finishes the move.
//!
//! A store that has answered since a move began is never given up. A new leader can't know that of
//! an earlier one, so the caller says with each request what it has seen at the start.

use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Command, RuleCommand, StoreChoice};
use switchboard_push::storage::store::{MessageStore, is_alive};
use switchboard_push::view::View;
use switchboard_raft::MemberState;
use switchboard_runtime::{clock, random};
use switchboard_store::SelectedStore;
use switchboard_wire::store_copy::{CopyRequest, CopyState};
use switchboard_wire::stored::StoreError;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use crate::log::proposals::Proposals;
use crate::log::view::NodeView;
use crate::store_choice::StoreChooser;

/// Interval of the questions to a node that copies. The store pauses for up to one of them.
const ASK_EVERY: Duration = Duration::from_millis(20);

/// Interval of the looks for a handover that no leader has recorded.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Time without an answer after which a move ends.
const SILENCE_MAX: Duration = Duration::from_secs(20);

/// The same time for a store that has never answered, and whose node is silent to the log too.
const DEAD_STORE_SILENCE_MAX: Duration = Duration::from_secs(4);

/// Time after a move in which every process connects to the new node, and so learns of its stop.
/// The former node deletes its file meanwhile, which it can't do once it is removed.
const SETTLES_WITHIN: Duration = Duration::from_millis(1500);

/// Time after which a node that answers and copies nothing counts as stuck.
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// Copies that one move tries.
const ATTEMPTS: usize = 4;

/// Pause between two copies.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Time for which a failure waits for the repeated request of its caller.
const FAILURE_LASTS: Duration = Duration::from_secs(5);

/// Place that the store is to have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    Node(u64),
    AwayFrom(u64),
}

/// Loss of the messages that the caller of a move accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    Never,
    OfDeadStore,
}

/// Reason why the messages can't move.
#[derive(Debug, Clone)]
pub(crate) struct MoveFailure {
    pub(crate) why: String,
    /// Whether the store has answered since the move began.
    pub(crate) is_store_alive: bool,
}

/// Reason why a copy of the store was not completed.
#[derive(Debug, thiserror::Error)]
enum HandoverError {
    #[error("the cluster has no other node")]
    NoTarget,
    #[error("node {0} is no member")]
    NoMember(u64),
    /// Failure as the node with the store has reported it.
    #[error("{0}")]
    CopyFailed(String),
    #[error("node {0} has copied nothing for {limit:?}", limit = STUCK_AFTER)]
    Stuck(u64),
    #[error(transparent)]
    NoAnswer(StoreError),
}

impl HandoverError {
    /// Whether a further copy may succeed.
    fn is_retryable(&self) -> bool {
        matches!(self, Self::NoMember(_) | Self::CopyFailed(_))
    }
}

#[derive(Debug, Clone)]
enum Job {
    None,
    Running(StoreChoice, Destination, Loss),
    Failed(StoreChoice, Destination, MoveFailure, Instant),
}

/// Knowledge about the store during one move.
#[derive(Debug)]
struct Contact {
    /// Whether the store has answered and used its file.
    is_alive: bool,
    /// Time of the latest answer of its node.
    heard: Instant,
}

impl Contact {
    fn note(&mut self, answer: &Result<CopyState, StoreError>) {
        if matches!(answer, Ok(_) | Err(StoreError::Paused(_))) {
            self.heard = Instant::now();
        }

        // A node that can't read its file begins a copy, too.
        self.is_alive |= matches!(
            answer,
            Ok(CopyState::Idle
                | CopyState::Running { bytes: 1.., .. }
                | CopyState::Failed {
                    is_of_target: true,
                    ..
                }
                | CopyState::HandedOver { .. })
        );
    }
}

/// Director of moves, one at a time.
#[derive(Debug)]
pub(crate) struct StoreMover {
    chooser: StoreChooser,
    view: Arc<NodeView>,
    proposals: Proposals,
    pub(crate) store: Arc<SelectedStore>,
    job: watch::Sender<Job>,
    /// Held while a move is recorded and settles, or a member is removed. So the store never moves
    /// to a node that is leaving.
    pub(crate) change_lock: Mutex<()>,
}

impl StoreMover {
    pub(crate) fn new(
        chooser: StoreChooser,
        view: Arc<NodeView>,
        proposals: Proposals,
        store: Arc<SelectedStore>,
    ) -> Self {
        Self {
            chooser,
            view,
            proposals,
            store,
            job: watch::Sender::new(Job::None),
            change_lock: Mutex::default(),
        }
    }

    /// Embedded store, if it is not at this destination.
    pub(crate) fn misplaced(&self, destination: Destination) -> Option<StoreChoice> {
        let store = self.view.store_choice()?;
        if store.is_external {
            return None;
        }

        let is_misplaced = match destination {
            Destination::Node(node) => store.node != node,
            Destination::AwayFrom(node) => store.node == node,
        };
        is_misplaced.then_some(store)
    }

    /// Begins a move unless one runs, and waits for it. The caller finds out by [`Self::misplaced`]
    /// whether it has to ask again.
    pub(crate) async fn advance(
        &self,
        destination: Destination,
        allowed: Loss,
        within: Duration,
    ) -> Result<(), MoveFailure> {
        let Some(former) = self.misplaced(destination) else {
            return Ok(());
        };

        let failure = |job: &Job| match job {
            Job::Failed(of, to, failure, at)
                if (*of, *to) == (former, destination) && at.elapsed() < FAILURE_LASTS =>
            {
                Some(failure.clone())
            }
            _ => None,
        };

        self.job.send_if_modified(|job| {
            let begins = !matches!(job, Job::Running(..)) && failure(job).is_none();
            if begins {
                *job = Job::Running(former, destination, allowed);
            }
            begins
        });

        let mut jobs = self.job.subscribe();
        // After a timeout the move goes on, and the caller asks again.
        let _ = Deadline::after(within)
            .limit(jobs.wait_for(|job| !matches!(job, Job::Running(..))))
            .await;

        // Only one caller gets a failure, so that the next request begins a new move.
        let mut failed = None;
        self.job.send_if_modified(|job| {
            failed = failure(job);
            if failed.is_some() {
                *job = Job::None;
            }
            false
        });
        let Some(mut failed) = failed else {
            return Ok(());
        };

        // The failure is obsolete if the store has changed meanwhile.
        if self.misplaced(destination) != Some(former) {
            return Ok(());
        }

        // Another caller may have begun the move.
        failed.is_store_alive |= allowed == Loss::Never;
        Err(failed)
    }

    /// Carries out the requested moves, and finishes those of earlier leaders, until the task is
    /// dropped.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut jobs = self.job.subscribe();
        let mut leadership = self.chooser.raft.leadership();
        loop {
            let job = jobs.borrow_and_update().clone();
            if let Job::Running(former, destination, allowed) = job {
                let ended = match self.carry_out(former, destination, allowed).await {
                    Ok(()) => Job::None,
                    Err(failure) => Job::Failed(former, destination, failure, Instant::now()),
                };
                self.job.send_replace(ended);
            } else if self.leads() && self.store.pause().is_some() {
                self.record_handover().await;
            }

            let has_duty = self.leads() && self.view.state.rules().store().is_some();
            let period = if has_duty {
                POLL_EVERY
            } else {
                clock::REST_PERIOD
            };
            tokio::select! {
                () = clock::tick(period) => {}
                Ok(()) = leadership.changed() => {}
                _ = jobs.changed() => {}
            }
        }
    }

    fn leads(&self) -> bool {
        self.chooser.raft.leadership().borrow().is_some()
    }

    #[tracing::instrument(name = "store_move", level = "debug", skip_all, fields(from = former.node))]
    async fn carry_out(
        &self,
        former: StoreChoice,
        destination: Destination,
        allowed: Loss,
    ) -> Result<(), MoveFailure> {
        let heard = Instant::now();
        let is_alive = allowed == Loss::Never || is_alive(&*self.store).await;
        let mut contact = Contact { is_alive, heard };

        tracing::debug!(?destination, is_alive, "a move of the message store begins");
        let moved = self.try_targets(former, destination, &mut contact).await;
        let error = moved.as_ref().err().map(ToString::to_string);
        tracing::debug!(error, "the move of the message store has ended");
        moved.map_err(|error| MoveFailure {
            why: error.to_string(),
            is_store_alive: contact.is_alive,
        })
    }

    async fn try_targets(
        &self,
        former: StoreChoice,
        destination: Destination,
        contact: &mut Contact,
    ) -> Result<(), HandoverError> {
        let mut failure = HandoverError::NoTarget;
        for attempt in 0..ATTEMPTS {
            let mut targets = match destination {
                Destination::Node(node) => vec![node],
                Destination::AwayFrom(_) => self.chooser.fittest_first(),
            };
            targets.retain(|node| *node != former.node);
            // Each attempt takes the next target. With few nodes, one gets several attempts.
            let Some(to) = targets.iter().cycle().nth(attempt) else {
                break;
            };

            match self.hand_over(former, *to, contact).await {
                Err(error) if error.is_retryable() => {
                    tracing::debug!(to, attempt, %error, "a copy of the message store failed");
                    failure = error;
                }
                result => return result,
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(failure)
    }

    /// Directs one copy, until the store has another place or this node leads no more.
    async fn hand_over(
        &self,
        former: StoreChoice,
        to: u64,
        contact: &mut Contact,
    ) -> Result<(), HandoverError> {
        let id = random::number();
        let mut latest = CopyState::Idle;
        let mut progressed = Instant::now();

        while self.leads() && self.view.store_choice() == Some(former) {
            // With the same id, the request only reports the progress of the running copy.
            let answer = self
                .store
                .copy(CopyRequest::Begin { id, to: Some(to) })
                .await;
            contact.note(&answer);
            match answer {
                Ok(CopyState::Failed { why, .. }) => return Err(HandoverError::CopyFailed(why)),
                Ok(CopyState::Idle) if self.view.store_choice() == Some(former) => {
                    return Err(HandoverError::NoMember(to));
                }
                Ok(state) => {
                    if matches!(state, CopyState::HandedOver { .. }) {
                        self.record_handover().await;
                        // The time of the recording is no silence of the store.
                        contact.heard = Instant::now();
                    }
                    if state != latest {
                        tracing::debug!(to, ?state, "the copy of the message store goes on");
                        latest = state;
                        progressed = Instant::now();
                    }
                }
                Err(error) if contact.heard.elapsed() >= self.silence_max(former.node, contact) => {
                    return Err(HandoverError::NoAnswer(error));
                }
                Err(_) => {}
            }

            if progressed.elapsed() >= STUCK_AFTER {
                return Err(HandoverError::Stuck(former.node));
            }
            sleep(ASK_EVERY).await;
        }
        Ok(())
    }

    fn is_silent(&self, node: u64) -> bool {
        let members = self.chooser.raft.status().members;
        members
            .iter()
            .all(|member| member.id != node || member.state == MemberState::Silent)
    }

    fn silence_max(&self, node: u64, contact: &Contact) -> Duration {
        if !contact.is_alive && self.is_silent(node) {
            DEAD_STORE_SILENCE_MAX
        } else {
            SILENCE_MAX
        }
    }

    /// Records the move that the node with the store has decided. The next look tries again.
    async fn record_handover(&self) {
        let _guard = self.change_lock.lock().await;
        if self.view.linearize().await.is_err() || !self.leads() {
            return;
        }
        let Some(former) = self.view.store_choice() else {
            return;
        };

        let node = match self.store.copy(CopyRequest::Report).await {
            Ok(CopyState::HandedOver { to, generation }) if generation == former.generation => to,
            _ => return,
        };

        if !self.chooser.is_member(node) {
            // The target has left the cluster. If this request fails, the next look repeats it.
            let _ = self.store.copy(CopyRequest::TakeBack { from: node }).await;
            return;
        }

        let command = Command::Rule(RuleCommand::MoveStore { former, node });
        if self.proposals.propose(command).await.is_ok() {
            tracing::info!(
                former = former.node,
                node,
                "the message store has moved with its messages"
            );
            sleep(SETTLES_WITHIN).await;
        }
    }
}
