//! Bodies about member rules, and about the members of a topic.

use serde::{Deserialize, Serialize};

/// Body of `PUT /v1/member-rules/{name}`. A rule keeps what the body leaves out.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberRuleBody {
    /// Patterns of the topics whose members the directory records; at least one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topics: Option<Vec<String>>,
    /// Time for which a user stays a member after the last subscription, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grace_ms: Option<u64>,
}

/// Member rule.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct MemberRuleInfo {
    /// Name of the rule.
    pub name: String,
    /// Patterns of the topics whose members the directory records.
    pub topics: Vec<String>,
    /// Time for which a user stays a member after the last subscription, in ms.
    pub grace_ms: u32,
}

/// Member rules of an app.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct MemberRuleList {
    /// Rules, ordered by name.
    pub rules: Vec<MemberRuleInfo>,
    /// Revision that this list shows.
    pub revision: u64,
}

/// Answer to `GET /v1/topics/{topic}/users`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TopicUsers {
    /// Requested topic.
    pub topic: String,
    /// Members, ordered by user id.
    pub users: Vec<String>,
    /// Cursor of the next page; null on the last.
    pub next_cursor: Option<String>,
    /// Whether all gateways and servers of the topic have reported their members.
    pub complete: bool,
    /// Gateways and servers that may have further members, in order.
    pub unknown: Vec<String>,
    /// Revision of the first page. A watch from it misses no change of the list.
    pub revision: u64,
}

/// Answer to `GET /v1/member-rules/{name}/topics`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RuleTopics {
    /// Requested rule.
    pub rule: String,
    /// Topics of the rule that have members, ordered by name.
    pub topics: Vec<String>,
    /// Cursor of the next page; null on the last. Any page can have fewer topics than the limit.
    pub next_cursor: Option<String>,
    /// Whether all gateways and servers have reported their members.
    pub complete: bool,
    /// Gateways and servers that may have members of further topics, in order.
    pub unknown: Vec<String>,
    /// Revision of the first page. A watch from it misses no change of the list.
    pub revision: u64,
}
