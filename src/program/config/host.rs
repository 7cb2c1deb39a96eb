//! Place of a process of `serve` in `--nodes`: its entry, and the addresses that follow from it.
//!
//! The host has the ports of a node and of a gateway with separate processes, so a cluster can
//! change between the two shapes.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::{self, Listener, check_reachable, has_host_name, split_address};

use super::ports::{API_BELOW, GATEWAY_ABOVE, NODE_PEER, OF_SERVE};
use super::{ConfigError, addresses, node_list};

/// Longest wait for the name server. The name of a host that is down may get no answer.
const LOOKUP_WITHIN: Duration = Duration::from_secs(3);

/// Settings that decide the place, as they were given.
#[derive(Debug, Default)]
pub(super) struct GivenAddresses {
    pub(super) nodes: Vec<String>,
    pub(super) listen_peer: Option<String>,
    pub(super) advertise_peer: Option<String>,
    pub(super) listen_api: String,
    pub(super) listen_clients: String,
}

/// Host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Address {
    /// Name, or IP address with the brackets of IPv6.
    host: String,
    port: u16,
}

impl Address {
    fn parse(text: &str) -> Option<Self> {
        let (host, port) = split_address(text).ok()?;
        let host = host.to_owned();
        Some(Self { host, port })
    }

    fn text(&self) -> String {
        self.with_port(self.port)
    }

    fn with_port(&self, port: u16) -> String {
        format!("{}:{port}", self.host)
    }

    fn is_loopback(&self) -> bool {
        let ip = self.text().parse().map(|it: SocketAddr| it.ip());
        self.host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.is_loopback())
    }

    fn is_wildcard(&self) -> bool {
        check_reachable(&self.with_port(1)).is_err()
    }
}

/// Addresses of the node and the gateway of one process.
#[derive(Debug)]
pub(super) struct Host {
    /// Peer addresses of all nodes.
    nodes: Vec<String>,
    /// Entry of this node.
    entry: Address,
    /// Peer listener of the node.
    listener: Address,
    /// API listener of the gateway.
    api: Address,
    /// Whether that listener has the name of the entry, which leads to loopback on this host only.
    is_api_private: bool,
}

impl Host {
    /// Finds the entry of the machine with this name. Only if no setting and no name chooses one,
    /// the names of the other hosts are looked up.
    pub(super) async fn find(given: &GivenAddresses, host_name: &str) -> Result<Self, ConfigError> {
        let nodes = given.nodes.iter().map(|node| entry("nodes", node));
        let nodes: Vec<String> = nodes.collect::<Result<_, _>>()?;
        node_list::check(&nodes)?;

        let advertised = given.advertise_peer.as_deref();
        let advertised = advertised
            .map(|it| entry("advertise-peer", it))
            .transpose()?;
        let listener = given.listen_peer.as_deref().map(listener).transpose()?;
        let api = public_listener("listen-api", &given.listen_api)?;
        let clients = public_listener("listen-clients", &given.listen_clients)?;
        let mut own_ips = ips_of_listeners(listener.iter().chain([&api, &clients])).await;

        let usual = format!("{}:{NODE_PEER}", Ipv4Addr::UNSPECIFIED);
        let listen_peer = listener.as_ref().map_or(usual, Address::text);
        let advertised = advertised.as_deref();
        let own = match node_list::named_entry(&nodes, advertised, &listen_peer, host_name)? {
            Some(own) => Some(own),
            None => local_entry(&nodes, &own_ips, listener.as_ref()).await,
        };
        let entry = own.as_deref().and_then(Address::parse);
        let entry = entry.ok_or_else(|| node_list::no_entry(&nodes, host_name))?;

        let is_name_private =
            own_ips.iter().any(IpAddr::is_loopback) && is_private_name(&entry, &nodes).await;
        if is_name_private {
            own_ips.retain(|ip| !ip.is_loopback());
        }

        let listener = match listener {
            Some(given) => given,
            None => listener_for(&entry, &own_ips).await,
        };
        let is_api_private = is_name_private && api.host.eq_ignore_ascii_case(&entry.host);
        check_free("listen-api", &api, &listener)?;
        check_free("listen-clients", &clients, &listener)?;
        Ok(Self {
            nodes,
            entry,
            listener,
            api,
            is_api_private,
        })
    }

