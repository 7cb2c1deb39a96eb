//! Form of a message rule in logs, snapshots and frames.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::MessageRule;
use crate::streams::Retention;

/// Encoded fields of a [`MessageRule`].
#[derive(Serialize, Deserialize)]
pub(super) struct RuleRecord {
    name: Arc<str>,
    topics: Vec<Arc<str>>,
    users: Vec<Arc<str>>,
    retention: Retention,
    kind: RuleKind,
}

/// Last field of a record. Before format 16 it has only the first two values.
#[derive(Serialize, Deserialize)]
enum RuleKind {
    Plain,
    Preset,
    Reporting { unconfirmed_after_s: u32 },
}

impl From<MessageRule> for RuleRecord {
    fn from(rule: MessageRule) -> Self {
        let kind = match rule.unconfirmed_after_s {
            Some(unconfirmed_after_s) => RuleKind::Reporting {
                unconfirmed_after_s,
            },
            None if rule.is_preset => RuleKind::Preset,
            None => RuleKind::Plain,
        };
        Self {
            name: rule.name,
            topics: rule.topics,
            users: rule.users,
            retention: rule.retention,
            kind,
        }
    }
}

impl From<RuleRecord> for MessageRule {
    fn from(record: RuleRecord) -> Self {
        Self {
            name: record.name,
            topics: record.topics,
            users: record.users,
            retention: record.retention,
            is_preset: matches!(record.kind, RuleKind::Preset),
            unconfirmed_after_s: match record.kind {
                RuleKind::Reporting {
                    unconfirmed_after_s,
                } => Some(unconfirmed_after_s),
                RuleKind::Plain | RuleKind::Preset => None,
            },
        }
    }
}
