//! Stalls of the leader or of its majority: no session that renews in time ends, and every silent
//! session does.
//!
//! Renewals arrive at the leader even while its process is frozen, and are read later. They are in
//! time if less than a lease passes between two of them, or between the leader's election and the
//! first one. Silence also counts from the last renewal or the election, whichever is later.
//!
//! A stall may be longer than a lease. The leader is then replaced, unless its majority froze as
//! well or it is the only node. No session can end during a stall, so the limit for silent sessions
//! counts only time in which the leader runs.

use stateright::{Model, Property};

use crate::{GONE_IN_TIME, NOT_ENDED, breaks, holds};

/// Ticks of a lease.
const LEASE: i8 = 4;

/// Ticks of the stall grace.
const CALM: i8 = 2;

/// Ticks of the longest stall.
const STALL_MAX: i8 = 3 * LEASE;

/// Lower bound of all counters: a deadline that passed this long ago equals any earlier one.
const LONG_OVER: i8 = -2 * STALL_MAX;

/// Property that only the excuse for stalls provides; the stall grace alone would leave less time.
const EXCUSED: &str = "no session loses time by a stall of up to a lease";

/// Rules that a test can leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// A new leader gives every session a whole lease.
    NewLeaderGivesLease,
    /// After a stall, the leader moves all deadlines by the length of the stall.
    ExcusesStalls,
    /// The leader considers renewals that it has read but not confirmed, before it proposes an
    /// ending.
    LooksAtWaiting,
    /// Stalls also move the time at which such a renewal counts as read.
    ExcusesWaiting,
    /// Stalls move a deadline by at most one lease.
    ExcusesAtMostALease,
    /// This limit counts from the latest renewal that was read, not from the latest that was
    /// acknowledged.
    CountsStallsSinceHeard,
    /// After a stall, every session that had the stall grace left before still has it.
    CalmAfterStalls,
    /// A session that had less keeps only what it had: no stall renews the grace.
    CalmIsNotRenewed,
    /// An unconfirmed renewal also counts for the time that was left.
    CalmCountsWaiting,
}

struct Stalls {
    without: Option<Rule>,
    stalls: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// Ticks until the leader's deadline for the session.
    lease: i8,
    /// Ticks by which stalls have moved the deadline since the latest renewal was read.
    moved: i8,
    /// A renewal has arrived, and is unread.
    unread: bool,
    /// Ticks since the latest unacknowledged renewal was read.
    waiting: Option<i8>,
    /// Remaining ticks of a lease that began when the latest renewal was read, acknowledged or not.
    heard: i8,
    /// Duration of the current stall of the leader.
    stall: Option<i8>,
    /// Ticks since the latest renewal arrived.
    silence: i8,
    /// Whether `silence` was ever a whole lease.
    late: bool,
    /// Ticks for which the leader has run since the latest renewal arrived.
    patience: i8,
    /// Ticks since the latest renewal was read.
    unheard: i8,
    /// Ticks of these during which the leader was frozen.
    stood_still: i8,
    /// Whether the leader ever ran for a whole lease between two renewals, or was frozen for longer
    /// than is excused.
    due: bool,
    /// Ticks for which the leader has run since `unheard` exceeded a lease plus the maximum by
    /// which stalls move a deadline.
    calm: i8,
    ended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    Arrive,
    Read,
    Acknowledge,
    ChangeLeader,
    Stall,
    Wake,
    EndSession,
    Tick,
}

impl State {
    fn tick(&mut self) {
        let runs = i8::from(self.stall.is_none());
        self.lease = (self.lease - 1).max(LONG_OVER);
        self.waiting = self.waiting.map(|age| (age + 1).min(LEASE));
        self.heard = (self.heard - 1).max(LONG_OVER);
        self.stall = self.stall.map(|stall| stall + 1);
        self.silence = (self.silence + 1).min(LEASE);
        self.late |= self.silence >= LEASE;
        self.patience = (self.patience + runs).min(LEASE + 1);
        self.unheard = (self.unheard + 1).min(2 * LEASE + 1);
        self.stood_still = (self.stood_still + 1 - runs).min(LEASE + 1);
        self.due |= self.patience >= LEASE || self.stood_still > LEASE;
        if self.unheard > 2 * LEASE {
            self.calm = (self.calm + runs).min(CALM + 1);
        }
    }
}

impl Stalls {
    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Initial state of a leader.
    fn state(lease: i8) -> State {
        State {
            lease,
            moved: 0,
            unread: false,
            waiting: None,
            heard: 0,
            stall: None,
            silence: 0,
            late: false,
            patience: 0,
            unheard: 0,
            stood_still: 0,
            due: false,
            calm: 0,
            ended: false,
        }
    }

