//! URLs of Redis servers.

use std::path::PathBuf;
use std::str::FromStr;

use percent_encoding::percent_decode_str;
use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo, ProtocolVersion, RedisConnectionInfo};
use switchboard_runtime::net::http::without_secrets;

const FORMS: &str = "expected redis://USER:PASSWORD@HOST:PORT/DATABASE, unix:///PATH or \
                     redis+sentinel://USER:PASSWORD@HOST:PORT,HOST:PORT/MASTER/DATABASE";

/// Usual port of Sentinel.
const SENTINEL_PORT: u16 = 26379;

/// Server with its credentials.
pub(super) struct Address {
    pub(super) location: Location,
    pub(super) is_encrypted: bool,
    pub(super) settings: RedisConnectionInfo,
    /// URL without secrets.
    pub(super) shown: String,
}

pub(super) enum Location {
    Tcp(Host),
    Unix(PathBuf),
    Sentinels(Box<Sentinels>),
}

pub(super) struct Host {
    pub(super) name: String,
    pub(super) port: u16,
}

/// Sentinels that know a master.
pub(super) struct Sentinels {
    /// At least one.
    pub(super) hosts: Vec<Host>,
    pub(super) master: String,
    /// Credentials for the Sentinels themselves.
    pub(super) settings: RedisConnectionInfo,
}

impl Host {
    /// `host:port`.
    pub(super) fn address(&self) -> String {
        let Self { name, port } = self;
        if name.contains(':') { format!("[{name}]:{port}") } else { format!("{name}:{port}") }
    }
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (scheme, rest) =
            text.split_once("://").unwrap_or((if text.starts_with('/') { "unix" } else { "redis" }, text));
        let shown = without_secrets(&format!("{scheme}://{rest}"));
        let scheme = scheme.to_ascii_lowercase().replace("valkey", "redis").replace('-', "+");
        let is_encrypted = matches!(&*scheme, "rediss" | "rediss+sentinel");
        // The parser refuses encrypted URLs, because this process encrypts the connection.
        let parsed = match &*scheme {
            _ if rest.contains('#') => Err(String::from(
                "nothing may follow after #; an authority for the certificate is named with --ca-file",
            )),
            "redis" | "rediss" => single(&format!("redis://{rest}")),
            "unix" | "redis+unix" => single(&format!("unix://{rest}")),
            "redis+sentinel" | "rediss+sentinel" => behind_sentinels(rest),
            _ => Err(String::from("the scheme is redis, or rediss for an encrypted connection")),
        };
        let (location, settings) = parsed.map_err(|why| match rest.rsplit_once('@') {
            // Such a password looks like a host and a path, and would be shown.
            Some((credentials, host)) if credentials.contains(['/', '?', '#']) => {
                let host = without_secrets(&format!("{scheme}://{host}"));
                format!("{host}: in a password, write / as %2F, ? as %3F and # as %23; {FORMS}")
            }
            _ => format!("{shown}: {why}; {FORMS}"),
        })?;
        Ok(Self { location, is_encrypted, settings: settings.set_protocol(ProtocolVersion::RESP2), shown })
    }
}

fn single(url: &str) -> Result<(Location, RedisConnectionInfo), String> {
    let info: ConnectionInfo = url.into_connection_info().map_err(|error| error.to_string())?;
    let location = match info.addr() {
        ConnectionAddr::Tcp(name, port) => Location::Tcp(Host { name: name.clone(), port: *port }),
        ConnectionAddr::Unix(path) => Location::Unix(path.clone()),
        _ => return Err(String::from("it names no host")),
    };
    Ok((location, info.redis_settings().clone()))
}

fn behind_sentinels(rest: &str) -> Result<(Location, RedisConnectionInfo), String> {
    let decoded = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (credentials, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
    let (master, database) = path.split_once('/').unwrap_or((path, ""));
    let host = |host: &str| {
        let has_port = host.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
        match single(&format!("redis://{}", host.trim()))?.0 {
            Location::Tcp(host) if has_port => Ok(host),
            Location::Tcp(host) => Ok(Host { port: SENTINEL_PORT, ..host }),
            _ => Err(String::from("it names no host")),
        }
    };
    let hosts = hosts.split(',').map(host).collect::<Result<_, String>>()?;
    if master.is_empty() {
        return Err(String::from("it names no master"));
    }
    let mut settings = RedisConnectionInfo::default();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        settings = match pair.split_once('=') {
            Some(("sentinel_username", name)) => settings.set_username(decoded(name)),
            Some(("sentinel_password", password)) => settings.set_password(decoded(password)),
            _ => return Err(String::from("its parameters are sentinel_username and sentinel_password")),
        };
    }
    let (_, of_master) = single(&format!("redis://{credentials}master/{database}"))?;
    Ok((Location::Sentinels(Box::new(Sentinels { hosts, master: decoded(master), settings })), of_master))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(address: &Address) -> String {
        match &address.location {
            Location::Tcp(host) => host.address(),
            Location::Unix(path) => path.display().to_string(),
            Location::Sentinels(all) => {
                format!("{} at {}", all.master, all.hosts.iter().map(Host::address).collect::<Vec<_>>().join(" "))
            }
        }
    }

    #[test]
    fn a_url_is_read_in_every_usual_form_and_never_shows_its_password() {
        for (url, expected, is_encrypted) in [
            ("redis://host", "host:6379", false),
            (" host:7000\n", "host:7000", false),
            ("rediss://:hush@host:7000/2", "host:7000", true),
            ("VALKEY://user:hush@[::1]:7000", "[::1]:7000", false),
            ("/run/redis.sock", "/run/redis.sock", false),
            ("redis+unix:///run/redis.sock?db=2&pass=hush", "/run/redis.sock", false),
            ("redis+sentinel://:hush@a,b:7000,[::1]/main", "main at a:26379 b:7000 [::1]:26379", false),
            ("rediss-sentinel://a/main/2?sentinel_password=hush", "main at a:26379", true),
        ] {
            let address: Address = url.parse().unwrap();
            assert_eq!((place(&address).as_str(), address.is_encrypted), (expected, is_encrypted), "{url}");
            assert!(!address.shown.contains("hush"), "{}", address.shown);
        }
        for url in [
            "redis://ann:h%40sh@host/3",
            "redis+sentinel://ann:h%40sh@a,b/main/3",
            "unix:///s?user=ann&pass=h%40sh&db=3",
        ] {
            let settings = url.parse::<Address>().unwrap().settings;
            assert_eq!((settings.username(), settings.password(), settings.db()), (Some("ann"), Some("h@sh"), 3));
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
        ] {
            let refused = url.parse::<Address>().map(drop).unwrap_err();
            assert!(refused.contains(why) && !refused.contains("hush"), "{refused}");
        }
    }
}
