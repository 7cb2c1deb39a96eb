//! Settings of a directory node.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use switchboard_directory::{ApiKey, KeyHash, Role};
use switchboard_node::{LogEngine, RetentionSettings, Settings};
use switchboard_peer::lease;
use switchboard_runtime::clock;
use switchboard_runtime::net::tls::PeerName;
use switchboard_runtime::secret_file::{SECRET_BYTES_MIN, read_secret};

use super::backups::BackupArgs;
use super::goim_nodes::GoimNodesArgs;
use super::limits::{HEADING, ServiceLimitArgs, check_range, number};
use super::members::MemberLimitArgs;
use super::message_store::{MessageStoreArgs, StoreSizeArgs};
use super::origins::CorsArgs;
use super::security::SecurityArgs;
use super::units::{duration, member, range, range_text, size, size_text, time_text};
use super::{ConfigError, check_advertised, check_loopback};

/// Name of the key that a file gives.
const FIRST_KEY: &str = "first";

/// A day at least, ten years at most.
const AUDIT_KEEP_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(24 * 3600)..=Duration::from_secs(10 * 365 * 24 * 3600);

/// At least enough for one retry, at most a week.
const WEBHOOK_DEAD_AFTER_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(7 * 24 * 3600);

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard directory --config directory.toml    # a file from `switchboard init`
  switchboard directory --id 1 --peers 1=127.0.0.1:7201 --data-dir data \
    --listen-api 127.0.0.1:7101 --listen-peer 127.0.0.1:7201"#;

