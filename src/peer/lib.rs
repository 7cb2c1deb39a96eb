//! Links between the processes of a cluster, and the client of directory nodes on top of them.
//!
//! - [`links`]: routes to other processes, the start of a link, multiplexed requests
//! - [`Directory`] finds and follows the leader, and sends requests to it
//! - [`Trouble`] lists the unreachable nodes with the reasons
//! - [`WatchStream`] delivers every change, from any node

mod apps;
mod clusters;
mod directory;
mod elected;
mod keys;
pub mod lease;
pub mod links;
mod member_rules;
mod revoked;
mod rules;
mod trouble;
mod watch;

pub use apps::AppReplica;
pub use directory::{Directory, Settings};
pub use keys::KeyRing;
pub use member_rules::MemberRuleReplica;
pub use revoked::RevokedTokens;
pub use rules::RuleReplica;
pub use trouble::{Cause, Trouble};
pub use watch::{InnerWatch, WatchItem, WatchSender, WatchStream};
