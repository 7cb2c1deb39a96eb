//! Leases: deadlines in the leader's memory, renewals confirmed by a quorum, expiry decided by the
//! log.
//!
//! - A deposed leader does no harm. It can't acknowledge a renewal, because the ReadIndex round
//!   that begins after the renewal arrived fails. It can't end a session, because the proposal
//!   depends on its leadership and is never forwarded.
//! - An acknowledgement never overlooks the end of a session. The session is looked up in a state
//!   that is applied up to the read index, and the read index covers everything that was committed
//!   before the renewal arrived.
//! - A session that is renewed in time does not end. A new leader gives every session a whole
//!   lease. A leader that was stalled, however long, moves the deadlines and lets renewals come in
//!   first. Before a leader proposes an end, it confirms its leadership and checks once more for
//!   renewals that have arrived.

mod claims;
pub(super) mod crash_detection;
pub(super) mod expiry;
mod presence_grace;
pub(super) mod release_callbacks;
mod releases;
mod ticks;

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use switchboard_deadline::Deadline;
use switchboard_directory::{Directory, Epoch, Revision};
use switchboard_peer::lease::stall_grace;
use switchboard_raft::{Leadership, Raft};
use switchboard_runtime::clock::{self, millis};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::log::replicated::ReplicatedDirectory;
use releases::ReleaseLag;
use switchboard_wire::peer::{Answer, Failure};

/// Shortest time between two confirmations, unless a batch waits for one. Renewals that arrive
/// meanwhile share the next one.
const RENEWAL_WINDOW: Duration = Duration::from_millis(20);

/// Interval at which punctual renewals of our own gateways share one confirmation. They have most
/// of their lease left, and no registration waits for them.
const PUNCTUAL_WINDOW: Duration = Duration::from_millis(100);

/// Shortest lease whose renewals wait for that interval: 3 s, the default. The wait then takes at
/// most a sixth of the time between two renewals.
const PUNCTUAL_LEASE_MIN: Duration = PUNCTUAL_WINDOW.saturating_mul(30);

/// Maximum windows that wait for their confirmation. Each of hundreds of servers can have its own.
const WINDOWS_UNDER_WAY: usize = 1024;

/// Interval at which a renewal is checked again while its session is being ended.
const DECISION_PAUSE: Duration = Duration::from_millis(5);

/// Maximum renewals that wait for a confirmation. Gateways renew five times per lease, so this is
/// far above the need of any cluster.
const RENEWALS_WAITING_MAX: usize = 65_536;

/// Lease of one session, as the leader knows it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lease {
    pub(super) length: Duration,
    pub(super) deadline: Instant,
    /// Arrival of the latest renewal, acknowledged or not.
    pub(super) heard: Option<Instant>,
    /// Total extension of the deadline by stalls since the latest renewal arrived, or since the
    /// lease began.
    pub(super) stall_extension: Duration,
    /// Oldest release request that the gateway has not handled.
    lag: ReleaseLag,
    /// Whether that request is so old that renewals no longer extend the lease.
    ignores_releases: bool,
    /// Whether a batch of a custom gateway has arrived since the latest renewal.
    has_batch: bool,
}

/// Longest wait of a renewal for others that can share its confirmation, the shortest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RenewalDelay {
    /// No wait: the renewal is part of a `sync` whose batch has no answer before it.
    None,
    /// Up to [`RENEWAL_WINDOW`].
    Window,
    /// Up to [`PUNCTUAL_WINDOW`].
    Punctual,
}

/// Leases of the current term, while this node leads.
#[derive(Debug)]
pub(super) struct LeaseTable {
    pub(super) leadership: Option<Leadership>,
    pub(super) leases: HashMap<Epoch, Lease>,
    /// Sessions whose end is proposed and not decided yet. Their renewals wait.
    pub(super) ending: HashSet<Epoch>,
    /// Time of the latest self-check of the process.
    pub(super) last_self_check: Instant,
}

/// Renewal that waits for a confirmation.
#[derive(Debug)]
pub(super) struct Renewal {
    epoch: Epoch,
    /// Revision up to which the gateway has handled release requests.
    handled: Revision,
    received: Instant,
    delay: RenewalDelay,
    answer: oneshot::Sender<Result<Answer, Failure>>,
}

