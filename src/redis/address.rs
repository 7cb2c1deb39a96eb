//! URLs of Redis servers.

use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use redis::{
    ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, RedisConnectionInfo,
};
use switchboard_runtime::net::http::without_secrets;

const FORMS: &str = "expected redis://USER:PASSWORD@HOST:PORT/DATABASE, unix:///PATH, \
                     redis+sentinel://USER:PASSWORD@HOST:PORT,HOST:PORT/MASTER/DATABASE or \
                     redis+cluster://USER:PASSWORD@HOST:PORT,HOST:PORT";

/// Usual port of a server.
const SERVER_PORT: u16 = 6379;

/// Usual port of Sentinel.
const SENTINEL_PORT: u16 = 26379;

/// Servers with their credentials.
pub struct Address {
    /// Place of the servers.
    pub location: Location,
    /// Whether all connections use TLS.
    pub is_encrypted: bool,
    /// Credentials and database.
    pub settings: RedisConnectionInfo,
    /// URL without secrets.
    pub shown: String,
}

/// Place of one or more servers.
pub enum Location {
    /// Single server.
    Tcp(Host),
    /// Single server on this machine.
    Unix(PathBuf),
    /// Master that can change.
    Sentinels(Box<Sentinels>),
    /// Some nodes of a Cluster; at least one.
    Cluster(Vec<Host>),
}

/// TCP address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Host {
    /// Name or IP address, without brackets.
    pub name: String,
    /// TCP port.
    pub port: u16,
}

/// Sentinels that know a master.
pub struct Sentinels {
    /// At least one.
    pub(crate) hosts: Vec<Host>,
    pub(crate) master: String,
    /// Credentials for the Sentinels themselves.
    pub(crate) settings: RedisConnectionInfo,
}

impl Host {
    /// `host:port`.
    pub fn address(&self) -> String {
        let Self { name, port } = self;
        if name.contains(':') {
            format!("[{name}]:{port}")
        } else {
            format!("{name}:{port}")
        }
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let implied_scheme = if text.starts_with('/') {
            "unix"
        } else {
            "redis"
        };
        let (scheme, rest) = text.split_once("://").unwrap_or((implied_scheme, text));
        let shown = without_secrets(&format!("{scheme}://{rest}"));
        let scheme = scheme
            .to_ascii_lowercase()
            .replace("valkey", "redis")
            .replace('-', "+");
        let is_encrypted = scheme.starts_with("rediss");

        // The parser refuses encrypted URLs, because this process encrypts the connection.
        let parsed = match &*scheme {
            _ if rest.contains('#') => Err(String::from(
                "nothing may follow after #; an authority for the certificate is named with --ca-file",
            )),
            "redis" | "rediss" => single(&format!("redis://{rest}")),
            "unix" | "redis+unix" => single(&format!("unix://{rest}")),
            "redis+sentinel" | "rediss+sentinel" => behind_sentinels(rest),
            "redis+cluster" | "rediss+cluster" => cluster(rest),
            _ => Err(String::from(
                "the scheme is redis, or rediss for an encrypted connection",
            )),
        };
        let (location, settings) = parsed.map_err(|why| match rest.rsplit_once('@') {
            // Such a password looks like a host and a path, and would be shown.
            Some((credentials, host)) if credentials.contains(['/', '?', '#']) => {
                let host = without_secrets(&format!("{scheme}://{host}"));
                format!("{host}: in a password, write / as %2F, ? as %3F and # as %23; {FORMS}")
            }
            _ => format!("{shown}: {why}; {FORMS}"),
        })?;

        Ok(Self {
            location,
            is_encrypted,
            settings: settings.set_protocol(ProtocolVersion::RESP2),
            shown,
        })
    }
}

fn single(url: &str) -> Result<(Location, RedisConnectionInfo), String> {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let without_query = rest.split_once('?').map_or(rest, |(start, _)| start);
    if HostListUrl::of(without_query).hosts.len() > 1 {
        return Err(String::from(
            "several hosts need redis+sentinel:// or redis+cluster://",
        ));
    }

    let info: ConnectionInfo = url
        .into_connection_info()
        .map_err(|error| error.to_string())?;
    let location = match info.addr() {
        ConnectionAddr::Tcp(name, port) => Location::Tcp(Host {
            name: name.clone(),
            port: *port,
        }),
        ConnectionAddr::Unix(path) => Location::Unix(path.clone()),
        _ => return Err(String::from("it names no host")),
    };
    Ok((location, info.redis_settings().clone()))
}

/// Parts of a URL that may name several hosts.
struct HostListUrl<'a> {
    /// Empty, or with the final `@`.
    credentials: &'a str,
    /// Hosts before the path, and those of the parameter `addr`.
    hosts: Vec<String>,
    path: &'a str,
    /// All other parameters, decoded.
    parameters: Vec<(&'a str, String)>,
}

impl<'a> HostListUrl<'a> {
    /// Splits the part after the scheme.
    fn of(rest: &'a str) -> Self {
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
        let (credentials, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));

