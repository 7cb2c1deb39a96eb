//! Share of refused requests in the audit log. Any key can cause them without limit, and each one
//! would displace the oldest record of somebody else.

use std::time::Duration;

use switchboard_directory::{AuditRecord, Directory};

/// Maximum records of refused requests of one key.
const REFUSALS_OF_KEY_MAX: usize = 100;

/// Maximum records of refused requests of all keys that compete for the records.
const REFUSALS_MAX: usize = 2000;

/// Longest wait behind other refusals. The API waits no longer for a record.
pub(super) const TURN_WITHIN: Duration = Duration::from_secs(1);

/// Whether the request of a record was refused, and so has changed nothing.
pub(super) fn is_refusal(record: &AuditRecord) -> bool {
    (400..500).contains(&record.status)
}

/// Checks that the audit log has room for the record of a refused request.
pub(super) fn check(directory: &Directory, record: &AuditRecord) -> Result<(), String> {
    let competes = |stored: &AuditRecord| {
        stored.key == record.key || stored.action_and_app().1 == record.action_and_app().1
    };

    let mut of_key = 0;
    let mut all = 0;
    for (_, stored) in directory.audit_before(None) {
        if !is_refusal(stored) || !competes(stored) {
            continue;
        }

        of_key += usize::from(stored.key == record.key);
        all += 1;
        if of_key >= REFUSALS_OF_KEY_MAX {
            return Err(format!(
                "the audit log has {of_key} refused requests of this key, and takes no more"
            ));
        }
        if all >= REFUSALS_MAX {
            return Err(format!(
                "the audit log has {all} refused requests, and takes no more"
            ));
        }
    }
    Ok(())
}
