//! Steps that every request passes before its handler.

pub(crate) mod access;
pub(crate) mod cors;
pub(crate) mod observe;
mod parameters;
pub(crate) mod respell;
pub(crate) mod unrouted;
