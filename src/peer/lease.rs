//! Arithmetic of leases for gateways and the leader: serving time, renewal interval, safe lengths.
//!
//! A gateway counts from the moment when it *sent* a renewal, and stops serving after [`serve`].
//! The leader counts the whole lease from the moment when it *received* the renewal. So the gateway
//! gives up first, as long as the speeds of the two clocks differ by less than a fifth.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Lengths of leases that the directory grants.
pub const LEASES: RangeInclusive<Duration> = Duration::from_secs(3)..=Duration::from_secs(60);

/// Share of [`renew_every`] by which a renewal may come early or late.
pub const JITTER: f64 = 0.1;

/// Duration of a fail-over beyond two elections: detecting the failure, connecting to the new
/// leader, its first commit.
const FAIL_OVER_MARGIN: Duration = Duration::from_millis(500);

/// Time that a gateway serves after sending a renewal that was acknowledged.
pub fn serve(lease: Duration) -> Duration {
    lease * 4 / 5
}

/// Interval between renewals of a gateway, before jitter.
pub fn renew_every(lease: Duration) -> Duration {
    lease / 5
}

/// Minimum time that a session keeps after a stall of the leader, unless less of its lease was left
/// before the stall.
///
/// Every live gateway renews within this time: its next renewal is due after one interval at most,
/// and a renewal that failed during the stall is repeated sooner. The remaining half interval
/// covers jitter and a new connection to a node that had stopped answering.
pub fn stall_grace(lease: Duration) -> Duration {
    renew_every(lease) * 3 / 2
}

/// Refuses a lease that could run out during one fail-over although the gateway is healthy. The
/// time left when a renewal fails must outlast two elections.
///
/// # Errors
/// A sentence that names the change to make.
pub fn check(lease: Duration, election_max: Duration) -> Result<(), String> {
    if !LEASES.contains(&lease) {
        return Err(format!(
            "a lease is {:?} to {:?}, not {lease:?}",
            LEASES.start(),
            LEASES.end()
        ));
    }

    // At worst, the failing renewal is sent one interval plus jitter after the last good one.
    let left = serve(lease).saturating_sub(renew_every(lease).mul_f64(1.0 + JITTER));
    let needed = election_max * 2 + FAIL_OVER_MARGIN;
    if left < needed {
        return Err(format!(
            "a lease of {lease:?} is too short for elections of up to {election_max:?}: {left:?} are left when a renewal \
             fails, and a fail-over may take {needed:?}; use a lease of at least {:?}",
            shortest(needed)
        ));
    }
    Ok(())
}

/// Refuses elections that outlast every lease: no gateway could register anything.
///
/// # Errors
/// A sentence that names the change to make.
pub fn check_election(election_max: Duration) -> Result<(), String> {
    let longest = *LEASES.end();
    if check(longest, election_max).is_ok() {
        return Ok(());
    }

    // The condition of `check`, solved for the duration of an election.
    let left = longest.mul_f64(left_share());
    let election = left.saturating_sub(FAIL_OVER_MARGIN) / 2;
    Err(format!(
        "elections of up to {election_max:?} are longer than any lease outlasts, which is {longest:?} at most; use at most {:?}",
        Duration::from_secs(election.as_secs())
    ))
}

/// Share of a lease that is left when a renewal fails.
fn left_share() -> f64 {
    // The shares of a lease that `serve` and `renew_every` return.
    const SERVE_SHARE: f64 = 4.0 / 5.0;
    const RENEW_SHARE: f64 = 1.0 / 5.0;

    SERVE_SHARE - RENEW_SHARE * (1.0 + JITTER)
}

/// Shortest lease, in whole seconds, that leaves `needed`.
fn shortest(needed: Duration) -> Duration {
    Duration::from_secs(needed.div_f64(left_share()).as_secs() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_serves_four_fifths_of_its_lease_and_renews_five_times_meanwhile() {
        let lease = Duration::from_secs(3);
        assert_eq!(
            (serve(lease), renew_every(lease)),
            (Duration::from_millis(2400), Duration::from_millis(600))
        );
    }

    #[test]
    fn the_defaults_survive_a_fail_over_and_slower_elections_need_longer_leases() {
        assert_eq!(
            check(Duration::from_secs(3), Duration::from_millis(600)),
            Ok(())
        );
        let why = check(Duration::from_secs(3), Duration::from_secs(2)).unwrap_err();
        assert!(why.contains("at least 8s"), "{why}");
        assert_eq!(
            check(Duration::from_secs(8), Duration::from_secs(2)),
            Ok(())
        );
        assert!(check(Duration::from_secs(2), Duration::from_millis(100)).is_err());
        assert!(check(Duration::from_secs(61), Duration::from_millis(100)).is_err());
    }

    #[test]
    fn elections_that_no_lease_outlasts_are_refused() {
        assert_eq!(check_election(Duration::from_secs(17)), Ok(()));
        let why = check_election(Duration::from_secs(18)).unwrap_err();
        assert!(why.contains("at most 17s"), "{why}");
    }
}
