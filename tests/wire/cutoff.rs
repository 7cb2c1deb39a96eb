//! Conversion of cutoffs between the clocks of two processes.

use switchboard_wire::cutoff::{RemoteClock, after};

#[test]
fn a_reading_that_has_waited_in_a_buffer_changes_nothing() {
    let mut clock = RemoteClock::default();
    assert_eq!(clock.local(5000), None);

    clock.observe(5000, 100);
    clock.observe(5400, 9000);
    assert_eq!(clock.local(5400), Some(600));

    clock.observe(14_000, 9100);
    assert_eq!(
        [13_000, 14_000].map(|ms| clock.local(ms)),
        [8100, 9100].map(Some)
    );
}

#[test]
fn a_slow_clock_of_the_sender_makes_no_frame_look_late() {
    let mut clock = RemoteClock::default();
    for now_ms in (0..3_600_000).step_by(500) {
        let remote_ms = now_ms * 4 / 5;
        assert!(clock.local(remote_ms).is_none_or(|local| local >= now_ms));
        clock.observe(remote_ms, now_ms);
    }
}

#[test]
fn no_number_of_a_sender_overflows() {
    let mut clock = RemoteClock::default();
    clock.observe(0, 7);
    assert_eq!(clock.local(u64::MAX).map(after), Some(u64::MAX));
}
