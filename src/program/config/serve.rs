//! Settings of `serve`, a process with both roles, alone or as one host of a cluster. It has the
//! flags of a gateway and of a directory node. A flag that both roles have applies to both.

mod flags;

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::builder::Resettable;
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches};
use switchboard_gateway as gateway;
use switchboard_node as node;
use switchboard_runtime::net::{check_reachable, split_address};
use switchboard_runtime::secrets::random_text;

use super::blanks::is_blank;
use super::host::{GivenAddresses, Host};
use super::ports::{API_BELOW, GATEWAY_ABOVE};
use super::raw::is_switch;
use super::{ConfigError, DirectoryArgs, GatewayArgs, addresses, in_any_case, node_list};
use crate::installation::{
    CLUSTER_SECRET, FIRST_KEY, METRICS_KEY, NODE_FOLDER, TOKEN_SECRET, UPSTREAM_SECRET,
    is_data_dir, is_restored, serve_node_dir,
};

/// Name of a gateway without peers. The name of the host would change with each container.
const GATEWAY_ID: &str = "standalone";

/// Default address of the API.
pub(super) const LISTEN_API: &str = "127.0.0.1:8100";

/// Reason why a process without peers founds no cluster with a secret that it has not created.
const SHARED_SECRET: &str = "its cluster secret exists already, so other hosts may have it, and each would become a \
    cluster of its own. Give --nodes with all hosts, or with this one alone, or restore a backup";

/// Settings of the roles that make no sense for a process without peers, or that it chooses itself.
const OMITTED: [&str; 15] = [
    "id",
    "directory",
    "peers",
    "join",
    "nodes",
    "autopilot",
    "listen_peer",
    "advertise_peer",
    "heartbeat",
    "election",
    "log_engine",
    "peer_ca_file",
    "peer_cert_file",
    "peer_key_file",
    "insecure",
];

/// Those of them that `serve` has, for a process with peers.
const OF_HOSTS: [&str; 8] = [
    "nodes",
    "id",
    "listen_peer",
    "advertise_peer",
    "heartbeat",
    "election",
    "log_engine",
    "insecure",
];

/// Those of `serve` that reach the roles as they are. The others decide the addresses.
const PASSED_ON: [&str; 4] = ["heartbeat", "election", "log_engine", "insecure"];

/// Values of the flags of `serve`.
#[derive(Debug, Clone)]
pub struct ServeArgs(ArgMatches);