    /// Flags that give the node its addresses.
    pub(super) fn node_flags(&self) -> Vec<String> {
        let api_host = if self.is_api_private {
            &self.listener
        } else {
            &self.api
        };
        let listen_api = api_host.with_port(self.listener.port - API_BELOW);

        // Every host would announce the same loopback address.
        let is_private = self.api.is_loopback() && !self.entry.is_loopback();
        let advertise_api = if api_host.is_wildcard() || is_private {
            self.entry.with_port(self.entry.port - API_BELOW)
        } else {
            listen_api.clone()
        };

        vec![
            format!("--nodes={}", self.nodes.join(",")),
            String::from("--autopilot"),
            format!("--listen-peer={}", self.listener.text()),
            format!("--advertise-peer={}", self.entry.text()),
            format!("--listen-api={listen_api}"),
            format!("--advertise-api={advertise_api}"),
        ]
    }

    /// Flags that give the gateway its addresses, and its name unless it has an `id`.
    pub(super) fn gateway_flags(&self, id: Option<&str>) -> Vec<String> {
        let above = |peer: &Address| peer.with_port(peer.port + GATEWAY_ABOVE);
        vec![
            format!("--id={}", id.map_or_else(|| self.name(), str::to_owned)),
            format!("--directory={}", self.nodes.join(",")),
            format!("--listen-peer={}", above(&self.listener)),
            format!("--advertise-peer={}", above(&self.entry)),
        ]
    }

    /// Settings that work, but probably not as intended.
    pub(super) fn doubts(&self) -> Vec<String> {
        let mut doubts = Vec::new();
        let hosts = self.nodes.len();
        if hosts.is_multiple_of(2) {
            doubts.push(format!(
                "--nodes has {hosts} hosts, which is no safer than {}; give three or five",
                hosts - 1
            ));
        }
        if self.entry.host.starts_with('[') && self.api.host == Ipv4Addr::UNSPECIFIED.to_string() {
            doubts.push(format!(
                "--listen-api {} takes only IPv4, but this host is {} in --nodes; listen on [::]",
                self.api.text(),
                self.entry.host
            ));
        }
        if self.is_api_private {
            doubts.push(format!(
                "--listen-api {} leads to a loopback address on this host, so no other host reaches it; give \
                 an IP address, or correct /etc/hosts",
                self.api.text()
            ));
        }
        doubts
    }

    /// Host at which the other processes reach this one.
    pub(super) fn announced(&self) -> &str {
        &self.entry.host
    }

    /// Host of the entry, followed by an unusual port.
    fn name(&self) -> String {
        let host = self.entry.host.trim_matches(['[', ']']);
        match self.entry.port {
            NODE_PEER => host.to_owned(),
            port => format!("{host}-{port}"),
        }
    }
}

/// Normalises `HOST` or `HOST:PORT` to the peer address of a node.
fn entry(setting: &str, text: &str) -> Result<String, ConfigError> {
    let address = addresses::peer(&addresses::or_port(text, NODE_PEER))
        .and_then(with_room)
        .map_err(|why| addresses::refused(setting, text, &why))?;
    Ok(address.text().to_ascii_lowercase())
}

fn listener(text: &str) -> Result<Address, ConfigError> {
    addresses::peer_listener(&addresses::or_port(text, NODE_PEER))
        .and_then(with_room)
        .map_err(|why| addresses::refused("listen-peer", text, &why))
}

/// Refuses a peer port from which the other ports can't follow.
#[expect(clippy::needless_pass_by_value, reason = "and_then hands it over")]
fn with_room(peer: String) -> Result<Address, String> {
    let address = Address::parse(&peer).filter(|address| OF_SERVE.contains(&address.port));
    address.ok_or_else(|| {
        format!(
            "the port is {} to {}, such as {NODE_PEER}, because the process also listens {API_BELOW} below \
             it and {GATEWAY_ABOVE} above it",
            OF_SERVE.start(),
            OF_SERVE.end()
        )
    })
}

fn public_listener(setting: &str, text: &str) -> Result<Address, ConfigError> {
    let address = addresses::public_listener(text);
    let address = address.map_err(|why| addresses::refused(setting, text, &why))?;
    Ok(Address::parse(&address).expect("it was checked"))
}

