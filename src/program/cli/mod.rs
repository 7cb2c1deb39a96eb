//! Verbs of the command line that don't run a process of the cluster: clients of the HTTP API, and
//! tools for the files of a stopped node.
//!
//! A verb parses its arguments, calls one route, and prints the body: as a table, or for programs
//! ([`OutputOptions`]). An error goes to stderr as one sentence with the remedy, and into the exit
//! code ([`Exit`]). [`switchboard_node::offline`] reads and writes the files.

mod answer;
mod apps;
mod audit;
mod backup_file;
mod bans;
mod bench;
mod bridge;
mod call;
mod cert;
mod check;
mod completion;
mod connections;
mod details;
mod diagnosis;
mod drain;
mod error;
mod findings;
mod first_commands;
mod force_new_cluster;
mod gateways;
mod health;
mod history;
mod http;
mod init;
mod key_text;
mod keys;
mod kick;
mod logout;
mod man;
mod member_details;
mod member_rules;
mod members;
mod message_flags;
mod messages;
mod name_kind;
mod options;
mod output;
mod paths;
mod phrases;
mod print;
mod profiles;
mod push;
mod readiness;
mod rules;
mod servers;
mod sessions;
mod snapshot;
mod status;
mod store_state;
#[cfg(test)]
mod tests;
mod times;
mod token;
mod topics;
mod transport;
mod watch;
mod webhooks;
mod whereis;
mod yaml;

use clap::Subcommand;

pub use apps::AppsArgs;
pub use audit::AuditArgs;
pub use bans::{BansArgs, BansVerb};
pub use bench::BenchArgs;
pub use bridge::{BridgeArgs, BrokerArgs, ChangesArgs, CommonArgs, KafkaArgs, RedisArgs};
pub use call::CallArgs;
pub use cert::{CertArgs, CertOwner, CertVerb};
pub use check::CheckArgs;
pub use completion::{CompletionArgs, SHELL_VARIABLE, answer as answer_shell};
pub use connections::{ConnectionsArgs, ConnectionsVerb};
pub use error::{CommandError, Exit};
pub(crate) use first_commands::{ClientAccess, FirstCommands};
pub use force_new_cluster::ForceNewClusterArgs;
pub use gateways::{GatewaysArgs, GatewaysVerb};
pub use health::{HealthArgs, run as check_health};
pub use history::HistoryArgs;
pub use init::InitArgs;
pub use key_text::KeyText;
pub use keys::{CreateArgs, KeysArgs, KeysVerb};
pub use kick::KickArgs;
pub use logout::LogoutArgs;
pub use man::{ManArgs, run as print_manual};
pub use member_rules::MemberRulesArgs;
pub use members::{MembersArgs, MembersVerb};
pub use messages::MessagesArgs;
pub use options::ApiOptions;
pub use output::{Output, OutputOptions};
pub use print::{line as print_line, note};
pub use profiles::{ProfilesArgs, ProfilesVerb, SaveArgs};
pub use push::{AckArg, MessageArgs, PushArgs, PushTarget};
pub use servers::ServersArgs;
pub use snapshot::{SnapshotArgs, SnapshotSaveArgs, SnapshotVerb};
pub use status::StatusArgs;
pub use token::{MintArgs, SecretArgs, TokenArgs, TokenVerb, VerifyArgs};
pub use topics::TopicsArgs;
pub use watch::WatchArgs;
pub use webhooks::{WebhookArgs, WebhooksArgs, WebhooksVerb};
pub use whereis::WhereisArgs;

