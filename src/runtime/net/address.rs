//! Parsing and checks of `host:port` addresses.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Parses an address to listen on: a host and a port, 0 for any free one.
///
/// # Errors
/// A text with the problem and the correct form.
pub fn split_address(address: &str) -> Result<(&str, u16), String> {
    if address.is_empty() {
        return Err(String::from("it is empty; give HOST:PORT"));
    }
    if address.contains("://") {
        return Err(String::from("an address is HOST:PORT without a scheme"));
    }
    if address.contains(char::is_whitespace) {
        return Err(String::from(
            "there is white space in it; put commas between several addresses",
        ));
    }
    if address.contains('/') {
        return Err(String::from("an address is HOST:PORT without a path"));
    }

    let split = address
        .rsplit_once(':')
        .filter(|(host, _)| !host.contains(':') || is_ipv6(host));
    let Some((host, port)) = split else {
        return Err(explain_missing_port(address));
    };
    if host.is_empty() {
        return Err(format!(
            "the host is missing; give 127.0.0.1:{port}, or another address of this machine"
        ));
    }
    if !is_host(host) {
        return Err(format!("{host:?} is no host name and no IP address"));
    }

    match port.parse() {
        Ok(port) => Ok((host, port)),
        Err(_) => Err(format!(
            "{port:?} is no port; an address is HOST:PORT, with a port of 0 to 65535, such as {host}:7200"
        )),
    }
}

fn explain_missing_port(address: &str) -> String {
    if is_ipv6(address) {
        let bare = address.trim_matches(['[', ']']);
        format!(
            "the port is missing; give HOST:PORT, with an IPv6 address in brackets: [{bare}]:PORT"
        )
    } else if address.contains(':') {
        String::from("an address is HOST:PORT, with a port of 0 to 65535")
    } else {
        format!("the port is missing; give {address}:PORT")
    }
}

/// Whether `address` (`host:port`) needs a lookup, and so can lead to another machine than its
/// owner meant.
pub fn has_host_name(address: &str) -> bool {
    address.parse::<SocketAddr>().is_err()
}

/// Checks an address that is announced to other processes: it must name one machine and one port.
///
/// # Errors
/// A text with the problem and the correct form.
pub fn check_reachable(address: &str) -> Result<(), String> {
    let (host, port) = split_address(address)?;
    let bare = host.trim_matches(['[', ']']);
    let ip = bare.parse::<IpAddr>().ok();

    // The system reads `0` and `0.0` as 0.0.0.0, and converts other numbers to unexpected
    // addresses.
    let is_numeric = bare.bytes().all(|byte| matches!(byte, b'.' | b'0'..=b'9'));
    let is_zero = bare.bytes().all(|byte| matches!(byte, b'.' | b'0'));
    if ip.is_none() && is_numeric && !is_zero {
        return Err(format!("{host:?} is no host name and no IP address"));
    }

    let is_unspecified = ip.map_or(is_zero, |ip| ip.to_canonical().is_unspecified());
    if is_unspecified {
        return Err(format!(
            "{host} is no address of one machine, so nobody can connect to it; give the one that reaches it, such as \
             10.0.0.1:{port}"
        ));
    }
    if port == 0 {
        return Err(format!(
            "nobody can connect to port 0; give the port that is listened on, such as {host}:7200"
        ));
    }
    Ok(())
}

/// Checks a URL that is announced to clients or other processes. A URL without a port gets the port
/// of its scheme. A bare `host:port` is valid, too.
///
/// # Errors
/// A text with the problem and the correct form.
pub fn check_reachable_url(url: &str) -> Result<(), String> {
    let Some((scheme, rest)) = url.split_once("://") else {
        let hint = |why| format!("{why}, or a URL, such as wss://gw-1.example.com/ws");
        return check_reachable(url).map_err(hint);
    };
    if url.contains(char::is_whitespace) {
        return Err(String::from(
            "there is white space in it; give one URL, such as wss://gw-1.example.com/ws",
        ));
    }

    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let is_encrypted = ["wss", "https"]
        .iter()
        .any(|name| scheme.eq_ignore_ascii_case(name));
    let port = if is_encrypted { 443 } else { 80 };
    check_reachable(&with_port(authority, port))
}

/// Host and port of a URL's authority, with `port` if it has none.
pub fn with_port(authority: &str, port: u16) -> String {
    let host = authority
        .rsplit_once(']')
        .map_or(authority, |(_, rest)| rest);
    if host.contains(':') {
        authority.to_owned()
    } else {
        format!("{authority}:{port}")
    }
}

/// Whether `name` is this address, its host, or the first labels of its host name.
pub fn is_name_of(name: &str, address: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let address = address.to_ascii_lowercase();
    let host = split_address(&address).map_or("", |(host, _)| host.trim_matches(['[', ']']));
    let is_short_form = host.parse::<IpAddr>().is_err() && host.starts_with(&format!("{name}."));
    name == address || name == host || is_short_form
}

fn is_host(host: &str) -> bool {
    is_ipv6(host)
        || host
            .chars()
            .all(|c| c.is_alphanumeric() || matches!(c, '-' | '.' | '_'))
}

fn is_ipv6(host: &str) -> bool {
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'))
        .unwrap_or(host);
    // A zone id may follow after `%`.
    bare.split('%')
        .next()
        .is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_that_others_are_told_leads_to_one_machine() {
        for good in [
            "wss://a.example/ws",
            "ws://[::1]/ws?a=b",
            "mqtt://10.0.0.1:1883",
            "10.0.0.1:9000",
        ] {
            assert_eq!(check_reachable_url(good), Ok(()), "{good}");
        }
        for (bad, why) in [
            ("", "it is empty"),
            ("a.example", "or a URL, such as"),
            ("ws:///ws", "host is missing"),
            ("ws://0.0.0.0:8000/ws", "nobody can connect"),
            ("wss://a.example:0", "port 0"),
            ("wss://a.example, wss://b.example", "give one URL"),
        ] {
            let refused = check_reachable_url(bad).unwrap_err();
            assert!(refused.contains(why), "{bad}: {refused}");
        }
    }

    #[test]
    fn an_address_that_others_are_told_leads_to_one_machine() {
        for good in [
            "10.0.0.1:7200",
            "node-1:7200",
            "node_1.default.svc:1",
            "[::1]:7200",
            "::1:7200",
            "[fe80::1%eth0]:1",
        ] {
            assert_eq!(check_reachable(good), Ok(()), "{good}");
        }
        for (bad, why) in [
            ("", "empty"),
            ("0.0.0.0:7200", "such as 10.0.0.1:7200"),
            ("[::]:7200", "nobody can connect"),
            (":::7200", "nobody can connect"),
            ("[::ffff:0.0.0.0]:7200", "nobody can connect"),
            ("0:7200", "nobody can connect"),
            ("10.0.0.256:7200", "no IP address"),
            ("10.0.0.1:0", "port 0"),
            ("10.0.0.1", "give 10.0.0.1:PORT"),
            ("10.0.0.1:", "no port"),
            ("http://10.0.0.1:7200", "without a scheme"),
            ("10.0.0.1 :7200", "white space"),
            ("*:7200", "no host name"),
            ("user@host:7200", "no host name"),
        ] {
            let refused = check_reachable(bad).unwrap_err();
            assert!(refused.contains(why), "{bad}: {refused}");
        }
        assert_eq!(
            split_address("0.0.0.0:0"),
            Ok(("0.0.0.0", 0)),
            "a listener may have any"
        );
    }
}
