//! Query and headers of a client's upgrade request.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::client_upgrades(data));
