//! Rule for the destinations of requests to URLs that callers name, such as those of webhooks.
//!
//! A process of the cluster may reach services that the caller can't reach. Some of them trust
//! every process of a machine or network: the metadata services of clouds, which hand out
//! credentials, and the cluster itself. The rule excludes these, unless the operator allows them.
//!
//! The rule applies to resolved addresses, and to every connection, because the owner of a name can
//! change its address at any time.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use axum::http::Uri;
use axum::http::uri::Scheme;
use ipnet::IpNet;
use switchboard_deadline::Deadline;

use super::addresses::{ResolveFn, address_of, is_public, resolve, translated};
use super::cluster_listeners::{ClusterListeners, ListAddresses};
use super::credentials;
use super::dialer::connect_to_first;
use crate::net::{self, LogThrottle, Stream};

/// Addresses outside the link-local networks where a cloud serves credentials or settings of the
/// machine.
const METADATA_ADDRESSES: [IpAddr; 6] = [
    // Alibaba Cloud.
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    // Azure.
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    // Oracle Cloud.
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    // Google Cloud.
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    // Scaleway.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)),
];

/// First groups of the IPv6 network in which AWS serves the metadata of a machine.
const AWS_SERVICES: [u16; 2] = [0xfd00, 0xec2];

/// Destination that an operator allows: a network such as `10.0.0.0/8`, an address, a host name, or
/// all hosts of a domain as `*.example.com`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AllowedDestination(DestinationPattern);

#[derive(Debug, Clone, PartialEq, Eq)]
enum DestinationPattern {
    Network(IpNet),
    Host(String),
    /// Domain with a leading dot.
    HostsOf(String),
}

impl AllowedDestination {
    fn is_network(&self) -> bool {
        matches!(self.0, DestinationPattern::Network(_))
    }

    fn contains(&self, ip: IpAddr) -> bool {
        matches!(&self.0, DestinationPattern::Network(network) if network.contains(&ip))
    }

    fn names(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        match &self.0 {
            DestinationPattern::Network(_) => false,
            DestinationPattern::Host(name) => host == *name,
            DestinationPattern::HostsOf(domain) => host.ends_with(domain.as_str()),
        }
    }
}

impl FromStr for AllowedDestination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let bare = text
            .strip_prefix('[')
            .and_then(|text| text.strip_suffix(']'))
            .unwrap_or(text);
        if let Ok(network) = bare.parse() {
            return Ok(Self(DestinationPattern::Network(network)));
        }
        if let Ok(ip) = bare.parse::<IpAddr>() {
            let network = IpNet::from(ip.to_canonical());
            return Ok(Self(DestinationPattern::Network(network)));
        }

        let name = text.trim_end_matches('.').to_ascii_lowercase();
        match name.strip_prefix('*') {
            Some(domain) if domain.strip_prefix('.').is_some_and(is_host_name) => {
                Ok(Self(DestinationPattern::HostsOf(domain.to_owned())))
            }
            None if is_host_name(&name) => Ok(Self(DestinationPattern::Host(name))),
            _ => Err(format!(
                "{text:?} is neither a network such as 10.0.0.0/8, nor an address, nor a host such as hooks.example.com \
                 or *.example.com; it has no scheme and no port"
            )),
        }
    }
}

impl fmt::Display for AllowedDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            DestinationPattern::Network(network)
                if network.prefix_len() == network.max_prefix_len() =>
            {
                network.addr().fmt(f)
            }
            DestinationPattern::Network(network) => network.fmt(f),
            DestinationPattern::Host(name) => f.write_str(name),
            DestinationPattern::HostsOf(domain) => write!(f, "*{domain}"),
        }
    }
}

/// Whether a text is a host name. The last part of a name is no number, but that of an incomplete
/// address is.
fn is_host_name(text: &str) -> bool {
    let is_part = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
    };
    let last = text.rsplit('.').next().unwrap_or_default();
    text.split('.').all(is_part) && !last.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reason why no request may be sent to a destination.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ForbiddenDestination {
    /// Link-local address, or metadata service of a cloud.
    #[error(
        "{0} is link-local or serves the metadata of a cloud, and only --callback-allow can allow it"
    )]
    LinkLocal(IpAddr),
    /// Unspecified, multicast or broadcast address.
    #[error("{0} is no address of one machine")]
    NoMachine(IpAddr),
    /// The operator allows other destinations only. Contains the address or the host name.
    #[error("{0} is not among --callback-allow")]
    NotAllowed(String),
    /// Listener of the cluster itself.
    #[error("the cluster itself listens on {0}, which --callback-allow can't allow")]
    Cluster(SocketAddr),
    /// Host that an app names, and that is not known to be public. The app must not learn the
    /// address.
    #[error(
        "{0} has no public address, and an app reaches others only if the operator names them in --callback-allow"
    )]
    NotPublic(String),
    /// Public address of a request with secrets and without TLS.
    #[error(
        "{0} is a public address, to which no secret travels in plain HTTP; use https://, a private address, or a tunnel such as `ssh -L`"
    )]
    Unencrypted(IpAddr),
}

