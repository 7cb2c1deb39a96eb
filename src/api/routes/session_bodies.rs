//! Bodies that open the session of a custom gateway.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use switchboard_directory::Serial;
use switchboard_push::TAKES_BATCHES;
use switchboard_runtime::net::http::{SIGNING_KEYS, check_url, with_headers};
use switchboard_runtime::signature::SigningKeys;
use switchboard_wire::session_stream::default_lease_ms;

use super::op_body::OpBody;
use crate::Error;

/// Request for a session, from either body or from a session stream.
#[derive(Clone)]
pub(crate) struct Opening {
    pub(crate) gateway: String,
    pub(crate) nonce: Option<String>,
    pub(crate) url: Option<String>,
    /// With the options of deliveries in its credentials.
    pub(crate) deliver_url: Option<String>,
    pub(crate) lease_ms: u32,
    pub(crate) attempt: u64,
}

/// Defines a body with its own fields, and those of a new session.
macro_rules! body {
    ($(#[$about:meta])* $name:ident { $($own:tt)* }) => {
        $(#[$about])*
        #[derive(Debug, Deserialize, JsonSchema)]
        pub(crate) struct $name {
            /// Name of the gateway.
            pub(super) gateway: String,
            $($own)*
            /// WebSocket URL for clients. This and the fields below apply to a new session.
            url: Option<String>,
            /// URL that takes pushes by HTTP.
            deliver_url: Option<String>,
            /// Secret with which the requests to `deliver_url` are signed, like those of a webhook.
            deliver_secret: Option<String>,
            /// Whether `deliver_url` takes several pushes in one request.
            #[serde(default)]
            deliver_batches: bool,
            /// Length of the lease, in ms.
            #[serde(default = "default_lease_ms")]
            lease_ms: u32,
        }

        impl $name {
            /// Request for a session, with this identity of the process.
            pub(super) fn opening(
                &self,
                nonce: Option<String>,
                attempt: u64,
            ) -> Result<Opening, Error> {
                let deliver_url = with_options(
                    self.deliver_url.as_deref(),
                    self.deliver_secret.as_deref(),
                    self.deliver_batches,
                )?;
                Ok(Opening {
                    gateway: self.gateway.clone(),
                    nonce,
                    url: self.url.clone(),
                    deliver_url,
                    lease_ms: self.lease_ms,
                    attempt,
                })
            }
        }
    };
}

body! {
    /// Body of `POST /v1/sessions`.
    OpenSessionBody {
        /// Random identity of the process. With it, a repeated request gets the first answer again.
        pub(super) nonce: Option<String>,
        /// Number of this session among those that the process (nonce) has requested, from 1. A
        /// higher number replaces the former session.
        #[serde(default = "first_attempt")]
        pub(super) attempt: u64,
    }
}

body! {
    /// Body of `POST /v1/sessions:sync`.
    SyncBody {
        /// Random identity of the process.
        pub(super) nonce: String,
        /// Session in the latest answer; left out before the first one.
        pub(super) session: Option<String>,
        /// Operations on connections of this session, in order.
        #[serde(default)]
        pub(super) ops: Vec<OpBody>,
        /// Number of the operations as a batch of the session, from 1 without gaps.
        pub(super) seq: Option<u64>,
        /// Serials of connections that wait for a grant.
        #[serde(default)]
        pub(super) pending: Vec<Serial>,
        /// Whether the answer has to name the patterns of the member rules.
        #[serde(default)]
        pub(super) member_rules: bool,
    }
}

fn first_attempt() -> u64 {
    1
}

/// URL whose credentials have the options, so that the directory hides and encrypts them.
fn with_options(
    url: Option<&str>,
    secret: Option<&str>,
    takes_batches: bool,
) -> Result<Option<String>, Error> {
    let mut headers = BTreeMap::new();
    if takes_batches {
        headers.insert(TAKES_BATCHES.to_owned(), String::from("1"));
    }
    if let Some(secret) = secret {
        if secret.trim().is_empty() {
            return Err(Error::bad_request(
                "deliver_secret: empty; leave it out for unsigned requests",
            ));
        }
        let keys = SigningKeys::of(secret)
            .map_err(|error| Error::bad_request(format!("deliver_secret: {error}")))?;
        headers.insert(SIGNING_KEYS.to_owned(), keys.to_text());
    }

    let Some(url) = url else { return Ok(None) };
    check_url(url).map_err(|error| Error::bad_request(format!("deliver_url: {error}")))?;
    with_headers(url, &headers)
        .map(Some)
        .map_err(|why| Error::bad_request(format!("deliver_url: {why}")))
}