/// Run a directory node: a member of the Raft group that holds the map of connections
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct DirectoryArgs {
    /// Number of this node in its group, from 1. Never reuse a number with another data directory.
    /// With --nodes, the default is the number in the data directory, or a new one
    #[arg(long, value_name = "N", env = "SWITCHBOARD_ID")]
    pub id: Option<u64>,

    /// Directory for the log and its snapshots
    #[arg(long, value_name = "DIR", env = "SWITCHBOARD_DATA_DIR")]
    pub data_dir: PathBuf,

    /// Address of the HTTP API for services
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_API")]
    pub listen_api: String,

    /// Address for other processes of the cluster
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_LISTEN_PEER")]
    pub listen_peer: String,

    /// Peer addresses of all directory nodes, the same list on each of them. The node finds its own
    /// by its host name, and founds a cluster with the others or joins theirs
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        env = "SWITCHBOARD_NODES",
        value_delimiter = ','
    )]
    pub nodes: Vec<String>,

    /// As the leader, promote nodes with --nodes that have caught up, and replace the former member
    /// of an address that returns with an empty data directory
    #[arg(long, env = "SWITCHBOARD_AUTOPILOT")]
    pub autopilot: bool,

    /// Peer addresses of all founding members, the same list on each of them: 1=A,2=A,3=A
    #[arg(
        long,
        value_name = "N=HOST:PORT,…",
        env = "SWITCHBOARD_PEERS",
        value_delimiter = ',',
        value_parser = member
    )]
    pub peers: Vec<(u64, String)>,

    /// Start empty and wait until `members add` adds this node to an existing group
    #[arg(long, env = "SWITCHBOARD_JOIN")]
    pub join: bool,

    /// Name of the cluster. Processes of other clusters are refused
    #[arg(long, value_name = "NAME", env = "SWITCHBOARD_CLUSTER", default_value = Settings::default().cluster)]
    pub cluster: String,

    /// Storage engine of the log, raft-log or sled. Fixed once the data directory exists
    #[arg(long, value_name = "ENGINE", env = "SWITCHBOARD_LOG_ENGINE", default_value_t = Settings::default().log_engine)]
    pub log_engine: LogEngine,

    /// Peer address announced to other processes, if different from the listening address
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_ADVERTISE_PEER")]
    pub advertise_peer: Option<String>,

    /// API address announced to other processes, if different from the listening address
    #[arg(long, value_name = "HOST:PORT", env = "SWITCHBOARD_ADVERTISE_API")]
    pub advertise_api: Option<String>,

    /// Interval between heartbeats of the leader
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_HEARTBEAT", default_value = time_text(Settings::default().heartbeat), value_parser = duration)]
    pub heartbeat: Duration,

    /// Shortest and longest silence of the leader before an election
    #[arg(long, value_name = "TIME-TIME", env = "SWITCHBOARD_ELECTION", default_value = range_text(Settings::default().election), value_parser = range)]
    pub election: (Duration, Duration),

    /// Log entries between snapshots, or more for a large state. A snapshot truncates the log
    #[arg(long, value_name = "N", env = "SWITCHBOARD_SNAPSHOT_EVERY", default_value_t = Settings::default().snapshot_every)]
    pub snapshot_every: u64,

    /// Free disk space below which the node refuses new writes. 0B disables the check
    #[arg(long, value_name = "SIZE", env = "SWITCHBOARD_DISK_RESERVE", default_value = size_text(Settings::default().disk_reserve), value_parser = size)]
    pub disk_reserve: u64,

    /// Maximum changes retained for watches and histories. Older changes are compacted. Without
    /// the setting, a higher value of an earlier start stays [default: 1000000]
    #[arg(long, help_heading = HEADING, value_name = "N", env = "SWITCHBOARD_RETAIN_EVENTS")]
    pub retain_events: Option<usize>,

    /// Maximum memory for these changes. The limit reached first applies. Without the setting, a
    /// higher value of an earlier start stays [default: 256MiB]
    #[arg(long, help_heading = HEADING, value_name = "SIZE", env = "SWITCHBOARD_RETAIN_BYTES", value_parser = size)]
    pub retain_bytes: Option<u64>,

    /// Maximum age of these changes, in memory and on disk. Without the setting, a higher value of
    /// an earlier start stays [default: 30days]
    #[arg(long, help_heading = HEADING, value_name = "TIME", env = "SWITCHBOARD_RETAIN_AGE", value_parser = duration)]
    pub retain_age: Option<Duration>,

    /// Maximum changes from all gateways and services that wait at the leader. Further ones are
    /// refused temporarily
    #[arg(long, help_heading = HEADING, value_name = "N", env = "SWITCHBOARD_PROPOSALS_MAX", default_value_t = Settings::default().proposals_max)]
    pub proposals_max: usize,

    /// Limit of member rules.
    #[command(flatten)]
    pub member_limit: MemberLimitArgs,

    /// File with fixed apps, in TOML or JSON. The same file on all nodes
    #[arg(long, value_name = "FILE", env = "SWITCHBOARD_APPS_FILE")]
    pub apps_file: Option<PathBuf>,

    /// Time until a change that a webhook refuses becomes a dead letter
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_WEBHOOK_DEAD_AFTER", default_value = time_text(Settings::default().webhook_dead_after), value_parser = duration)]
    pub webhook_dead_after: Duration,

    /// Scheduled backups.
    #[command(flatten)]
    pub backups: BackupArgs,

    /// Engine of the message store.
    #[command(flatten)]
    pub store: MessageStoreArgs,

    /// Size of the embedded message store.
    #[command(flatten)]
    pub store_size: StoreSizeArgs,

    /// Web pages that may call the API.
    #[command(flatten)]
    pub cors: CorsArgs,

    /// File with the text of the first key for services, which may do everything. A key that was
    /// revoked does not come back
    #[arg(long, help_heading = super::security::HEADING, value_name = "FILE", env = "SWITCHBOARD_FIRST_KEY_FILE")]
    pub first_key_file: Option<PathBuf>,

    /// Time for which the record of control and admin actions is kept. Without the setting, a
    /// higher value of an earlier start stays [default: 30days]
    #[arg(long, help_heading = super::security::HEADING, value_name = "TIME", env = "SWITCHBOARD_AUDIT_KEEP", value_parser = duration)]
    pub audit_keep: Option<Duration>,

    /// Accept processes, clients and services without credentials, also on addresses that other
    /// machines can reach
    #[arg(long, env = "SWITCHBOARD_INSECURE")]
    pub insecure: bool,

    /// Credentials.
    #[command(flatten)]
    pub security: SecurityArgs,

    /// Facts for clients of goim.
    #[command(flatten)]
    pub goim: GoimNodesArgs,

    /// Limits of services.
    #[command(flatten)]
    pub service_limits: ServiceLimitArgs,
}

/// Shorter intervals cost processor time without detecting failures sooner.
const HEARTBEAT_MIN: Duration = Duration::from_millis(5);

/// Heartbeats that must fit into the shortest silence before an election.
const HEARTBEATS_IN_SHORTEST: u32 = 2;

/// Heartbeats that must fit into the longest silence before an election.
const HEARTBEATS_IN_LONGEST: u32 = 4;

/// Refuses incompatible timers, and names the one to change.
fn check_timers(
    heartbeat: Duration,
    (shortest, longest): (Duration, Duration),
) -> Result<(), ConfigError> {
    if heartbeat < HEARTBEAT_MIN {
        return Err(ConfigError(format!(
            "--heartbeat is at least {HEARTBEAT_MIN:?}, not {heartbeat:?}"
        )));
    }

    let shortest_min = heartbeat * HEARTBEATS_IN_SHORTEST;
    let longest_min = heartbeat * HEARTBEATS_IN_LONGEST;
    if shortest < shortest_min || longest < longest_min {
        return Err(ConfigError(format!(
            "--election {shortest:?}-{longest:?} is too short for a --heartbeat of {heartbeat:?}: a single late heartbeat must \
             not cause an election. Raise --election so that it begins at {:?} or later and ends at {:?} or later, or \
             lower --heartbeat",
            shortest_min, longest_min
        )));
    }

    lease::check_election(longest).map_err(|why| {
        ConfigError(format!(
            "--election can't work with --lease of gateways: {why}"
        ))
    })
}

