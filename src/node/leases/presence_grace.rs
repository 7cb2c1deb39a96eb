//! Grace of members without a live session, in presence channels and under member rules. The leader
//! removes them when their clients have had the time to reconnect. As with leases, a new leader
//! grants the whole time again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_directory::limits::MEMBER_SLICE_MAX;
use switchboard_directory::{AppCommand, Command, Directory, Epoch, Revision};
use tokio::time::Instant;

use super::expiry::Expiry;

/// Interval of the checks while the state changes, and pause after a failed proposal.
const TICK: Duration = Duration::from_millis(100);

/// Shortest interval of the rounds while members are absent, so that their expiries share entries.
/// It can delay both the start and the end of a grace.
const ROUND: Duration = Duration::from_millis(25);

/// Maximum commands in flight.
const COMMANDS_AT_ONCE_MAX: usize = 64;

/// Operations in flight from which further commands wait. Registrations queue behind them.
const OPS_AT_ONCE_MAX: usize = 4 * MEMBER_SLICE_MAX;

impl Expiry {
    /// Releases the memberships of ended sessions, and removes the members whose grace is over,
    /// while this node leads.
    pub(crate) async fn drop_members(self) {
        let mut graces = Graces::default();
        let mut leadership = None;
        let mut departures = self.state.departures();
        let mut turns = self.leases.turns(TICK, &self.state);

        loop {
            let current = self.leases.table().leadership.clone();
            if current != leadership {
                graces = Graces::default();
                leadership = current;
            }
            if leadership.is_none() {
                turns.next(false).await;
                continue;
            }

            let round_end = Deadline::after(ROUND);
            let Round { commands, next_due } = self.plan_round(&mut graces);
            let is_idle = commands.is_empty();
            let has_backlog = commands.iter().any(may_leave_more);

            if !self.propose_in_groups(commands).await {
                tokio::time::sleep(TICK).await;
            } else if !has_backlog && !graces.timeline.is_empty() {
                round_end.passed().await;
            }

            if is_idle {
                // The next round decides, whatever ended the wait.
                tokio::select! {
                    _ = next_due.limit(departures.changed()) => {}
                    () = turns.next(false) => {}
                }
            }
        }
    }

    fn plan_round(&self, graces: &mut Graces) -> Round {
        let has_absences = self.state.read().absence_queues().next().is_some();
        if has_absences {
            // Thousands of apps may have absences, and applying should not wait for the search.
            return graces.plan(&self.state.frozen());
        }
        graces.plan(&self.state.read())
    }

    /// Proposes commands, a bounded group at a time. Returns whether the log decided all of them.
    async fn propose_in_groups(&self, commands: Vec<Command>) -> bool {
        let mut waiting = VecDeque::from(commands);
        while !waiting.is_empty() {
            let mut proposals = Vec::new();
            let mut ops = 0;
            while proposals.len() < COMMANDS_AT_ONCE_MAX
                && ops < OPS_AT_ONCE_MAX
                && let Some(command) = waiting.pop_front()
            {
                ops += command.size();
                proposals.push(self.proposals.propose(command));
            }

            if join_all(proposals).await.iter().any(Result::is_err) {
                return false;
            }
        }
        true
    }
}

/// Whether another slice may be due right after this command.
fn may_leave_more(command: &Command) -> bool {
    matches!(command, Command::App(_)) || command.size() >= MEMBER_SLICE_MAX
}

/// Work that is due now.
struct Round {
    commands: Vec<Command>,
    /// Earliest end of a grace for which the round has no command.
    next_due: Deadline,
}

/// Running graces of one term.
#[derive(Default)]
struct Graces {
    /// Ends of the graces in presence channels, by ended session and app.
    of_sessions: BTreeMap<(Epoch, Arc<str>), Deadline>,
    timeline: Timeline,
}

impl Graces {
    /// Begins the graces that are new in this state, and finds those that are over.
    fn plan(&mut self, directory: &Directory) -> Round {
        let mut round = Round {
            commands: Vec::new(),
            next_due: Deadline::after(Duration::MAX),
        };

        self.plan_sessions(directory, &mut round);
        self.plan_absences(directory, &mut round);
        round
            .commands
            .extend(directory.member_releases().map(Command::Member));
        round
    }

    fn plan_sessions(&mut self, directory: &Directory, round: &mut Round) {
        let known = std::mem::take(&mut self.of_sessions);
        for (epoch, app) in directory.absent_members() {
            // Members of a removed app get no grace.
            let grace_ms = directory
                .apps()
                .get(&app)
                .map_or(0, |app| app.settings.presence_grace_ms);
            let key = (epoch, Arc::clone(&app));
            let end = known
                .get(&key)
                .copied()
                .unwrap_or_else(|| Deadline::after(Duration::from_millis(grace_ms.into())));
            self.of_sessions.insert(key, end);

            if end.has_passed() {
                let command = AppCommand::DropMembers { app, epoch };
                round.commands.push(Command::App(command));
            } else {
                round.next_due = round.next_due.min(end);
            }
        }
    }