/// Leases, shared by the renewal requests and the tasks that maintain them. Lock order: the state
/// before the table.
#[derive(Debug, Clone)]
pub(super) struct Leases {
    table: Arc<Mutex<LeaseTable>>,
    queue: mpsc::Sender<Renewal>,
    /// Whether the table has a leadership. Signals each change of it.
    leads: watch::Sender<bool>,
}

impl LeaseTable {
    /// Gives a whole lease to every session without one, such as new sessions and all those that a
    /// new leader finds. Forgets sessions that are over.
    pub(super) fn admit(&mut self, directory: &Directory) {
        if self.leadership.is_none() {
            return;
        }

        let now = Instant::now();
        for live in directory.sessions() {
            self.leases
                .entry(live.epoch)
                .or_insert_with(|| Lease::new(live.session.lease_ms, now));
        }

        self.leases
            .retain(|epoch, _| directory.session(*epoch).is_some());
    }

    /// Records the arrival of a renewal. Its confirmation may take time, but its gateway is not
    /// silent.
    fn note_arrival(&mut self, epoch: Epoch, received: Instant) {
        if let Some(lease) = self.leases.get_mut(&epoch) {
            lease.heard = Some(received);
            lease.stall_extension = Duration::ZERO;
            lease.has_batch = false;
        }
    }

    /// Extends leases after this process was stalled since `since`, because renewals may have
    /// arrived that it has not read. Deadlines move by the length of the stall, but by at most one
    /// lease between two renewals. After a stall of any length, a session has at least
    /// [`stall_grace`] left, or the time that it had before if that was shorter. So repeated stalls
    /// don't keep a silent session alive.
    pub(super) fn extend_after_stall(&mut self, since: Instant) {
        let now = Instant::now();
        for lease in self.leases.values_mut() {
            let left = lease.expires_at().saturating_duration_since(since);
            let gap = (now - since).min(lease.length.saturating_sub(lease.stall_extension));
            lease.deadline = (lease.deadline + gap).max(now + left.min(stall_grace(lease.length)));
            lease.stall_extension += gap;
        }
    }

    /// Marks at most `limit` sessions whose deadline has passed. Returns whether any session is
    /// marked.
    pub(super) fn mark_overdue(&mut self, limit: usize) -> bool {
        let now = Instant::now();
        let mut overdue: Vec<Epoch> = self
            .leases
            .iter()
            .filter(|(_, lease)| lease.deadline <= now)
            .map(|(epoch, _)| *epoch)
            .collect();
        // The order of the hash map must not decide which sessions are within the limit.
        overdue.sort_unstable();

        self.ending.extend(overdue.into_iter().take(limit));
        !self.ending.is_empty()
    }

    /// Marked sessions, each with the time since its deadline. Sessions whose renewal arrived in
    /// time after all lose their mark and are renewed as usual.
    pub(super) fn still_overdue(&mut self) -> Vec<(Epoch, Duration)> {
        let now = Instant::now();
        let Self { leases, ending, .. } = self;
        ending.retain(|epoch| {
            leases
                .get(epoch)
                .is_some_and(|lease| lease.expires_at() <= now)
        });

        ending
            .iter()
            .map(|epoch| (*epoch, now - leases[epoch].deadline))
            .collect()
    }

    /// Answer to a renewal. `confirmed` is the leadership that a quorum confirmed after the renewal
    /// arrived. `None` while the session is being ended, because the outcome decides.
    fn settle(
        &mut self,
        directory: &Directory,
        renewal: &Renewal,
        confirmed: Option<&Leadership>,
    ) -> Option<Result<Answer, Failure>> {
        if confirmed.is_none() || self.leadership.as_ref() != confirmed {
            return Some(Err(Failure::NotLeader { leader: None }));
        }
        if self.ending.contains(&renewal.epoch) {
            return None;
        }
        let Some(live) = directory.session(renewal.epoch) else {
            self.leases.remove(&renewal.epoch);
            return Some(Ok(Answer::Gone));
        };

        let lease = self
            .leases
            .entry(renewal.epoch)
            .or_insert_with(|| Lease::new(live.session.lease_ms, renewal.received));

        // Newcomers may wait for these releases. A gateway that ignores one for a whole lease gets
        // no renewal, so that the end of its session frees the claim.
        let (release, oldest) = releases::requests_of(directory, renewal.epoch, renewal.handled);
        lease.ignores_releases = lease.lag.note(oldest, renewal.received) > lease.length;
        if lease.ignores_releases {
            return Some(Err(Failure::Ignored {
                since: oldest.unwrap_or_default(),
            }));
        }

        // Confirmations overlap, so an earlier renewal may be answered after a later one.
        lease.deadline = lease.deadline.max(renewal.received + lease.length);
        Some(Ok(Answer::Renewed {
            lease_ms: live.session.lease_ms,
            release,
            revision: directory.revision(),
        }))
    }
}

