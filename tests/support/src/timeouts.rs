//! Time that tests take: timeouts, scaled to the speed of the machine, and short and long forms.

use std::sync::LazyLock;
use std::time::Duration;

/// Slowness of this machine, relative to the fast one for which the timeouts of tests are written.
/// The default suits the slowest machine on which the tests must pass, and tests that share their
/// cores.
static SLOWNESS: LazyLock<f64> = LazyLock::new(|| {
    std::env::var("SWITCHBOARD_TEST_SLOWNESS").map_or(3.0, |factor| {
        factor.parse().expect("the slowness is a number")
    })
});

/// Timeout on this machine.
pub fn scaled(timeout: Duration) -> Duration {
    timeout.mul_f64(*SLOWNESS)
}

/// Timeout for events that should happen soon. It is generous, because only failing tests wait for
/// all of it.
pub fn patience() -> Duration {
    scaled(Duration::from_secs(30))
}

/// Size of a test: `long` with `SWITCHBOARD_TEST_LONG`, and otherwise `short`.
pub fn effort<T>(short: T, long: T) -> T {
    if std::env::var_os("SWITCHBOARD_TEST_LONG").is_some_and(|value| !value.is_empty()) {
        long
    } else {
        short
    }
}
