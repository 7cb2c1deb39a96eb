//! Requests that change member rules, or read their memberships.

use std::sync::Arc;

use switchboard_directory::limits::{RULES_MAX, RULES_OF_ALL_APPS_MAX};
use switchboard_directory::{Command, MemberCommand, MemberRule, Outcome, RuleRefused, scope};
use switchboard_wire::peer::{
    Answer, ChangeRefusal, ChangeRefused, Failure, MembershipPage, RoomList, RoomLists,
};

use super::Requests;

/// Maximum topics in one answer. With the longest names, they fit into a frame.
const PAGE_TOPICS_MAX: usize = 8192;

/// Size from which an answer takes no further room, in bytes.
const ROOMS_BYTES_MAX: usize = 64 << 10;

impl Requests {
    /// Stores a rule, if this node leads.
    pub(super) async fn put_member_rule(&self, rule: Arc<MemberRule>) -> Result<Answer, Failure> {
        self.confirm_leadership().await?;

        // The rule also works while some nodes can't read ranks.
        match self.begin_member_order().await {
            Ok(()) | Err(Failure::Refused { .. }) => {}
            Err(failure) => return Err(failure),
        }

        let command = MemberCommand::PutRule {
            rule,
            memberships_max: self.memberships_max,
        };
        self.propose_member_rule(command).await
    }

    /// Removes a rule, if this node leads.
    pub(super) async fn remove_member_rule(&self, name: Arc<str>) -> Result<Answer, Failure> {
        self.confirm_leadership().await?;

        let rules = Arc::clone(self.state.read().member_rules());
        let exists = rules
            .of_app(scope::app_of(&name))
            .is_some_and(|of_app| of_app.rules.iter().any(|rule| rule.name == name));
        if !exists {
            let why = format!("there is no member rule {}", scope::bare(&name));
            return Ok(refusal(ChangeRefusal::NoMember, why));
        }

        self.propose_member_rule(MemberCommand::RemoveRule(name))
            .await
    }

    async fn propose_member_rule(&self, command: MemberCommand) -> Result<Answer, Failure> {
        let (revision, outcome) = self.proposals.propose(Command::Member(command)).await?;
        match outcome {
            Outcome::Rule(Ok(_)) => Ok(Answer::Changed(Ok(revision))),
            Outcome::Rule(Err(RuleRefused::Invalid)) => Err(Failure::Refused {
                why: "the name, a pattern or the grace of the rule is outside its limits".into(),
            }),
            Outcome::Rule(Err(why @ RuleRefused::NoApp)) => {
                Ok(refusal(ChangeRefusal::NoMember, why.to_string()))
            }
            Outcome::Rule(Err(RuleRefused::TooMany)) => {
                let why = format!(
                    "{RULES_MAX} member rules of this app, or {RULES_OF_ALL_APPS_MAX} of all apps, \
                     exist already; remove one first"
                );
                Ok(refusal(ChangeRefusal::Conflict, why))
            }
            other => unreachable!("a rule has an outcome of its own, not {other:?}"),
        }
    }

    /// Lists the topics after `after` that have the user as a member.
    pub(super) async fn memberships(
        &self,
        user: &str,
        after: Option<&str>,
    ) -> Result<Answer, Failure> {
        self.confirm_read().await?;
        let directory = self.state.frozen();

        let mut topics = directory.topics_of_member(user);
        topics.retain(|topic| after.is_none_or(|after| &**topic > after));
        let more = topics.len() > PAGE_TOPICS_MAX;
        topics.truncate(PAGE_TOPICS_MAX);

        let mut unreported = directory.unreported_for_user(user);
        if self.state.comeback.is_pending() {
            unreported.insert(0, MembershipPage::UNKNOWN_PROCESSES.into());
        }

        Ok(Answer::Memberships(Box::new(MembershipPage {
            revision: directory.revision(),
            topics,
            more,
            unreported,
        })))
    }

    /// Lists the members of topics in the order of their arrivals.
    pub(super) async fn rooms(&self, topics: &[Arc<str>]) -> Result<Answer, Failure> {
        self.confirm_read().await?;
        let rules = Arc::clone(self.state.read().member_rules());
        if topics.iter().any(|topic| rules.covers(topic)) {
            self.begin_member_order().await?;
        }

        let directory = self.state.frozen();
        let mut rooms = Vec::new();
        let mut bytes = 0;
        for topic in topics {
            let room = if rules.covers(topic) {
                let users = directory.users_by_arrival(topic, RoomList::USERS_MAX);
                users.map_or(RoomList::TooLarge, RoomList::Users)
            } else {
                RoomList::NoRule
            };

            bytes += match &room {
                RoomList::Users(users) => users.iter().map(|user| user.len() + 1).sum(),
                // It has cost the search through as many members.
                RoomList::TooLarge => ROOMS_BYTES_MAX / 8,
                RoomList::NoRule => 0,
            };
            rooms.push(room);
            if bytes >= ROOMS_BYTES_MAX {
                break;
            }
        }

        let revision = directory.revision();
        Ok(Answer::Rooms(RoomLists { revision, rooms }))
    }

    /// Gives all further members ranks, unless the state does so already.
    async fn begin_member_order(&self) -> Result<(), Failure> {
        if !self.state.read().has_member_order() {
            let command = Command::Member(MemberCommand::BeginOrder);
            self.proposals.propose(command).await?;
        }
        Ok(())
    }

    /// Lists the gateways that have not reported their members for the current rules of an app.
    pub(super) async fn unreported(&self, app: Option<&str>) -> Result<Answer, Failure> {
        self.confirm_read().await?;
        let gateways = self.state.frozen().unreported_for_app(app);
        Ok(Answer::Unreported(gateways))
    }
}

fn refusal(kind: ChangeRefusal, why: String) -> Answer {
    Answer::Changed(Err(ChangeRefused { kind, why }))
}