impl Lease {
    fn new(lease_ms: u32, from: Instant) -> Self {
        let length = Duration::from_millis(lease_ms.into());
        Self {
            length,
            deadline: from + length,
            heard: None,
            stall_extension: Duration::ZERO,
            lag: ReleaseLag::default(),
            ignores_releases: false,
            has_batch: false,
        }
    }

    fn delay(&self, received: Instant, is_custom: bool) -> RenewalDelay {
        if self.has_batch {
            RenewalDelay::None
        } else if !is_custom && self.is_punctual(received) {
            RenewalDelay::Punctual
        } else {
            RenewalDelay::Window
        }
    }

    /// Whether a renewal follows an acknowledged one as usual, in a lease that is long enough for a
    /// wait.
    fn is_punctual(&self, received: Instant) -> bool {
        // A gateway renews five times per lease, so 4/5 of it are left if the previous renewal was
        // acknowledged. 3/4 allows for a small delay, but not for a lost renewal.
        let is_recent = self.heard.is_some() && self.deadline >= received + self.length * 3 / 4;
        is_recent && self.length >= PUNCTUAL_LEASE_MIN
    }

    /// Time from which the session may be ended: its deadline, or a lease after its gateway was
    /// last heard, acknowledged or not. Stalls since then extend the second time, too.
    fn expires_at(&self) -> Instant {
        match self.heard {
            Some(heard) if !self.ignores_releases => self
                .deadline
                .max(heard + self.length + self.stall_extension),
            _ => self.deadline,
        }
    }
}

impl Leases {
    /// Creates the leases, and the receiving end of the queue of renewals.
    pub(super) fn new() -> (Self, mpsc::Receiver<Renewal>) {
        let (queue, renewals) = mpsc::channel(RENEWALS_WAITING_MAX);
        let table = LeaseTable {
            leadership: None,
            leases: HashMap::new(),
            ending: HashSet::new(),
            last_self_check: Instant::now(),
        };

        let leases = Self {
            table: Arc::new(Mutex::new(table)),
            queue,
            leads: watch::Sender::new(false),
        };
        (leases, renewals)
    }

    /// Ticks with this period while this node leads.
    fn ticks(&self, period: Duration) -> ticks::LeaderTicks {
        ticks::LeaderTicks {
            leads: self.leads.subscribe(),
            period,
        }
    }

    /// Turns with this period while this node leads and its state changes.
    pub(crate) fn turns(
        &self,
        period: Duration,
        state: &ReplicatedDirectory,
    ) -> ticks::LeaderTurns {
        ticks::LeaderTurns {
            ticks: self.ticks(period),
            applied: state.positions(),
        }
    }

    /// Extends a lease, if a quorum confirms that this node led when the renewal arrived.
    pub(super) async fn renew(
        &self,
        epoch: Epoch,
        handled: Revision,
        is_custom: bool,
    ) -> Result<Answer, Failure> {
        let received = Instant::now();
        let delay = {
            let mut table = self.table();
            if table.leadership.is_none() {
                return Err(Failure::NotLeader { leader: None });
            }

            // The delay depends on `heard` and `has_batch`, which the arrival overwrites.
            let lease = table.leases.get(&epoch);
            let delay = lease.map_or(RenewalDelay::Window, |lease| {
                lease.delay(received, is_custom)
            });
            table.note_arrival(epoch, received);
            delay
        };

        let (answer, answered) = oneshot::channel();
        self.queue
            .try_send(Renewal {
                epoch,
                handled,
                received,
                delay,
                answer,
            })
            .map_err(|_| Failure::Overloaded)?;
        answered.await.unwrap_or(Err(Failure::Unknown))
    }

    /// Notes a batch of a custom gateway. A `sync` sends its renewal right after its batch.
    pub(super) fn note_batch(&self, epoch: Epoch) {
        if let Some(lease) = self.table().leases.get_mut(&epoch) {
            lease.has_batch = true;
        }
    }

