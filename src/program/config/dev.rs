//! Settings of the development cluster.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use switchboard_api::pattern::Pattern;
use switchboard_gateway::{GoimSettings, Policy, Settings};
use switchboard_node as node;
use switchboard_peer::lease;

use super::ConfigError;
use super::limits::{ClientLimitArgs, ServiceLimitArgs};
use super::members::MemberLimitArgs;
use super::message_store::{MessageStoreArgs, StoreSizeArgs};
use super::origins::CorsArgs;
use super::pings::PingArgs;
use super::policy::PolicyArgs;
use super::resume::ResumeArgs;
use super::tokens::TokenArgs;
use super::units::{duration, time_text};
use super::upstream::UpstreamArgs;

/// Maximum nodes or gateways of a development cluster: the fixed ports have one digit for them.
const MEMBERS_MAX: u16 = 9;

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard dev
  switchboard dev --ports auto --directories 1 --gateways 1
  switchboard dev --secure --data-dir data"#;

/// Run a whole cluster on loopback addresses, with real Raft, sockets and disk writes, and a page
/// that shows how it survives failures
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct DevArgs {
    /// Number of directory nodes
    #[arg(
        long,
        value_name = "N",
        env = "SWITCHBOARD_DIRECTORIES",
        default_value_t = 3
    )]
    pub directories: u16,

    /// Number of gateways
    #[arg(
        long,
        value_name = "N",
        env = "SWITCHBOARD_GATEWAYS",
        default_value_t = 2
    )]
    pub gateways: u16,

    /// Directory that keeps the state. Without this flag, the state is temporary and removed at
    /// exit
    #[arg(long, value_name = "DIR", env = "SWITCHBOARD_DATA_DIR")]
    pub data_dir: Option<PathBuf>,

    /// Secure all listeners with generated credentials, and print commands that use them
    #[arg(long, env = "SWITCHBOARD_SECURE")]
    pub secure: bool,

    /// File with fixed apps, in TOML or JSON, instead of the app that is ready by default
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_APPS_FILE")]
    pub apps_file: Option<PathBuf>,

    /// Lease of the gateways
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_LEASE", default_value = time_text(Settings::default().lease), value_parser = duration)]
    pub lease: Duration,

    /// Limit on the connections of a user.
    #[command(flatten)]
    pub policy: PolicyArgs,

    /// Authentication of clients.
    #[command(flatten)]
    pub tokens: TokenArgs,

    /// Serve clients of goim by WebSocket, at /sub
    #[arg(long, env = "SWITCHBOARD_GOIM")]
    pub goim: bool,

    /// Services that gateways call.
    #[command(flatten)]
    pub upstream: UpstreamArgs,

    /// fixed: directory node i at 710i and 720i, gateway i at 800i, 810i and 820i; auto: any free
    /// ports
    #[arg(long, value_enum, env = "SWITCHBOARD_PORTS", default_value_t)]
    pub ports: Ports,

    /// Heartbeat of clients.
    #[command(flatten)]
    pub pings: PingArgs,

    /// Engine of the message store.
    #[command(flatten)]
    pub store: MessageStoreArgs,

    /// Size of the embedded message store.
    #[command(flatten)]
    pub store_size: StoreSizeArgs,

    /// Web pages that may call the API.
    #[command(flatten)]
    pub cors: CorsArgs,

    /// Resumption of interrupted connections.
    #[command(flatten)]
    pub resume: ResumeArgs,

    /// Limits of clients.
    #[command(flatten)]
    pub client_limits: ClientLimitArgs,

    /// Limits of services.
    #[command(flatten)]
    pub service_limits: ServiceLimitArgs,

    /// Limit of member rules.
    #[command(flatten)]
    pub member_limit: MemberLimitArgs,
}

/// Ports of a development cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Ports {
    /// Documented ports
    #[default]
    Fixed,
    /// Any free ports
    Auto,
}

impl DevArgs {
    /// Reads the fixed apps.
    ///
    /// # Errors
    /// When their file is unreadable or invalid.
    pub fn apps(&self) -> Result<node::ConfiguredApps, ConfigError> {
        super::apps::read(self.apps_file.as_deref())
    }

