//! Support for the tests of all packages. It depends on none of them.

#![expect(clippy::unwrap_used, reason = "in a test, a panic is the verdict")]

pub mod fuzz;
pub mod golden;
mod timeouts;

pub use timeouts::{effort, patience, scaled};
