//! Requests that take the embedded message store from its node.
//!
//! The messages go along. If they can't, the change is refused, unless the store was dead before:
//! then the change is made, and its answer names the loss.

use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{RuleCommand, StoreChoice};
use switchboard_push::view::View;
use switchboard_raft::MemberRole;
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure, GroupChange};
use switchboard_wire::store_copy::StoreAnswer;

use super::Requests;
use crate::store_move::{Destination, Loss, MoveFailure};

/// Longest wait of a removal for the move of the store. Callers wait 12 s.
const REMOVAL_ANSWER_WITHIN: Duration = Duration::from_secs(7);

/// Longest wait of a request for a move. Callers wait 2 s.
const MOVE_ANSWER_WITHIN: Duration = Duration::from_millis(1200);

fn refused(kind: ChangeRefusal, why: String) -> Result<Answer, Failure> {
    Ok(Answer::Changed(Err(ChangeRefused { kind, why })))
}

/// Answer that makes the caller ask again.
const MOVING: Answer = Answer::Store(StoreAnswer::Moving);

/// Refusal of a change that would give up a living store. A repeated request may find the store
/// dead, so this refusal is not one that callers repeat by themselves.
fn keeping_store(why: &str) -> Result<Answer, Failure> {
    let why = format!(
        "{why}; the store and its messages stay where they are, unless a copy that has begun still arrives whole. \
         Repeat the request only when `switchboard messages store` shows that the store answers: a request that finds \
         the store dead gives its messages up"
    );
    refused(ChangeRefusal::Conflict, why)
}

/// Adds the cause of a loss to the answer of a change that was made.
fn with_loss(answer: Answer, loss: Option<MoveFailure>) -> Answer {
    let Answer::Changed(Ok(revision)) = answer else {
        return answer;
    };
    let Some(MoveFailure { why, .. }) = loss else {
        return answer;
    };

    tracing::warn!(
        why,
        "the message store leaves its node without its messages"
    );
    Answer::Store(StoreAnswer::Lost { revision, why })
}

impl Requests {
    /// Removes a member, after the store has moved away from it.
    pub(super) async fn remove_with_store(
        &self,
        id: u64,
        allowed: Loss,
    ) -> Result<Answer, Failure> {
        let removal = GroupChange::Remove { id };
        let destination = Destination::AwayFrom(id);

        let members = self.raft.status().members;
        let has_other_voter = members
            .iter()
            .any(|member| member.id != id && member.role == MemberRole::Voter);
        // Neither the last voter nor a stranger can be removed, so the store must not move.
        if !has_other_voter || members.iter().all(|member| member.id != id) {
            return self.change(removal).await;
        }

        // Without a store to lose, the change itself names the obstacle.
        if let Err(failure) = self.confirm_leadership().await
            && self
                .view
                .store_choice()
                .is_some_and(|store| !store.is_external)
        {
            return Err(failure);
        }

        let failure = self
            .mover
            .advance(destination, allowed, REMOVAL_ANSWER_WITHIN)
            .await
            .err();

        let _guard = self.mover.change_lock.lock().await;
        if self.mover.misplaced(destination).is_none() {
            return self.change(removal).await;
        }

        match failure {
            None => Ok(MOVING),
            Some(failure) if failure.is_store_alive => keeping_store(&failure.why),
            loss => Ok(with_loss(self.change(removal).await?, loss)),
        }
    }

    /// Gives the embedded store to a node.
    pub(super) async fn move_store(&self, node: u64, allowed: Loss) -> Result<Answer, Failure> {
        self.confirm_leadership().await?;
        if self.stores.is_external {
            let why =
                "the cluster stores messages in Redis, and no node has them; see --message-store";
            return refused(ChangeRefusal::Conflict, why.to_owned());
        }

        if !self.stores.is_member(node) {
            return refused(
                ChangeRefusal::NoMember,
                format!("node {node} is no member of the cluster"),
            );
        }

        let answer_by = Deadline::after(MOVE_ANSWER_WITHIN);
        let loss = self
            .mover
            .advance(Destination::Node(node), allowed, answer_by.left())
            .await
            .err();
        if loss.is_none()
            && answer_by
                .limit(self.mover.change_lock.lock())
                .await
                .is_err()
        {
            return Ok(MOVING);
        }

        let former = self.view.store_choice();
        match loss {
            None if former.is_some_and(|store| !store.is_external && store.node != node) => {
                Ok(MOVING)
            }
            Some(failure) if failure.is_store_alive => keeping_store(&failure.why),
            loss => {
                let command = RuleCommand::ChooseStore {
                    store: StoreChoice::new(node, false),
                    former,
                };
                Ok(with_loss(self.propose_rule(command).await?, loss))
            }
        }
    }
}
