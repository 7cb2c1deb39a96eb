//! Profile of callgrind, with its instructions grouped by the names of the functions.

use std::collections::HashMap;

/// Parts of the work, each with words in the names of its functions. The word that comes first in a
/// name decides, so a generic function counts for its own crate. The last part takes the rest.
pub(super) const PARTS: [(&str, &[&str]); 9] = [
    (
        "HTTP and WebSocket libraries",
        &[
            "hyper",
            "http",
            "axum",
            "tower",
            "matchit",
            "tungstenite",
            "tokio_tungstenite",
            "bytes::",
        ],
    ),
    (
        "tokio and futures: wake-ups, timers, channels",
        &["tokio", "futures", "mio::"],
    ),
    (
        "allocator and copies",
        &[
            "mi_",
            "mimalloc",
            "malloc",
            "_int_free",
            "memcpy",
            "memmove",
        ],
    ),
    (
        "JSON of request and answer, MessagePack of the link",
        &[
            "rmp",
            "serde",
            "from_utf8",
            "itoa",
            "switchboard_api::extract::strict",
            "switchboard_api::routes::push::answers",
        ],
    ),
    (
        "API: limits, access rules, ids, metrics",
        &[
            "switchboard_api",
            "switchboard_runtime::net::http",
            "<F as axum::handler",
        ],
    ),
    (
        "lookup and routing",
        &[
            "switchboard_push",
            "switchboard_directory",
            "switchboard_peer",
            "switchboard_gateway::replica",
            "switchboard_runtime::net::framed",
        ],
    ),
    (
        "delivery: fence, outbox, replay buffer, results",
        &["switchboard_", "cluster::"],
    ),
    (
        "idempotency keys: digests and their memory",
        &[
            "sha2",
            "siphasher",
            "hex::",
            "switchboard_push::key",
            "switchboard_gateway::recovery::idempotency",
            "switchboard_runtime::expiring_map",
        ],
    ),
    ("standard library and others", &[]),
];

/// Instructions for each of the [`PARTS`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile(pub(super) [f64; PARTS.len()]);

impl Profile {
    /// Reads the text of a profile. A name follows its number once; later the number stands alone.
    pub(super) fn of(text: &str) -> Self {
        let (mut parts, mut known, mut current) = ([0.0; PARTS.len()], HashMap::new(), 0);
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            match line.split_once('=') {
                Some((key @ ("fn" | "cfn"), function)) => {
                    let (number, name) = function.split_once(' ').unwrap_or((function, ""));
                    let part = *known.entry(number).or_insert_with(|| part_of(name));
                    current = if key == "fn" { part } else { current };
                }
                // The next line has the instructions of the callee.
                Some(("calls", _)) => drop(lines.next()),
                None if line
                    .starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) =>
                {
                    parts[current] += line
                        .split(' ')
                        .nth(1)
                        .map_or(0.0, |count| count.parse().expect("a count"));
                }
                _ => {}
            }
        }
        let total = text
            .lines()
            .find_map(|line| line.strip_prefix("totals:")?.trim().parse().ok());
        assert_eq!(
            Some(Self(parts).total()),
            total,
            "the parts add up to the sum of the profile"
        );
        Self(parts)
    }

    pub(super) fn total(&self) -> f64 {
        self.0.iter().sum()
    }

    pub(super) fn per(self, pushes: usize) -> Self {
        Self(self.0.map(|count| count / pushes as f64))
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self(std::array::from_fn(|part| self.0[part] + other.0[part]))
    }
}

/// Part of a function. Of two words at the same position, the longer one decides.
fn part_of(function: &str) -> usize {
    let words = PARTS
        .iter()
        .enumerate()
        .flat_map(|(part, (_, words))| words.iter().map(move |word| (part, word)));
    let found = words.filter_map(|(part, word)| {
        Some((function.find(word)?, std::cmp::Reverse(word.len()), part))
    });
    found.min().map_or(PARTS.len() - 1, |(.., part)| part)
}
