//! Stored messages.

mod clients;
mod embedded;
mod eviction;
mod failover;
mod interrupted_moves;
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
