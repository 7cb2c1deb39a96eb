//! Finding: one current problem, with its effect and its remedy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use switchboard_wire::http::{FindingLevel, ServerFinding};

/// Effects that several parts of the cluster can have.
pub(super) const NO_NEW_CLIENTS: &str = "New clients can’t connect";
pub(super) const NOBODY: &str = "Nobody can be reached";
pub(super) const UNREACHED: &str = "Some users can’t be reached";
pub(super) const MAY_BE_UNREACHED: &str = "Some users may be out of reach";
pub(super) const UNCONFIRMED: &str = "Delivery can’t be confirmed";
pub(super) const STORED_PUSHES_FAIL: &str = "Stored pushes fail";

/// Kind of the finding that a majority answers, but no change can be made.
pub const NO_WRITES: &str = "no_writes";

/// Part of the cluster that a finding is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// Directory nodes.
    Nodes,
    /// The message store.
    Store,
    /// Gateways, and the pushes to them.
    Gateways,
    /// Servers on session streams.
    Servers,
    /// Clients that are refused.
    Clients,
    /// Webhooks.
    Webhooks,
    /// The cluster as a whole.
    #[serde(other)]
    Cluster,
}

/// Current problem. Its texts are for people, and can change. They have unusual names in quotes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Finding {
    /// Name for programs, such as `no_majority`. Later releases may add kinds.
    pub kind: String,
    /// Severity.
    pub level: FindingLevel,
    /// Part of the cluster.
    pub subject: Subject,
    /// Name of the gateway or server, if the finding is about one.
    pub name: Option<String>,
    /// Name of the group of servers, if the finding is about one.
    pub group: Option<String>,
    /// App of that group; `null` for the default app.
    pub app: Option<String>,
    /// Effect on users, without a full stop; `null` if all can be reached.
    pub effect: Option<String>,
    /// Headline, without a full stop.
    pub title: String,
    /// Details and consequences.
    pub text: String,
    /// Next step; may be empty. Commands stand in backticks.
    pub remedy: String,
}

impl Finding {
    /// Creates a warning without details.
    pub(super) fn new(subject: Subject, kind: &str, title: impl Into<String>) -> Self {
        Self {
            kind: kind.to_owned(),
            level: FindingLevel::Warn,
            subject,
            name: None,
            group: None,
            app: None,
            effect: None,
            title: title.into(),
            text: String::new(),
            remedy: String::new(),
        }
    }

    /// Makes the finding a problem with this effect.
    pub(super) fn bad(self, effect: &str) -> Self {
        Self {
            level: FindingLevel::Bad,
            ..self.effect(effect)
        }
    }

    pub(super) fn effect(self, effect: &str) -> Self {
        Self {
            effect: Some(effect.to_owned()),
            ..self
        }
    }

    pub(super) fn text(self, text: impl Into<String>) -> Self {
        Self {
            text: text.into(),
            ..self
        }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self {
            remedy: remedy.into(),
            ..self
        }
    }

    pub(super) fn named(self, name: &str) -> Self {
        Self {
            name: Some(name.to_owned()),
            ..self
        }
    }

    pub(super) fn is_bad(&self) -> bool {
        self.level == FindingLevel::Bad
    }

    /// Whether the finding is about this group of servers, or about all.
    pub(super) fn concerns(&self, app: Option<&str>, group: &str) -> bool {
        let named = self.group.as_deref();
        named.is_none_or(|name| name == group && self.app.as_deref() == app)
    }
}

impl From<&ServerFinding> for Finding {
    fn from(finding: &ServerFinding) -> Self {
        Self {
            level: finding.level,
            group: finding.group.clone(),
            app: finding.app.clone(),
            ..Self::new(Subject::Servers, &finding.kind, &finding.title)
                .text(&finding.text)
                .remedy(&finding.remedy)
        }
    }
}
