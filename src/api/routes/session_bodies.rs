//! Body of `sync`, and the request for a session.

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

/// Request for a session, from `sync` or from a session stream.
#[derive(Clone)]
pub(crate) struct Opening {
    pub(crate) gateway: String,
    pub(crate) nonce: String,
    pub(crate) url: Option<String>,
    /// With the options of deliveries in its credentials.
    pub(crate) deliver_url: Option<String>,
    pub(crate) lease_ms: u32,
    pub(crate) attempt: u64,
}

/// Body of `POST /v1/sessions:sync`.
#[derive(Debug, Deserialize, JsonSchema)]
pub(crate) struct SyncBody {
    /// Name of the gateway.
    pub(super) gateway: String,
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

impl SyncBody {
    /// Request for the first session of the process.
    pub(super) fn opening(&self) -> Result<Opening, Error> {
        let deliver_url = with_options(
            self.deliver_url.as_deref(),
            self.deliver_secret.as_deref(),
            self.deliver_batches,
        )?;
        Ok(Opening {
            gateway: self.gateway.clone(),
            nonce: self.nonce.clone(),
            url: self.url.clone(),
            deliver_url,
            lease_ms: self.lease_ms,
            attempt: 1,
        })
    }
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
