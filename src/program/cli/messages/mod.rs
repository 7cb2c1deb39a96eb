//! `switchboard messages`: stored messages, their rules and their store.

mod compact;
mod largest;
mod restore;
mod rules;
mod store;
mod streams;

use clap::{Args, Subcommand};

use super::{ApiOptions, CommandError};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard messages list --user alice --last 10
  switchboard messages delete --topic room:7
  switchboard messages streams --by-app
  switchboard messages rules
  switchboard messages rules set rooms --topics 'room:*' --count 100 --age 1h
  switchboard messages restore monday.messages
  switchboard messages store
  switchboard messages compact"#;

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
    /// List the stored messages of a user or a topic
    List(Box<streams::ListMessagesArgs>),
    /// Delete all stored messages of a user or a topic
    Delete(Box<streams::DeleteMessagesArgs>),
    /// List the largest streams of the message store, or the room of each app
    Streams(Box<largest::StreamsArgs>),
    /// List, set or remove the rules that name users and topics with stored messages
    Rules(Box<rules::RulesArgs>),
    /// Add a backup of messages, as releases up to 0.6.0 wrote them, to a running cluster
    ///
    /// Newer messages stay, and a repetition changes nothing. The apps and their rules must exist.
    /// Messages that were deleted after the backup come back.
    Restore(Box<restore::RestoreMessagesArgs>),
    /// Show the message store, or change its engine
    Store(Box<store::StoreArgs>),
    /// Erase deleted and expired texts from the embedded store and the log of every node
    Compact(Box<ApiOptions>),
}

/// Runs a subcommand.
pub(super) async fn run(args: &MessagesArgs) -> Result<(), CommandError> {
    match &args.verb {
        MessagesVerb::List(args) => streams::list(args).await,
        MessagesVerb::Delete(args) => streams::delete(args).await,
        MessagesVerb::Streams(args) => largest::run(args).await,
        MessagesVerb::Rules(args) => rules::run(args).await,
        MessagesVerb::Restore(args) => restore::run(args).await,
        MessagesVerb::Store(args) => store::run(args).await,
        MessagesVerb::Compact(api) => compact::run(api).await,
    }
}

/// Refuses `--app` for a backup, which would pass for that of one app.
fn refuse_app(api: &ApiOptions) -> Result<(), CommandError> {
    if api.app().is_some() {
        let why = "a backup of messages covers all apps; leave out --app and SWITCHBOARD_APP";
        return Err(CommandError::new(super::Exit::Usage, why));
    }
    Ok(())
}
