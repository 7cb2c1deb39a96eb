//! Limits of clients and services, with one flag for each. The modules that enforce the limits
//! define the defaults and their reasons.

use std::ops::RangeInclusive;
use std::time::Duration;

use clap::Args;
use switchboard_api::{ApiLimits, DefaultTtls, Origin, PUSH_BYTES_CEILING};
use switchboard_directory::limits::is_app_key;
use switchboard_gateway::{ClientLimits, PeerLimits};
use switchboard_runtime::net::http::ServeLimits;

use super::ConfigError;
use super::units::{bytes, bytes_text, duration, time_text};

/// Heading of the limits in `--help`, which separates them from common flags.
pub(super) const HEADING: &str = "Limits";

/// Above the number of sockets that any system allows a process.
const SOCKETS_CEILING: usize = 100_000_000;

/// Limits of services and of HTTP requests, the same for every role.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HEADING)]
pub struct ServiceLimitArgs {
    /// Maximum size of a push. Larger ones are refused with 413
    #[arg(long, value_name = "SIZE", env = "SWITCHBOARD_PUSH_BYTES_MAX", default_value = bytes_text(ApiLimits::default().push_bytes_max), value_parser = bytes)]
    pub push_bytes_max: usize,

    /// Maximum pushes in a batch. Larger batches are refused with 413
    #[arg(long, value_name = "N", env = "SWITCHBOARD_PUSH_ITEMS_MAX", default_value_t = ApiLimits::default().push_items_max)]
    pub push_items_max: usize,

    /// Default ttl_ms: time for which a push waits for disconnected clients. TIME for the cluster,
    /// or APP=TIME for one app; repeatable
    #[arg(long, value_name = "[APP=]TIME", env = "SWITCHBOARD_PUSH_TTL", value_delimiter = ',', value_parser = ttl)]
    pub push_ttl: Vec<(Option<String>, Duration)>,

    /// Maximum users in a lookup. Larger ones are refused with 413
    #[arg(long, value_name = "N", env = "SWITCHBOARD_LOOKUP_USERS_MAX", default_value_t = ApiLimits::default().lookup_users_max)]
    pub lookup_users_max: usize,

    /// Maximum operations in a session's batch. Larger batches are refused with 413
    #[arg(long, value_name = "N", env = "SWITCHBOARD_BATCH_OPS_MAX", default_value_t = ApiLimits::default().batch_ops_max)]
    pub batch_ops_max: usize,

    /// Maximum requests that wait for the leader. Further ones are refused with 429
    #[arg(long, value_name = "N", env = "SWITCHBOARD_LEADER_REQUESTS_MAX", default_value_t = ApiLimits::default().leader_requests_max)]
    pub leader_requests_max: usize,

    /// Maximum open watches. Further ones are refused with 429
    #[arg(long, value_name = "N", env = "SWITCHBOARD_WATCHES_MAX", default_value_t = ApiLimits::default().watches_max)]
    pub watches_max: usize,

    /// Maximum connections to the API. Further ones are refused with 503
    #[arg(long, value_name = "N", env = "SWITCHBOARD_API_CONNECTIONS_MAX", default_value_t = ServeLimits::default().connections_max)]
    pub api_connections_max: usize,

    /// Maximum size of the request line and headers. Larger ones are refused with 431
    #[arg(long, value_name = "SIZE", env = "SWITCHBOARD_HEADER_BYTES_MAX", default_value = bytes_text(ServeLimits::default().header_bytes_max), value_parser = bytes)]
    pub header_bytes_max: usize,

    /// Time for request headers, client upgrades and PROXY protocol headers. Slower connections are
    /// closed
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_HANDSHAKE_TIMEOUT", default_value = time_text(ServeLimits::default().header_timeout), value_parser = duration)]
    pub handshake_timeout: Duration,
}

/// Limits of the clients of a gateway. The most common ones are among the gateway's other flags:
/// `--max`, `--ping`, `--pong-timeout`.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = HEADING)]
pub struct ClientLimitArgs {
    /// Maximum clients of this gateway, if the process may open as many files. Further ones are
    /// closed with 4101
    #[arg(long, value_name = "N", env = "SWITCHBOARD_CONNECTIONS_MAX", default_value_t = ClientLimits::default().connections_max)]
    pub connections_max: usize,

