//! Answer to `sync` and `attach`, with the member rules of the session's app.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::{AppMemberRules, MemberRules, Revision};
use switchboard_wire::http;

/// Answer to `POST /v1/sessions:sync`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SyncAnswer {
    #[serde(flatten)]
    pub(super) session: http::SyncAnswer,
    /// Member rules, if the app has or had any.
    #[serde(skip_serializing_if = "Option::is_none")]
    member_rules: Option<SessionMemberRules>,
}

/// Member rules, as a gateway needs them.
#[derive(Debug, Serialize, JsonSchema)]
struct SessionMemberRules {
    /// Revision of the latest change of the rules.
    version: Revision,
    /// Patterns of all rules. Only for a new session, and on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    topics: Option<Vec<String>>,
}

/// Part of the member rules that an answer shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RuleSelection<'a> {
    /// App of the session; `None` for the default app.
    pub(crate) app: Option<&'a str>,
    pub(crate) with_patterns: bool,
}

impl SyncAnswer {
    pub(super) fn new(
        session: http::SyncAnswer,
        rules: &MemberRules,
        selection: RuleSelection<'_>,
    ) -> Self {
        let of_app = rules.of_app(selection.app);
        let member_rules = of_app.map(|of_app| SessionMemberRules {
            version: of_app.version,
            topics: selection.with_patterns.then(|| patterns(of_app)),
        });
        Self {
            session,
            member_rules,
        }
    }
}

/// Patterns of all rules of an app, in order and each once.
fn patterns(of_app: &AppMemberRules) -> Vec<String> {
    let patterns: BTreeSet<_> = of_app.rules.iter().flat_map(|rule| &rule.topics).collect();
    patterns.into_iter().map(ToString::to_string).collect()
}
