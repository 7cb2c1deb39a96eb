//! Members of topics: their rules and lists.

use std::time::Duration;

use hyper::Method;
use serde::Deserialize;

use super::{ApiRequest, Client, Error, encoded, json};
use switchboard_wire::http::{
    ErrorCode, MemberRuleBody, MemberRuleInfo, MemberRuleList, RuleTopics, TopicUsers,
};

/// Users or topics in one page.
const PAGE: &str = "1000";

/// Time for which the API waits for the members under a new rule, before it answers.
const REPORTS_WAIT: Duration = Duration::from_secs(3);

/// Topics of a user.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct UserTopics {
    /// Topics that the key reaches, ordered by name.
    pub topics: Vec<UserTopic>,
    /// Gateways and servers at which the user may have further topics.
    pub unknown: Vec<String>,
    /// Whether the list is complete; `None` in an app without member rules.
    pub complete: Option<bool>,
    /// Revision of the read.
    pub revision: u64,
}

/// Topic of a user.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct UserTopic {
    /// Name of the topic.
    pub topic: String,
    /// Number of the user's subscribed connections; 0 during a grace period.
    pub connections: u64,
    /// Whether the user is a member under a rule.
    #[serde(default)]
    pub member: bool,
}

impl Client {
    /// Creates or changes a rule that tracks the members of the topics with these patterns. A user
    /// stays a member for `grace` after the last subscription. With `None` a rule keeps its grace,
    /// and a new one has 1.5 s.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_member_rule<T: AsRef<str>>(
        &self,
        name: &str,
        topics: &[T],
        grace: Option<Duration>,
    ) -> Result<MemberRuleInfo, Error> {
        let rule = MemberRuleBody {
            topics: Some(topics.iter().map(|text| text.as_ref().to_owned()).collect()),
            grace_ms: grace.map(|grace| u64::try_from(grace.as_millis()).unwrap_or(u64::MAX)),
        };

        self.ask(&ApiRequest {
            method: Method::PUT,
            path: rule_path(name),
            body: json(&rule)?,
            is_repeatable: true,
            within: self.within.saturating_add(REPORTS_WAIT),
            ..self.base_request()
        })
        .await
    }

    /// Lists the member rules.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn member_rules(&self) -> Result<Vec<MemberRuleInfo>, Error> {
        let list: MemberRuleList = self.look_up("/v1/member-rules", &[]).await?;
        Ok(list.rules)
    }

    /// Removes a member rule. Returns whether it existed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn remove_member_rule(&self, name: &str) -> Result<bool, Error> {
        let call = ApiRequest {
            method: Method::DELETE,
            path: rule_path(name),
            ..self.base_request()
        };

        match self.apis.send(&call).await {
            Ok(_) => Ok(true),
            Err(error) if matches!(error.code(), Some(ErrorCode::NotFound)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Reads all members of a topic, in order. A [`Watch`](super::Watch) after the `revision` of
    /// the list misses no change. Apply its events to a set, because a list of several pages may
    /// contain some of them already.
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `conflict` if no rule covers the topic. See [`Error`] for
    /// the others.
    pub async fn topic_users(&self, topic: &str) -> Result<TopicUsers, Error> {
        let path = format!("/v1/topics/{}/users", encoded(topic));
        let mut all: TopicUsers = self.look_up(&path, &[("limit", Some(PAGE))]).await?;

        while let Some(cursor) = all.next_cursor.take() {
            let query = [("limit", Some(PAGE)), ("cursor", Some(cursor.as_str()))];
            let page: TopicUsers = self.look_up(&path, &query).await?;
            all.users.extend(page.users);
            all.unknown.extend(page.unknown);
            all.complete &= page.complete;
            all.next_cursor = page.next_cursor;
        }

        all.unknown.sort_unstable();
        all.unknown.dedup();
        Ok(all)
    }

    /// Reads all topics of a rule that have members, in order. A [`Watch`](super::Watch) continues
    /// the list like that of [`Self::topic_users`].
    ///
    /// # Errors
    /// [`Error::Refused`] with the code `not_found` if there is no such rule. See [`Error`] for the
    /// others.
    pub async fn rule_topics(&self, rule: &str) -> Result<RuleTopics, Error> {
        let path = format!("{}/topics", rule_path(rule));
        let mut all: RuleTopics = self.look_up(&path, &[("limit", Some(PAGE))]).await?;

        while let Some(cursor) = all.next_cursor.take() {
            let query = [("limit", Some(PAGE)), ("cursor", Some(cursor.as_str()))];
            let page: RuleTopics = self.look_up(&path, &query).await?;
            all.topics.extend(page.topics);
            all.unknown.extend(page.unknown);
            all.complete &= page.complete;
            all.next_cursor = page.next_cursor;
        }

        all.unknown.sort_unstable();
        all.unknown.dedup();
        Ok(all)
    }

    /// Reads all topics of a user, also those without a member rule.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn user_topics(&self, user: &str) -> Result<UserTopics, Error> {
        self.look_up(&format!("/v1/users/{}/topics", encoded(user)), &[])
            .await
    }
}

fn rule_path(name: &str) -> String {
    format!("/v1/member-rules/{}", encoded(name))
}