    /// Maximum clients from one address. Further ones are refused with 429
    #[arg(long, value_name = "N", env = "SWITCHBOARD_CONNECTIONS_PER_ADDRESS_MAX", default_value_t = ClientLimits::default().per_address_max)]
    pub connections_per_address_max: u32,

    /// Maximum connections in the handshake. Further ones are refused with 503, or with 429 if one
    /// address has half of them
    #[arg(long, value_name = "N", env = "SWITCHBOARD_HANDSHAKES_MAX", default_value_t = ClientLimits::default().handshakes_max)]
    pub handshakes_max: usize,

    /// Time for the connect frame of a client that is not identified by its URL. Later ones are
    /// closed with 4008
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_CONNECT_TIMEOUT", default_value = time_text(ClientLimits::default().connect_timeout), value_parser = duration)]
    pub connect_timeout: Duration,

    /// Maximum size of a frame from a client. A larger one closes the connection with 4009
    #[arg(long, value_name = "SIZE", env = "SWITCHBOARD_FRAME_BYTES_MAX", default_value = bytes_text(ClientLimits::default().frame_bytes_max), value_parser = bytes)]
    pub frame_bytes_max: usize,

    /// Maximum average rate of frames from a client. Faster clients are closed with 4129
    #[arg(long, value_name = "N", env = "SWITCHBOARD_MESSAGES_PER_SECOND", default_value_t = ClientLimits::default().messages_per_second)]
    pub messages_per_second: u32,

    /// Maximum burst of frames from a client
    #[arg(long, value_name = "N", env = "SWITCHBOARD_MESSAGES_BURST", default_value_t = ClientLimits::default().messages_burst)]
    pub messages_burst: u32,

    /// Maximum topics per client. Further subscriptions are refused with the code `limit`
    #[arg(long, value_name = "N", env = "SWITCHBOARD_SUBSCRIPTIONS_MAX", default_value_t = ClientLimits::default().subscriptions_max)]
    pub subscriptions_max: usize,

    /// Maximum messages queued for one client. A client with a longer queue is closed with 4130
    #[arg(long, value_name = "N", env = "SWITCHBOARD_OUTBOX_MESSAGES_MAX", default_value_t = ClientLimits::default().outbox_messages_max)]
    pub outbox_messages_max: usize,

    /// Maximum size of that queue. A client with a larger queue is closed with 4130
    #[arg(long, value_name = "SIZE", env = "SWITCHBOARD_OUTBOX_BYTES_MAX", default_value = bytes_text(ClientLimits::default().outbox_bytes_max), value_parser = bytes)]
    pub outbox_bytes_max: usize,

    /// Time that a gateway remembers an Idempotency-Key, so that repeated messages are delivered
    /// once
    #[arg(long, value_name = "TIME", env = "SWITCHBOARD_IDEMPOTENCY_MEMORY", default_value = time_text(PeerLimits::default().remembered_for), value_parser = duration)]
    pub idempotency_memory: Duration,
}

impl ServiceLimitArgs {
    /// Checks the limits and converts them to settings.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn limits(&self, cors_origins: Vec<Origin>) -> Result<ApiLimits, ConfigError> {
        check_range(
            "push-bytes-max",
            self.push_bytes_max,
            1 << 10..=PUSH_BYTES_CEILING,
            bytes_text,
        )?;
        check_range("push-items-max", self.push_items_max, 1..=10_000, number)?;
        check_range(
            "lookup-users-max",
            self.lookup_users_max,
            1..=30_000,
            number,
        )?;
        // Every directory node accepts batches of this size from other processes, and no larger
        // ones.
        check_range(
            "batch-ops-max",
            self.batch_ops_max,
            1..=ApiLimits::default().batch_ops_max,
            number,
        )?;
        check_range(
            "leader-requests-max",
            self.leader_requests_max,
            1..=1_000_000,
            number,
        )?;
        check_range(
            "api-connections-max",
            self.api_connections_max,
            2..=SOCKETS_CEILING,
            number,
        )?;
        check_range(
            "header-bytes-max",
            self.header_bytes_max,
            4 << 10..=1 << 20,
            bytes_text,
        )?;
        check_range(
            "handshake-timeout",
            self.handshake_timeout,
            seconds(1)..=seconds(600),
            time_text,
        )?;

        if self.watches_max >= self.api_connections_max {
            let watches = self.watches_max;
            let connections = self.api_connections_max;
            return Err(ConfigError(format!(
                "--watches-max {watches} is not below --api-connections-max {connections}: each watch holds a connection, and \
                 no other request would be possible"
            )));
        }

