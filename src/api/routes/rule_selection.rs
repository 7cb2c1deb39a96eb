//! Member rules in the answers to `sync` and `attach`.

use std::collections::BTreeSet;

use switchboard_directory::{AppMemberRules, MemberRules};
use switchboard_wire::http::SessionMemberRules;

/// Part of the member rules that an answer shows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RuleSelection<'a> {
    /// App of the session; `None` for the default app.
    pub(crate) app: Option<&'a str>,
    pub(crate) with_patterns: bool,
}

impl RuleSelection<'_> {
    /// `None` if the app never had a rule.
    pub(super) fn of(self, rules: &MemberRules) -> Option<SessionMemberRules> {
        let of_app = rules.of_app(self.app)?;
        Some(SessionMemberRules {
            version: of_app.version,
            topics: self.with_patterns.then(|| patterns(of_app)),
        })
    }
}

/// Patterns of all rules of an app, in order and each once.
fn patterns(of_app: &AppMemberRules) -> Vec<String> {
    let patterns: BTreeSet<_> = of_app.rules.iter().flat_map(|rule| &rule.topics).collect();
    patterns.into_iter().map(ToString::to_string).collect()
}
