//! Data from a client's socket: WebSocket frames, and the JSON frames in them.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| switchboard_program::fuzz::client_sockets(data));