/// Refuses a listener on a port that follows from the peer port.
fn check_free(setting: &str, listener: &Address, peer: &Address) -> Result<(), ConfigError> {
    let node_api = peer.port - API_BELOW;
    let gateway_peer = peer.port + GATEWAY_ABOVE;
    if ![peer.port, node_api, gateway_peer].contains(&listener.port) {
        return Ok(());
    }

    let why = format!(
        "with {} as its port in --nodes, the process also needs {node_api} and {gateway_peer}; choose another \
         port here or there",
        peer.port
    );
    Err(addresses::refused(setting, &listener.text(), &why))
}

/// IP addresses of a host; none if the lookup fails.
async fn lookup(address: &str) -> Vec<IpAddr> {
    let found = Deadline::after(LOOKUP_WITHIN).limit(net::resolve(address.to_owned()));
    let found = found.await.ok().and_then(Result::ok).unwrap_or_default();
    let sockets = found.iter().filter_map(|it| it.parse::<SocketAddr>().ok());
    sockets.map(|socket| socket.ip()).collect()
}

async fn ips_of_listeners(listeners: impl Iterator<Item = &Address>) -> Vec<IpAddr> {
    let mut ips = Vec::new();
    for listener in listeners.filter(|listener| !listener.is_wildcard()) {
        ips.extend(lookup(&listener.text()).await);
    }
    ips
}

/// Only entry with an address of this machine. If several processes share the machine, their
/// listeners tell them apart.
async fn local_entry(
    nodes: &[String],
    own_ips: &[IpAddr],
    listener: Option<&Address>,
) -> Option<String> {
    let mut local = Vec::new();
    let looked_up = join_all(nodes.iter().map(|node| lookup(node))).await;
    for (node, ips) in nodes.iter().zip(looked_up) {
        if ips.iter().copied().any(net::is_of_this_machine) {
            local.push((node, ips));
        }
    }

    if local.len() > 1 {
        let is_listened_on = |ips: &[IpAddr]| ips.iter().any(|ip| own_ips.contains(ip));
        local.retain(|(_, ips)| own_ips.is_empty() || is_listened_on(ips));
    }
    if local.len() > 1 {
        let port = listener.map(|listener| listener.port);
        local.retain(|(node, _)| node_list::port(node) == port);
    }
    match &local[..] {
        [(own, _)] => Some((*own).clone()),
        _ => None,
    }
}

/// Whether the name of an entry leads to a loopback address, while no other entry does. Debian
/// writes such a line for the host's own name into `/etc/hosts`.
async fn is_private_name(entry: &Address, nodes: &[String]) -> bool {
    let own = entry.text();
    let is_loopback = async |node: &String| lookup(node).await.iter().any(IpAddr::is_loopback);
    if !has_host_name(&own) || entry.is_loopback() || !is_loopback(&own).await {
        return false;
    }

    let others = nodes.iter().filter(|node| **node != own);
    !join_all(others.map(is_loopback)).await.contains(&true)
}

