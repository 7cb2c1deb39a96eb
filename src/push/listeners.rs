//! Listeners of the cluster, as far as a process knows them. Requests to URLs of callers must not
//! reach them.

use std::net::IpAddr;

use switchboard_directory::GatewayAddresses;
use switchboard_runtime::net::{split_address, with_port};

use crate::view::View;

/// Addresses of the gateways in `view` and of these directory nodes, as `host:port`. A node is
/// given by the addresses of its peer listener and of its API.
///
/// Custom gateways are no part of the cluster, and may take pushes at any of their addresses.
pub fn of_cluster<'a>(
    view: &impl View,
    nodes: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Vec<String> {
    let nodes = nodes
        .into_iter()
        .flat_map(|(peer, api)| [Some(peer.to_owned()), reachable(api, peer)]);
    let sessions = view.sessions().value;
    let gateways = sessions
        .iter()
        .flat_map(|live| of_gateway(&live.session.addresses));

    nodes
        .chain(gateways)
        .flatten()
        .filter(|address| !address.is_empty())
        .collect()
}

fn of_gateway(addresses: &GatewayAddresses) -> [Option<String>; 3] {
    let Some(peer) = addresses.peer.as_deref() else {
        return [None, None, None];
    };

    let api = addresses
        .api
        .as_deref()
        .and_then(|api| reachable(api, peer));
    [
        Some(peer.to_owned()),
        api,
        addresses.url.as_deref().and_then(of_clients),
    ]
}

/// Address of an API. One that listens on all addresses of its machine has the host of its `peer`
/// address.
fn reachable(api: &str, peer: &str) -> Option<String> {
    let address = api.split_once("://").map_or(api, |(_, address)| address);
    let (host, port) = split_address(address).ok()?;
    match ip(host) {
        Some(ip) if ip.is_unspecified() => Some(format!("{}:{port}", split_address(peer).ok()?.0)),
        _ => Some(address.to_owned()),
    }
}

/// Address in a URL for clients. A name may lead to a load balancer, which also serves the
/// receivers of webhooks, so only IP addresses count.
fn of_clients(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let default_port = if scheme.eq_ignore_ascii_case("wss") {
        443
    } else {
        80
    };
    let address = with_port(authority, default_port);

    let (host, _) = split_address(&address).ok()?;
    ip(host).is_some().then_some(address)
}

fn ip(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(url: &str, api: &str, peer: Option<&str>) -> Vec<String> {
        let text = |text: &str| Some(text.into());
        let deliver_url = text("http://10.0.0.9:9000/");
        let addresses = GatewayAddresses {
            url: text(url),
            api: text(api),
            peer: peer.map(Into::into),
            deliver_url,
        };
        of_gateway(&addresses).into_iter().flatten().collect()
    }

    #[test]
    fn a_gateway_has_three_listeners_and_a_load_balancer_is_none_of_them() {
        let peer = Some("10.0.0.1:8201");
        for (url, api, listeners) in [
            (
                "ws://10.0.0.1:8001/ws",
                "10.0.0.1:8101",
                &["10.0.0.1:8101", "10.0.0.1:8001"][..],
            ),
            (
                "wss://[2001:db8::1]/ws",
                "0.0.0.0:8101",
                &["10.0.0.1:8101", "[2001:db8::1]:443"],
            ),
            ("wss://gw.example.com/ws", "gw-1:8101", &["gw-1:8101"]),
            (
                "ws://10.0.0.1/ws",
                "http://gw-1:8101",
                &["gw-1:8101", "10.0.0.1:80"],
            ),
        ] {
            assert_eq!(
                gateway(url, api, peer),
                [&["10.0.0.1:8201"], listeners].concat(),
                "{url} {api}"
            );
        }
        assert!(
            gateway("ws://10.0.0.9:9000/ws", "", None).is_empty(),
            "a custom gateway"
        );
    }
}