    /// Starts the lease of a session that was just opened.
    pub(super) fn opened(&self, epoch: Epoch, lease_ms: u32) {
        let mut table = self.table();
        if table.leadership.is_some() {
            table
                .leases
                .entry(epoch)
                .or_insert_with(|| Lease::new(lease_ms, Instant::now()));
        }
    }

    /// Remaining milliseconds of each lease. Only the leader knows them.
    pub(super) fn remaining(&self) -> Result<Vec<(Epoch, u64)>, Failure> {
        let table = self.table();
        if table.leadership.is_none() {
            return Err(Failure::NotLeader { leader: None });
        }

        let now = Instant::now();
        let left = |lease: &Lease| millis(lease.deadline - now);
        Ok(table
            .leases
            .iter()
            .map(|(epoch, lease)| (*epoch, left(lease)))
            .collect())
    }

    pub(super) fn table(&self) -> MutexGuard<'_, LeaseTable> {
        self.table
            .lock()
            .expect("no code panics while holding this lock")
    }
}

/// Collects renewals that can share the confirmation of `first`, for as long as all of them can
/// wait. The current window ends at `window`.
async fn gather(
    queue: &mut mpsc::Receiver<Renewal>,
    first: Renewal,
    window: Deadline,
) -> Vec<Renewal> {
    let mut tick = std::pin::pin!(clock::tick(PUNCTUAL_WINDOW));
    let mut delay = first.delay;
    let mut waiting = vec![first];

    loop {
        let next = match delay {
            RenewalDelay::None => None,
            RenewalDelay::Window if window.has_passed() => None,
            RenewalDelay::Window => window.limit(queue.recv()).await.ok().flatten(),
            RenewalDelay::Punctual => tokio::select! {
                () = &mut tick => None,
                next = queue.recv() => next,
            },
        };
        let Some(next) = next else { break };
        delay = delay.min(next.delay);
        waiting.push(next);
    }

    // Renewals that have arrived already join without a further wait.
    while let Ok(more) = queue.try_recv() {
        waiting.push(more);
    }
    waiting
}

/// Calls `confirm` with the renewals of each window, also while earlier calls last. Between distant
/// nodes, a wait for those would double the time of an answer, and gateways would give it up.
async fn in_windows<F: Future<Output = ()>>(
    queue: mpsc::Receiver<Renewal>,
    confirm: impl FnMut(Vec<Renewal>) -> F,
) {
    let windows = stream::unfold(
        (queue, Deadline::after(Duration::ZERO)),
        |(mut queue, window)| async move {
            let first = queue.recv().await?;
            let waiting = gather(&mut queue, first, window).await;
            Some((waiting, (queue, Deadline::after(RENEWAL_WINDOW))))
        },
    );

    windows
        .for_each_concurrent(WINDOWS_UNDER_WAY, confirm)
        .await;
}