        Ok(ApiLimits {
            push_bytes_max: self.push_bytes_max,
            push_items_max: self.push_items_max,
            push_ttl: DefaultTtls(self.push_ttl.clone()),
            lookup_users_max: self.lookup_users_max,
            batch_ops_max: self.batch_ops_max,
            leader_requests_max: self.leader_requests_max,
            watches_max: self.watches_max,
            cors_origins,
            listener: ServeLimits {
                connections_max: self.api_connections_max,
                header_bytes_max: self.header_bytes_max,
                header_timeout: self.handshake_timeout,
                ..ServeLimits::default()
            },
            ..ApiLimits::default()
        })
    }
}

/// Parses `TIME` or `APP=TIME`.
fn ttl(text: &str) -> Result<(Option<String>, Duration), String> {
    let (app, time) = text
        .split_once('=')
        .map_or((None, text), |(app, time)| (Some(app.trim()), time));
    if let Some(app) = app.filter(|app| !is_app_key(app)) {
        return Err(format!("{app:?} is no id of an app"));
    }

    Ok((app.map(str::to_owned), duration(time.trim())?))
}

impl ClientLimitArgs {
    /// Checks the limits, also against those of services, and converts them to settings. Limits
    /// without a flag keep their defaults.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub(super) fn limits(
        &self,
        services: &ServiceLimitArgs,
    ) -> Result<(ClientLimits, PeerLimits), ConfigError> {
        check_range(
            "connections-max",
            self.connections_max,
            1..=SOCKETS_CEILING,
            number,
        )?;
        check_range(
            "connections-per-address-max",
            self.connections_per_address_max,
            1..=u32::MAX,
            number,
        )?;
        check_range(
            "handshakes-max",
            self.handshakes_max,
            2..=SOCKETS_CEILING,
            number,
        )?;
        check_range(
            "connect-timeout",
            self.connect_timeout,
            seconds(1)..=seconds(600),
            time_text,
        )?;
        // Must be enough for a token and metadata.
        check_range(
            "frame-bytes-max",
            self.frame_bytes_max,
            16 << 10..=16 << 20,
            bytes_text,
        )?;
        check_range(
            "messages-per-second",
            self.messages_per_second,
            1..=1_000_000,
            number,
        )?;
        check_range(
            "subscriptions-max",
            self.subscriptions_max,
            1..=100_000,
            number,
        )?;
        check_range(
            "outbox-messages-max",
            self.outbox_messages_max,
            1..=1_000_000,
            number,
        )?;
        check_range(
            "idempotency-memory",
            self.idempotency_memory,
            seconds(1)..=seconds(3600),
            time_text,
        )?;

        if self.messages_burst < self.messages_per_second {
            let burst = self.messages_burst;
            let rate = self.messages_per_second;
            return Err(ConfigError(format!(
                "--messages-burst {burst} is below --messages-per-second {rate}: on a slow network the messages of a second can \
                 arrive at once, and the client would be closed for them"
            )));
        }
        if self.outbox_bytes_max < services.push_bytes_max {
            let outbox = bytes_text(self.outbox_bytes_max);
            let push = bytes_text(services.push_bytes_max);
            return Err(ConfigError(format!(
                "--outbox-bytes-max {outbox} is below --push-bytes-max {push}: a client would be closed for one push that waits \
                 behind another"
            )));
        }

        let clients = ClientLimits {
            connections_max: self.connections_max,
            per_address_max: self.connections_per_address_max,
            handshakes_max: self.handshakes_max,
            connect_timeout: self.connect_timeout,
            frame_bytes_max: self.frame_bytes_max,
            messages_per_second: self.messages_per_second,
            messages_burst: self.messages_burst,
            subscriptions_max: self.subscriptions_max,
            outbox_messages_max: self.outbox_messages_max,
            outbox_bytes_max: self.outbox_bytes_max,
            ..ClientLimits::default()
        };
        let peers = PeerLimits {
            remembered_for: self.idempotency_memory,
            ..PeerLimits::default()
        };
        Ok((clients, peers))
    }
}

/// Refuses a value outside its range.
pub(super) fn check_range<T: PartialOrd + Copy>(
    flag: &str,
    value: T,
    range: RangeInclusive<T>,
    text: impl Fn(T) -> String,
) -> Result<(), ConfigError> {
    if range.contains(&value) {
        return Ok(());
    }

    let least = text(*range.start());
    let most = text(*range.end());
    Err(ConfigError(format!(
        "--{flag} is {least} to {most}, not {}",
        text(value)
    )))
}

