//! Marks on the arguments whose values a shell can complete.

use clap::builder::ArgExt;

/// Kind of the names that an argument takes. A mark on the argument, for completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameKind {
    App,
    Gateway,
    Node,
    Key,
    Profile,
    Webhook,
}

impl ArgExt for NameKind {}