/// Verb that is a client of a running cluster, or works on its files.
#[derive(Debug, Clone, Subcommand)]
pub enum ClientVerb {
    /// Write secrets and configuration files for the hosts of a cluster, and print the next steps
    Init(InitArgs),
    /// Show the directory nodes, the leader, the totals, and problems of your own servers
    Status(StatusArgs),
    /// List, add, promote or remove directory nodes, or move leadership
    Members(MembersArgs),
    /// Show where a user is, and why the user gets no pushes
    Whereis(WhereisArgs),
    /// Show past connections of a user with the reasons for their ends, as far back as they are
    /// retained
    History(HistoryArgs),
    /// List connections
    Connections(ConnectionsArgs),
    /// List or drain gateways
    Gateways(GatewaysArgs),
    /// List your own servers by application, with their problems, ends and refusals
    Servers(ServersArgs),
    /// List the topics with the most subscribers
    Topics(TopicsArgs),
    /// List, set or remove the rules for topics that report who joins and leaves
    MemberRules(Box<MemberRulesArgs>),
    /// Push a message to a user, a connection, a topic or all clients
    Push(PushArgs),
    /// Call one connected client, and print its answer
    Call(CallArgs),
    /// Manage stored messages, their rules and their store
    Messages(Box<MessagesArgs>),
    /// Close the connections of a user, or one connection
    Kick(KickArgs),
    /// Revoke the current tokens of a user, and close the connections that they opened
    Logout(LogoutArgs),
    /// List, add or remove banned users
    Bans(BansArgs),
    /// List, create, change or remove apps: tenants with credentials for the Pusher protocol
    Apps(Box<AppsArgs>),
    /// List, create or revoke keys for the API
    Keys(KeysArgs),
    /// List control and admin requests with their callers, the newest first
    Audit(AuditArgs),
    /// List, save or remove profiles: named APIs with their keys, for this user
    Profiles(ProfilesArgs),
    /// Print changes as they happen, until interrupted
    Watch(WatchArgs),
    /// Measure connections and pushes with clients of its own, within limits
    Bench(Box<BenchArgs>),
    /// Push messages of Redis or Kafka, or write changes there, until interrupted
    Bridge(BridgeArgs),
    /// List, add or remove webhooks, and show changes that they refused
    Webhooks(WebhooksArgs),
    /// Create and check tokens for clients
    Token(TokenArgs),
    /// Create and show certificates for the processes of a cluster
    Cert(CertArgs),
    /// Save, inspect and restore backups
    Snapshot(SnapshotArgs),
    /// Check that the nodes of a cluster agree and have valid states, or check a data directory
    Check(CheckArgs),
    #[expect(missing_docs, reason = "`--help` shows the text of the arguments")]
    ForceNewCluster(ForceNewClusterArgs),
    /// Print the script that completes commands in a shell
    Completion(CompletionArgs),
}

impl ClientVerb {
    /// Runs the verb, and reports an error on stderr.
    pub async fn run(self) -> Exit {
        let done = match self {
            Self::Init(args) => init::run(&args),
            Self::Status(args) => status::run(&args).await,
            Self::Members(args) => members::run(&args).await,
            Self::Whereis(args) => whereis::run(&args).await,
            Self::History(args) => history::run(&args).await,
            Self::Connections(args) => connections::run(&args).await,
            Self::Gateways(args) => gateways::run(&args).await,
            Self::Servers(args) => servers::run(&args).await,
            Self::Topics(args) => topics::run(&args).await,
            Self::MemberRules(args) => member_rules::run(&args).await,
            Self::Push(args) => push::run(&args).await,
            Self::Call(args) => call::run(&args).await,
            Self::Messages(args) => messages::run(&args).await,
            Self::Kick(args) => kick::run(&args).await,
            Self::Logout(args) => logout::run(&args).await,
            Self::Bans(args) => bans::run(&args).await,
            Self::Apps(args) => apps::run(&args).await,
            Self::Keys(args) => keys::run(&args).await,
            Self::Audit(args) => audit::run(&args).await,
            Self::Profiles(args) => profiles::run(&args),
            Self::Watch(args) => watch::run(&args).await,
            Self::Bench(args) => bench::run(&args).await,
            Self::Bridge(args) => bridge::run(&args).await,
            Self::Webhooks(args) => webhooks::run(&args).await,
            Self::Token(args) => token::run(&args).await,
            Self::Cert(args) => cert::run(&args),
            Self::Snapshot(args) => snapshot::run(&args).await,
            Self::Check(args) => check::run(&args).await,
            Self::ForceNewCluster(args) => force_new_cluster::run(&args).await,
            Self::Completion(args) => completion::run(&args),
        };

        match done {
            Ok(()) => Exit::Done,
            Err(failed) => {
                failed.report();
                failed.exit
            }
        }
    }
}