pub(super) fn number(value: impl ToString + Copy) -> String {
    value.to_string()
}

const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        clients: ClientLimitArgs,
        #[command(flatten)]
        services: ServiceLimitArgs,
    }

    type Limits = (ClientLimits, PeerLimits, ApiLimits);

    fn limits(flags: &str) -> Result<Limits, String> {
        let line = Line::try_parse_from(["gateway"].into_iter().chain(flags.split_whitespace()));
        let line = line.map_err(|error| error.to_string())?;
        let refused = |error: ConfigError| error.0;
        let api = line.services.limits(Vec::new()).map_err(refused)?;
        let (clients, peers) = line.clients.limits(&line.services).map_err(refused)?;
        Ok((clients, peers, api))
    }

    #[test]
    fn without_flags_everything_is_as_it_is_where_it_is_kept() {
        let (clients, peers, api) = limits("").unwrap();
        assert_eq!(
            format!("{clients:?}"),
            format!("{:?}", ClientLimits::default())
        );
        assert_eq!(format!("{peers:?}"), format!("{:?}", PeerLimits::default()));
        assert_eq!(format!("{api:?}"), format!("{:?}", ApiLimits::default()));
    }

    #[test]
    fn each_flag_sets_its_own_limit() {
        let (clients, peers, _) = limits(
            "--connections-max 1 --connections-per-address-max 2 --handshakes-max 3 --connect-timeout 4s --frame-bytes-max 17KiB \
             --messages-per-second 6 --messages-burst 7 --subscriptions-max 8 --outbox-messages-max 9 --outbox-bytes-max 10MiB \
             --idempotency-memory 11s",
        )
        .unwrap();
        assert_eq!(
            (
                clients.connections_max,
                clients.per_address_max,
                clients.handshakes_max
            ),
            (1, 2, 3)
        );
        assert_eq!(
            (clients.connect_timeout, clients.frame_bytes_max),
            (seconds(4), 17 << 10)
        );
        assert_eq!(
            (
                clients.messages_per_second,
                clients.messages_burst,
                clients.subscriptions_max
            ),
            (6, 7, 8)
        );
        assert_eq!(
            (clients.outbox_messages_max, clients.outbox_bytes_max),
            (9, 10 << 20)
        );
        assert_eq!(peers.remembered_for, seconds(11));
        let (_, _, api) = limits(
            "--push-bytes-max 1KiB --push-items-max 2 --lookup-users-max 3 --batch-ops-max 4 --leader-requests-max 5 \
             --watches-max 6 --api-connections-max 7 --header-bytes-max 8KiB --handshake-timeout 9s",
        )
        .unwrap();
        assert_eq!(
            (api.push_bytes_max, api.push_items_max, api.lookup_users_max),
            (1 << 10, 2, 3)
        );
        assert_eq!(
            (api.batch_ops_max, api.leader_requests_max, api.watches_max),
            (4, 5, 6)
        );
        let ServeLimits {
            connections_max,
            header_bytes_max,
            header_timeout,
            ..
        } = api.listener;
        assert_eq!(
            (connections_max, header_bytes_max, header_timeout),
            (7, 8 << 10, seconds(9))
        );
    }

    #[test]
    fn what_makes_no_sense_alone_or_beside_another_is_refused() {
        for (flags, why) in [
            ("--connections-max 0", "--connections-max is 1 to"),
            (
                "--frame-bytes-max 1KiB",
                "--frame-bytes-max is 16KiB to 16MiB, not 1KiB",
            ),
            ("--frame-bytes-max 64", "needs a unit"),
            ("--batch-ops-max 5000", "1 to 4096"),
            ("--push-bytes-max 4MiB", "1KiB to 3MiB"),
            ("--handshake-timeout 10ms", "1s to 10m"),
            (
                "--messages-per-second 300",
                "--messages-burst 200 is below --messages-per-second 300",
            ),
            (
                "--push-bytes-max 2MiB",
                "--outbox-bytes-max 1MiB is below --push-bytes-max 2MiB",
            ),
            (
                "--api-connections-max 500",
                "--watches-max 1000 is not below --api-connections-max 500",
            ),
        ] {
            let refused = limits(flags).unwrap_err();
            assert!(refused.contains(why), "{flags}: {refused}");
        }
    }
}