impl Args for ServeArgs {
    fn augment_args(command: Command) -> Command {
        flags::add_to(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(matches.clone()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0 = matches.clone();
        Ok(())
    }
}

fn command_of<A: Args>() -> Command {
    A::augment_args(Command::new("serve"))
}

/// Files with the credentials of an installation, as far as it has any.
#[derive(Debug, Default)]
pub struct CredentialFiles {
    /// File with the first key for the API.
    pub first_key: Option<PathBuf>,
    /// File with the secret of tokens.
    pub token_secret: Option<PathBuf>,
}

/// Arguments of the two roles.
struct Roles {
    node: DirectoryArgs,
    gateway: GatewayArgs,
}

impl Roles {
    async fn settings(self) -> Result<(node::Settings, gateway::Settings), ConfigError> {
        let gateway = self.gateway.settings().await?;
        Ok((self.node.settings().await?, gateway))
    }
}

/// Way in which other processes reach the roles.
enum Addressing {
    /// Nobody does. The node has this peer address, for the gateway.
    Alone(SocketAddr),
    /// As a host in `--nodes`.
    Listed(Host),
}

impl ServeArgs {
    /// Whether `--nodes` makes the process one host of a cluster.
    pub fn has_peers(&self) -> bool {
        !self.nodes().is_empty()
    }

    /// Message for the failure of a listener whose port follows from the peer port of the node.
    pub fn explain_derived_port(&self, error: &std::io::Error) -> String {
        let (setting, change) = match self.text("listen_peer") {
            Some(_) => ("--listen-peer", "choose another port there and in --nodes"),
            None => (
                "--nodes",
                "give this host another port there, as in HOST:7300",
            ),
        };
        if error.kind() != std::io::ErrorKind::AddrInUse {
            return format!("{setting}: {error}");
        }

        format!(
            "{setting}: {error}; the process also listens {API_BELOW} below its port in {setting} and \
             {GATEWAY_ABOVE} above it, so {change}, and give all hosts the same list"
        )
    }

    fn nodes(&self) -> Vec<String> {
        let nodes = self.0.get_many::<String>("nodes").into_iter().flatten();
        nodes
            .filter(|node| !node.chars().all(is_blank))
            .cloned()
            .collect()
    }

    fn text(&self, id: &str) -> Option<String> {
        self.0.get_one::<String>(id).cloned()
    }

    /// Refuses a flag that has no effect without `--nodes`. Variables and files also serve other
    /// verbs, so their values are ignored instead.
    fn check_alone(&self) -> Result<(), ConfigError> {
        let is_flag = |id: &&str| self.0.value_source(id) == Some(ValueSource::CommandLine);

        match OF_HOSTS.into_iter().find(is_flag) {
            None => Ok(()),
            Some(id) => Err(ConfigError(format!(
                "--{} needs the hosts of a cluster, as in --nodes a,b,c",
                id.replace('_', "-")
            ))),
        }
    }

    /// Finds this process in `--nodes`, if it has peers.
    async fn place(&self) -> Result<Addressing, ConfigError> {
        if !self.has_peers() {
            return Ok(self.nowhere());
        }

        let given = GivenAddresses {
            nodes: self.nodes(),
            listen_peer: self.text("listen_peer"),
            advertise_peer: self.text("advertise_peer"),
            listen_api: self.text("listen_api").unwrap_or_default(),
            listen_clients: self.text("listen_clients").unwrap_or_default(),
        };
        let host = Host::find(&given, &node_list::host_name()).await?;
        for doubt in host.doubts() {
            tracing::warn!("{doubt}");
        }
        Ok(Addressing::Listed(host))
    }

    /// Value of `--data-dir`.
    pub fn data_dir(&self) -> PathBuf {
        self.0
            .get_one::<PathBuf>("data_dir")
            .expect("the flag is required")
            .clone()
    }

    /// Loopback address for the listeners that only this process uses: that of the API, if that is
    /// one.
    pub fn inner_ip(&self) -> IpAddr {
        let api = self
            .0
            .get_one::<String>("listen_api")
            .and_then(|api| api.parse::<SocketAddr>().ok());
        api.map(|api| api.ip())
            .filter(IpAddr::is_loopback)
            .unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// Advice for settings that are valid, but probably not intended.
    pub fn advice(&self) -> Option<String> {
        self.as_given(&self.nowhere()).ok()?.gateway.tokens.advice()
    }

    /// Files with the first key and with the secret of tokens, if there are any.
    pub fn key_and_token_files(&self) -> CredentialFiles {
        let Ok(Roles { node, gateway }) = self.roles(&self.nowhere()) else {
            return CredentialFiles::default();
        };

        let token_secrets = gateway.tokens.client_token_hmac_secret_file;
        CredentialFiles {
            first_key: node.first_key_file,
            token_secret: token_secrets.into_iter().next(),
        }
    }

    /// Secrets that a start has to create in the data directory.
    ///
    /// # Errors
    /// When the state exists and its cluster secret does not, a host with peers lacks a secret, or
    /// a process without peers and without a state has the cluster secret of another one.
    pub fn missing_secrets(&self) -> Result<Vec<&'static str>, ConfigError> {
        let dir = self.data_dir();
        let refused = |why: String| ConfigError(format!("--data-dir {}: {why}", dir.display()));
        if is_data_dir(&dir) {
            return Err(refused(format!(
                "this is the data of a directory node; give another directory. To continue this state, give one \
                 that has it as its folder `{NODE_FOLDER}`"
            )));
        }
        if !self.has_peers() {
            self.check_alone()?;
        }

        let has_node = serve_node_dir(&dir)
            .read_dir()
            .is_ok_and(|mut entries| entries.next().is_some());
        let has_state = has_node || is_restored(&dir);

        let mut missing = Vec::new();
        for name in own_secrets(&self.as_given(&self.nowhere())?, &dir) {
            let exists = dir.join(name).try_exists();
            if exists.map_err(|error| refused(error.to_string()))? {
                continue;
            }

            match name {
                // The operator has deleted the file, and a new key would replace the first one.
                FIRST_KEY if has_state => {}
                // Other keys open the metrics, too.
                METRICS_KEY if self.has_peers() => {}
                CLUSTER_SECRET if has_state && !self.has_peers() => {
                    return Err(refused(format!(
                        "it has a state, but no {CLUSTER_SECRET}; put that file back. Otherwise `switchboard init` \
                         with this directory creates one, and the secrets of webhooks and apps are lost"
                    )));
                }
                _ => missing.push(name),
            }
        }

        if self.has_peers() && !missing.is_empty() {
            return Err(lacks_secrets(&missing, &dir));
        }

        let has_own_secret = missing.contains(&CLUSTER_SECRET)
            || (serve_node_dir(&dir).exists() && !self.names_cluster_secret());
        if !self.has_peers() && !has_state && !has_own_secret {
            return Err(refused(format!("it has no state, but {SHARED_SECRET}")));
        }
        Ok(missing)
    }

    fn names_cluster_secret(&self) -> bool {
        let roles = self.as_given(&self.nowhere());
        roles.is_ok_and(|roles| !roles.node.security.cluster_secret_file.is_empty())
    }

    /// Checks the settings of a process without peers, whose node listens at `peer`. The secrets
    /// have to exist.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub async fn settings(
        &self,
        peer: SocketAddr,
    ) -> Result<(node::Settings, gateway::Settings), ConfigError> {
        let (mut node, gateway) = self.roles(&Addressing::Alone(peer))?.settings().await?;
        // A start with `--nodes` that found nobody has left files, but no state.
        node.founding_ban = self
            .names_cluster_secret()
            .then(|| SHARED_SECRET.to_owned());
        Ok((node, gateway))
    }

    /// Checks the settings without a start, and returns them. Secrets that the start would create
    /// may be missing. A process with peers creates none, so these are the settings of its start.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub async fn check(&self) -> Result<(node::Settings, gateway::Settings), ConfigError> {
        let missing = self.missing_secrets()?;
        let mut roles = self.roles(&self.place().await?)?;

        // A check creates no files, so it does without the secrets that a start would create.
        let Roles { node, gateway } = &mut roles;
        if missing.contains(&CLUSTER_SECRET) {
            node.security.cluster_secret_file.clear();
            gateway.security.cluster_secret_file.clear();
            // Without a secret, the gateway would refuse an API that other machines can reach.
            gateway.insecure = true;
        }
        if missing.contains(&UPSTREAM_SECRET) {
            gateway.upstream.upstream_secret_file = None;
            gateway.insecure = true;
        }
        if missing.contains(&TOKEN_SECRET) {
            gateway.tokens.client_token_hmac_secret_file.clear();
            // Any key will do: without one, the other settings of tokens would be refused.
            gateway.tokens.client_token_hmac_secret_key = random_text().parse().ok();
        }

        roles.settings().await
    }

