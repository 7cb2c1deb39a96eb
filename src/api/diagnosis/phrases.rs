//! Parts of the sentences in findings.

use std::collections::BTreeSet;

use switchboard_wire::http::Member;

/// Most names that a sentence lists.
const NAMES_MAX: usize = 3;

/// Number with commas between its thousands.
pub(super) fn number(value: u64) -> String {
    match value / 1000 {
        0 => value.to_string(),
        thousands => format!("{},{:03}", number(thousands), value % 1000),
    }
}

/// Number with its noun, such as `4 servers`.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    let plural = match count {
        1 => "",
        _ if noun.ends_with("sh") => "es",
        _ => "s",
    };
    format!("{} {noun}{plural}", number(count))
}

/// Name from outside as a part of a sentence. Unless it is one plain word, it stands in quotes and
/// with escapes, so that it can't pass for our words or for a command.
pub(crate) fn quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:/@*[]".contains(c);
    if !name.is_empty() && name.chars().all(is_plain) {
        return name.to_owned();
    }
    inert(&format!("{name:?}"))
}

/// Message with parts from outside, without the backticks that mark our commands.
pub(crate) fn inert(message: &str) -> String {
    message.replace('`', "\\u{60}")
}

/// Process in a report, such as `gateway gw-1`, with its name [`quoted`].
pub(super) fn process(text: &str) -> String {
    match text.strip_prefix("gateway ") {
        Some(name) => format!("gateway {}", quoted(name)),
        None => inert(text),
    }
}

/// Distinct processes in reports, as a list.
pub(crate) fn processes<'a>(all: impl Iterator<Item = &'a str>) -> String {
    enumerated(all.map(process))
}

/// Distinct names from outside, as a list.
pub(crate) fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    enumerated(names.map(quoted))
}

/// Distinct phrases, such as `a, b, c and 7 more`.
pub(super) fn enumerated(names: impl Iterator<Item = String>) -> String {
    let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
    match names.split_at_checked(NAMES_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Duration in one unit, such as `3.5 s` or `12 min`.
pub(super) fn duration(ms: u64) -> String {
    match ms / 1000 {
        ..10 => format!("{:.1} s", ms as f64 / 1000.0),
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// Size in KiB, or from 10 MiB on in MiB.
pub(super) fn size(bytes: u64) -> String {
    if bytes < 10 << 20 {
        format!("{} KiB", bytes >> 10)
    } else {
        format!("{} MiB", bytes >> 20)
    }
}

/// Message of a process as a sentence, without the numbers of system errors.
pub(super) fn sentence(message: &str) -> String {
    let mut parts = message.split(" (os error ");
    let mut text = parts.next().unwrap_or_default().to_owned();
    text.extend(parts.map(|part| part.split_once(')').map_or(part, |(_, rest)| rest)));

    // A first word with other characters may be a name.
    let first = text.split(' ').next().unwrap_or_default();
    if !first.is_empty() && first.bytes().all(|byte| byte.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    if !text.is_empty() && !text.ends_with(['.', '!', '?']) {
        text.push('.');
    }
    text
}

/// Host in the peer address of a node.
fn host_of(member: &Member) -> &str {
    let host = member.peer.rsplit_once(':').map(|(host, _)| host);
    host.unwrap_or(&member.peer)
}

/// Id and host of a node, such as `187696585 (db-2)`.
pub fn node_name(member: &Member) -> String {
    format!("{} ({})", member.id, host_of(member))
}

/// Adds the hosts of the nodes that a message names only by their ids.
pub fn with_hosts(message: &str, members: &[Member]) -> String {
    let words: Vec<&str> = message.split(|c: char| !c.is_alphanumeric()).collect();
    let is_named = |member: &&Member| {
        let id = member.id.to_string();
        let names = |pair: &[&str]| pair[0].eq_ignore_ascii_case("node") && pair[1] == id;
        words.windows(2).any(names) && !message.contains(host_of(member))
    };

    let named = members.iter().filter(is_named);
    let hosts: Vec<String> = named
        .map(|member| format!("node {} is on {}", member.id, host_of(member)))
        .collect();
    if hosts.is_empty() {
        return message.to_owned();
    }

    let text = message.trim_end_matches('.');
    format!("{text} ({}){}", hosts.join(", "), &message[text.len()..])
}
