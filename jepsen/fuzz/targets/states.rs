//! Directory states, as snapshots and backups contain them.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::states(data));
