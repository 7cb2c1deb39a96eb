//! Claims of an ended session: when may another gateway be granted the user?
//!
//! A session ends by expiry, at the request of its gateway, or because of a hint that its process
//! is gone, which may be false. The model has one clock, and its gateway serves for the whole
//! lease, like one with the slowest permitted clock (see `deadlines`).

use stateright::{Model, Property};

use crate::{ONE_SERVES, breaks, holds};

/// Ticks of a lease.
const LEASE: u8 = 4;

/// Maximum number of renewals in flight. Another one replaces one of them, which is then lost.
const RENEWALS: usize = 2;

/// Rules that a test can leave out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// An ending because of a hint keeps the claims until they are released.
    HintsKeepClaims,
    /// The claims are released one lease after the leader has applied the ending.
    ReleasesAfterLease,
    /// That time counts from the apply of the ending, not from its proposal.
    CountsFromApplying,
    /// A new leader counts that time anew.
    NewLeaderCountsAnew,
    /// The gateway stops serving before it reports the end of its session.
    StopsBeforeReporting,
    /// Not needed for safety: only a current leader proposes the release, and no node forwards it.
    ReleasesOnlyAsLeader,
}

struct Claims {
    without: Option<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    /// Ticks until the gateway's deadline.
    serve: u8,
    /// Progress of the gateway when it ends its session by itself. It then opens no more sockets.
    leaving: ExitProgress,
    renewals: [Option<Renewal>; RENEWALS],
    /// Ticks until the leader's deadline, or until the leader releases the claims.
    lease: u8,
    /// The same for a replaced leader that still believes to lead. That leader can only release
    /// claims.
    former: Option<u8>,
    /// Ticks since the proposal of an ending because of a hint. Renewals need not wait for the
    /// outcome.
    hinted: Option<u8>,
    session: Session,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Renewal {
    age: u8,
    acknowledged: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ExitProgress {
    No,
    /// The gateway has reported the end of its session, but still serves. Only possible without one
    /// of the rules.
    Reported,
    Stopped,
    /// The gateway has stopped, and has reported the end of its session.
    StoppedAndReported,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Session {
    Alive,
    /// The session has ended, and its claims remain.
    Claiming,
    /// The session has ended, and another gateway serves the user.
    Free,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Action {
    Send { over: usize },
    Acknowledge { renewal: usize },
    ReachGateway { renewal: usize },
    Stop,
    ReportEnd,
    EndByReport,
    ProposeEndByHint,
    EndByHint,
    EndByExpiry,
    ReleaseClaims,
    ReleaseClaimsAsFormerLeader,
    ChangeLeader,
    Tick,
}

impl Claims {
    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }
}

impl Model for Claims {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            serve: LEASE,
            leaving: ExitProgress::No,
            renewals: [None; RENEWALS],
            lease: LEASE,
            former: None,
            hinted: None,
            session: Session::Alive,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        actions.extend([Action::Tick, Action::ChangeLeader]);
        if state.leaving == ExitProgress::No {
            actions.extend((0..RENEWALS).map(|over| Action::Send { over }));
        }
        for (renewal, sent) in state.renewals.iter().enumerate() {
            if sent.is_some_and(|sent| sent.acknowledged) && state.leaving == ExitProgress::No {
                actions.push(Action::ReachGateway { renewal });
            }
            if sent.is_some() && state.session == Session::Alive {
                actions.push(Action::Acknowledge { renewal });
            }
        }
        match state.leaving {
            ExitProgress::No if !self.keeps(Rule::StopsBeforeReporting) => {
                actions.push(Action::ReportEnd)
            }
            ExitProgress::No | ExitProgress::Reported => actions.push(Action::Stop),
            ExitProgress::Stopped => actions.push(Action::ReportEnd),
            ExitProgress::StoppedAndReported => {}
        }
        if state.session != Session::Free
            && matches!(
                state.leaving,
                ExitProgress::Reported | ExitProgress::StoppedAndReported
            )
        {
            actions.push(Action::EndByReport);
        }
        match state.session {
            Session::Alive => {
                actions.push(if state.hinted.is_none() {
                    Action::ProposeEndByHint
                } else {
                    Action::EndByHint
                });
                if state.lease == 0 {
                    actions.push(Action::EndByExpiry);
                }
            }
            Session::Claiming => {
                if state.lease == 0 {
                    actions.push(Action::ReleaseClaims);
                }
                if state.former == Some(0) {
                    actions.push(Action::ReleaseClaimsAsFormerLeader);
                }
            }
            Session::Free => {}
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        match action {
            Action::Send { over } => {
                state.renewals[over] = Some(Renewal {
                    age: 0,
                    acknowledged: false,
                })
            }
            Action::Acknowledge { renewal } => {
                state.renewals[renewal].as_mut()?.acknowledged = true;
                state.lease = LEASE;
            }
            Action::ReachGateway { renewal } => {
                state.serve = state.serve.max(LEASE - state.renewals[renewal]?.age)
            }
            Action::Stop => {
                state.leaving = if state.leaving == ExitProgress::Reported {
                    ExitProgress::StoppedAndReported
                } else {
                    ExitProgress::Stopped
                };
                state.serve = 0;
            }
            Action::ReportEnd => {
                state.leaving = if state.leaving == ExitProgress::No {
                    ExitProgress::Reported
                } else {
                    ExitProgress::StoppedAndReported
                };
            }
            Action::ProposeEndByHint => state.hinted = Some(0),
            Action::EndByHint => {
                state.session = if self.keeps(Rule::HintsKeepClaims) {
                    Session::Claiming
                } else {
                    Session::Free
                };
                let counted = if self.keeps(Rule::CountsFromApplying) {
                    0
                } else {
                    state.hinted?
                };
                state.lease = if self.keeps(Rule::ReleasesAfterLease) {
                    LEASE - counted
                } else {
                    0
                };
            }
            Action::EndByReport
            | Action::EndByExpiry
            | Action::ReleaseClaims
            | Action::ReleaseClaimsAsFormerLeader => {
                state.session = Session::Free;
            }
            Action::ChangeLeader => {
                state.former = (state.session == Session::Claiming).then_some(state.lease);
                let anew = state.session == Session::Alive || self.keeps(Rule::NewLeaderCountsAnew);
                state.lease = if anew { LEASE } else { 0 };
            }
            Action::Tick => {
                state.serve = state.serve.saturating_sub(1);
                state.lease = state.lease.saturating_sub(1);
                state.hinted = state.hinted.map(|since| (since + 1).min(LEASE));
                state.former = state.former.map(|lease| lease.saturating_sub(1));
                for renewal in state.renewals.iter_mut().flatten() {
                    renewal.age = (renewal.age + 1).min(LEASE);
                }
            }
        }
        if self.keeps(Rule::ReleasesOnlyAsLeader) {
            state.former = None;
        }
        if state.session != Session::Alive {
            state.hinted = None;
        }
        state.renewals.sort_unstable();
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_SERVES, |_, state: &State| {
                state.session != Session::Free || state.serve == 0
            }),
            Property::sometimes(
                "a session ends while its gateway serves",
                |_, state: &State| state.session == Session::Claiming && state.serve > 0,
            ),
            Property::sometimes(
                "the claims of an ended session are released",
                |_, state: &State| {
                    state.session == Session::Free && state.leaving == ExitProgress::No
                },
            ),
        ]
    }
}

#[test]
fn a_claim_outlives_the_gateway_that_may_still_serve_it() {
    holds("claims", Claims { without: None });
}

#[test]
fn two_gateways_would_serve_without_any_rule_about_claims() {
    for rule in [
        Rule::HintsKeepClaims,
        Rule::ReleasesAfterLease,
        Rule::CountsFromApplying,
        Rule::NewLeaderCountsAnew,
        Rule::StopsBeforeReporting,
    ] {
        breaks(
            &format!("claims without {rule:?}"),
            Claims {
                without: Some(rule),
            },
            ONE_SERVES,
        );
    }
}

#[test]
fn a_release_by_a_replaced_leader_is_safe() {
    holds(
        "claims without ReleasesOnlyAsLeader",
        Claims {
            without: Some(Rule::ReleasesOnlyAsLeader),
        },
    );
}
