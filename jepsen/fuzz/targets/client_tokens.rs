//! Client tokens, their claims, and key sets.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::client_tokens(data));
