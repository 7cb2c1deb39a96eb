//! Settings of a gateway.

use std::net::IpAddr;
use std::time::Duration;

use axum::http::Uri;
use clap::Args;
use switchboard_gateway::{ClientLimits, HEALTH_PATHS, ReplicaMode, Settings};
use switchboard_runtime::net::http::{Network, Proxies};
use switchboard_runtime::net::tls::PeerName;

use super::goim::GoimArgs;
use super::limits::{ClientLimitArgs, ServiceLimitArgs};
use super::message_store::MessageStoreArgs;
use super::origins::CorsArgs;
use super::pings::PingArgs;
use super::policy::PolicyArgs;
use super::resume::ResumeArgs;
use super::security::SecurityArgs;
use super::tokens::TokenArgs;
use super::units::{duration, time_text};
use super::upstream::UpstreamArgs;
use super::{CLIENTS, ConfigError, GOIM, addresses, check_advertised, check_loopback};

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard gateway --config gateway.toml    # a file from `switchboard init`
  switchboard gateway --id gw-1 --directory 127.0.0.1:7201 --listen-clients 127.0.0.1:8001 \
    --listen-api 127.0.0.1:8101 --listen-peer 127.0.0.1:8201"#;

/// Run a gateway: it terminates client WebSockets and delivers pushes
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct GatewayArgs {
    /// Name of this gateway, unique in the cluster
    #[arg(long, value_name = "NAME", env = "SWITCHBOARD_ID")]
    pub id: String,

    /// Peer addresses of directory nodes. One reachable node is enough
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        env = "SWITCHBOARD_DIRECTORY",
        value_delimiter = ',',
        required = true
    )]
    pub directory: Vec<String>,

    /// Address for client WebSockets
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_CLIENTS")]
    pub listen_clients: String,

    /// Paths for client WebSockets, besides /ws
    #[arg(long, value_name = "PATH,…", env = "SWITCHBOARD_CLIENT_PATH", value_delimiter = ',', value_parser = client_path)]
    pub client_path: Vec<String>,

    /// Address of the HTTP API for services
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_API")]
    pub listen_api: String,

    /// Address for other processes of the cluster
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_PEER")]
    pub listen_peer: String,

    /// Lease on the connections of this gateway. A gateway that is silent for this time loses them
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_LEASE", default_value = time_text(Settings::default().lease), value_parser = duration)]
    pub lease: Duration,

    /// Name of the cluster. Processes of other clusters are refused
    #[arg(long, value_name = "NAME", env = "SWITCHBOARD_CLUSTER", default_value = Settings::default().cluster)]
    pub cluster: String,

    /// WebSocket URL announced to clients
    #[arg(long, value_name = "URL", env = "SWITCHBOARD_ADVERTISE_URL")]
    pub advertise_url: Option<String>,

    /// Peer address announced to other processes, if different from the listening address
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_ADVERTISE_PEER")]
    pub advertise_peer: Option<String>,

    /// API address announced to other processes, if different from the listening address
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_ADVERTISE_API")]
    pub advertise_api: Option<String>,

    /// Part of the directory held in memory: full, or lru:N for the N users looked up last
    #[arg(long, value_name = "MODE", env = "SWITCHBOARD_REPLICA", default_value_t = Settings::default().replica)]
    pub replica: ReplicaMode,

    /// Limit on the connections of a user.
    #[command(flatten)]
    pub policy: PolicyArgs,

    /// Authentication of clients.
    #[command(flatten)]
    pub tokens: TokenArgs,

    /// Clients of goim.
    #[command(flatten)]
    pub goim: GoimArgs,

    /// Services that this gateway calls.
    #[command(flatten)]
    pub upstream: UpstreamArgs,

    /// Heartbeat of clients.
    #[command(flatten)]
    pub pings: PingArgs,

    /// Time for clients to leave when the gateway shuts down
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_DRAIN", default_value = time_text(Settings::default().drain), value_parser = duration)]
    pub drain: Duration,

    /// Clients per second that are told to leave when the gateway shuts down. 0 tells all at once
    #[arg(long, value_name = "N", env = "SWITCHBOARD_DRAIN_RATE", default_value_t = Settings::default().drain_rate)]
    pub drain_rate: u32,

    /// Time over which the reconnects of drained clients are spread at random
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_DRAIN_JITTER", default_value = time_text(ClientLimits::default().reconnect_jitter), value_parser = duration)]
    pub drain_jitter: Duration,

    /// Time that a drained client is still served after its reconnect was due, so that it can
    /// connect elsewhere first
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_DRAIN_GRACE", default_value = time_text(ClientLimits::default().drain_grace), value_parser = duration)]
    pub drain_grace: Duration,

    /// Time that sockets stay open after the lease was lost
    // Shown in seconds, like the lease; `time_text` would write 1m.
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_LEASE_LOST_GRACE", default_value = format!("{:?}", Settings::default().lease_lost_grace), value_parser = duration)]
    pub lease_lost_grace: Duration,

    /// Networks of load balancers that may name the client, by X-Forwarded-For or the PROXY
    /// protocol
    #[arg(
        long,
        value_name = "NETWORK,…",
        env = "SWITCHBOARD_TRUSTED_PROXIES",
        value_delimiter = ','
    )]
    pub trusted_proxies: Vec<Network>,

    /// Expect a PROXY protocol header, version 1 or 2, on client connections from trusted proxies
    #[arg(long, env = "SWITCHBOARD_PROXY_PROTOCOL")]
    pub proxy_protocol: bool,

    /// Engine of the message store.
    #[command(flatten)]
    pub store: MessageStoreArgs,

    /// Web pages that may call the API.
    #[command(flatten)]
    pub cors: CorsArgs,

    /// Port announced to clients of goim for the TCP listeners of all gateways, if not that of
    /// --listen-goim. 0: there are none
    #[arg(long, value_name = "N", env = "SWITCHBOARD_ADVERTISE_GOIM")]
    pub advertise_goim: Option<u16>,

    /// Serve only clients of the Pusher protocol, and nobody at /ws. Needs no keys for tokens
    #[arg(long, env = "SWITCHBOARD_PUSHER_ONLY")]
    pub pusher_only: bool,

    /// Accept clients without credentials from other machines, also through a proxy. They can
    /// connect as any user
    #[arg(long, env = "SWITCHBOARD_ANONYMOUS_CLIENTS")]
    pub anonymous_clients: bool,

    /// Accept processes, clients and services without credentials, also on addresses that other
    /// machines can reach
    #[arg(long, env = "SWITCHBOARD_INSECURE")]
    pub insecure: bool,

    /// Credentials.
    #[command(flatten)]
    pub security: SecurityArgs,

    /// Resumption of interrupted connections.
    #[command(flatten)]
    pub resume: ResumeArgs,

    /// Limits of clients.
    #[command(flatten)]
    pub client_limits: ClientLimitArgs,

    /// Limits of services.
    #[command(flatten)]
    pub service_limits: ServiceLimitArgs,
}

