//! Settings of every role, read from flags, environment and file, and checked, also against each
//! other.
//!
//! A flag overrides the environment, and the environment overrides the file (`--config`). The file
//! is TOML, with a table per role whose keys are the names of the flags. `raw` removes characters
//! that shells and containers add to a value. Code names a setting by its flag in messages, and
//! [`SettingNames`] replaces that with the name that the user gave.

mod addresses;
mod apps;
mod backups;
pub(crate) mod blanks;
mod dev;
mod directory;
mod environment;
mod file;
#[cfg(any(feature = "fuzzing", all(test, feature = "testing")))]
pub(crate) mod fuzz;
mod gateway;
mod goim;
mod goim_nodes;
mod host;
mod letter_case;
mod limits;
mod members;
mod message_store;
mod names;
mod node_list;
mod origins;
mod own_apis;
mod pings;
mod policy;
pub(crate) mod ports;
pub mod print;
mod raw;
mod resume;
mod security;
mod serve;
mod tokens;
pub(crate) mod units;
mod upstream;

pub use backups::BackupArgs;
pub use dev::{DevArgs, Ports};
pub use directory::DirectoryArgs;
pub use environment::{Environment, Variable, Variables, apply_environment};
pub use file::{FileError, FileFlags, ROLES, apply_file, file_of};
pub use gateway::GatewayArgs;
pub use goim::GoimArgs;
pub use goim_nodes::GoimNodesArgs;
pub(crate) use letter_case::in_any_case;
pub use limits::{ClientLimitArgs, ServiceLimitArgs};
pub use members::MemberLimitArgs;
pub use message_store::{MessageStoreArgs, StoreSizeArgs};
pub use names::SettingNames;
pub use origins::CorsArgs;
pub use own_apis::own_apis;
pub use pings::PingArgs;
pub use policy::PolicyArgs;
pub use raw::with_clean_flags;
pub use resume::ResumeArgs;
pub use security::{OpenRoutes, Security, SecurityArgs};
pub use serve::{CredentialFiles, ServeArgs};
pub use tokens::TokenArgs;
pub use upstream::UpstreamArgs;

use std::time::Duration;

use switchboard_peer::lease;
use switchboard_runtime::file_changes::UnusableFile;
use switchboard_runtime::net;

/// Invalid setting, or two settings that exclude each other. The text names them with the reason
/// and the remedy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub String);

impl From<UnusableFile> for ConfigError {
    fn from(error: UnusableFile) -> Self {
        Self(error.0)
    }
}

impl From<ConfigError> for UnusableFile {
    fn from(error: ConfigError) -> Self {
        Self(error.0)
    }
}

/// Listener that is safe on any address if clients are authenticated.
const CLIENTS: &str = "listen-clients";

/// Listener that is safe under the same condition, for clients of goim.
const GOIM: &str = "listen-goim";

/// Checks the leases of gateways against the longest elections of directory nodes.
///
/// # Errors
/// When a lease could run out during a single fail-over.
pub fn check_together(leases: &[Duration], elections: &[Duration]) -> Result<(), ConfigError> {
    for &lease in leases {
        for &election_max in elections {
            lease::check(lease, election_max).map_err(|why| {
                ConfigError(format!("[gateway] lease and [directory] election: {why}"))
            })?;
        }
    }
    Ok(())
}

/// Refuses the address of `--listen-{which}` if other machines can't connect to it, unless another
/// address is announced.
fn check_advertised(which: &str, is_advertised: bool, address: &str) -> Result<(), ConfigError> {
    if is_advertised {
        return Ok(());
    }

    // For port 0 the process announces the port that it gets.
    let chosen = address.strip_suffix(":0").map(|host| format!("{host}:1"));
    net::check_reachable(chosen.as_deref().unwrap_or(address)).map_err(|why| {
        ConfigError(format!(
            "--listen-{which} {address} would be announced to other processes, but {why}, with --advertise-{which}"
        ))
    })
}

/// Refuses addresses that other machines can reach, unless callers are authenticated or the
/// operator accepts the risk.
async fn check_loopback(is_safe: bool, listeners: &[(&str, &str)]) -> Result<(), ConfigError> {
    if is_safe {
        return Ok(());
    }

    for (flag, address) in listeners.iter().filter(|(_, address)| !address.is_empty()) {
        let is_loopback = net::is_loopback(address)
            .await
            .map_err(|error| ConfigError(format!("--{flag} {address} is no address: {error}")))?;
        if is_loopback {
            continue;
        }

        let (what, instead) = if [CLIENTS, GOIM].contains(flag) {
            (
                "anyone could connect as any user",
                "authenticate clients with --client-token-… or --connect-url, serve only Pusher clients with \
                 --pusher-only, or accept that with --anonymous-clients",
            )
        } else {
            (
                "anyone could register and push",
                "give all processes the same --cluster-secret-file, or accept that with --insecure",
            )
        };
        return Err(ConfigError(format!(
            "--{flag} {address} can be reached from other machines, and no credentials are configured: {what}; \
             {instead}, or listen on a loopback address"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_that_means_all_needs_one_to_tell_others() {
        assert_eq!(check_advertised("peer", true, "0.0.0.0:7200"), Ok(()));
        assert_eq!(check_advertised("api", false, "10.0.0.1:0"), Ok(()));
        for address in ["0.0.0.0:7100", "[::]:7100", ":::0", "0:7100"] {
            let refused = check_advertised("api", false, address).unwrap_err();
            assert!(
                refused.0.contains("--advertise-api") && refused.0.contains(address),
                "{refused}"
            );
        }
    }

    #[tokio::test]
    async fn an_address_that_others_can_reach_needs_insecure() {
        let listeners = |address| {
            [
                ("listen-api", address),
                ("listen-peer", "127.0.0.1:0"),
                ("listen-clients", ""),
            ]
        };
        assert!(check_loopback(false, &listeners("[::1]:0")).await.is_ok());
        let refused = check_loopback(false, &listeners("0.0.0.0:7101"))
            .await
            .unwrap_err();
        assert!(
            refused.0.contains("--listen-api 0.0.0.0:7101") && refused.0.contains("--insecure"),
            "{refused}"
        );
        assert!(
            check_loopback(true, &listeners("0.0.0.0:7101"))
                .await
                .is_ok()
        );
        assert!(check_loopback(false, &listeners("nonsense")).await.is_err());
    }
}
