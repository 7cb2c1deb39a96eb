//! Sequences of commands, with the same results on a restored copy as on the original.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::commands(data));
