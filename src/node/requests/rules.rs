//! Requests that change message rules and the store.

use switchboard_directory::{Command, FORM_9, Outcome, RuleCommand, RuleRefused, StoreChoice, scope};
use switchboard_push::view::View;
use switchboard_wire::peer::{Answer, ChangeRefusal, ChangeRefused, Failure};
use switchboard_wire::request::RuleRequest;

use super::Requests;

impl Requests {
    /// Changes a rule or the store, if this node leads.
    pub(super) async fn change_rules(&self, request: RuleRequest) -> Result<Answer, Failure> {
        // Refusals rest on the state and the settings of the leader, which may have been deposed.
        if self.raft.leadership().borrow().is_none() || self.view.linearize().await.is_err() {
            return Err(Failure::NotLeader { leader: None });
        }
        let command = match self.rule_command(request) {
            Ok(command) => command,
            Err(refused) => return Ok(Answer::Changed(Err(refused))),
        };
        if self.state.read().form() < FORM_9 {
            self.check_form(FORM_9)?;
        }
        let refused = |kind, why: RuleRefused| Err(ChangeRefused { kind, why: why.to_string() });
        Ok(Answer::Changed(match self.gateway_versions.propose(Command::Rule(command)).await? {
            (revision, Outcome::Rule(Ok(_))) => Ok(revision),
            (_, Outcome::Rule(Err(why @ RuleRefused::Invalid))) => {
                return Err(Failure::Refused { why: why.to_string() });
            }
            (_, Outcome::Rule(Err(why @ RuleRefused::NoApp))) => refused(ChangeRefusal::NoMember, why),
            (_, Outcome::Rule(Err(why @ RuleRefused::TooMany))) => refused(ChangeRefusal::Conflict, why),
            (_, other) => unreachable!("a rule has an outcome of its own, not {other:?}"),
        }))
    }

    /// Command for a request. A refusal here writes no entry, and so leaves the format as it is.
    fn rule_command(&self, request: RuleRequest) -> Result<RuleCommand, ChangeRefused> {
        let refused = |kind, why| Err(ChangeRefused { kind, why });
        let rules = self.state.rules();
        match request {
            RuleRequest::Put(rule) => Ok(self.stores.put(rule)),
            RuleRequest::Remove(name) => match rules.of_app(scope::app_of(&name)) {
                Some(of_app) if of_app.rules.iter().any(|rule| rule.name == name) => Ok(RuleCommand::Remove(name)),
                _ => refused(ChangeRefusal::NoMember, format!("there is no message rule {}", scope::bare(&name))),
            },
            RuleRequest::MoveStore(_) if self.stores.is_external => {
                let why = "the cluster stores messages in Redis, and no node has them; see --message-store";
                refused(ChangeRefusal::Conflict, why.to_owned())
            }
            RuleRequest::MoveStore(node) if self.raft.status().members.iter().all(|member| member.id != node) => {
                refused(ChangeRefusal::NoMember, format!("node {node} is no member of the cluster"))
            }
            RuleRequest::MoveStore(node) => {
                Ok(RuleCommand::ChooseStore { store: StoreChoice::new(node, false), former: None })
            }
        }
    }
}