/// Acknowledges renewals. One ReadIndex round confirms all renewals of a short window. Then their
/// sessions are looked up in a state that is applied up to the read index.
pub(super) async fn acknowledge(
    raft: Raft,
    state: Arc<ReplicatedDirectory>,
    leases: Leases,
    queue: mpsc::Receiver<Renewal>,
    process: Arc<str>,
) {
    let renewed = metrics::counter!("switchboard_lease_renewals_total", "process" => process);

    // Each window has a future of its own, and all of them borrow these.
    let raft = &raft;
    let state = &state;
    let leases = &leases;
    let renewed = &renewed;

    let answer_renewals = move |waiting: Vec<Renewal>| async move {
        // The table may learn late that another node leads, so the log has to confirm its term.
        let leadership = leases.table().leadership.clone();
        let confirmed = match &leadership {
            Some(own) if raft.confirm(own).await => Some(own),
            _ => None,
        };

        let directory = state.read();
        let mut table = leases.table();
        let mut undecided = Vec::new();
        for renewal in waiting {
            match table.settle(&directory, &renewal, confirmed) {
                Some(answer) => {
                    if matches!(answer, Ok(Answer::Renewed { .. })) {
                        renewed.increment(1);
                    }
                    // The gateway may have stopped waiting.
                    let _ = renewal.answer.send(answer);
                }
                None => undecided.push(renewal),
            }
        }
        undecided
    };

    in_windows(queue, |waiting| async move {
        let mut undecided = answer_renewals(waiting).await;
        // The end of these sessions is proposed. Its outcome decides their answers.
        while !undecided.is_empty() {
            tokio::time::sleep(DECISION_PAUSE).await;
            undecided = answer_renewals(undecided).await;
        }
    })
    .await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::{Command, Entry, GatewayAddresses, OpenSession};

    fn directory(gateways: &[&str]) -> Directory {
        let mut directory = Directory::new();
        for (index, gateway) in gateways.iter().enumerate() {
            let open = OpenSession {
                gateway: (*gateway).into(),
                nonce: "n".into(),
                attempt: 1,
                lease_ms: 3000,
                addresses: GatewayAddresses::default(),
            };
            directory.apply(
                index as u64 + 1,
                &Entry {
                    at_ms: 0,
                    commands: vec![Command::OpenSession(open)],
                },
            );
        }
        directory
    }

    fn leading(directory: &Directory) -> Leases {
        let leases = Leases::new().0;
        leases.table().leadership = Some(Leadership::for_tests(1));
        leases.table().admit(directory);
        leases
    }

    /// Stalls the process for the time `gap`.
    async fn stall(leases: &Leases, gap: Duration) {
        let since = Instant::now();
        tokio::time::advance(gap).await;
        leases.table().extend_after_stall(since);
    }

    fn settle(
        leases: &Leases,
        directory: &Directory,
        epoch: Epoch,
        received: Instant,
    ) -> Option<Result<Answer, Failure>> {
        let renewal = Renewal {
            epoch,
            handled: 0,
            received,
            delay: RenewalDelay::Window,
            answer: oneshot::channel().0,
        };
        let mut table = leases.table();
        let leadership = table.leadership.clone();
        table.settle(directory, &renewal, leadership.as_ref())
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_does_not_wait_for_the_confirmation_of_earlier_ones() {
        let (leases, queue) = Leases::new();
        leases.table().leadership = Some(Leadership::for_tests(1));
        let confirming = in_windows(queue, |waiting| async move {
            if waiting[0].epoch == 1 {
                std::future::pending::<()>().await;
            }
            for renewal in waiting {
                renewal.answer.send(Ok(Answer::Gone)).unwrap();
            }
        });
        let renewing = async {
            assert!(
                Deadline::after(RENEWAL_WINDOW)
                    .limit(leases.renew(1, 0, true))
                    .await
                    .is_err()
            );
            Deadline::after(2 * RENEWAL_WINDOW)
                .limit(leases.renew(2, 0, true))
                .await
        };
        tokio::select! {
            () = confirming => unreachable!("the queue is open"),
            answer = renewing => assert_eq!(answer, Ok(Ok(Answer::Gone))),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn renewals_share_a_window_unless_one_follows_its_batch() {
        let (leases, queue) = Leases::new();
        leases.table().leadership = Some(Leadership::for_tests(1));
        leases.table().admit(&directory(&["a", "b"]));
        let confirming = in_windows(queue, |waiting| async move {
            for renewal in waiting {
                renewal.answer.send(Ok(Answer::Gone)).unwrap();
            }
        });

        let wait_of = async |epoch| {
            let began = Instant::now();
            leases.renew(epoch, 0, true).await.unwrap();
            began.elapsed()
        };
        let renewing = async {
            wait_of(1).await;
            for _ in 0..300 {
                leases.note_batch(1);
                assert_eq!(wait_of(1).await, Duration::ZERO);
            }
            assert_eq!(wait_of(1).await, RENEWAL_WINDOW, "a batch counts once");

            leases.note_batch(1);
            assert_eq!(wait_of(2).await, RENEWAL_WINDOW, "for its own session");

            let late = async {
                tokio::time::sleep(RENEWAL_WINDOW / 4).await;
                wait_of(1).await
            };
            let waits = tokio::join!(wait_of(2), late);
            assert_eq!(waits, (RENEWAL_WINDOW / 4, Duration::ZERO));
        };
        tokio::select! {
            () = confirming => unreachable!("the queue is open"),
            () = renewing => {}
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_session_is_overdue_after_its_lease_and_a_renewed_one_is_not() {
        let directory = directory(&["a", "b"]);
        let leases = leading(&directory);
        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(matches!(
            settle(&leases, &directory, 2, Instant::now()),
            Some(Ok(Answer::Renewed { .. }))
        ));
        tokio::time::advance(Duration::from_millis(1500)).await;
        assert!(leases.table().mark_overdue(10));
        let overdue = leases.table().still_overdue();
        assert_eq!(overdue, [(1, Duration::from_millis(500))]);
        assert_eq!(
            settle(&leases, &directory, 1, Instant::now()),
            None,
            "a session that is being ended waits"
        );
        assert_eq!(
            settle(&leases, &directory, 9, Instant::now()),
            Some(Ok(Answer::Gone))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_renewal_that_arrived_in_time_saves_its_session_also_before_it_is_acknowledged() {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        tokio::time::advance(Duration::from_millis(2900)).await;
        leases.table().note_arrival(1, Instant::now());
        tokio::time::advance(Duration::from_millis(200)).await;
        assert!(leases.table().mark_overdue(10));
        assert_eq!(leases.table().still_overdue(), []);
        assert!(matches!(
            settle(&leases, &directory, 1, Instant::now()),
            Some(Ok(Answer::Renewed { .. }))
        ));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_moves_deadlines_by_at_most_one_lease() {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        let before = leases.table().leases[&1].deadline;
        for _ in 0..3 {
            stall(&leases, Duration::from_millis(1100)).await;
        }
        assert_eq!(
            leases.table().leases[&1].deadline - before,
            Duration::from_secs(3)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_stall_of_any_length_leaves_a_calm_to_whoever_had_as_much_left_and_none_begins_it_anew()
     {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        let lease = Duration::from_secs(3);
        let instant = Duration::from_millis(1);
        let left = || leases.table().leases[&1].deadline - Instant::now();
        stall(&leases, 9 * lease).await;
        assert_eq!(
            left(),
            stall_grace(lease),
            "a waiting renewal can still come in"
        );
        // A dead gateway's lease gets shorter whenever the leader runs, whatever stalls come in
        // between.
        for run in 1..=3 {
            tokio::time::advance(stall_grace(lease) / 3 - instant).await;
            stall(&leases, 9 * lease).await;
            assert_eq!(
                left(),
                stall_grace(lease) - (stall_grace(lease) / 3 - instant) * run
            );
        }
        tokio::time::advance(3 * instant).await;
        stall(&leases, 9 * lease).await;
        assert!(leases.table().mark_overdue(10));
        assert_eq!(
            leases.table().still_overdue().len(),
            1,
            "it is over, and no stall brings it back"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_long_stall_a_renewal_that_waits_for_its_confirmation_leaves_a_calm_too() {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        let lease = Duration::from_secs(3);
        tokio::time::advance(lease / 2).await;
        leases.table().note_arrival(1, Instant::now());
        // The majority is slow: the deadline passes, although the gateway is not silent.
        tokio::time::advance(lease / 2).await;
        stall(&leases, 9 * lease).await;
        assert!(!leases.table().mark_overdue(10));
        tokio::time::advance(stall_grace(lease)).await;
        assert!(leases.table().mark_overdue(10));
        assert_eq!(leases.table().still_overdue().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn stalls_excuse_a_gateway_also_while_its_renewal_waits_for_its_confirmation() {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        for _ in 0..2 {
            leases.table().note_arrival(1, Instant::now());
            // The majority is slow, so no renewal is acknowledged. Then the leader stalls, and the
            // next renewal waits unread.
            tokio::time::advance(Duration::from_secs(2)).await;
            stall(&leases, Duration::from_millis(2500)).await;
            assert!(!leases.table().mark_overdue(10) || leases.table().still_overdue().is_empty());
        }
        tokio::time::advance(Duration::from_secs(3)).await;
        assert!(leases.table().mark_overdue(10));
        assert_eq!(
            leases.table().still_overdue().len(),
            1,
            "a stall is no excuse for ever"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn nobody_is_acknowledged_by_a_node_that_does_not_lead_or_could_not_confirm_it() {
        let directory = directory(&["a"]);
        let leases = leading(&directory);
        let renewal = Renewal {
            epoch: 1,
            handled: 0,
            received: Instant::now(),
            delay: RenewalDelay::Window,
            answer: oneshot::channel().0,
        };
        let refused = Some(Err(Failure::NotLeader { leader: None }));
        assert_eq!(leases.table().settle(&directory, &renewal, None), refused);
        let other = Leadership::for_tests(2);
        assert_eq!(
            leases.table().settle(&directory, &renewal, Some(&other)),
            refused
        );
    }
}