/// Rule for the destinations of requests to URLs that callers name.
///
/// By default the rule allows everything except link-local addresses, metadata services of clouds,
/// and the cluster itself.
pub struct Destinations {
    /// The only allowed destinations. Empty for the default rule.
    allowed: Arc<[AllowedDestination]>,
    /// Whether the default rule allows only public addresses.
    is_for_apps: bool,
    cluster: Option<Arc<ClusterListeners>>,
    resolve: ResolveFn,
    /// Limits the log line about refused connections.
    refusals: LogThrottle,
}

impl fmt::Debug for Destinations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Destinations")
            .field("allowed", &self.allowed)
            .finish_non_exhaustive()
    }
}

impl Default for Destinations {
    fn default() -> Self {
        Self::allowing(Vec::new())
    }
}

impl Destinations {
    /// Creates a rule that allows only these destinations, or the default rule if there are none.
    pub fn allowing(allowed: Vec<AllowedDestination>) -> Self {
        Self::new(
            allowed.into(),
            None,
            Arc::new(|address| Box::pin(resolve(address))),
        )
    }

    pub(super) fn new(
        allowed: Arc<[AllowedDestination]>,
        cluster: Option<ClusterListeners>,
        resolve: ResolveFn,
    ) -> Self {
        Self {
            allowed,
            is_for_apps: false,
            cluster: cluster.map(Arc::new),
            resolve,
            refusals: LogThrottle::default(),
        }
    }

    /// The same rule without the listeners of the cluster: those that this process has `bound`, and
    /// those that `list` returns.
    #[must_use]
    pub fn except_cluster(&self, bound: Vec<SocketAddr>, list: ListAddresses) -> Self {
        let resolve = Arc::clone(&self.resolve);
        let cluster = ClusterListeners::new(bound, list, Arc::clone(&resolve));
        Self::new(Arc::clone(&self.allowed), Some(cluster), resolve)
    }

    /// The same rule for URLs that tenants name. Unless the operator has a list of destinations, it
    /// allows only public addresses.
    #[must_use]
    pub fn for_apps(&self) -> Self {
        Self {
            allowed: Arc::clone(&self.allowed),
            is_for_apps: self.allowed.is_empty(),
            cluster: self.cluster.clone(),
            resolve: Arc::clone(&self.resolve),
            refusals: LogThrottle::default(),
        }
    }

    /// Checks a URL as far as that needs no name resolution.
    ///
    /// # Errors
    /// The reason why no request can ever be sent there. A URL with a name may still be refused
    /// later.
    pub async fn check_url(&self, url: &str) -> Result<(), ForbiddenDestination> {
        let Some(uri) = url.parse::<Uri>().ok().filter(|uri| uri.host().is_some()) else {
            return Ok(());
        };

        let address = address_of(&uri);
        let Ok(address) = address.parse::<SocketAddr>() else {
            return self.check_name(host_of(&uri));
        };
        self.check(host_of(&uri), address).await?;

        let (uri, headers) = credentials::take(uri);
        let is_exposed = uri.scheme() == Some(&Scheme::HTTP) && is_public(address.ip());
        if is_exposed && credentials::has_secret(&headers) {
            return Err(ForbiddenDestination::Unencrypted(address.ip()));
        }
        Ok(())
    }

    /// Checks a host name. Without an allowed network, only allowed names can lead anywhere.
    fn check_name(&self, host: &str) -> Result<(), ForbiddenDestination> {
        let may_lead_on =
            |allowed: &AllowedDestination| allowed.is_network() || allowed.names(host);
        if self.allowed.is_empty() || self.allowed.iter().any(may_lead_on) {
            Ok(())
        } else {
            Err(ForbiddenDestination::NotAllowed(host.to_owned()))
        }
    }

    /// Checks an address of `host`.
    async fn check(&self, host: &str, address: SocketAddr) -> Result<(), ForbiddenDestination> {
        self.check_ip(host, address.ip())?;
        match &self.cluster {
            Some(cluster) if cluster.include(address).await => {
                Err(ForbiddenDestination::Cluster(address))
            }
            _ => Ok(()),
        }
    }

