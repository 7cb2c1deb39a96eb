//! Clock of leases. It also runs while the machine sleeps, so that a lease is over afterwards.

use std::time::Duration;

/// Time since some fixed moment.
pub(crate) fn now() -> Duration {
    #[cfg(feature = "simulation")]
    if let Some(world) = switchboard_runtime::simulation::world() {
        return world.boottime();
    }
    of_system()
}

#[cfg(unix)]
fn of_system() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    #[cfg(any(target_os = "linux", target_os = "android"))]
    const CLOCK: ClockId = ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    const CLOCK: ClockId = ClockId::Monotonic;

    let now = clock_gettime(CLOCK);
    Duration::new(
        now.tv_sec.unsigned_abs(),
        u32::try_from(now.tv_nsec).expect("a kernel keeps nanoseconds below 10^9"),
    )
}

#[cfg(not(unix))]
fn of_system() -> Duration {
    use std::sync::LazyLock;
    use tokio::time::Instant;
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}
