//! Parts of a request as checked values: path, query, body, caller.

pub(crate) mod body;
pub(crate) mod body_budget;
pub(crate) mod caller;
pub(crate) mod read;
pub(crate) mod request;
pub(crate) mod sse;
pub(crate) mod strict;
pub(crate) mod tenant;
pub(crate) mod unknown_names;
pub(crate) mod validity;

use axum::http::{Extensions, StatusCode};
use switchboard_wire::http::ErrorCode;

use crate::Error;

/// Extension of a request that the middleware has let pass, with all that it has found out.
#[derive(Clone)]
pub(crate) struct Admitted {
    /// Path of the route, with the names of its parameters.
    pub(crate) route: &'static str,
    pub(crate) caller: caller::Caller,
    pub(crate) unknown: unknown_names::UnknownNames,
}

impl Admitted {
    pub(crate) fn of(extensions: &Extensions) -> Result<&Self, Error> {
        extensions.get::<Self>().ok_or_else(|| {
            // The middleware has not seen the request. Then the request must not have all rights.
            let why =
                "the caller of this request was not checked, which is a defect of this version";
            Error::new(ErrorCode::Unavailable, why)
                .temporary(false)
                .status(StatusCode::INTERNAL_SERVER_ERROR)
        })
    }
}
