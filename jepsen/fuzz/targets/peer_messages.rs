//! Messages between processes of the cluster.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::peer_messages(data));