impl GatewayArgs {
    /// Checks the settings, also against each other.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub async fn settings(mut self) -> Result<Settings, ConfigError> {
        addresses::normalise_gateway(&mut self)?;
        if self.proxy_protocol && self.trusted_proxies.is_empty() {
            return Err(ConfigError(String::from(
                "--proxy-protocol needs --trusted-proxies, such as 10.0.0.0/8: only their headers are accepted",
            )));
        }

        let security = self
            .security
            .load(PeerName::gateway(&self.id), self.insecure)?;
        let mut api = security.protect(self.service_limits.limits(self.cors.cors_origins)?);
        let (mut clients, peers) = self.client_limits.limits(&self.service_limits)?;
        self.pings.apply_to(&mut clients)?;
        self.resume.apply_to(&mut clients)?;

        let tokens = self.tokens.settings().await?;
        let upstream = self.upstream.settings(tokens.is_some())?;
        let is_anybody_let_in =
            !self.pusher_only && tokens.is_none() && upstream.connect_url.is_none();

        let listeners = [
            ("listen-api", &*self.listen_api),
            ("listen-peer", &*self.listen_peer),
        ];
        check_loopback(self.insecure || security.authenticates(), &listeners).await?;
        if security.authenticates() && !self.insecure && self.upstream.lacks_secret() {
            return Err(ConfigError(String::from(
                "requests to --connect-url and --upstream-url are signed: give --upstream-secret-file, and the \
                 same secret to your service. `switchboard init` creates one as upstream.secret",
            )));
        }

