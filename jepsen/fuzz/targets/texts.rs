//! Texts in paths, queries and headers: ids, marks, cursors, times and `If-Match`; headers of load
//! balancers.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::texts(data));
