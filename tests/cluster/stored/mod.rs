//! Stored messages.

mod clients;
mod embedded;
mod engines;
mod eviction;
mod failover;
mod inboxes;
pub mod maintenance;
mod pushes;
pub mod redis;
mod redis_access;
mod redis_room;
mod returns;
mod room;
mod rules;
pub mod services;
mod visible;