    fn is_overdue(&self, state: &State) -> bool {
        let heard_in_time = state.heard > 0 && self.keeps(Rule::LooksAtWaiting);
        state.lease <= 0 && !heard_in_time
    }

    fn excuse(&self, state: &mut State, stall: i8) {
        let waiting = if self.keeps(Rule::CalmCountsWaiting) {
            state.heard
        } else {
            state.lease
        };
        let left = state.lease.max(waiting) + stall;
        if self.keeps(Rule::ExcusesStalls) {
            let cap = if self.keeps(Rule::ExcusesAtMostALease) {
                LEASE - state.moved
            } else {
                STALL_MAX
            };
            let gap = stall.min(cap);
            state.moved = (state.moved + gap).min(LEASE);
            state.lease += gap;
            if self.keeps(Rule::ExcusesWaiting) {
                state.heard += gap;
            }
        }
        if self.keeps(Rule::CalmAfterStalls) {
            let calm = if self.keeps(Rule::CalmIsNotRenewed) {
                left.min(CALM)
            } else {
                CALM
            };
            state.lease = state.lease.max(calm);
        }
    }
}

impl Model for Stalls {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![Self::state(LEASE)]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        if state.ended {
            return;
        }
        actions.extend([Action::Arrive, Action::ChangeLeader]);
        if let Some(stall) = state.stall {
            actions.push(Action::Wake);
            if stall < STALL_MAX {
                actions.push(Action::Tick);
            }
            return;
        }
        if state.unread {
            actions.push(Action::Read);
        }
        if state.waiting.is_some() {
            actions.push(Action::Acknowledge);
        }
        // A running process first reads what has arrived and ends overdue sessions, in either
        // order, before it does anything else.
        let overdue = self.is_overdue(state);
        if overdue {
            actions.push(Action::EndSession);
        }
        if !state.unread && !overdue {
            actions.push(Action::Tick);
            if self.stalls {
                actions.push(Action::Stall);
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Arrive => {
                state.unread = true;
                state.silence = 0;
                state.patience = 0;
            }
            Action::Read => {
                state.unread = false;
                state.waiting = Some(0);
                state.heard = LEASE;
                (state.unheard, state.stood_still, state.calm) = (0, 0, 0);
                if self.keeps(Rule::CountsStallsSinceHeard) {
                    state.moved = 0;
                }
            }
            Action::Acknowledge => {
                state.lease = state.lease.max(LEASE - state.waiting.take()?);
                if !self.keeps(Rule::CountsStallsSinceHeard) {
                    state.moved = 0;
                }
            }
            Action::ChangeLeader => {
                state = Self::state(if self.keeps(Rule::NewLeaderGivesLease) {
                    LEASE
                } else {
                    0
                });
            }
            Action::Stall => state.stall = Some(0),
            Action::Wake => {
                let stall = state.stall.take()?;
                self.excuse(&mut state, stall);
            }
            Action::EndSession => state.ended = true,
            Action::Tick => state.tick(),
        }
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOT_ENDED, |_, state: &State| !state.ended || state.late),
            Property::always(EXCUSED, |_, state: &State| !state.ended || state.due),
            Property::always(GONE_IN_TIME, |_, state: &State| {
                state.ended || (state.patience <= LEASE && state.calm <= CALM)
            }),
            Property::sometimes("a session ends", |_, state: &State| state.ended),
        ]
    }
}

#[test]
fn a_stall_of_any_length_ends_no_session_that_renews_in_time() {
    holds(
        "stalls",
        Stalls {
            without: None,
            stalls: true,
        },
    );
}

#[test]
fn a_silent_session_ends_after_a_lease() {
    holds(
        "no stalls",
        Stalls {
            without: None,
            stalls: false,
        },
    );
}

#[test]
fn a_stall_would_end_gateways_that_renew_or_none_at_all_without_any_rule_about_stalls() {
    for (rule, property) in [
        (Rule::NewLeaderGivesLease, NOT_ENDED),
        (Rule::ExcusesStalls, EXCUSED),
        (Rule::LooksAtWaiting, NOT_ENDED),
        (Rule::ExcusesWaiting, EXCUSED),
        (Rule::CountsStallsSinceHeard, EXCUSED),
        (Rule::ExcusesAtMostALease, GONE_IN_TIME),
        (Rule::CalmAfterStalls, NOT_ENDED),
        (Rule::CalmIsNotRenewed, GONE_IN_TIME),
        (Rule::CalmCountsWaiting, NOT_ENDED),
    ] {
        breaks(
            &format!("stalls without {rule:?}"),
            Stalls {
                without: Some(rule),
                stalls: true,
            },
            property,
        );
    }
}
