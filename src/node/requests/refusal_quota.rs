//! Share of refused requests in the audit log. Any key can cause them without limit, and each one
//! would displace the oldest record of somebody else.

use std::time::Duration;

use switchboard_directory::{AuditRecord, Directory, FORM_8};

/// Maximum records of refused requests: of one key, and of all keys that compete for the records.
const REFUSALS_MAX: (usize, usize) = (100, 2000);

/// Longest wait behind other refusals. The API waits no longer for a record.
pub(super) const TURN_WITHIN: Duration = Duration::from_secs(1);

/// Whether the request of a record was refused, and so has changed nothing.
pub(super) fn is_refusal(record: &AuditRecord) -> bool {
    (400..500).contains(&record.status)
}

/// Checks that the audit log has room for the record of a refused request.
pub(super) fn check(directory: &Directory, record: &AuditRecord) -> Result<(), String> {
    let (mut of_key, mut all) = (0, 0);
    let competes = |stored: &AuditRecord| {
        directory.form() < FORM_8
            || stored.key == record.key
            || stored.action_and_app().1 == record.action_and_app().1
    };
    for (_, stored) in directory
        .audit_before(None)
        .filter(|(_, stored)| is_refusal(stored) && competes(stored))
    {
        of_key += usize::from(stored.key == record.key);
        all += 1;
        if of_key >= REFUSALS_MAX.0 {
            return Err(format!(
                "the audit log has {of_key} refused requests of this key, and takes no more"
            ));
        } else if all >= REFUSALS_MAX.1 {
            return Err(format!(
                "the audit log has {all} refused requests, and takes no more"
            ));
        }
    }
    Ok(())
}