impl DirectoryArgs {
    /// Founding members by number; empty if this node joins a group.
    fn founders(&self, own: u64) -> Result<BTreeMap<u64, String>, ConfigError> {
        let refuse = |why: String| Err(ConfigError(why));
        let ways_to_start = [!self.nodes.is_empty(), !self.peers.is_empty(), self.join];
        if ways_to_start.into_iter().filter(|given| *given).count() != 1 {
            return refuse(String::from(
                "give either --peers, the founding members with this one among them, such as \
                 1=10.0.0.1:7200,2=10.0.0.2:7200,3=10.0.0.3:7200, or --join, to be added to a group, or --nodes, the \
                 addresses of all nodes without numbers",
            ));
        }

        let peers: BTreeMap<u64, String> = self.peers.iter().cloned().collect();
        if peers.len() != self.peers.len() {
            let ids: Vec<String> = self.peers.iter().map(|(id, _)| id.to_string()).collect();
            return refuse(format!(
                "--peers names a node twice: {}; each has a number of its own",
                ids.join(", ")
            ));
        }
        if let Some((id, _)) = peers
            .iter()
            .find(|(id, peer)| **id != own && self.advertise_peer.as_ref() == Some(peer))
        {
            return refuse(format!(
                "--advertise-peer is the address of node {id} in --peers; each node has its own"
            ));
        }
        if !peers.is_empty() && !peers.contains_key(&own) {
            return refuse(format!(
                "--peers does not name this node ({own}); it is the same list on every founding member"
            ));
        }

        Ok(peers)
    }

    /// Checks the settings, also against each other.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub async fn settings(mut self) -> Result<Settings, ConfigError> {
        super::addresses::normalise_directory(&mut self)?;
        let refuse = |why: String| Err(ConfigError(why));
        let id = super::node_list::id(&self)?;
        let peers = self.founders(id)?;
        super::node_list::choose_addresses(&mut self, &super::node_list::host_name())?;

        if self.snapshot_every < 100 {
            return refuse(format!(
                "--snapshot-every is at least 100, not {}: more often, the node would do little else",
                self.snapshot_every
            ));
        }
        check_timers(self.heartbeat, self.election)?;
        let retention = self.retention()?;
        check_range("proposals-max", self.proposals_max, 64..=1_000_000, number)?;

        let security = self.security.load(PeerName::node(id), self.insecure)?;
        let mut api = security.protect(self.service_limits.limits(self.cors.cors_origins)?);
        api.goim = self.goim.nodes()?;
        let first_key = self.first_key_file.as_deref().map(first_key).transpose()?;
        check_range(
            "webhook-dead-after",
            self.webhook_dead_after,
            WEBHOOK_DEAD_AFTER_RANGE,
            time_text,
        )?;

        let listeners = [
            ("listen-api", &*self.listen_api),
            ("listen-peer", &*self.listen_peer),
        ];
        check_loopback(self.insecure || security.authenticates(), &listeners).await?;
        // `--peers` contains the announced address of a founding member.
        let has_peer = self.advertise_peer.is_some() || peers.contains_key(&id);
        check_advertised("peer", has_peer, &self.listen_peer)?;
        check_advertised("api", self.advertise_api.is_some(), &self.listen_api)?;

