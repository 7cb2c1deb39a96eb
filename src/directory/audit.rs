//! Audit records: control and admin actions at the HTTP API, with their callers and results.
//!
//! The directory stores the newest records. The leader removes old ones by the wall clock.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::ids::Revision;
use super::limits::{AUDIT_RECORDS_MAX, AUDIT_TEXT_BYTES_MAX};
use super::state::Directory;

/// Revision at which a record was stored, and its number within the revision.
type AuditPosition = (Revision, u32);

/// Action at the HTTP API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Wall clock of the process that got the request, in ms since 1970.
    pub at_ms: u64,
    /// Name of the key, if the request had one.
    pub key: Option<Arc<str>>,
    /// Address of the caller.
    pub from: Arc<str>,
    /// Process that got the request: `node 2`, `gateway gw-1`.
    pub process: Arc<str>,
    /// Name of the action, such as `user.ban`.
    pub action: Arc<str>,
    /// Target of the action, such as the user; may be empty.
    pub target: Arc<str>,
    /// HTTP status of the answer.
    pub status: u16,
    /// Id of the request, also in log lines.
    pub request_id: Arc<str>,
}

impl AuditRecord {
    /// Character between the action and the app. The format has no field for an app.
    pub const IN_APP: char = '@';

    /// Name of the action, and its app; `None` for the default app.
    pub fn action_and_app(&self) -> (&str, Option<&str>) {
        self.action
            .split_once(Self::IN_APP)
            .map_or((&self.action, None), |(action, app)| (action, Some(app)))
    }

    fn app(&self) -> &str {
        self.action_and_app().1.unwrap_or_default()
    }

    /// Size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        self.texts().map(|text| text.len()).sum()
    }

    /// The record with texts that the directory accepts: cut to the maximum length, and without
    /// control characters. So a strange text in one request loses no record.
    #[must_use]
    pub fn within_limits(mut self) -> Self {
        let Self {
            key,
            from,
            process,
            action,
            target,
            request_id,
            ..
        } = &mut self;

        let texts = [from, process, action, target, request_id];
        for text in key.iter_mut().chain(texts) {
            if !is_within_limits(text) {
                let visible: String = text
                    .chars()
                    .map(|c| if c.is_control() { '\u{fffd}' } else { c })
                    .collect();
                *text = visible[..visible.floor_char_boundary(AUDIT_TEXT_BYTES_MAX)].into();
            }
        }
        self
    }

    fn texts(&self) -> impl Iterator<Item = &Arc<str>> {
        let Self {
            key,
            from,
            process,
            action,
            target,
            request_id,
            ..
        } = self;
        key.iter()
            .chain([from, process, action, target, request_id])
    }
}

fn is_within_limits(text: &str) -> bool {
    text.len() <= AUDIT_TEXT_BYTES_MAX && !text.chars().any(char::is_control)
}

/// Newest audit records, in the order in which they were stored.
#[derive(Debug, Clone, Default)]
pub(super) struct AuditRecords {
    by_position: OrdMap<AuditPosition, Arc<AuditRecord>>,
    /// Positions by the time of the record, to recognise a repeated record. Derived.
    by_time: OrdSet<(u64, AuditPosition)>,
    /// Positions by app. Derived.
    by_app: OrdMap<Arc<str>, OrdSet<AuditPosition>>,
}

impl AuditRecords {
    pub(super) fn len(&self) -> usize {
        self.by_position.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&AuditPosition, &Arc<AuditRecord>)> {
        self.by_position.iter()
    }

    pub(super) fn last(&self) -> Option<&AuditPosition> {
        self.by_position.get_max().map(|(position, _)| position)
    }

    pub(super) fn insert(&mut self, position: AuditPosition, record: Arc<AuditRecord>) {
        self.by_time.insert((record.at_ms, position));
        self.by_app
            .entry(record.app().into())
            .or_default()
            .insert(position);
        self.by_position.insert(position, record);
    }

