//! Choice of an empty message store by the leader: with the first rule, and again after the node of
//! the store was removed without its messages or the engine was changed.
//!
//! The store stays with a node that is only down, because its messages return with it.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Command, MessageRule, Outcome, RuleCommand, StoreChoice, scope};
use switchboard_raft::{Member, MemberRole, MemberState, Raft, Status};
use switchboard_runtime::random;

use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Interval of the comparison of the store with the members and the settings.
const TICK: Duration = Duration::from_millis(200);

/// Entries by which a member may lag and still count as healthy. A new learner lags more.
const LAG_MAX: u64 = 1000;

/// Fitness of a member for the store, the best first. The store competes with the log for the disk,
/// and no commit waits for a learner.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fitness {
    LastingLearner,
    Follower,
    Leader,
    Unfit,
}

fn fitness(member: &Member, committed: u64, awaits_vote: bool) -> Fitness {
    let keeps_up = member
        .matched
        .is_some_and(|matched| matched + LAG_MAX >= committed);

    match (member.state, member.role) {
        (MemberState::Leader, _) => Fitness::Leader,
        _ if !keeps_up || member.loading || member.short.is_some() => Fitness::Unfit,
        (MemberState::Following, MemberRole::Voter) => Fitness::Follower,
        (MemberState::Following, MemberRole::Learner) if !awaits_vote => Fitness::LastingLearner,
        _ => Fitness::Unfit,
    }
}

/// Means of the leader to choose a store.
#[derive(Debug, Clone)]
pub(crate) struct StoreChooser {
    pub(crate) raft: Raft,
    /// Whether this node is set to use Redis.
    pub(crate) is_external: bool,
}

impl StoreChooser {
    /// Command that stores a rule, with all that a first rule needs.
    pub(crate) fn put(&self, rule: Arc<MessageRule>) -> RuleCommand {
        let generation = u64::from_le_bytes(
            *random::secret()
                .first_chunk()
                .expect("a secret has 32 bytes"),
        );
        RuleCommand::Put {
            rule,
            generation,
            store: self.choose(None),
        }
    }

    /// Store at the node of the `current` one while that is a member, or else at the fittest node.
    fn choose(&self, current: Option<StoreChoice>) -> StoreChoice {
        let nodes = self.fittest_first();
        let stays = current
            .map(|current| current.node)
            .filter(|node| nodes.contains(node));
        let node = stays
            .or(nodes.first().copied())
            .unwrap_or_else(|| self.raft.status().id);
        StoreChoice::new(node, self.is_external).after(current)
    }

    pub(crate) fn is_member(&self, node: u64) -> bool {
        let members = self.raft.status().members;
        members.iter().any(|member| member.id == node)
    }

    /// Ids of the members, ordered by their fitness for the store.
    pub(crate) fn fittest_first(&self) -> Vec<u64> {
        let Status {
            mut members,
            committed,
            ..
        } = self.raft.status();

        members.sort_by_cached_key(|member| {
            fitness(
                member,
                committed.unwrap_or(0),
                self.raft.awaits_vote(member.id),
            )
        });
        members.iter().map(|member| member.id).collect()
    }
}

/// Upkeep of the store and of the preset rule while this node leads.
pub(crate) struct StoreUpkeep {
    pub(crate) chooser: StoreChooser,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) leases: Leases,
    pub(crate) proposals: Proposals,
    pub(crate) preset_rule: Option<Arc<MessageRule>>,
}

impl StoreUpkeep {
    /// Does what is due, until the task is dropped.
    pub(crate) async fn run(self) {
        let mut turns = self.leases.turns(TICK, &self.state);
        loop {
            turns.next(self.missing_preset().is_some()).await;
            if self.leases.table().leadership.is_some() {
                self.store_preset().await;
                self.correct_store().await;
            }
        }
    }

    /// Preset rule, unless its app has or had rules.
    fn missing_preset(&self) -> Option<&Arc<MessageRule>> {
        let rule = self.preset_rule.as_ref()?;
        let rules = self.state.rules();
        let is_missing = rules.of_app(scope::app_of(&rule.name)).is_none();
        is_missing.then_some(rule)
    }

    async fn store_preset(&self) {
        if let Some(rule) = self.missing_preset() {
            self.propose(self.chooser.put(Arc::clone(rule))).await;
        }
    }

    async fn correct_store(&self) {
        let Some(former) = self.state.rules().store() else {
            return;
        };
        let store = self.chooser.choose(Some(former));
        if store == former {
            return;
        }

        let command = RuleCommand::ChooseStore {
            store,
            former: Some(former),
        };
        if !self.propose(command).await {
            return;
        }

        if store.is_external != former.is_external {
            let engine = if store.is_external {
                "redis"
            } else {
                "embedded"
            };
            tracing::warn!(
                engine,
                "the message store follows --message-store of this leader; messages do not move"
            );
        } else if !store.is_external {
            tracing::warn!(
                former = former.node,
                node = store.node,
                "another node begins an empty message store, because the former is no member; `messages save \
                 --data-dir` and `messages restore` bring its messages back from a sound disk"
            );
        }
    }

    /// Proposes a command, and returns whether it changed anything. The next turn tries again.
    async fn propose(&self, command: RuleCommand) -> bool {
        let decided = self.proposals.propose(Command::Rule(command)).await;
        matches!(decided, Ok((_, Outcome::Rule(Ok(true)))))
    }
}

#[cfg(test)]
mod tests {
    use switchboard_raft::Addresses;

    use super::*;

    #[test]
    fn only_members_that_answer_and_keep_up_are_fitter_than_the_leader() {
        use {MemberRole::*, MemberState::*};
        for (role, state, matched, awaits_vote, expected) in [
            (
                Learner,
                Following,
                Some(4000),
                false,
                Fitness::LastingLearner,
            ),
            (Learner, Following, Some(5000), true, Fitness::Unfit),
            (Learner, Following, Some(3999), false, Fitness::Unfit),
            (Learner, Silent, Some(5000), false, Fitness::Unfit),
            (Voter, Following, Some(5000), true, Fitness::Follower),
            (Voter, Following, None, false, Fitness::Unfit),
            (Voter, Silent, Some(5000), false, Fitness::Unfit),
            (Voter, Leader, None, false, Fitness::Leader),
        ] {
            let addresses = Addresses {
                peer: String::new(),
                api: String::new(),
            };
            let member = Member {
                id: 1,
                addresses,
                role,
                state,
                short: None,
                matched,
                loading: false,
                stall: None,
            };
            assert_eq!(fitness(&member, 5000, awaits_vote), expected, "{member:?}");
        }
    }
}