    /// Checks an IP address of `host`, except for the listeners of the cluster.
    fn check_ip(&self, host: &str, ip: IpAddr) -> Result<(), ForbiddenDestination> {
        let ip = translated(ip);
        if self.is_for_apps && !is_public(ip) {
            return Err(ForbiddenDestination::NotPublic(host.to_owned()));
        }
        if ip.is_unspecified() || ip.is_multicast() || ip == IpAddr::V4(Ipv4Addr::BROADCAST) {
            return Err(ForbiddenDestination::NoMachine(ip));
        }

        if self.allowed.iter().any(|allowed| allowed.contains(ip)) {
            return Ok(());
        }
        if !self.allowed.is_empty() && !self.allowed.iter().any(|allowed| allowed.names(host)) {
            return Err(ForbiddenDestination::NotAllowed(ip.to_string()));
        }

        // An allowed name allows no link-local address: others may control the name.
        if is_link_local(ip) {
            Err(ForbiddenDestination::LinkLocal(ip))
        } else {
            Ok(())
        }
    }

    /// Checks `host:port` before a proxy connects to it. The proxy chooses the address, so the rule
    /// must allow all of them. Only the proxy may know the addresses of a name.
    pub(super) async fn check_for_proxy(&self, address: &str) -> io::Result<()> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let refused = |forbidden| io::Error::new(io::ErrorKind::PermissionDenied, forbidden);
        let found = Deadline::after(net::CONNECT_TIMEOUT)
            .limit((self.resolve)(address.to_owned()))
            .await;
        let found = found.ok().and_then(Result::ok).unwrap_or_default();

        if found.is_empty() && self.is_for_apps {
            return Err(refused(ForbiddenDestination::NotPublic(host.to_owned())));
        }
        if found.is_empty()
            && !self.allowed.is_empty()
            && !self.allowed.iter().any(|allowed| allowed.names(host))
        {
            return Err(refused(ForbiddenDestination::NotAllowed(host.to_owned())));
        }
        for address in found {
            self.check(host, address).await.map_err(refused)?;
        }
        Ok(())
    }

    /// Connects to `host:port`, at one of the addresses that the rule allows.
    ///
    /// # Errors
    /// Those of the connection. If the rule allows none of the addresses, the error contains a
    /// [`ForbiddenDestination`].
    pub(super) async fn connect(&self, address: &str) -> io::Result<Stream> {
        let attempt = async { connect_to_first(self.allowed_addresses(address).await?).await };

        let attempt = Deadline::after(net::CONNECT_TIMEOUT).limit(attempt);
        attempt
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Resolves `host:port` to the addresses that the rule allows.
    pub(super) async fn allowed_addresses(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let mut allowed = Vec::new();
        let mut refusal = None;
        for found in (self.resolve)(address.to_owned()).await? {
            match self.check(host, found).await {
                Ok(()) => allowed.push(found),
                Err(forbidden) => refusal = Some(forbidden),
            }
        }

        match refusal {
            Some(forbidden) if allowed.is_empty() => {
                if self.refusals.is_due() {
                    tracing::warn!(
                        address,
                        reason = %forbidden,
                        "a webhook or deliver_url leads where no request may go"
                    );
                }
                Err(io::Error::new(io::ErrorKind::PermissionDenied, forbidden))
            }
            _ => Ok(allowed),
        }
    }
}

/// Host of a URL, which has one.
fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default()
}