/// Peer listener for an entry. The others may find a name at any address of either family, so it
/// listens on all of them, unless another listener of the process has an address of that name.
async fn listener_for(entry: &Address, own_ips: &[IpAddr]) -> Address {
    let ips = lookup(&entry.text()).await;
    let is_exact = !has_host_name(&entry.text()) || entry.is_loopback();
    let ip = match ips.first() {
        Some(ip) if is_exact && net::is_of_this_machine(*ip) => *ip,
        // Behind a NAT, the machine does not have the address by which others know it.
        Some(IpAddr::V4(_)) if is_exact => Ipv4Addr::UNSPECIFIED.into(),
        _ => match ips.iter().find(|ip| own_ips.contains(ip)) {
            Some(ip) => *ip,
            None if Listener::bind("[::]:0").await.is_ok() => Ipv6Addr::UNSPECIFIED.into(),
            None => Ipv4Addr::UNSPECIFIED.into(),
        },
    };
    Address::parse(&SocketAddr::new(ip, entry.port).to_string()).expect("it is an address")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Address that no machine has.
    const FOREIGN: &str = "203.0.113.1";

    fn given(nodes: &str, listen_api: &str) -> GivenAddresses {
        GivenAddresses {
            nodes: nodes.split(',').map(str::to_owned).collect(),
            listen_api: listen_api.to_owned(),
            listen_clients: String::from("0.0.0.0:8000"),
            ..GivenAddresses::default()
        }
    }

    /// Flags of both roles, on the machine `b`.
    async fn flags(given: &GivenAddresses) -> Result<String, String> {
        let host = Host::find(given, "B.example").await.map_err(|it| it.0)?;
        Ok([host.node_flags(), host.gateway_flags(None)]
            .concat()
            .join(" "))
    }

    #[tokio::test]
    async fn all_addresses_follow_from_the_entry_with_the_host_name() {
        let given = GivenAddresses {
            listen_peer: Some(String::from("::")),
            ..given("a, B ,fd00::3", "http://0.0.0.0:8100/")
        };
        assert_eq!(
            flags(&given).await.unwrap(),
            "--nodes=a:7200,b:7200,[fd00::3]:7200 --autopilot --listen-peer=[::]:7200 \
             --advertise-peer=b:7200 --listen-api=0.0.0.0:7100 --advertise-api=b:7100 --id=b \
             --directory=a:7200,b:7200,[fd00::3]:7200 --listen-peer=[::]:8200 --advertise-peer=b:8200"
        );
    }

    #[tokio::test]
    async fn a_process_finds_itself_by_an_address_of_its_machine() {
        let by_machine = given(&format!("{FOREIGN},127.0.0.1:7301"), "0.0.0.0:8100");
        let by_api = given("127.0.0.1,127.0.0.2", "127.0.0.1:8100");
        let by_port = GivenAddresses {
            listen_peer: Some(String::from("0.0.0.0:7202")),
            ..given("127.0.0.1:7201,127.0.0.1:7202", "0.0.0.0:8102")
        };
        let behind_nat = GivenAddresses {
            advertise_peer: Some(FOREIGN.to_owned()),
            ..given(&format!("{FOREIGN},203.0.113.2"), "127.0.0.1:8100")
        };

        for (given, expected) in [
            (by_machine, "--id=127.0.0.1-7301 "),
            (by_api, "--listen-peer=127.0.0.1:8200 "),
            (by_port, "--advertise-peer=127.0.0.1:8202"),
            (
                behind_nat,
                "--listen-peer=0.0.0.0:7200 --advertise-peer=203.0.113.1:7200 \
                 --listen-api=127.0.0.1:7100 --advertise-api=203.0.113.1:7100",
            ),
        ] {
            let flags = flags(&given).await.unwrap();
            assert!(flags.contains(expected), "{flags}");
        }
    }

    #[tokio::test]
    async fn an_even_list_and_a_listener_of_the_other_family_are_doubted() {
        for (nodes, own, api, expected) in [
            ("a,b,c", "b", "0.0.0.0:8100", &[][..]),
            ("a,b", "b", "0.0.0.0:8100", &["2 hosts"]),
            ("a,b,::1", "::1", "0.0.0.0:8100", &["listen on [::]"]),
            ("a,b,::1", "::1", "[::]:8100", &[]),
        ] {
            let given = GivenAddresses {
                advertise_peer: Some(own.to_owned()),
                listen_peer: Some(String::from("::")),
                ..given(nodes, api)
            };
            let doubts = Host::find(&given, "b").await.unwrap().doubts();
            assert_eq!(doubts.len(), expected.len(), "{doubts:?}");
            let mut pairs = doubts.iter().zip(expected);
            assert!(
                pairs.all(|(doubt, part)| doubt.contains(part)),
                "{doubts:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_list_that_can_not_work_is_refused_with_the_reason() {
        for (nodes, api, why) in [
            (FOREIGN, "0.0.0.0:8100", "no single entry for this host"),
            (
                "127.0.0.1:7200,127.0.0.1:7202",
                "127.0.0.1:8102",
                "choose its entry with --advertise-peer",
            ),
            ("b,B:7200", "0.0.0.0:8100", "b:7200 twice"),
            ("b:65000", "0.0.0.0:8100", "101 to 64535"),
            ("http://b", "0.0.0.0:8100", "without a scheme"),
            ("a b", "0.0.0.0:8100", "commas"),
            ("127.0.0.1", "0.0.0.0:7100", "also needs 7100 and 8200"),
            ("127.0.0.1", "0.0.0.0", "the port is missing"),
        ] {
            let refused = flags(&given(nodes, api)).await.unwrap_err();
            assert!(refused.contains(why), "{nodes}: {refused}");
        }
    }
}