    /// Place for questions that no address affects.
    fn nowhere(&self) -> Addressing {
        Addressing::Alone(self.placeholder_peer())
    }

    /// Peer address for checks, which bind nothing.
    fn placeholder_peer(&self) -> SocketAddr {
        SocketAddr::new(self.inner_ip(), 1)
    }

    /// Arguments of the roles, with the files in the data directory.
    fn roles(&self, place: &Addressing) -> Result<Roles, ConfigError> {
        let dir = self.data_dir();
        let mut roles = self.as_given(place)?;
        for name in own_secrets(&roles, &dir) {
            let Roles { node, gateway } = &mut roles;
            let file = dir.join(name);
            match name {
                // The operator may have deleted this file after the first start.
                FIRST_KEY => node.first_key_file = file.exists().then_some(file),
                TOKEN_SECRET => gateway.tokens.client_token_hmac_secret_file.push(file),
                UPSTREAM_SECRET => gateway.upstream.upstream_secret_file = Some(file),
                METRICS_KEY => {
                    node.security.metrics_key_file = file.exists().then_some(file);
                    gateway
                        .security
                        .metrics_key_file
                        .clone_from(&node.security.metrics_key_file);
                }
                _ => {
                    node.security.cluster_secret_file.push(file.clone());
                    gateway.security.cluster_secret_file.push(file);
                }
            }
        }

        let Roles { node, gateway } = &mut roles;
        node.data_dir = serve_node_dir(&dir);
        let host = match place {
            Addressing::Listed(host) => host.announced(),
            Addressing::Alone(_) => {
                // Services use the API of the gateway, which relays requests for the node.
                node.advertise_api = None;
                node.security.tls_cert_file.clear();
                node.security.tls_key_file.clear();
                "127.0.0.1"
            }
        };

        addresses::normalise_gateway(gateway)?;
        if gateway.advertise_api.is_none()
            && let Ok((_, port @ 1..)) = split_address(&gateway.listen_api)
            && check_reachable(&gateway.listen_api).is_err()
        {
            gateway.advertise_api = Some(format!("{host}:{port}"));
        }
        Ok(roles)
    }