    /// Checks the settings of the API, which nodes and gateways share.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub fn api(&self) -> Result<node::ApiLimits, ConfigError> {
        self.service_limits.limits(self.cors.cors_origins.clone())
    }

    /// Checks the settings, and returns those that all gateways share.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub async fn gateways(&self) -> Result<Settings, ConfigError> {
        self.check()?;

        let tokens = self.tokens.settings().await?;
        // Pages in development come from any port, also with cookies.
        let origins = self
            .tokens
            .origins()?
            .or_else(|| Some(vec![Pattern::new("*")]));
        let upstream = self.upstream.settings(tokens.is_some())?;

        let (mut clients, peers) = self.client_limits.limits(&self.service_limits)?;
        self.pings.apply_to(&mut clients)?;
        self.resume.apply_to(&mut clients)?;
        // All gateways end together, and clients on loopback connect fast.
        clients.reconnect_jitter = Duration::ZERO;
        clients.drain_grace = Duration::from_millis(500);

        Ok(Settings {
            lease: self.lease,
            policy: self.policy.policy(),
            clients,
            peers,
            api: self.api()?,
            anonymous_clients: true,
            tokens,
            origins,
            goim: self.goim.then(GoimSettings::default),
            upstream,
            message_store: self.store.engine()?,
            ..Settings::default()
        })
    }

    /// Checks the settings, also against each other.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    fn check(&self) -> Result<(), ConfigError> {
        let refuse = |why: &str| Err(ConfigError(why.to_owned()));
        if !(1..=MEMBERS_MAX).contains(&self.directories) {
            return refuse(&format!(
                "--directories is 1 to 9, not {}; 3 survive the loss of one",
                self.directories
            ));
        }
        if self.gateways > MEMBERS_MAX {
            return refuse(&format!("--gateways is at most 9, not {}", self.gateways));
        }
        if let Policy::Multi { max: 0, .. } = self.policy.policy() {
            return refuse("--max is at least 1, not 0: a user needs a connection");
        }
        if self.ports == Ports::Auto && self.data_dir.is_some() {
            return refuse(
                "--data-dir needs fixed ports: the nodes find each other again by the addresses that they had, \
                 so leave out --ports auto",
            );
        }
        self.store_size.size_max()?;
        self.member_limit.checked()?;

        let (_, election_max) = node::Settings::default().election;
        lease::check(self.lease, election_max).map_err(|why| ConfigError(format!("--lease: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use switchboard_gateway::{Handover, Per};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: DevArgs,
    }

    fn policy(flags: &[&str]) -> Result<Policy, String> {
        let args = Line::try_parse_from(["dev"].iter().chain(flags))
            .map_err(|error| error.to_string())?
            .args;
        args.check()
            .map(|()| args.policy.policy())
            .map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn its_gateways_take_tokens_if_it_is_asked_to() {
        let gateways = async |flags: &[&str]| {
            Line::try_parse_from(["dev"].iter().chain(flags))
                .unwrap()
                .args
                .gateways()
                .await
                .unwrap()
        };
        assert!(gateways(&[]).await.tokens.is_none());
        let secret = "0123456789abcdef0123456789abcdef";
        assert_eq!(
            gateways(&["--goim"]).await.goim,
            Some(GoimSettings::default())
        );
        let given = gateways(&[
            "--client-token-hmac-secret-key",
            secret,
            "--client-allowed-origins",
            "*",
        ])
        .await;
        assert!(given.tokens.is_some() && given.origins.is_some());
    }

    #[tokio::test]
    async fn without_flags_its_gateways_have_the_defaults_of_the_settings() {
        let read = Line::parse_from(["dev"]).args.gateways().await.unwrap();
        let defaults = Settings {
            clients: read.clients.clone(),
            // It is open to all clients and pages.
            anonymous_clients: true,
            origins: read.origins.clone(),
            ..Settings::default()
        };
        assert_eq!(format!("{read:?}"), format!("{defaults:?}"));
    }

    #[tokio::test]
    async fn it_takes_the_settings_of_an_application_and_checks_them() {
        let gateways = async |flags: &str| Line::parse_from(flags.split(' ')).args.gateways().await;
        let flags = "dev --resume-window 60s --ping 2s --subscriptions-max 3 --idempotency-memory 4s --cors-origins *";
        let Settings {
            clients,
            peers,
            api,
            ..
        } = gateways(flags).await.unwrap();
        assert_eq!(
            (clients.resume_window.as_secs(), clients.heartbeat.as_secs()),
            (60, 2)
        );
        assert_eq!(
            (
                clients.subscriptions_max,
                peers.remembered_for.as_secs(),
                api.cors_origins.len()
            ),
            (3, 4, 1)
        );
        for flag in [
            "--resume-window 1h",
            "--ping 1ms",
            "--subscriptions-max 0",
            "--push-items-max 0",
        ] {
            let refused = gateways(&format!("dev {flag}")).await.unwrap_err().0;
            assert!(
                refused.starts_with(flag.split(' ').next().unwrap()),
                "{refused}"
            );
        }
    }

    #[test]
    fn its_gateways_have_the_policy_that_the_flags_say() {
        assert_eq!(policy(&[]), Ok(Policy::multi(16)));
        let flags = [
            "--policy",
            "newest_wins",
            "--per",
            "device",
            "--handover",
            "immediate",
        ];
        let meant = Policy::NewestWins {
            per: Per::Device,
            handover: Handover::Immediate,
        };
        assert_eq!(policy(&flags), Ok(meant));
        assert!(policy(&["--max", "0"]).is_err_and(|why| why.contains("--max is at least 1")));
        assert!(
            policy(&["--policy", "best"])
                .is_err_and(|why| why.contains("newest_wins, oldest_wins"))
        );
    }
}
