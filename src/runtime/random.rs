//! Source of all random choices: jitter, nonces, message ids. One seed determines them all, so that
//! a simulated run can be repeated.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

static SEED: AtomicU64 = AtomicU64::new(0);
static THREADS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RNG: RefCell<fastrand::Rng> = RefCell::new(match SEED.load(Ordering::Relaxed) {
        0 => fastrand::Rng::new(),
        seed => fastrand::Rng::with_seed(seed.wrapping_add(THREADS.fetch_add(1, Ordering::Relaxed))),
    });
}

/// Hasher of in-memory maps. In a simulation the hasher is not random, because the order of
/// iteration must not differ between two runs.
#[cfg(not(feature = "simulation"))]
pub type Hashing = foldhash::fast::RandomState;
/// Hasher of in-memory maps in a simulation.
#[cfg(feature = "simulation")]
pub type Hashing = foldhash::fast::FixedState;

/// Seeds every later choice. `seed` must not be 0. Call this before any other thread starts.
pub fn seed(seed: u64) {
    SEED.store(seed, Ordering::Relaxed);
    RNG.with_borrow_mut(|rng| rng.seed(seed));
}

/// Unique text of 16 letters and digits.
pub fn nonce() -> String {
    nonce_after("")
}

/// Like [`nonce`], after a prefix of at most 16 bytes.
pub fn nonce_after<T: for<'a> From<&'a str>>(prefix: &str) -> T {
    const LENGTH: usize = 16;
    const DIGITS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

    let mut buffer = [0; 2 * LENGTH];
    let text = &mut buffer[..prefix.len() + LENGTH];
    text[..prefix.len()].copy_from_slice(prefix.as_bytes());

    for half in text[prefix.len()..].chunks_exact_mut(LENGTH / 2) {
        // The digits of a random fraction, of whose 64 bits they take 48.
        let mut fraction = number();
        half.fill_with(|| {
            let shifted = u128::from(fraction) * DIGITS.len() as u128;
            fraction = shifted as u64;
            DIGITS[(shifted >> 64) as usize]
        });
    }

    str::from_utf8(text)
        .expect("letters and digits follow a text")
        .into()
}

/// Unpredictable bytes from the operating system. In a simulation they follow from the seed, too.
pub fn secret() -> [u8; 32] {
    let mut secret = [0; 32];
    // A build of the whole workspace gives the feature to the real program, which has no seed.
    if cfg!(feature = "simulation") && SEED.load(Ordering::Relaxed) != 0 {
        RNG.with_borrow_mut(|rng| rng.fill(&mut secret));
    } else {
        getrandom::fill(&mut secret).expect("a running system has random bytes");
    }
    secret
}

/// Random number.
pub fn number() -> u64 {
    RNG.with_borrow_mut(|rng| rng.u64(..))
}

/// Random number below `end`; 0 if `end` is 0.
pub fn below(end: u64) -> u64 {
    if end == 0 {
        0
    } else {
        RNG.with_borrow_mut(|rng| rng.u64(0..end))
    }
}

/// Shuffles a slice.
pub fn shuffle<T>(things: &mut [T]) {
    RNG.with_borrow_mut(|rng| rng.shuffle(things));
}

/// `period`, changed by at most `share` of it in either direction. The jitter keeps periodic jobs
/// of several processes from running in step.
pub fn jittered(period: Duration, share: f64) -> Duration {
    let unit = RNG.with_borrow_mut(fastrand::Rng::f64) * 2.0 - 1.0;
    period.mul_f64(1.0 + unit * share.clamp(0.0, 0.99))
}