    /// Arguments of the roles, with the values of the flags and the addresses between the roles.
    fn as_given(&self, place: &Addressing) -> Result<Roles, ConfigError> {
        let (of_node, of_gateway) = match place {
            Addressing::Listed(host) => {
                let id = self.text("id");
                (host.node_flags(), host.gateway_flags(id.as_deref()))
            }
            Addressing::Alone(peer) => {
                let any = SocketAddr::new(peer.ip(), 0);
                let of_node = vec![
                    format!("--nodes={peer}"),
                    format!("--listen-peer={peer}"),
                    format!("--listen-api={any}"),
                ];
                let of_gateway = vec![
                    format!("--id={GATEWAY_ID}"),
                    format!("--directory={peer}"),
                    format!("--listen-peer={any}"),
                ];
                (of_node, of_gateway)
            }
        };

        Ok(Roles {
            node: self.role(&of_node)?,
            gateway: self.role(&of_gateway)?,
        })
    }

    /// Parses `flags` for a role. The values of `serve` are the defaults of all others.
    fn role<A: Args + FromArgMatches>(&self, flags: &[String]) -> Result<A, ConfigError> {
        let command = command_of::<A>().no_binary_name(true).mut_args(|arg| {
            let values = self.values_of(&arg);
            // The values include the environment already. A variable would override them here.
            let arg = arg.env(Resettable::Reset);
            if values.is_empty() {
                arg
            } else {
                arg.default_values(values).required(false)
            }
        });

        let parsed = in_any_case(command)
            .try_get_matches_from(flags)
            .and_then(|matches| A::from_arg_matches(&matches));
        parsed.map_err(|error| ConfigError(error.to_string()))
    }

    fn values_of(&self, arg: &Arg) -> Vec<OsString> {
        let id = arg.get_id().as_str();
        let is_passed_on = PASSED_ON.contains(&id) && self.has_peers();
        if OMITTED.contains(&id) && !is_passed_on {
            Vec::new()
        } else if is_switch(arg) {
            vec![self.0.get_flag(id).to_string().into()]
        } else {
            self.0
                .get_raw(id)
                .into_iter()
                .flatten()
                .map(OsString::from)
                .collect()
        }
    }
}

/// Secrets in the data directory `dir`: those that no setting replaces. With `--insecure`, only
/// those that exist.
fn own_secrets(roles: &Roles, dir: &Path) -> Vec<&'static str> {
    let Roles { node, gateway } = roles;
    let has_client_access = gateway.tokens.has_keys()
        || gateway.upstream.connect_url.is_some()
        || gateway.pusher_only
        || gateway.anonymous_clients;

    let mut names = Vec::new();
    if node.security.cluster_secret_file.is_empty() {
        names.push(CLUSTER_SECRET);
    }
    if node.first_key_file.is_none() {
        names.push(FIRST_KEY);
    }
    // Clients need tokens, unless the operator has chosen how they are admitted.
    if !has_client_access {
        names.push(TOKEN_SECRET);
    }
    if gateway.upstream.lacks_secret() {
        names.push(UPSTREAM_SECRET);
    }
    if gateway.security.metrics_key_file.is_none() {
        names.push(METRICS_KEY);
    }

    names.retain(|name| !gateway.insecure || dir.join(name).exists());
    names
}

