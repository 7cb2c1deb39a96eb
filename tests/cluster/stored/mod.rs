//! Stored messages.

mod clients;
mod pushes;
mod rules;
pub mod services;
