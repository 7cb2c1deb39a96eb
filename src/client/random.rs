//! Random numbers from the operating system: names that nobody can guess, and jitter.

use std::time::Duration;

use ring::rand::{self, SystemRandom};

/// Hasher with a random key, so that nobody can choose texts with equal hashes.
#[cfg(feature = "registry")]
pub(crate) type KeyedHasher = std::hash::RandomState;

/// Random text of 32 hexadecimal digits, which nobody can guess.
pub(crate) fn token() -> String {
    format!("{:032x}", u128::from_be_bytes(bytes()))
}

/// Any number.
pub(crate) fn number() -> usize {
    usize::from_le_bytes(bytes())
}

/// Duration that is longer or shorter than `around` by up to a fifth, so that many processes do not
/// act at the same time.
pub(crate) fn jittered(around: Duration) -> Duration {
    let share = f64::from(u32::from_le_bytes(bytes())) / f64::from(u32::MAX);
    around.mul_f64(0.8 + 0.4 * share)
}

/// Any bytes.
pub(crate) fn bytes<const N: usize>() -> [u8; N] {
    #[cfg(feature = "simulation")]
    if crate::simulated::is_active() {
        return std::array::from_fn(|_| switchboard_runtime::random::number().to_le_bytes()[0]);
    }

    rand::generate(&SystemRandom::new())
        .expect("an operating system gives random numbers")
        .expose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_differ_and_jitter_stays_within_a_fifth() {
        assert_ne!(token(), token());
        assert_eq!(token().len(), 32);
        let second = Duration::from_secs(1);
        for _ in 0..100 {
            assert!(
                (Duration::from_millis(799)..Duration::from_millis(1201))
                    .contains(&jittered(second))
            );
        }
    }
}
