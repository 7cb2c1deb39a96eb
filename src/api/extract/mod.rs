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