/// Error of a host of a cluster without these secrets. New ones would not be those of the others.
fn lacks_secrets(names: &[&str], dir: &Path) -> ConfigError {
    let flag_of = |name: &&str| match *name {
        CLUSTER_SECRET => "--cluster-secret-file",
        FIRST_KEY => "--first-key-file",
        UPSTREAM_SECRET => "--upstream-secret-file",
        _ => "--client-token-hmac-secret-file",
    };
    let flags: Vec<&str> = names.iter().map(flag_of).collect();

    ConfigError(format!(
        "all hosts in --nodes need the same secrets, and this one lacks {}. Give {}, or put the files into {}. For \
         a new cluster, `switchboard init --dir DIR` creates them once",
        names.join(", "),
        flags.join(", "),
        dir.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use switchboard_api::KeyPolicy;

    use super::*;
    use crate::installation::{keep_or_write, new_secret};

    fn args(dir: &Path, flags: &str) -> ServeArgs {
        let words = ["serve", "--data-dir", dir.to_str().unwrap()]
            .into_iter()
            .chain(flags.split_whitespace());
        ServeArgs(
            command_of::<ServeArgs>()
                .try_get_matches_from(words)
                .unwrap(),
        )
    }

    #[tokio::test]
    async fn each_flag_reaches_its_roles_and_wildcards_need_nothing_else() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path().join("a, b");
        let flags = "--listen-api 0.0.0.0:8100 --listen-clients [::]:8000 --cluster c --lease 9s --audit-keep 48h \
                     --push-items-max 7 --client-token-audience a,b --proxy-protocol --trusted-proxies 10.0.0.0/8";
        let args = args(&dir, flags);
        args.check().await.unwrap();
        assert!(!dir.exists(), "a check creates nothing");
        assert!(
            args.settings(args.placeholder_peer())
                .await
                .unwrap_err()
                .0
                .contains(CLUSTER_SECRET)
        );
        for name in args.missing_secrets().unwrap() {
            keep_or_write(&dir.join(name), &new_secret(name)).unwrap();
        }
        let (node, gateway) = args.settings(args.placeholder_peer()).await.unwrap();
        assert_eq!(
            (&*node.cluster, &*gateway.cluster, gateway.lease),
            ("c", "c", Duration::from_secs(9))
        );
        assert_eq!(
            (node.api.push_items_max, gateway.api.push_items_max),
            (7, 7)
        );
        assert_eq!(
            (node.retention.audit_keep(), &*node.listen_api),
            (Duration::from_secs(48 * 3600), "127.0.0.1:0")
        );
        assert_eq!(
            (node.api.access.keys, gateway.api.access.keys),
            (KeyPolicy::Required, KeyPolicy::Required)
        );
        assert!(node.first_key.is_some() && gateway.proxies.proxy_protocol);
        assert_eq!(gateway.tokens.unwrap().audience, ["a", "b"]);
    }

    #[test]
    fn secrets_are_created_unless_a_setting_replaces_them_or_a_state_had_others() {
        let scratch = tempfile::tempdir().unwrap();
        let dir = scratch.path();
        let missing = |flags| args(dir, flags).missing_secrets().map_err(|error| error.0);
        assert_eq!(
            missing("").unwrap(),
            [CLUSTER_SECRET, FIRST_KEY, TOKEN_SECRET, METRICS_KEY]
        );
        assert_eq!(
            missing("--connect-url http://a").unwrap(),
            [CLUSTER_SECRET, FIRST_KEY, UPSTREAM_SECRET, METRICS_KEY]
        );
        for other in [
            "--pusher-only",
            "--client-token-jwks-file f",
            "--anonymous-clients",
        ] {
            assert_eq!(
                missing(other).unwrap(),
                [CLUSTER_SECRET, FIRST_KEY, METRICS_KEY],
                "{other}"
            );
        }
        let shared = missing("--cluster-secret-file a --first-key-file b");
        assert!(shared.unwrap_err().contains("Give --nodes"));
        keep_or_write(&serve_node_dir(dir).join("identity"), "").unwrap();
        assert!(missing("").unwrap_err().contains("no cluster.secret"));
        assert_eq!(
            missing("--cluster-secret-file a").unwrap(),
            [TOKEN_SECRET, METRICS_KEY]
        );
        assert!(
            args(&serve_node_dir(dir), "")
                .missing_secrets()
                .unwrap_err()
                .0
                .contains("of a directory node")
        );
    }
}
