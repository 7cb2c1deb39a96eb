//! Pages of the directory, as a gateway loads them.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::pages(data));
