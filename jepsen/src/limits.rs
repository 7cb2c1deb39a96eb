//! Shrunken limits. No run fills a memory of a million entries, so each run draws some of the
//! limits that delivery depends on from tiny values. `docs/internals/bounds.md` lists them all.

use std::fmt;
use std::ops::RangeInclusive;

use clap::ValueEnum;
use fastrand::Rng;

/// Limits that a run shrinks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Shrinking {
    /// None of them.
    Usual,
    /// Each with a chance of one half.
    Drawn,
    /// All of them.
    Tiny,
}

/// Limits that the checkers of a run allow for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tolerance {
    /// None: the run measures time or growth.
    Nothing,
    /// Limits past which a connected client notices nothing.
    Hidden,
    /// Also those that close clients, end watches, or let a repeated push arrive twice.
    Visible,
}

/// Field of the message rule with the number of messages that a stream retains.
pub const RULE_COUNT: &str = "count";

/// Limit with its tiny values. A name that begins with `--` is a flag of gateways; the others
/// besides [`RULE_COUNT`] are the names of a `Limit` in the program.
type Row = (&'static str, RangeInclusive<usize>, Tolerance);

const LIMITS: [Row; 31] = [
    ("former_connections", 1..=4, Tolerance::Hidden),
    ("former_in_lookup", 0..=2, Tolerance::Hidden),
    ("followed_moves", 1..=2, Tolerance::Hidden),
    ("unreported_misses", 0..=2, Tolerance::Hidden),
    ("named_detached_clients", 1..=4, Tolerance::Hidden),
    ("detached_clients", 2..=8, Tolerance::Hidden),
    ("remembered_moves", 32..=64, Tolerance::Hidden),
    ("repeatable_hand_overs", 1..=2, Tolerance::Hidden),
    ("replayed_ids", 4..=16, Tolerance::Hidden),
    ("seen_broadcasts", 8..=32, Tolerance::Hidden),
    ("late_broadcasts", 1..=2, Tolerance::Hidden),
    ("early_messages", 0..=2, Tolerance::Hidden),
    ("page_messages", 4..=16, Tolerance::Hidden),
    ("page_cache_bytes", 0..=4096, Tolerance::Hidden),
    ("names_in_notice", 0..=2, Tolerance::Hidden),
    ("watcher_inbox", 1..=4, Tolerance::Hidden),
    ("lookups_under_way", 1..=2, Tolerance::Hidden),
    ("retained_changes", 8..=64, Tolerance::Visible),
    ("open_deliveries", 2..=8, Tolerance::Visible),
    ("idempotency_keys", 1..=8, Tolerance::Visible),
    ("searched_ids", 1..=4, Tolerance::Visible),
    ("waiting_repetitions", 0..=1, Tolerance::Visible),
    ("--resume-messages-max", 8..=64, Tolerance::Visible),
    ("--resume-bytes-max", 1024..=2048, Tolerance::Visible),
    (
        "--resume-bytes-in-all-max",
        16_384..=65_536,
        Tolerance::Visible,
    ),
    ("--outbox-messages-max", 4..=16, Tolerance::Visible),
    ("--replica", 1..=4, Tolerance::Visible),
    ("--resume-window", 300..=2000, Tolerance::Visible),
    ("replay_frame_bytes", 512..=4096, Tolerance::Visible),
    (RULE_COUNT, 4..=32, Tolerance::Hidden),
    ("open_calls", 3..=5, Tolerance::Visible),
];

fn is_of_program(name: &str) -> bool {
    !name.starts_with("--") && name != RULE_COUNT
}

/// Shrunken limits of one run, with their values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Limits(Vec<(&'static str, usize)>);

impl Limits {
    /// Draws the limits of a seed.
    pub fn draw(seed: u64, shrinking: Shrinking, tolerance: Tolerance) -> Self {
        let mut rng = Rng::with_seed(seed ^ u64::from_be_bytes(*b"shrunken"));
        let drawn = LIMITS.into_iter().filter_map(|(name, tiny, needs)| {
            let (is_drawn, value) = (rng.bool(), rng.usize(tiny));
            let is_shrunk =
                shrinking == Shrinking::Tiny || (shrinking == Shrinking::Drawn && is_drawn);
            (is_shrunk && needs <= tolerance).then_some((name, value))
        });
        Self(drawn.collect())
    }

    /// Value of a limit, if it is shrunk.
    pub fn get(&self, name: &str) -> Option<usize> {
        self.0
            .iter()
            .find(|(of, _)| *of == name)
            .map(|(_, value)| *value)
    }

    /// Shrinks a limit to this value.
    pub fn shrink(&mut self, name: &'static str, value: usize) {
        self.0.retain(|(of, _)| *of != name);
        self.0.push((name, value));
    }

    /// Limits without a flag, in the notation of the program.
    pub fn variable(&self) -> String {
        let limits = self.0.iter().filter(|(name, _)| is_of_program(name));
        limits
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join(",")
    }

    /// Flags of a gateway. Only those with `may_be_partial` get a partial replica, so that a run
    /// has both kinds.
    pub fn gateway_flags(&self, may_be_partial: bool) -> Vec<String> {
        let flag = |(name, value): &(&str, usize)| match *name {
            "--replica" => may_be_partial.then(|| format!("{name}=lru:{value}")),
            "--resume-window" => Some(format!("{name}={value}ms")),
            _ if name.starts_with("--resume-bytes") => Some(format!("{name}={value}B")),
            _ => name.starts_with("--").then(|| format!("{name}={value}")),
        };
        self.0.iter().filter_map(flag).collect()
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all: Vec<String> = self
            .0
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        if all.is_empty() {
            f.write_str("usual limits")
        } else {
            write!(f, "limits {}", all.join(" "))
        }
    }
}

impl fmt::Display for Shrinking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value()
                .expect("every value has a name")
                .get_name(),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;
    use crate::mutants::root;

    /// Names of the limits that the sources in a folder declare.
    fn declared(folder: &Path, names: &mut BTreeSet<String>) {
        for path in std::fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
        {
            if path.is_dir() {
                declared(&path, names);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = std::fs::read_to_string(&path).unwrap();
                let calls = text.split(" Limit::new(\"").skip(1);
                names.extend(calls.map(|call| call.split('"').next().unwrap().to_owned()));
            }
        }
    }

    #[test]
    fn every_limit_of_the_program_is_drawn_and_documented() {
        let mut names = BTreeSet::new();
        declared(&root().join("src"), &mut names);
        let drawn = LIMITS.map(|(name, ..)| name.to_owned());
        assert_eq!(
            names,
            drawn
                .iter()
                .filter(|name| is_of_program(name))
                .cloned()
                .collect()
        );
        let page = std::fs::read_to_string(root().join("docs/internals/bounds.md")).unwrap();
        for name in drawn {
            assert!(
                page.contains(&format!("`{name}`")),
                "docs/internals/bounds.md lacks {name}"
            );
        }
    }

    #[test]
    fn seeds_shrink_each_limit_and_leave_it_alone() {
        let drawn: Vec<Limits> = (0..20)
            .map(|seed| Limits::draw(seed, Shrinking::Drawn, Tolerance::Visible))
            .collect();
        for (name, ..) in LIMITS {
            let shrunk = drawn
                .iter()
                .filter(|limits| limits.get(name).is_some())
                .count();
            assert!((1..drawn.len()).contains(&shrunk), "{name}");
        }
        assert_eq!(
            Limits::draw(1, Shrinking::Tiny, Tolerance::Hidden).gateway_flags(true),
            [""; 0]
        );
        assert_eq!(
            Limits::draw(1, Shrinking::Tiny, Tolerance::Nothing),
            Limits::default()
        );
    }
}
