//! Warnings about filters of watches and webhooks that hide all events of a type.

use super::TYPES;

/// Filters of a watch or a webhook.
pub(crate) struct Filters<'a> {
    /// Named types; empty for all except those about members.
    pub(crate) types: &'a [String],
    /// Whether `user` or `prefix` is set.
    pub(crate) by_user: bool,
    pub(crate) by_topic: bool,
}

impl Filters<'_> {
    /// One warning for each part of the request that can have no effect.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.types.is_empty() && self.by_user && self.by_topic {
            let text = "only events of members have a user and a topic; name them in `types`";
            warnings.push(text.to_owned());
        }

        for kind in TYPES {
            let (subject, _) = kind.split_once('.').unwrap_or_default();
            let field = match subject {
                _ if !self.types.iter().any(|named| named == kind) => continue,
                "topic" | "gateway" if self.by_user => "user",
                "user" | "connection" | "meta" | "gateway" if self.by_topic => "topic",
                _ => continue,
            };
            warnings.push(format!(
                "`{kind}` has no {field}, so the filter hides all such events"
            ));
        }
        warnings
    }
}