        let anonymous_clients = self.insecure || self.anonymous_clients;
        let accepts_clients = anonymous_clients || !is_anybody_let_in;
        if !accepts_clients {
            check_unproxied(&self.trusted_proxies, self.advertise_url.as_deref())?;
        }

        let goim = self.goim.settings(&self.client_path)?;
        if let Some(goim) = &goim {
            api.goim.heartbeat = goim.heartbeat;
            api.goim.heartbeat_max = goim.heartbeat_max;
        }
        api.goim.tcp_port = self.advertise_goim.unwrap_or_else(|| self.goim.port());

        let of_goim = self.goim.listen_goim.as_deref().unwrap_or_default();
        check_loopback(
            accepts_clients,
            &[(CLIENTS, &*self.listen_clients), (GOIM, of_goim)],
        )
        .await?;
        check_advertised("peer", self.advertise_peer.is_some(), &self.listen_peer)?;
        check_advertised("api", self.advertise_api.is_some(), &self.listen_api)?;

        let settings = Settings {
            id: self.id,
            cluster: self.cluster,
            directory: self.directory,
            listen_clients: self.listen_clients,
            client_paths: self.client_path,
            pusher_only: self.pusher_only,
            anonymous_clients,
            listen_api: self.listen_api,
            listen_peer: self.listen_peer,
            advertise_url: self.advertise_url,
            advertise_api: self.advertise_api,
            advertise_peer: self.advertise_peer,
            replica: self.replica,
            policy: self.policy.policy(),
            tokens,
            origins: self.tokens.origins()?,
            goim,
            upstream,
            lease: self.lease,
            lease_lost_grace: self.lease_lost_grace,
            drain: self.drain,
            drain_rate: self.drain_rate,
            proxies: Proxies {
                trusted: self.trusted_proxies.into(),
                proxy_protocol: self.proxy_protocol,
            },
            api,
            peers,
            tls: security.peers,
            message_store: self.store.engine()?,
            clients: ClientLimits {
                reconnect_jitter: self.drain_jitter,
                drain_grace: self.drain_grace,
                ..clients
            },
            ..Settings::default()
        };

        settings
            .check()
            .map_err(|error| ConfigError(error.to_string()))?;
        Ok(settings)
    }
}

/// Refuses the settings of a gateway without client authentication if they show a proxy.
fn check_unproxied(proxies: &[Network], url: Option<&str>) -> Result<(), ConfigError> {
    let url = url.and_then(|url| url.parse::<Uri>().ok());
    let is_local = |host: &str| {
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
    };

    let flag = if !proxies.is_empty() {
        "--trusted-proxies"
    } else if !url.as_ref().and_then(Uri::host).is_none_or(is_local) {
        "--advertise-url"
    } else {
        return Ok(());
    };
    Err(ConfigError(format!(
        "{flag} shows that other machines reach this gateway, and anybody could connect as any user: give \
         --client-token-hmac-secret-file or --connect-url, or accept that with --anonymous-clients"
    )))
}