    /// Adds a record, unless it is a copy: a request to store records may arrive twice.
    fn add(&mut self, revision: Revision, record: &AuditRecord, all_max: usize) {
        if self.contains(record) {
            return;
        }

        let n = self
            .last()
            .filter(|(last, _)| *last == revision)
            .map_or(0, |(_, n)| n + 1);
        self.insert((revision, n), Arc::new(record.clone()));

        if let Some(position) = self.surplus(record.app(), all_max) {
            self.remove(position);
        }
    }

    /// Record that has to leave after an app has added one.
    fn surplus(&self, app: &str, all_max: usize) -> Option<AuditPosition> {
        if let Some(own) = self.by_app.get(app)
            && own.len() > AUDIT_RECORDS_MAX
        {
            return own.get_min().copied();
        }
        if self.len() <= all_max {
            return None;
        }

        // Without shares the oldest record of any app leaves.
        if all_max == AUDIT_RECORDS_MAX {
            return self.first();
        }

        // `max_by_key` returns the last of equals, which in reverse is the first app by id.
        let apps = self.by_app.values().rev();
        let largest = apps.max_by_key(|positions| positions.len())?;
        largest.get_min().copied()
    }

    fn first(&self) -> Option<AuditPosition> {
        self.by_position.get_min().map(|(position, _)| *position)
    }

    fn contains(&self, record: &AuditRecord) -> bool {
        let at = record.at_ms;
        let mut of_this_time = self
            .by_time
            .range((at, (0, 0))..=(at, (Revision::MAX, u32::MAX)));
        of_this_time.any(|(_, position)| {
            self.by_position
                .get(position)
                .is_some_and(|known| **known == *record)
        })
    }

    fn remove(&mut self, position: AuditPosition) {
        let Some(record) = self.by_position.remove(&position) else {
            return;
        };

        self.by_time.remove(&(record.at_ms, position));
        match self.by_app.get_mut(record.app()) {
            Some(own) if own.len() > 1 => {
                own.remove(&position);
            }
            _ => {
                self.by_app.remove(record.app());
            }
        }
    }

    /// Checks that the indexes agree, and that all records are valid.
    pub(super) fn check(&self, revision: Revision, all_max: usize) -> Result<(), String> {
        let is_wrong = |(position, record): &(&AuditPosition, &Arc<AuditRecord>)| {
            let is_found = self.by_time.contains(&(record.at_ms, **position))
                && self
                    .by_app
                    .get(record.app())
                    .is_some_and(|own| own.contains(*position));
            position.0 > revision || !is_found || !record.texts().all(|text| is_within_limits(text))
        };

        if let Some((position, record)) = self.iter().find(is_wrong) {
            return Err(format!("audit record {position:?} is invalid: {record:?}"));
        }
        if self.by_time.len() != self.len() || self.len() > all_max {
            return Err(format!(
                "there are {} audit records, and {} by time",
                self.len(),
                self.by_time.len()
            ));
        }
        Ok(())
    }
}

impl Directory {
    /// Stores audit records, and returns whether all of them are valid. Otherwise none is stored.
    pub(super) fn record_audit(&mut self, records: &[AuditRecord]) -> bool {
        let are_valid = records
            .iter()
            .flat_map(AuditRecord::texts)
            .all(|text| is_within_limits(text));
        if !are_valid {
            return false;
        }

        let all_max = self.limit_of_all_apps(AUDIT_RECORDS_MAX);
        for record in records {
            self.audit.add(self.revision, record, all_max);
        }
        true
    }

    /// Removes the audit records from before a revision, and returns their number.
    pub(super) fn forget_audit(&mut self, before: Revision) -> u64 {
        let count = self.audit.len();
        while let Some(position @ (revision, _)) = self.audit.first()
            && revision < before
        {
            self.audit.remove(position);
        }
        (count - self.audit.len()) as u64
    }

