//! Streams between processes: frames that arrive in arbitrary pieces.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::peer_streams(data));
