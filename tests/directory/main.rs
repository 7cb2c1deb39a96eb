//! Tests of the directory state machine: against a simple model, against stories, and with damaged
//! snapshots.

#![expect(
    clippy::unwrap_used,
    reason = "a test ends where what it believes is wrong"
)]

mod damage;
mod generate;
mod model;
mod places;
mod random;
mod replica;
mod rules;
mod stories;
