//! Model checks of the rules of leases, claims and handover. Each small model is explored
//! completely: with all rules no forbidden state is reachable; without any single rule one is, and
//! the test prints a short path to it.
//!
//! A model contains only what its rules are about. Everything else behaves as badly as possible: a
//! free claim is granted at the same moment, and the newcomer is served at once. Messages are never
//! used up: each may arrive late, twice, after newer ones, or never.
//! `README.md` has the bounds that follow, and the limits of the models.

mod claims;
mod deadlines;
mod handover;
mod leaders;
mod requests;
mod stalls;

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

/// Names of the properties that must always hold.
const ONE_SERVES: &str = "at most one gateway serves the user";
const NOT_ENDED: &str = "no session that renews in time ends";
const GONE_IN_TIME: &str = "a silent session ends in time";
const STAYS: &str = "an acknowledged registration stays visible";
const NO_GHOSTS: &str = "no connection of an ended session is visible";
const NEWEST_WINS: &str = "no connection gives way to an older one";
const NOT_BLOCKED: &str = "no handover is blocked forever";

/// Maximum depth of the search for a counterexample. No model needs more steps.
const STEPS_MAX: usize = 60;

/// Asserts that no forbidden state is reachable, and that every expected state is.
fn holds<M>(world: &str, model: M)
where
    M: Model<
            State: Clone + Debug + Hash + PartialEq + Send + Sync,
            Action: Clone + Debug + PartialEq,
        > + Send
        + Sync
        + 'static,
{
    let checker = model.checker().spawn_bfs().join();
    checker.assert_properties();
    println!(
        "{world}: {} states, none of them forbidden",
        checker.unique_state_count()
    );
}

/// Finds a short path to a state that violates `property`, and prints it.
fn breaks<M>(world: &str, model: M, property: &'static str)
where
    M: Model<
            State: Clone + Debug + Hash + PartialEq + Send + Sync,
            Action: Clone + Debug + PartialEq,
        > + Send
        + Sync
        + 'static,
{
    let found = HasDiscoveries::AnyOf(BTreeSet::from([property]));
    let checker = model
        .checker()
        .finish_when(found)
        .target_max_depth(STEPS_MAX)
        .spawn_bfs()
        .join();
    let way = checker
        .discovery(property)
        .unwrap_or_else(|| panic!("{world}: nothing breaks \"{property}\""));
    println!("{world} violates \"{property}\": {:?}", way.into_actions());
}
