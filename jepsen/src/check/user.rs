//! Model of one user for the checkers of registrations: the user's operations, and their effects on
//! the live connections.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use switchboard_directory::{ConnectionId, Epoch};

use crate::history::{Event, History, Kind, Operation};

/// An operation, with its answer if that is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum UserOperation {
    /// A connection is registered. An exclusive one replaces all others; any other needs free room.
    Register {
        id: ConnectionId,
        exclusive: bool,
        max: usize,
        answer: Option<RegisterAnswer>,
    },
    /// A connection is unregistered. `existed` tells whether it was there.
    Unregister {
        id: ConnectionId,
        exclusive: bool,
        existed: Option<bool>,
    },
    /// A lookup showed these connections with their grants, in order.
    Lookup { shown: Vec<(ConnectionId, u64)> },
    /// A session ended with all its connections.
    End { epoch: Epoch },
}

/// Answer to a registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RegisterAnswer {
    /// The connection was granted.
    Granted {
        granted: u64,
        superseded: Vec<ConnectionId>,
    },
    /// The user had too many connections.
    Limit,
}

/// One operation, with its period as positions in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) what: UserOperation,
    /// First event: the operation did not take effect before.
    pub(super) began: usize,
    /// Last event: the operation did not take effect after. `None` if its effect may come later or
    /// never.
    pub(super) ended: Option<usize>,
    /// Revision of the answer.
    pub(super) revision: Option<u64>,
}

/// Operations of one user.
#[derive(Debug, Clone, Default)]
pub(super) struct User {
    /// Operations in the order of their starts.
    pub(super) steps: Vec<Step>,
    /// Registrations that certainly did not happen.
    pub(super) refused: BTreeSet<ConnectionId>,
}

/// Live connections of a user, and sessions that are known to be over.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) struct State {
    pub(super) live: BTreeSet<ConnectionId>,
    over: BTreeSet<Epoch>,
}

impl State {
    /// State after an operation; `None` if its answer contradicts this state. An operation without
    /// an answer is always possible, because the directory may have refused it.
    pub(super) fn after(&self, what: &UserOperation) -> Option<Self> {
        let mut next = self.clone();
        match what {
            UserOperation::Register {
                id,
                exclusive,
                max,
                answer,
            } => {
                let fits = !self.over.contains(&id.epoch) && (*exclusive || self.live.len() < *max);
                match answer {
                    Some(RegisterAnswer::Limit) => {
                        return (!exclusive && self.live.len() >= *max).then_some(next);
                    }
                    Some(RegisterAnswer::Granted { superseded, .. }) => {
                        let takes = if *exclusive {
                            self.live.clone()
                        } else {
                            BTreeSet::new()
                        };
                        if !fits || takes != superseded.iter().copied().collect() {
                            return None;
                        }
                    }
                    None if !fits => return Some(next),
                    None => {}
                }
                if *exclusive {
                    next.live.clear();
                }
                next.live.insert(*id);
            }
            UserOperation::Unregister {
                id,
                exclusive,
                existed,
            } => {
                let was = next.live.remove(id);
                // A replaced connection is still known until it is unregistered.
                let may_be_known = *exclusive && !was;
                if existed.is_some_and(|existed| existed != was && !(existed && may_be_known)) {
                    return None;
                }
            }
            UserOperation::Lookup { shown } => {
                return self
                    .live
                    .iter()
                    .eq(shown.iter().map(|(id, _)| id))
                    .then_some(next);
            }
            UserOperation::End { epoch } => {
                next.live.retain(|id| id.epoch != *epoch);
                next.over.insert(*epoch);
            }
        }
        Some(next)
    }
}

/// Life of a session, as positions in the history.
#[derive(Debug, Default)]
struct Life {
    /// Last event after which the session was still alive.
    alive: usize,
    /// First event at which the session was over.
    over: Option<usize>,
}

/// Users of a history, by name.
pub(super) fn users(history: &History) -> BTreeMap<String, User> {
    let operations = history.operations();
    let lives = lives(&operations);
    let mut users: BTreeMap<String, User> = BTreeMap::new();
    for operation in &operations {
        let user = || operation.key().to_owned();
        if let Some(step) = step(operation) {
            users.entry(user()).or_default().steps.push(step);
        } else if let ("register", Kind::Fail, Some(id)) = (
            operation.f(),
            operation.kind(),
            id(&operation.invoked.value["connection"]),
        ) {
            users.entry(user()).or_default().refused.insert(id);
        }
    }
    for user in users.values_mut() {
        add_ends(user, &lives);
    }
    users
}

/// Adds the ends of sessions, which the history does not record. An end lies between the last sign
/// of life and the first answer that reports it. It affects every user with a connection of the
/// session.
fn add_ends(user: &mut User, lives: &BTreeMap<Epoch, Life>) {
    let last = user
        .steps
        .iter()
        .filter_map(|step| step.ended)
        .max()
        .unwrap_or_default();
    let epochs: BTreeSet<Epoch> = user
        .steps
        .iter()
        .filter_map(|step| Some(step.what.registers()?.epoch))
        .collect();
    for (epoch, life) in epochs
        .iter()
        .filter_map(|epoch| Some((*epoch, lives.get(epoch)?)))
    {
        if life.alive < last {
            let what = UserOperation::End { epoch };
            // A session that wrote after its end has no valid order in any case.
            let began = life.over.map_or(life.alive, |over| over.min(life.alive));
            user.steps.push(Step {
                what,
                began,
                ended: life.over,
                revision: None,
            });
        }
    }
    user.steps.sort_by_key(|step| step.began);
}

