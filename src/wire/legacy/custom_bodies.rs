//! Deliveries without a `kind`, for a `deliver_url` and for session streams as in 0.4.0. Receivers
//! of that time may know only pushes, so a call and a notice each pose as a push to no connections.

use serde::Serialize;
use switchboard_runtime::random;

use crate::peer::MissedPushes;

/// Push to no connections, with the fields of another kind of delivery.
#[derive(Debug, Serialize)]
pub struct EmptyPush<'a, T> {
    id: Box<str>,
    connections: [(); 0],
    data: (),
    #[serde(skip_serializing_if = "Option::is_none")]
    call: Option<T>,
    #[serde(skip_serializing_if = "Option::is_none")]
    missed: Option<&'a MissedPushes>,
}

impl<T> EmptyPush<'_, T> {
    /// Creates the form of the call with this id.
    pub fn of_call(id: &str, call: T) -> Self {
        Self {
            id: id.into(),
            connections: [],
            data: (),
            call: Some(call),
            missed: None,
        }
    }
}

impl<'a> EmptyPush<'a, ()> {
    /// Creates the form of a notice of missed pushes.
    pub fn of_notice(missed: &'a MissedPushes) -> Self {
        Self {
            id: random::nonce_after("m-"),
            connections: [],
            data: (),
            call: None,
            missed: Some(missed),
        }
    }
}
