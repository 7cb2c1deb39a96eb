//! Origin of a session stream: its address, its key, and the description that its process gives.

use std::net::SocketAddr;

use axum::extract::{ConnectInfo, Request};
use switchboard_wire::http::SERVER_HEADER;
use switchboard_wire::stream_report::StreamOrigin;

use crate::audit::key_name;

/// Longest value of a description, in bytes.
const VALUE_BYTES_MAX: usize = 128;

/// Reads the origin from a handshake. `key` is the stored name of its key.
pub(super) fn of(request: &Request, app: Option<&str>, key: Option<&str>) -> StreamOrigin {
    let header = request.headers().get(SERVER_HEADER);
    let remote = request.extensions().get::<ConnectInfo<SocketAddr>>();

    StreamOrigin {
        app: app.map(str::to_owned),
        key: key.map(|stored| key_name(stored).to_string()),
        remote: remote.map_or_else(String::new, |info| info.0.ip().to_canonical().to_string()),
        ..description(header.map_or(&[], |header| header.as_bytes()))
    }
}

fn description(header: &[u8]) -> StreamOrigin {
    let value = |wanted: &str| {
        let (_, value) = form_urlencoded::parse(header).find(|(name, _)| name == wanted)?;
        let mut value = printable(value.trim());
        value.truncate(value.floor_char_boundary(VALUE_BYTES_MAX));
        Some(value).filter(|value| !value.is_empty())
    };
    let pid = value("pid").and_then(|pid| pid.parse::<u32>().ok());

    StreamOrigin {
        application: value("application"),
        host: value("host"),
        pid: pid.map(u64::from),
        library: value("library"),
        version: value("version"),
        ..StreamOrigin::default()
    }
}

/// Replaces the characters that control a terminal, break a line or change the direction of text.
pub(super) fn printable(text: &str) -> String {
    let is_unsafe =
        |c: char| c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    text.replace(is_unsafe, "\u{fffd}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_header_gives_short_printable_values() {
        let host = "%E2%82%AC".repeat(100);
        let header = format!("application=a+b%1B%0A%E2%80%AE%FFc&host={host}&pid=-1&library=&x");
        let expected = StreamOrigin {
            application: Some(format!("a b{}c", "\u{fffd}".repeat(4))),
            host: Some("€".repeat(42)),
            ..StreamOrigin::default()
        };
        assert_eq!(description(header.as_bytes()), expected);
    }
}