    fn plan_absences(&mut self, directory: &Directory, round: &mut Round) {
        let queues = Vec::from_iter(directory.absence_queues());
        let Some(oldest) = queues.iter().map(|queue| queue.oldest).min() else {
            self.timeline = Timeline::default();
            return;
        };
        self.timeline.cover(oldest, directory.revision());

        for queue in &queues {
            let wait = Duration::from_millis(queue.wait_ms.into());
            let up_to = self.timeline.revision_before(wait);

            if let Some(command) = directory.member_expiry(queue, up_to) {
                round.commands.push(Command::Member(command));
            } else {
                let end = Deadline::since(self.timeline.time_of(queue.oldest), wait);
                round.next_due = round.next_due.min(end);
            }
        }
    }
}

/// Revisions, each with a time at which this leader had applied it. One sample for each round dates
/// any number of absences, and never too early.
#[derive(Default)]
struct Timeline(VecDeque<(Revision, Instant)>);

impl Timeline {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the `current` revision, and forgets the samples before `oldest`.
    fn cover(&mut self, oldest: Revision, current: Revision) {
        let unused = self.0.partition_point(|(revision, _)| *revision < oldest);
        self.0.drain(..unused);

        if self.0.back().is_none_or(|(latest, _)| *latest < current) {
            self.0.push_back((current, Instant::now()));
        }
    }

    /// Latest revision that is known to be at least `age` old, or 0.
    fn revision_before(&self, age: Duration) -> Revision {
        let now = Instant::now();
        let old = self.0.partition_point(|(_, time)| *time + age <= now);
        old.checked_sub(1).map_or(0, |last| self.0[last].0)
    }

    /// Earliest time at which a revision is known to have been applied.
    fn time_of(&self, revision: Revision) -> Instant {
        let index = self.0.partition_point(|(sampled, _)| *sampled < revision);
        self.0
            .get(index)
            .map_or_else(Instant::now, |(_, time)| *time)
    }
}

#[cfg(test)]
mod tests {
    use switchboard_directory::scope::Membership;
    use switchboard_directory::{
        Batch, Entry, GatewayAddresses, MemberCommand, MemberRule, Op, OpenSession, Reason,
    };
    use tokio::time::advance;

    use super::*;

    const GRACE: Duration = Duration::from_millis(1000);
    const MOMENT: Duration = Duration::from_millis(1);

    fn apply(directory: &mut Directory, commands: Vec<Command>) -> switchboard_directory::Applied {
        directory.apply(directory.revision() + 1, &Entry { at_ms: 0, commands })
    }

    /// State with a rule and session 1.
    fn with_rule() -> Directory {
        let open = OpenSession {
            gateway: "gw".into(),
            nonce: "n".into(),
            attempt: 1,
            lease_ms: 3000,
            addresses: GatewayAddresses::default(),
        };
        let rule = MemberRule {
            name: "all".into(),
            topics: vec!["*".into()],
            grace_ms: 1000,
            since: 0,
        };
        let put = MemberCommand::PutRule {
            rule: Arc::new(rule),
            memberships_max: 10_000,
        };

        let mut directory = Directory::new();
        apply(
            &mut directory,
            vec![Command::OpenSession(open), Command::Member(put)],
        );
        directory
    }

    fn names(user: &str) -> Vec<Arc<str>> {
        vec![Membership::of_rule("room", user).topic()]
    }

    fn batch(ops: Vec<Op>) -> Command {
        Command::Batch(Batch {
            epoch: 1,
            seq: None,
            ops,
        })
    }

    fn join_and_leave(directory: &mut Directory, user: &str) {
        let ops = vec![
            Op::Join {
                topics: names(user),
            },
            Op::Leave {
                topics: names(user),
            },
        ];
        apply(directory, vec![batch(ops)]);
    }

    /// Applies a round, and returns the number of members that have left.
    fn run_round(graces: &mut Graces, directory: &mut Directory) -> usize {
        let round = graces.plan(directory);
        apply(directory, round.commands).member_events.len()
    }

    #[tokio::test(start_paused = true)]
    async fn each_absence_gets_its_whole_grace() {
        let mut directory = with_rule();
        let mut graces = Graces::default();
        join_and_leave(&mut directory, "alice");
        join_and_leave(&mut directory, "bob");
        assert_eq!(graces.plan(&directory).next_due.left(), GRACE);

        advance(GRACE - MOMENT).await;
        join_and_leave(&mut directory, "bob");
        assert_eq!(run_round(&mut graces, &mut directory), 0);

        advance(MOMENT).await;
        assert_eq!(
            run_round(&mut Graces::default(), &mut directory),
            0,
            "a new leader waits"
        );
        assert_eq!(run_round(&mut graces, &mut directory), 1);
        assert!(directory.users_of_topic("room", None).eq(["bob"]));
        assert_eq!(graces.plan(&directory).next_due.left(), GRACE - MOMENT);
    }

    #[tokio::test(start_paused = true)]
    async fn the_members_of_an_ended_session_leave_in_slices() {
        let mut directory = with_rule();
        let mut graces = Graces::default();
        let joins = (0..=MEMBER_SLICE_MAX).map(|n| Op::Join {
            topics: names(&n.to_string()),
        });
        let end = Command::EndSession {
            epoch: 1,
            reason: Reason::Died,
            fenced: false,
        };
        apply(&mut directory, vec![batch(joins.collect()), end]);

        for _ in 0..3 {
            assert_eq!(run_round(&mut graces, &mut directory), 0);
        }
        advance(GRACE).await;
        for left in [MEMBER_SLICE_MAX, 1, 0] {
            assert_eq!(run_round(&mut graces, &mut directory), left);
        }
        assert!(graces.timeline.is_empty());
    }
}
