//! Reasons why the process of a member must end.

/// Reason why the process of a member must end.
#[derive(Clone)]
pub(crate) enum ExitReason {
    /// Another process has the same identity, at this address.
    Twin(String),
    /// The member was removed before it started, and its next start makes a new node.
    RemovedWhileAway,
    /// The member took part on an old copy of its data directory. The text says what to do.
    OldCopy(String),
}