        let mut hosts: Vec<_> = hosts.split(',').map(str::to_owned).collect();
        let mut parameters = Vec::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("addr", host) => hosts.push(decoded(host)),
                (name, value) => parameters.push((name, decoded(value))),
            }
        }

        Self {
            credentials,
            hosts,
            path,
            parameters,
        }
    }

    fn hosts(&self, usual_port: u16) -> Result<Vec<Host>, String> {
        let host = |host: &String| {
            let has_port = host
                .rsplit_once(':')
                .is_some_and(|(_, port)| !port.ends_with(']'));
            match single(&format!("redis://{}", host.trim()))?.0 {
                Location::Tcp(host) if has_port => Ok(host),
                Location::Tcp(host) => Ok(Host {
                    port: usual_port,
                    ..host
                }),
                _ => Err(String::from("it names no host")),
            }
        };
        self.hosts.iter().map(host).collect()
    }

    fn settings(&self, database: &str) -> Result<RedisConnectionInfo, String> {
        Ok(single(&format!("redis://{}master/{database}", self.credentials))?.1)
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn behind_sentinels(rest: &str) -> Result<(Location, RedisConnectionInfo), String> {
    let url = HostListUrl::of(rest);
    let hosts = url.hosts(SENTINEL_PORT)?;

    let mut master = None;
    let mut settings = RedisConnectionInfo::default();
    for (name, value) in &url.parameters {
        match *name {
            "sentinel_username" | "sentinel_user" => settings = settings.set_username(value),
            "sentinel_password" => settings = settings.set_password(value),
            "sentinel_master_name" | "master_name" => master = Some(value.clone()),
            _ => {
                return Err(String::from(
                    "its parameters are addr, sentinel_master_name, sentinel_username and sentinel_password",
                ));
            }
        }
    }

    // Unless a parameter names the master, the path is MASTER/DATABASE.
    let (first, second) = url.path.split_once('/').unwrap_or((url.path, ""));
    let (master, database) =
        master.map_or_else(|| (decoded(first), second), |master| (master, url.path));
    if master.is_empty() {
        return Err(String::from("it names no master"));
    }

    Ok((
        Location::Sentinels(Box::new(Sentinels {
            hosts,
            master,
            settings,
        })),
        url.settings(database)?,
    ))
}

fn cluster(rest: &str) -> Result<(Location, RedisConnectionInfo), String> {
    let url = HostListUrl::of(rest);
    if !url.parameters.is_empty() {
        return Err(String::from("its only parameter is addr"));
    }

    Ok((
        Location::Cluster(url.hosts(SERVER_PORT)?),
        url.settings(url.path)?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(address: &Address) -> String {
        match &address.location {
            Location::Tcp(host) => host.address(),
            Location::Unix(path) => path.display().to_string(),
            Location::Cluster(hosts) => hosts
                .iter()
                .map(Host::address)
                .collect::<Vec<_>>()
                .join(" "),
            Location::Sentinels(all) => {
                format!(
                    "{} at {}",
                    all.master,
                    all.hosts
                        .iter()
                        .map(Host::address)
                        .collect::<Vec<_>>()
                        .join(" ")
                )
            }
        }
    }

    #[test]
    fn a_url_is_read_in_every_usual_form_and_never_shows_its_password() {
        for (url, expected, is_encrypted) in [
            ("redis://host", "host:6379", false),
            ("redis://host?addr=other", "host:6379", false),
            (" host:7000\n", "host:7000", false),
            ("rediss://:hush@host:7000/2", "host:7000", true),
            ("VALKEY://user:hush@[::1]:7000", "[::1]:7000", false),
            ("/run/redis.sock", "/run/redis.sock", false),
            (
                "redis+unix:///run/redis.sock?db=2&pass=hush",
                "/run/redis.sock",
                false,
            ),
            (
                "redis+sentinel://:hush@a,b:7000,[::1]/main",
                "main at a:26379 b:7000 [::1]:26379",
                false,
            ),
            (
                "rediss-sentinel://a/main/2?sentinel_password=hush",
                "main at a:26379",
                true,
            ),
            (
                "redis+sentinel://a?sentinel_master_name=main&addr=b%3A7000",
                "main at a:26379 b:7000",
                false,
            ),
            (
                "valkeys+cluster://:hush,hush@a,[::1]:7000/",
                "a:6379 [::1]:7000",
                true,
            ),
            (
                "redis-cluster://a:7000?addr=b:7001&addr=c",
                "a:7000 b:7001 c:6379",
                false,
            ),
        ] {
            let address: Address = url.parse().unwrap();
            assert_eq!(
                (place(&address).as_str(), address.is_encrypted),
                (expected, is_encrypted),
                "{url}"
            );
            assert!(!address.shown.contains("hush"), "{}", address.shown);
        }
        for url in [
            "redis://ann:h%40sh@host/3",
            "redis+sentinel://ann:h%40sh@a,b/main/3",
            "redis+sentinel://ann:h%40sh@a/3?master_name=main&sentinel_user=bob",
            "redis+cluster://ann:h%40sh@a,b/3",
            "unix:///s?user=ann&pass=h%40sh&db=3",
        ] {
            let settings = url.parse::<Address>().unwrap().settings;
            assert_eq!(
                (settings.username(), settings.password(), settings.db()),
                (Some("ann"), Some("h@sh"), 3)
            );
        }
        for (url, why) in [
            ("", "expected redis://"),
            ("http://:hush@host", "the scheme"),
            ("redis://:hush@host/x", "expected redis://"),
            ("rediss://:hush@host#insecure", "--ca-file"),
            ("redis://:hush@", "expected redis://"),
            ("redis://:hush/hush@host", "%2F"),
            ("redis://:hush#hush@host", "%23"),
            ("redis+sentinel://:hush@host", "no master"),
            ("redis://:hush@a:7000,b:7000", "several hosts"),
            ("redis+cluster://a?password=hush", "only parameter"),
        ] {
            let refused = url.parse::<Address>().map(drop).unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("hush"),
                "{refused}"
            );
        }
    }
}