/// Parses a path without parameters.
fn client_path(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~/".contains(c);
    if !text.starts_with('/') || text.contains("//") || !text.chars().all(is_plain) {
        return Err(String::from(
            "it is a path of letters, digits and -._~ that begins with a slash, such as /socket",
        ));
    }
    if HEALTH_PATHS.contains(&text) {
        return Err(String::from(
            "load balancers ask there whether the gateway is ready; give another one, such as /socket",
        ));
    }

    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use switchboard_gateway::{Handover, Per, Policy};

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: GatewayArgs,
    }

    async fn policy(flags: &[&str]) -> Result<Policy, String> {
        settings(flags).await.map(|settings| settings.policy)
    }

    async fn settings(flags: &[&str]) -> Result<Settings, String> {
        let needed = ["gateway", "--id", "gw-1", "--directory", "d:1"];
        let listeners = [
            "--listen-clients",
            "127.0.0.1:0",
            "--listen-api",
            "127.0.0.1:0",
            "--listen-peer",
            "127.0.0.1:0",
        ];
        // `flags` replace these defaults.
        let listeners = listeners
            .chunks(2)
            .filter(|pair| !flags.contains(&pair[0]))
            .flatten();
        let line = needed.iter().chain(listeners).chain(flags);
        let line = Line::try_parse_from(line).map_err(|error| error.to_string())?;
        line.args
            .settings()
            .await
            .map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn without_flags_everything_has_the_default_of_the_settings() {
        let any = || String::from("127.0.0.1:0");
        let defaults = Settings {
            id: String::from("gw-1"),
            directory: vec![String::from("d:1")],
            listen_clients: any(),
            listen_api: any(),
            listen_peer: any(),
            ..Settings::default()
        };
        assert_eq!(
            format!("{:?}", settings(&[]).await.unwrap()),
            format!("{defaults:?}")
        );
    }

    #[tokio::test]
    async fn proxies_and_origins_are_read_or_refused_in_words() {
        let flags = [
            "--trusted-proxies",
            "10.0.0.0/8,192.0.2.7",
            "--anonymous-clients",
            "--proxy-protocol",
            "--cors-origins",
            "https://a.b,*",
        ];
        let read = settings(&flags).await.unwrap();
        let trusts = |address: &str| read.proxies.trusts(address.parse().unwrap());
        assert!(
            read.proxies.proxy_protocol
                && trusts("10.9.9.9")
                && trusts("192.0.2.7")
                && !trusts("192.0.2.8")
        );
        assert_eq!(read.api.cors_origins.len(), 2);
        for (flags, why) in [
            (
                &["--proxy-protocol"][..],
                "--proxy-protocol needs --trusted-proxies",
            ),
            (&["--trusted-proxies", "everybody"], "neither a network"),
            (&["--trusted-proxies", "127.0.0.1"], "--anonymous-clients"),
            (
                &["--advertise-url", "wss://a.example/ws"],
                "--anonymous-clients",
            ),
            (&["--cors-origins", "a.b"], "is no origin"),
        ] {
            let refused = settings(flags).await.err().unwrap();
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[tokio::test]
    async fn clients_may_connect_at_paths_of_ones_own() {
        let paths = ["--client-path", "/socket,/realtime/v1/"];
        assert_eq!(
            settings(&paths).await.unwrap().client_paths,
            ["/socket", "/realtime/v1/"]
        );
        for bad in ["socket", "/{user}", "/a b", "//", "/healthz", "/a?b"] {
            let refused = settings(&["--client-path", bad]).await.err().unwrap();
            assert!(refused.contains("such as /socket"), "{refused}");
        }
    }

    #[tokio::test]
    async fn clients_of_goim_are_served_on_request() {
        assert_eq!(
            settings(&["--goim-heartbeat", "10s"]).await.unwrap().goim,
            None
        );
        let goim = settings(&["--goim"]).await.unwrap().goim.unwrap();
        assert_eq!(
            (goim.silence_max(), goim.listen),
            (Duration::from_secs(480), None)
        );
        let flags = [
            "--listen-goim",
            " tcp://127.0.0.1:0/",
            "--goim-heartbeat",
            "30s",
            "--goim-heartbeat-max",
            "3",
        ];
        let goim = settings(&flags).await.unwrap().goim.unwrap();
        assert_eq!(
            (goim.silence_max(), goim.listen.as_deref()),
            (Duration::from_secs(90), Some("127.0.0.1:0"))
        );
        let service = [
            "--goim",
            "--connect-url",
            "https://a.example/connect",
            "--listen-clients",
            "0.0.0.0:0",
        ];
        assert!(settings(&service).await.is_ok());
        for (flags, why) in [
            (
                &["--goim", "--client-path", "/sub"][..],
                "--client-path serves others there",
            ),
            (
                &[
                    "--goim",
                    "--client-token-hmac-secret-key",
                    "0123456789abcdef0123456789abcdef",
                ],
                "with --connect-url",
            ),
            (
                &["--goim", "--goim-heartbeat-max", "0"],
                "--goim-heartbeat-max at least 1",
            ),
            (
                &["--listen-goim", "127.0.0.1"],
                "--listen-goim 127.0.0.1: the port is missing",
            ),
            (
                &["--listen-goim", "0.0.0.0:0"],
                "--listen-goim 0.0.0.0:0 can be reached from other machines",
            ),
        ] {
            let refused = settings(flags).await.err().unwrap();
            assert!(refused.contains(why), "{refused}");
        }
        assert_eq!(
            settings(&["--client-path", "/sub"])
                .await
                .unwrap()
                .client_paths,
            ["/sub"]
        );
    }

    #[tokio::test]
    async fn addresses_are_put_right_or_refused_with_their_setting() {
        let read = settings(&[
            "--listen-api",
            " http://127.0.0.1:0/",
            "--directory",
            "e:1/,f,",
        ])
        .await
        .unwrap();
        assert_eq!(
            (read.listen_api.as_str(), read.directory),
            (
                "127.0.0.1:0",
                vec!["d:1".into(), "e:1".into(), "f:7200".into()]
            )
        );
        for (flags, why) in [
            (
                ["--directory", "http://d:7100"],
                "--directory http://d:7100: a peer address",
            ),
            (
                ["--listen-peer", "127.0.0.1"],
                "--listen-peer 127.0.0.1: the port is missing",
            ),
            (
                ["--advertise-peer", "10.0.0.1"],
                "--advertise-peer 10.0.0.1: the port is missing",
            ),
            (["--advertise-url", "a.example/ws"], "wss://a.example/ws"),
        ] {
            let refused = settings(&flags).await.err().unwrap();
            assert!(refused.contains(why), "{refused}");
        }
    }

    #[tokio::test]
    async fn clients_who_show_tokens_may_come_from_anywhere_and_services_may_not() {
        let anywhere = ["--listen-clients", "0.0.0.0:0"];
        let secret = [
            "--client-token-hmac-secret-key",
            "0123456789abcdef0123456789abcdef",
        ];
        let refused = policy(&anywhere).await.unwrap_err();
        assert!(
            refused.contains("--listen-clients") && refused.contains("--client-token-"),
            "{refused}"
        );
        assert!(policy(&[anywhere, secret].concat()).await.is_ok());
        let service = ["--connect-url", "https://a.example/connect"];
        assert!(policy(&[anywhere, service].concat()).await.is_ok());
        let refused = policy(&[service, secret].concat()).await.unwrap_err();
        assert!(
            refused.contains("--connect-url") && refused.contains("leave one out"),
            "{refused}"
        );
        let refused = policy(&[["--listen-api", "0.0.0.0:0"], secret].concat())
            .await
            .unwrap_err();
        assert!(
            refused.contains("--listen-api") && !refused.contains("--client-token-"),
            "{refused}"
        );
    }

    #[tokio::test]
    async fn policies_are_put_together_from_their_flags() {
        let user = Per::User;
        let device = Per::Device;
        for (flags, meant) in [
            (&[][..], Policy::multi(16)),
            (
                &["--max", "3", "--per", "device"],
                Policy::Multi {
                    max: 3,
                    per: device,
                },
            ),
            (
                &["--policy", "newest_wins"],
                Policy::NewestWins {
                    per: user,
                    handover: Handover::Wait,
                },
            ),
            (
                &[
                    "--policy",
                    "newest_wins",
                    "--per",
                    "device",
                    "--handover",
                    "immediate",
                ],
                Policy::NewestWins {
                    per: device,
                    handover: Handover::Immediate,
                },
            ),
            (
                &["--policy", "oldest_wins", "--per", "device"],
                Policy::OldestWins { per: device },
            ),
        ] {
            assert_eq!(policy(flags).await, Ok(meant), "{flags:?}");
        }
        for (flags, why) in [
            (["--policy", "best"], "newest_wins, oldest_wins"),
            (["--per", "town"], "user, device"),
            (["--handover", "never"], "wait, immediate"),
            (["--max", "0"], "at least one connection"),
        ] {
            let refused = policy(&flags).await.unwrap_err();
            assert!(refused.contains(why), "{refused}");
        }
    }
}
