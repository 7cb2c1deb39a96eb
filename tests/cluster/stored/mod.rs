//! Stored messages.

mod rules;