/// Whether an address is link-local, or that of a cloud's metadata service.
fn is_link_local(ip: IpAddr) -> bool {
    let is_in_network = match ip {
        IpAddr::V4(v4) => v4.is_link_local(),
        IpAddr::V6(v6) => v6.is_unicast_link_local() || v6.segments().starts_with(&AWS_SERVICES),
    };
    is_in_network || METADATA_ADDRESSES.contains(&ip)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(allowed: &[&str]) -> Destinations {
        Destinations::allowing(allowed.iter().map(|text| text.parse().unwrap()).collect())
    }

    /// Kind of refusal for an address of `hooks.example.com`.
    fn refusal(rule: &Destinations, ip: &str) -> &'static str {
        match rule.check_ip("hooks.example.com", ip.parse().unwrap()) {
            Err(ForbiddenDestination::NotPublic(_) | ForbiddenDestination::Unencrypted(_)) => {
                "private"
            }
            Ok(()) => "",
            Err(ForbiddenDestination::LinkLocal(_)) => "link-local",
            Err(ForbiddenDestination::NoMachine(_)) => "no machine",
            Err(ForbiddenDestination::NotAllowed(_)) => "not allowed",
            Err(ForbiddenDestination::Cluster(_)) => "cluster",
        }
    }

    #[test]
    fn by_default_everything_is_allowed_but_link_local_addresses_and_metadata_services() {
        let rule = Destinations::default();
        for ip in [
            "127.0.0.1",
            "10.0.0.1",
            "100.100.100.201",
            "192.168.1.1",
            "169.253.0.1",
            "203.0.113.1",
        ] {
            assert_eq!(refusal(&rule, ip), "", "{ip}");
        }
        for ip in [
            "::1",
            "fd00::1",
            "fd00:ec3::254",
            "2001:db8::1",
            "::ffff:10.0.0.1",
            "64:ff9b::10.0.0.1",
        ] {
            assert_eq!(refusal(&rule, ip), "", "{ip}");
        }
        for ip in [
            "169.254.169.254",
            "169.254.0.1",
            "::ffff:169.254.169.254",
            "64:ff9b::169.254.169.254",
            "64:ff9b:1::a9fe:a9fe",
            "fe80::1",
            "febf::1",
            "fd00:ec2::254",
            "fd00:ec2::23",
            "fd20:ce::254",
            "fd00:42::42",
            "fd00:c1::a9fe:a9fe",
            "100.100.100.200",
            "168.63.129.16",
            "192.0.0.192",
            "::ffff:100.100.100.200",
        ] {
            assert_eq!(refusal(&rule, ip), "link-local", "{ip}");
        }
        for ip in [
            "0.0.0.0",
            "::",
            "::ffff:0.0.0.0",
            "224.0.0.1",
            "255.255.255.255",
            "ff02::1",
        ] {
            assert_eq!(refusal(&rule, ip), "no machine", "{ip}");
        }
    }

    #[test]
    fn an_operator_allows_networks_and_hosts_and_nothing_else() {
        for (allowed, ip, refused) in [
            (&["10.0.0.0/8", "2001:db8::/32"][..], "10.1.2.3", ""),
            (&["10.0.0.0/8", "2001:db8::/32"], "::ffff:10.1.2.3", ""),
            (&["10.0.0.0/8", "2001:db8::/32"], "2001:db8::1", ""),
            (&["10.0.0.0/8", "2001:db8::/32"], "127.0.0.1", "not allowed"),
            (&["10.0.0.0/8"], "169.254.169.254", "not allowed"),
            (&["169.254.169.254"], "169.254.169.254", ""),
            (&["169.254.169.254"], "169.254.169.253", "not allowed"),
            (&["0.0.0.0/0"], "169.254.169.254", ""),
            (&["0.0.0.0/0"], "0.0.0.0", "no machine"),
            (&["::/0"], "::ffff:10.0.0.1", "not allowed"),
            (&["[::1]"], "::1", ""),
            (&["hooks.example.com"], "10.0.0.1", ""),
            (&["Hooks.Example.com."], "10.0.0.1", ""),
            (&["*.example.com"], "10.0.0.1", ""),
            (&["*.hooks.example.com"], "10.0.0.1", "not allowed"),
            (&["example.com"], "10.0.0.1", "not allowed"),
            (&["hooks.example.com"], "169.254.169.254", "link-local"),
        ] {
            assert_eq!(refusal(&rule(allowed), ip), refused, "{allowed:?}: {ip}");
        }
    }

    #[test]
    fn an_entry_is_a_network_an_address_or_a_host() {
        for text in [
            "10.0.0.0/8",
            "10.0.0.1",
            "2001:db8::/32",
            "::1",
            "localhost",
            "*.example.com",
            "hook_1.svc",
        ] {
            assert_eq!(
                text.parse::<AllowedDestination>().unwrap().to_string(),
                text
            );
        }
        for text in [
            "",
            "*",
            "*.",
            "*example.com",
            "a..b",
            "10.0.0",
            "10.0.0.0/33",
            "http://a/",
            "a:80",
            "a/b",
            "*.*.com",
            "a b",
        ] {
            let refused = text.parse::<AllowedDestination>().unwrap_err();
            assert!(
                refused.contains(&format!("{text:?} is neither a network")),
                "{refused}"
            );
        }
    }

    #[tokio::test]
    async fn a_url_is_checked_without_resolving_its_name() {
        let refused =
            async |allowed: &[&str], url: &str| rule(allowed).check_url(url).await.is_err();
        for (allowed, url, is_refused) in [
            (&[][..], "http://169.254.169.254/latest", true),
            (&[], "http://user:password@169.254.169.254/latest", true),
            (&[], "https://[fe80::1]/", true),
            (&[], "http://[::ffff:169.254.169.254]:80/", true),
            (&[], "http://127.0.0.1:9000/", false),
            (&[], "http://user:password@192.0.2.1/", true),
            (&[], "https://user:password@192.0.2.1/", false),
            (&[], "http://user:password@10.0.0.1/", false),
            (&[], "http://192.0.2.1/", false),
            (&[], "http://no-such-name.invalid/", false),
            (&["hooks.example.com"], "https://hooks.example.com/", false),
            (&["hooks.example.com"], "https://other.example.com/", true),
            (
                &["hooks.example.com", "10.0.0.0/8"],
                "https://other.example.com/",
                false,
            ),
            (&["10.0.0.0/8"], "http://127.0.0.1/", true),
        ] {
            assert_eq!(
                refused(allowed, url).await,
                is_refused,
                "{allowed:?}: {url}"
            );
        }
    }
}
