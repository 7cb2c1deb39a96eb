//! Stored messages.

mod clients;
mod embedded;
mod pushes;
mod rules;
pub mod services;
