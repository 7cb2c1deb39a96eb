//! Duties of the leader for the message store: it chooses the engine with the first rule, has the
//! nodes begin their copies of the embedded store, and records itself as the node that serves.
//!
//! After the first rule, only a request changes the engine.

use std::sync::Arc;
use std::time::Duration;

use switchboard_directory::{Command, FORMAT_14, MessageRule, RuleCommand, StoreChoice, scope};
use switchboard_raft::Raft;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::random;
use switchboard_store::embedded::Host;
use switchboard_wire::peer::Failure;

use crate::leases::Leases;
use crate::log::proposals::Proposals;
use crate::log::replicated::ReplicatedDirectory;

/// Interval of the turns while entries are applied, or a duty fails.
const TICK: Duration = Duration::from_millis(200);

/// Command that stores a rule, with all that a first rule needs.
pub(crate) fn put_rule(rule: Arc<MessageRule>, has_redis: bool) -> RuleCommand {
    let generation = u64::from_le_bytes(
        *random::secret()
            .first_chunk()
            .expect("a secret has 32 bytes"),
    );
    RuleCommand::Put {
        rule,
        generation,
        store: StoreChoice::new(StoreChoice::NOBODY, has_redis),
    }
}

/// Node that has the only copy of the stored messages, if the store is not replicated yet.
pub(crate) fn single_owner(state: &ReplicatedDirectory) -> Option<u64> {
    let directory = state.read();
    let store = directory.message_rules().store()?;
    let is_single = !store.is_external && !directory.store_progress().is_replicated;
    (is_single && store.node != StoreChoice::NOBODY).then_some(store.node)
}

/// Upkeep of the store and of the preset rule while this node leads.
pub(crate) struct StoreUpkeep {
    pub(crate) node: u64,
    pub(crate) raft: Raft,
    pub(crate) host: Arc<Host>,
    pub(crate) state: Arc<ReplicatedDirectory>,
    pub(crate) leases: Leases,
    pub(crate) proposals: Proposals,
    pub(crate) preset_rule: Option<Arc<MessageRule>>,
    /// Whether the settings of this node name a Redis.
    pub(crate) has_redis: bool,
    pub(crate) warnings: LogThrottle,
}

impl StoreUpkeep {
    /// Does what is due, until the task is dropped.
    pub(crate) async fn run(self) {
        let mut turns = self.leases.turns(TICK, &self.state);
        let mut rule_changes = self.state.rule_changes();
        let mut leadership = self.raft.leadership();
        loop {
            let leads = leadership.borrow_and_update().is_some();
            if leads {
                self.store_preset().await;
                self.serve_store().await;
                self.host.sweep();
            }

            let has_work = self.missing_preset().is_some() || self.unserved_store().is_some();
            tokio::select! {
                biased;
                Ok(()) = leadership.changed() => {}
                Ok(()) = rule_changes.changed() => {}
                () = turns.next(has_work) => {}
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
            self.propose(put_rule(Arc::clone(rule), self.has_redis))
                .await;
        }
    }

    fn is_replicated(&self) -> bool {
        self.state.read().store_progress().is_replicated
    }

    /// Embedded store, unless this node serves it.
    fn unserved_store(&self) -> Option<StoreChoice> {
        let store = self
            .state
            .rules()
            .store()
            .filter(|store| !store.is_external)?;
        (store.node != self.node || !self.is_replicated()).then_some(store)
    }

    async fn serve_store(&self) {
        let Some(former) = self.unserved_store() else {
            return;
        };

        if !self.is_replicated()
            && let Err(why) = self.replicate(former).await
        {
            if self.warnings.is_due() {
                tracing::warn!(
                    node = former.node,
                    why,
                    "the message store is not replicated yet"
                );
            }
            return;
        }

        let node = self.node;
        if former.node != node {
            self.propose(RuleCommand::MoveStore { former, node }).await;
        }
    }

    /// Brings the messages of the chosen node, if there is one, into the log.
    async fn replicate(&self, store: StoreChoice) -> Result<(), String> {
        // A member of an earlier release would end at the first entry.
        if let Err(failure) = self.proposals.check_format(FORMAT_14) {
            return Err(match failure {
                Failure::Refused { why } => why,
                _ => String::from("this node no longer leads"),
            });
        }

        let is_member = self
            .raft
            .status()
            .members
            .iter()
            .any(|member| member.id == store.node);
        if store.node != StoreChoice::NOBODY && !is_member {
            tracing::error!(
                node = store.node,
                "the only copy of the stored messages was on a node that has been replaced, so an \
                 empty store begins; `switchboard messages restore` adds a backup of messages"
            );
            let empty = RuleCommand::ChooseStore {
                store: StoreChoice::new(StoreChoice::NOBODY, false),
                former: Some(store),
            };
            self.propose(empty).await;
            return Err(String::from("its node is no member"));
        }

        let replicated = self.host.replicate(store.node).await;
        replicated.map_err(|error| error.to_string())?;
        tracing::info!("all directory nodes keep the message store from now on");
        Ok(())
    }

    /// Proposes a command. After a failure, the next turn tries again.
    async fn propose(&self, command: RuleCommand) {
        let _ = self.proposals.propose(Command::Rule(command)).await;
    }
}
