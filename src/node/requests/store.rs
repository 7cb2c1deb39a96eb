//! Requests that could give up stored messages.

use switchboard_directory::{RuleCommand, StoreChoice};
use switchboard_raft::MemberState;
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure, GroupChange};

use super::Requests;
use crate::store_choice::single_owner;

fn conflict(why: impl Into<String>) -> ChangeRefused {
    ChangeRefused {
        kind: ChangeRefusal::Conflict,
        why: why.into(),
    }
}

impl Requests {
    /// Removes a member, unless it has the only copy of the messages.
    pub(super) async fn remove_member(&self, id: u64) -> Result<Answer, Failure> {
        let Some(owner) = single_owner(&self.state) else {
            return self.change(GroupChange::Remove { id }).await;
        };

        self.confirm_leadership().await?;
        if owner != id {
            return self.change(GroupChange::Remove { id }).await;
        }
        Ok(Answer::Changed(Err(conflict(format!(
            "node {id} has the only copy of the stored messages; finish the upgrade of all nodes \
             first. If its disk is lost, `switchboard messages store --engine embedded \
             --accept-loss` gives the messages up"
        )))))
    }

    /// Command that begins a store with an engine. It changes nothing if the cluster has one.
    pub(super) fn engine_command(
        &self,
        is_external: bool,
        accepts_loss: bool,
    ) -> Result<RuleCommand, ChangeRefused> {
        let former = self.state.rules().store();
        let is_silent = |owner| {
            let members = self.raft.status().members;
            members
                .iter()
                .any(|member| member.id == owner && member.state == MemberState::Silent)
        };
        let is_lost = single_owner(&self.state).is_some_and(is_silent);

        if let Some(store) = former.filter(|store| store.is_external == is_external && !is_lost) {
            return Ok(RuleCommand::ChooseStore { store, former });
        }
        if is_external && !self.has_redis {
            return Err(conflict(
                "the leader has no URL of Redis; first start all nodes and gateways with --message-store",
            ));
        }
        if former.is_some() && !accepts_loss {
            return Err(conflict(
                "the messages of the present store do not move, and are deleted; to give them up, \
                 add --accept-loss, or \"accept_loss\":true in the body",
            ));
        }

        let store = StoreChoice::new(StoreChoice::NOBODY, is_external);
        Ok(RuleCommand::ChooseStore { store, former })
    }
}
