//! Our own protocol: JSON frames at `/ws` and `/sse`.
//!
//! - `upgrade`, `event_source`: the ways in; `opening`: their checks; `posts`: frames by `POST`
//! - `hello` and `credentials`: identification
//! - `client`: requests and answers of one client; `subscribe`, `follow`, `publish`,
//!   `presence_data`: kinds of them
//! - `recovery`: stored messages that a client lacks; `recovery_request`: its wishes about them
//! - `json_frames`: frames in both directions; `requests`: their parsed forms

mod answers;
mod client;
mod credentials;
mod event_source;
mod follow;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod hello;
pub(crate) mod json_frames;
mod opening;
mod posts;
mod presence_data;
mod publish;
mod recovery;
pub(crate) mod recovery_request;
mod requests;
mod subscribe;
#[cfg(test)]
mod tests;
pub(crate) mod upgrade;

use std::sync::Arc;

use switchboard_api::Backend;

use crate::admission::authenticator::Authenticator;
use crate::driver::Driver;
use crate::presence::users::UserFollowers;

/// State that all clients of our protocol share.
pub(crate) struct Native {
    pub(crate) driver: Arc<Driver>,
    pub(crate) authenticator: Arc<Authenticator>,
    pub(crate) following: Arc<UserFollowers>,
    pub(crate) backend: Arc<dyn Backend>,
}

impl Native {
    pub(crate) fn new(
        driver: &Arc<Driver>,
        authenticator: Arc<Authenticator>,
        backend: Arc<dyn Backend>,
    ) -> Arc<Self> {
        Arc::new(Self {
            driver: Arc::clone(driver),
            authenticator,
            following: Arc::default(),
            backend,
        })
    }
}