    /// Audit records before a position, or all of them, the newest first. The position is the
    /// revision at which the record was stored, and its number within the revision.
    pub fn audit_before(
        &self,
        before: Option<(Revision, u32)>,
    ) -> impl DoubleEndedIterator<Item = ((Revision, u32), &Arc<AuditRecord>)> {
        let end = before.unwrap_or((Revision::MAX, u32::MAX));
        self.audit
            .by_position
            .range(..end)
            .rev()
            .map(|(position, record)| (*position, record))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Entry, Outcome};

    fn record(at_ms: u64, target: &str) -> AuditRecord {
        AuditRecord {
            at_ms,
            key: Some("shop".into()),
            from: "203.0.113.7".into(),
            process: "node 1".into(),
            action: "user.ban".into(),
            target: target.into(),
            status: 200,
            request_id: "r-1".into(),
        }
    }

    fn apply(directory: &mut Directory, command: Command) -> Outcome {
        let applied = directory.apply(
            directory.revision() + 1,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        );
        directory.check_invariants().unwrap();
        applied.outcomes[0].clone()
    }

    fn targets(
        directory: &Directory,
        before: Option<(Revision, u32)>,
    ) -> Vec<((Revision, u32), &str)> {
        directory
            .audit_before(before)
            .map(|(position, record)| (position, &*record.target))
            .collect()
    }

    #[test]
    fn records_are_listed_from_the_newest_on_and_copies_are_stored_once() {
        let mut directory = Directory::new();
        let first = Command::RecordAudit(vec![record(5, "ann"), record(5, "bob")]);
        for command in [
            first.clone(),
            first,
            Command::RecordAudit(vec![record(4, "ann"), record(5, "ann")]),
        ] {
            assert_eq!(apply(&mut directory, command), Outcome::AuditRecorded(true));
        }
        assert_eq!(
            targets(&directory, None),
            [((3, 0), "ann"), ((1, 1), "bob"), ((1, 0), "ann")]
        );
        assert_eq!(targets(&directory, Some((1, 1))), [((1, 0), "ann")]);
        assert_eq!(
            apply(&mut directory, Command::ForgetAudit { before: 1 }),
            Outcome::AuditForgotten(0)
        );
        assert_eq!(
            apply(&mut directory, Command::ForgetAudit { before: 3 }),
            Outcome::AuditForgotten(2)
        );
        assert_eq!(targets(&directory, None), [((3, 0), "ann")]);
    }

    #[test]
    fn the_oldest_records_leave_first() {
        let mut directory = Directory::new();
        let half = AUDIT_RECORDS_MAX as u64 / 2;
        for nth in 0..3 {
            let records = (0..half).map(|n| record(nth * half + n, "ann")).collect();
            apply(&mut directory, Command::RecordAudit(records));
        }
        let stored = targets(&directory, None);
        assert_eq!(
            (stored.len(), stored.last().unwrap().0),
            (AUDIT_RECORDS_MAX, (2, 0))
        );
    }

    #[test]
    fn a_strange_text_is_refused_or_made_fit() {
        let long = "é".repeat(AUDIT_TEXT_BYTES_MAX);
        for (target, fit) in [
            ("a\nb", "a\u{fffd}b"),
            (long.as_str(), &long[..AUDIT_TEXT_BYTES_MAX]),
            ("a\"b", "a\"b"),
        ] {
            let mut directory = Directory::new();
            let recorded = apply(
                &mut directory,
                Command::RecordAudit(vec![record(1, "ann"), record(2, target)]),
            );
            assert_eq!(
                (recorded, directory.audit.len() == 2),
                (Outcome::AuditRecorded(target == fit), target == fit)
            );
            let fitted = record(2, target).within_limits();
            assert_eq!(&*fitted.target, fit);
            assert!(directory.record_audit(&[fitted]));
        }
    }
}
