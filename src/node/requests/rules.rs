//! Requests that change message rules.

use switchboard_directory::{Command, Outcome, RuleCommand, RuleRefused, scope};
use switchboard_push::view::View;
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure};
use switchboard_wire::request::RuleRequest;

use super::Requests;
use crate::store_choice::put_rule;

impl Requests {
    /// Changes a rule, if this node leads.
    pub(super) async fn change_rules(&self, request: RuleRequest) -> Result<Answer, Failure> {
        self.confirm_leadership().await?;
        match self.rule_command(request) {
            Ok(command) => self.propose_rule(command).await,
            Err(refused) => Ok(Answer::Changed(Err(refused))),
        }
    }

    /// Refusals rest on the state and the settings of the leader, which may have been deposed.
    pub(super) async fn confirm_leadership(&self) -> Result<(), Failure> {
        if self.raft.leadership().borrow().is_none() || self.view.linearize().await.is_err() {
            return Err(Failure::NotLeader { leader: None });
        }
        Ok(())
    }

    pub(super) async fn propose_rule(&self, command: RuleCommand) -> Result<Answer, Failure> {
        let refused = |kind, why: RuleRefused| {
            Err(ChangeRefused {
                kind,
                why: why.to_string(),
            })
        };
        let command = Command::Rule(command);
        let changed = match self.proposals.propose(command).await? {
            (revision, Outcome::Rule(Ok(_))) => Ok(revision),
            (_, Outcome::Rule(Err(why @ RuleRefused::Invalid))) => {
                return Err(Failure::Refused {
                    why: why.to_string(),
                });
            }
            (_, Outcome::Rule(Err(why @ RuleRefused::NoApp))) => {
                refused(ChangeRefusal::NoMember, why)
            }
            (_, Outcome::Rule(Err(why @ RuleRefused::TooMany))) => {
                refused(ChangeRefusal::Conflict, why)
            }
            (_, other) => unreachable!("a rule has an outcome of its own, not {other:?}"),
        };
        Ok(Answer::Changed(changed))
    }

    /// Command for a request. A refusal here writes no entry.
    fn rule_command(&self, request: RuleRequest) -> Result<RuleCommand, ChangeRefused> {
        let refused = |kind, why| Err(ChangeRefused { kind, why });
        let rules = self.state.rules();

        match request {
            RuleRequest::Put(rule) => Ok(put_rule(rule, self.has_redis)),
            RuleRequest::Remove(name) => match rules.of_app(scope::app_of(&name)) {
                Some(of_app) if of_app.rules.iter().any(|rule| rule.name == name) => {
                    Ok(RuleCommand::Remove(name))
                }
                _ => refused(
                    ChangeRefusal::NoMember,
                    format!("there is no message rule {}", scope::bare(&name)),
                ),
            },
            RuleRequest::UseEngine {
                is_external,
                accepts_loss,
            } => self.engine_command(is_external, accepts_loss),
            RuleRequest::Reserved2(none) | RuleRequest::Reserved3(none) => match none {},
        }
    }
}