impl UserOperation {
    /// Whether the operation never changes the state if its answer is correct.
    pub(super) fn observes(&self) -> bool {
        match self {
            Self::Lookup { .. } => true,
            Self::Register { answer, .. } => *answer == Some(RegisterAnswer::Limit),
            Self::Unregister { existed, .. } => *existed == Some(false),
            Self::End { .. } => false,
        }
    }

    /// Connection that the operation registers.
    pub(super) fn registers(&self) -> Option<ConnectionId> {
        if let Self::Register { id, .. } = self {
            Some(*id)
        } else {
            None
        }
    }
}

/// First request for each session, by nonce. Repeated requests get the first answer, so an answer
/// only proves that the session existed after the first request.
pub(super) fn first_asked<'a>(operations: &[Operation<'a>]) -> BTreeMap<&'a str, &'a Event> {
    let mut first = BTreeMap::new();
    for open in operations
        .iter()
        .filter(|operation| operation.f() == "open")
    {
        first
            .entry(open.invoked.value["nonce"].as_str().unwrap_or_default())
            .or_insert(open.invoked);
    }
    first
}

fn lives(operations: &[Operation<'_>]) -> BTreeMap<Epoch, Life> {
    let mut lives: BTreeMap<Epoch, Life> = BTreeMap::new();
    let first_asked = first_asked(operations);
    for operation in operations {
        let value = &operation.invoked.value;
        let epoch = match operation.f() {
            "open" => operation
                .result()
                .and_then(|session| session["epoch"].as_u64()),
            "renew" | "end" => operation
                .key()
                .strip_prefix("s-")
                .and_then(|epoch| epoch.parse().ok()),
            "register" | "unregister" => id(&value["connection"]).map(|id| id.epoch),
            _ => None,
        };
        let Some(life) = epoch.map(|epoch| lives.entry(epoch).or_default()) else {
            continue;
        };
        let Some(ended) = operation.ended else {
            continue;
        };
        let refused = ended.error.as_deref().unwrap_or_default();
        let says_over = refused.starts_with("gone") || refused.starts_with("fenced");
        match (operation.f(), ended.kind) {
            ("end", Kind::Ok) => life.is_over(ended.index),
            (_, Kind::Fail) if says_over => life.is_over(ended.index),
            ("end", _) => {}
            ("open", Kind::Ok) => {
                let first = first_asked.get(value["nonce"].as_str().unwrap_or_default());
                life.alive = life.alive.max(first.map_or(0, |first| first.index));
            }
            (_, Kind::Ok) => life.alive = life.alive.max(operation.invoked.index),
            _ => {}
        }
    }
    lives
}

impl Life {
    fn is_over(&mut self, at: usize) {
        self.over = Some(self.over.map_or(at, |over| over.min(at)));
    }
}

/// Connection id in a value.
pub(super) fn id(value: &Value) -> Option<ConnectionId> {
    value.as_str()?.parse().ok()
}

fn step(operation: &Operation<'_>) -> Option<Step> {
    let (asked, result) = (&operation.invoked.value, operation.result());
    if operation.kind() == Kind::Fail {
        return None;
    }
    let exclusive = asked["policy"] == "newest_wins";
    let what = match operation.f() {
        "register" => {
            let max =
                usize::try_from(asked["max"].as_u64().unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
            UserOperation::Register {
                id: id(&asked["connection"])?,
                exclusive,
                max,
                answer: result.and_then(registered),
            }
        }
        "unregister" => {
            let existed = result.and_then(|result| result["existed"].as_bool());
            UserOperation::Unregister {
                id: id(&asked["connection"])?,
                exclusive,
                existed,
            }
        }
        "lookup" => UserOperation::Lookup {
            shown: shown(result?)?,
        },
        _ => return None,
    };
    let revision = result.and_then(|result| result["revision"].as_u64());
    let ended = operation
        .known()
        .and(operation.ended)
        .map(|ended| ended.index);
    Some(Step {
        what,
        began: operation.invoked.index,
        ended,
        revision,
    })
}

fn registered(result: &Value) -> Option<RegisterAnswer> {
    if result["limit"] == true {
        return Some(RegisterAnswer::Limit);
    }
    let superseded = result["superseded"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(id)
        .collect();
    Some(RegisterAnswer::Granted {
        granted: result["granted"].as_u64()?,
        superseded,
    })
}

/// Connections of a lookup in the format `{"connections":[["c-1-2",17],…]}`.
fn shown(result: &Value) -> Option<Vec<(ConnectionId, u64)>> {
    let all = result["connections"]
        .as_array()?
        .iter()
        .map(|pair| Some((id(&pair[0])?, pair[1].as_u64()?)));
    let mut shown: Vec<_> = all.collect::<Option<_>>()?;
    shown.sort_unstable();
    Some(shown)
}
