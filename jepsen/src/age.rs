//! Age of a cluster at the start of a run.
//!
//! Numbers change their encoding at some sizes, which a young cluster never reaches. So a run
//! starts with terms, revisions and serials just below such a border, and crosses it. Epochs are
//! revisions.

use std::fmt;

use clap::ValueEnum;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// Least and largest distance of the first revision from the border. The first sessions open below
/// the border, and the larger distances are covered only after the faults have begun.
const REVISIONS_BELOW: (u64, u64) = (24, 400);

/// Largest distance of the first serial from the border.
const SERIALS_BELOW_MAX: u64 = 16;

/// Border that the numbers of a run cross.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Age {
    /// A cluster that founds itself.
    New,
    /// End of the variable-length integers of one byte.
    #[value(name = "2^7")]
    Bits7,
    /// End of those of two bytes.
    #[value(name = "2^14")]
    Bits14,
    /// End of the 32-bit integers.
    #[value(name = "2^32")]
    Bits32,
    /// End of the integers that a floating-point number holds exactly.
    #[value(name = "2^53")]
    Bits53,
}

/// Numbers that an old cluster has used before the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
    /// Number that all others are just below.
    pub border: u64,
    /// Last term. The first leader of the run has the last term below the border.
    pub term: u64,
    /// Last revision.
    pub revision: u64,
    /// Last serial of each gateway.
    pub serial: u64,
}

impl Age {
    /// Age of a seed. Five consecutive seeds have all ages.
    pub fn of_seed(seed: u64) -> Self {
        let all = Self::value_variants();
        all[usize::try_from(seed % all.len() as u64).expect("there are few ages")]
    }

    /// Past of a cluster of this age; `None` for a new one.
    pub fn past(self, seed: u64) -> Option<Past> {
        let border: u64 = match self {
            Self::New => return None,
            Self::Bits7 => 1 << 7,
            Self::Bits14 => 1 << 14,
            Self::Bits32 => 1 << 32,
            Self::Bits53 => 1 << 53,
        };
        let (mut rng, (least, most)) = (Rng::with_seed(seed), REVISIONS_BELOW);
        let revision = border - rng.u64(least..most.min(border));
        Some(Past {
            border,
            term: border - 2,
            revision,
            serial: border - rng.u64(2..=SERIALS_BELOW_MAX),
        })
    }
}

impl fmt::Display for Age {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            self.to_possible_value()
                .expect("every age has a name")
                .get_name(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_begin_just_below_every_border() {
        for first in 0..200 {
            let pasts: Vec<Past> = (first..first + 5)
                .filter_map(|seed| Age::of_seed(seed).past(seed))
                .collect();
            let mut borders: Vec<u64> = pasts.iter().map(|past| past.border).collect();
            borders.sort_unstable();
            assert_eq!(borders, [1 << 7, 1 << 14, 1 << 32, 1 << 53]);
            for Past {
                border,
                term,
                revision,
                serial,
            } in pasts
            {
                let is_just_below =
                    |number: &u64| (border.saturating_sub(400).max(1)..border - 1).contains(number);
                assert!(
                    [term, revision, serial].iter().all(is_just_below),
                    "{term} {revision} {serial}"
                );
            }
        }
    }
}
