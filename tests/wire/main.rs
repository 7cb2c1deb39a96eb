//! Tests of the formats in `src/wire`. They link the package as the program does, because unit
//! tests would compile all of its derived code a second time.

#![expect(clippy::unwrap_used, reason = "in a test, a panic is the verdict")]

mod client;
mod cutoff;
mod deliveries;
mod detached;
mod frames;
mod http;
mod random_values;
mod stored;
mod trace;