        Ok(Settings {
            id,
            backups: self.backups.schedule(&self.data_dir)?,
            cluster: self.cluster,
            data_dir: self.data_dir,
            listen_api: self.listen_api,
            listen_peer: self.listen_peer,
            advertise_peer: self.advertise_peer,
            advertise_api: self.advertise_api,
            peers,
            join: self.join,
            nodes: self.nodes,
            founding_ban: None,
            autopilot: self.autopilot,
            heartbeat: self.heartbeat,
            election: self.election,
            log_engine: self.log_engine,
            snapshot_every: self.snapshot_every,
            disk_reserve: self.disk_reserve,
            retention,
            proposals_max: self.proposals_max,
            memberships_max: self.member_limit.checked()?,
            api,
            webhook_dead_after: self.webhook_dead_after,
            secrets: security.secrets,
            tls: security.peers,
            first_key,
            apps: super::apps::read(self.apps_file.as_deref())?,
            preset_rule: None,
            message_store: self.store.engine()?,
            message_store_max_size: self.store_size.size_max()?,
        })
    }

    /// Checks the limits beyond which the node deletes data.
    fn retention(&self) -> Result<RetentionSettings, ConfigError> {
        let limits = RetentionSettings {
            retain_events: self.retain_events,
            retain_bytes: self.retain_bytes,
            retain_age: self.retain_age,
            audit_keep: self.audit_keep,
            backup_keep: self.backups.backup_keep,
        };

        if limits.retain_events() < 1000 || limits.retain_bytes() < 1 << 20 {
            return Err(ConfigError(format!(
                "--retain-events is at least 1000, not {}, and --retain-bytes at least 1MiB, not {}: with less, watches would \
                 often have to start again",
                limits.retain_events(),
                size_text(limits.retain_bytes())
            )));
        }
        if limits.retain_age() < Duration::from_secs(5) {
            return Err(ConfigError(String::from(
                "--retain-age is at least 5s: with less, gateways would often have to load the directory again",
            )));
        }
        check_range(
            "audit-keep",
            limits.audit_keep(),
            AUDIT_KEEP_RANGE,
            time_text,
        )?;
        Ok(limits)
    }
}

/// Reads the first key for services.
fn first_key(path: &Path) -> Result<ApiKey, ConfigError> {
    let refused = |why: &dyn Display| ConfigError(format!("--first-key-file: {why}"));
    crate::start_files::note("--first-key-file", path);
    let text = read_secret(path).map_err(|error| refused(&error))?;

    if text.len() < SECRET_BYTES_MIN || text.contains(char::is_whitespace) {
        let advice = "`openssl rand -hex 32` prints one";
        return Err(refused(&format_args!(
            "{} holds no key: it is one word of at least {SECRET_BYTES_MIN} characters; {advice}",
            path.display()
        )));
    }

    Ok(ApiKey::unlimited(
        FIRST_KEY,
        KeyHash::of(&text),
        Role::Admin,
        clock::wall_ms(),
    ))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: DirectoryArgs,
    }

    #[tokio::test]
    async fn without_flags_everything_has_the_default_of_the_settings() {
        let any = "127.0.0.1:0";
        let needed = [
            "--id",
            "1",
            "--data-dir",
            "data",
            "--listen-api",
            any,
            "--listen-peer",
            any,
            "--join",
        ];
        let line = Line::parse_from(["directory"].iter().chain(&needed));
        let defaults = Settings {
            id: 1,
            data_dir: PathBuf::from("data"),
            listen_api: any.to_owned(),
            listen_peer: any.to_owned(),
            join: true,
            ..Settings::default()
        };
        assert_eq!(
            format!("{:?}", line.args.settings().await.unwrap()),
            format!("{defaults:?}")
        );
    }

    #[test]
    fn the_first_key_is_one_long_word_and_never_shown() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            first_key(file.path()).map_err(|error| error.0)
        };
        let word = "hush0123456789abcdef0123456789abcdef";
        for saved in [word.to_owned(), format!("\u{feff}{word}\r\n")] {
            let key = read(&saved).unwrap();
            assert_eq!(
                (key.hash, &*key.roles),
                (KeyHash::of(word), &[Role::Admin][..])
            );
            assert!(!format!("{key:?}").contains("hush"));
        }
        for wrong in ["", "hush", "hush hush hush hush hush hush hush hush hush"] {
            let refused = read(wrong).unwrap_err();
            assert!(
                refused.contains("--first-key-file") && !refused.contains("hush"),
                "{refused}"
            );
        }
    }

    fn checked(heartbeat: u64, election: (u64, u64)) -> Result<(), String> {
        let ms = Duration::from_millis;
        check_timers(ms(heartbeat), (ms(election.0), ms(election.1))).map_err(|refused| refused.0)
    }

    #[test]
    fn timers_that_can_not_work_together_are_refused_with_what_to_change() {
        for (heartbeat, election) in [
            (100, (300, 600)),
            (100, (200, 400)),
            (100, (300, 4000)),
            (5, (10, 20)),
        ] {
            assert_eq!(
                checked(heartbeat, election),
                Ok(()),
                "{heartbeat} {election:?}"
            );
        }
        for (heartbeat, election, what) in [
            (0, (300, 600), "--heartbeat is at least 5ms"),
            (200, (300, 900), "begins at 400ms or later"),
            (100, (200, 300), "ends at 400ms or later"),
            (100, (10_000, 20_000), "at most 17s"),
        ] {
            let why = checked(heartbeat, election).unwrap_err();
            assert!(why.contains(what), "{why}");
        }
    }
}
