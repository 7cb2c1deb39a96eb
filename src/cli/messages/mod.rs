//! `switchboard messages`: stored messages, their rules and their store.

mod rules;
mod store;

use clap::{Args, Subcommand};

use super::CommandError;

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard messages rules
  switchboard messages rules set rooms --topics 'room:*' --count 100 --age 1h
  switchboard messages store"#;

/// Arguments of `messages`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct MessagesArgs {
    #[command(subcommand)]
    verb: MessagesVerb,
}

/// Subcommands of `messages`.
#[derive(Debug, Clone, Subcommand)]
enum MessagesVerb {
    /// List, set or remove the rules that name users and topics with stored messages
    Rules(Box<rules::RulesArgs>),
    /// Show the message store, or move it to another directory node
    Store(Box<store::StoreArgs>),
}

/// Runs a subcommand.
pub(super) async fn run(args: &MessagesArgs) -> Result<(), CommandError> {
    match &args.verb {
        MessagesVerb::Rules(args) => rules::run(args).await,
        MessagesVerb::Store(args) => store::run(args).await,
    }
}
