//! Client of the HTTP API, for services.

mod answers;
mod builder;
mod calls;
mod change;
mod connections;
mod control;
mod endpoint;
mod error;
mod lookups;
mod members;
mod messages;
mod push;
mod raw;
mod requests;
mod streams;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{HeaderMap, Method};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub use answers::{AnswerStream, NoAnswer, NoAnswerKind, OpenAnswer, Response, WATCH_SILENCE_MAX};
pub use builder::ClientBuilder;
pub use calls::{Answer, Call, CallError};
pub use change::{Change, ChangeKind};
pub use error::Error;
pub use lookups::{ConnectionFilter, ConnectionPages};
pub use members::{UserTopic, UserTopics};
pub use messages::MessagePages;
pub use push::{Checked, Push, ReplyErrors, Stored, StoredForUser, To};
pub use raw::{RawClient, Reply, Transport};
pub use requests::ApiRequest;
pub use watch::{Watch, WatchItem};

#[cfg(feature = "registry")]
pub(crate) use builder::tls as tls_config;
use requests::Apis;
use streams::Subject;

pub(crate) use crate::apis::{encoded, query};

/// Client of a cluster. Clones are cheap and share their connections.
///
/// All methods need a tokio runtime. Frequent lookups and pushes share one WebSocket for each
/// address and runtime.
#[derive(Debug, Clone)]
pub struct Client {
    apis: Arc<Apis>,
    within: Duration,
    /// Further wait for a push that may be stored.
    store_wait: Duration,
    /// Parameters about the age of answers.
    freshness: Vec<(&'static str, String)>,
    /// Query of a lookup, without its question mark.
    lookup_query: Arc<str>,
}

impl Client {
    /// Creates a client for these addresses, separated by commas: any gateways or directory nodes
    /// of one cluster. See [`Self::builder`] for keys and certificates.
    ///
    /// # Errors
    /// If an address can't be used.
    pub fn new(addresses: &str) -> Result<Self, Error> {
        Self::builder(addresses).build()
    }

    /// Begins a client with more settings.
    pub fn builder(addresses: &str) -> ClientBuilder {
        ClientBuilder::new(addresses)
    }

    /// The same client, whose look-ups are answered from the memory of the asked process. They may
    /// be older than `age_max`.
    #[must_use]
    pub fn cached(&self, age_max: Duration) -> Self {
        let age_max = age_max.as_millis().to_string();
        self.with(&[
            ("consistency", "cached".to_owned()),
            ("max_stale_ms", age_max),
        ])
    }

    /// The same client, whose look-ups and pushes know at least this revision, such as the one in
    /// an earlier answer.
    #[must_use]
    pub fn since(&self, revision: u64) -> Self {
        self.with(&[("min_revision", revision.to_string())])
    }

    fn with(&self, parameters: &[(&'static str, String)]) -> Self {
        let kept = self
            .freshness
            .iter()
            .filter(|(name, _)| parameters.iter().all(|(other, _)| other != name));
        let freshness: Vec<_> = kept.chain(parameters).cloned().collect();

        Self {
            lookup_query: lookup_query(&freshness, self.within),
            freshness,
            ..self.clone()
        }
    }

    /// Sends a request to a route for which this client has no method, and returns the JSON of the
    /// answer; `null` if it has none.
    ///
    /// ```no_run
    /// # use switchboard_client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.request("PUT", "/v1/bans/mallory", &serde_json::json!({ "reason": "spam" })).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        body: &impl Serialize,
    ) -> Result<Value, Error> {
        let method = Method::from_bytes(method.to_ascii_uppercase().as_bytes());
        let method = method.map_err(|_| Error::argument("the method is no word of HTTP"))?;

        let body = if method == Method::GET {
            Bytes::new()
        } else {
            json(body)?
        };
        let is_repeatable = method == Method::GET;
        let call = ApiRequest {
            method,
            path: path.to_owned(),
            body,
            is_repeatable,
            ..self.base_request()
        };

        let answer = self.apis.send(&call).await?;
        if answer.body.is_empty() {
            Ok(Value::Null)
        } else {
            read(&call, &answer)
        }
    }

    #[cfg(feature = "registry")]
    pub(crate) fn apis(&self) -> &Apis {
        &self.apis
    }

    /// Maximum wait for an answer.
    #[cfg(feature = "registry")]
    pub(crate) fn within(&self) -> Duration {
        self.within
    }

    fn base_request(&self) -> ApiRequest {
        ApiRequest {
            within: self.within,
            ..ApiRequest::default()
        }
    }

    /// Path with the query of this client.
    fn with_freshness(&self, path: impl Into<String>) -> String {
        let fresh: Vec<_> = pairs(&self.freshness).collect();
        path.into() + &query(&fresh)
    }

    /// Sends a request, and reads the JSON of its answer.
    pub(crate) async fn ask<A: DeserializeOwned>(&self, call: &ApiRequest) -> Result<A, Error> {
        read(call, &self.apis.send(call).await?)
    }

    /// Like [`Self::ask`], for a request that may travel on a stream.
    async fn ask_about<A: DeserializeOwned>(
        &self,
        subject: Subject<'_>,
        call: &ApiRequest,
    ) -> Result<A, Error> {
        read(call, &self.apis.send_about(Some(subject), call).await?)
    }

    /// Reads an object through its route, as fresh as the client wants it.
    async fn look_up<A: DeserializeOwned>(
        &self,
        path: &str,
        filters: &[(&str, Option<&str>)],
    ) -> Result<A, Error> {
        let filters = query(filters);
        let separator = if filters.is_empty() { '?' } else { '&' };
        let path = format!("{path}{filters}{separator}{}", self.lookup_query);
        self.ask(&ApiRequest::get(path, self.within)).await
    }
}

fn pairs<'a>(
    parameters: &'a [(&'static str, String)],
) -> impl Iterator<Item = (&'a str, Option<&'a str>)> {
    parameters
        .iter()
        .map(|(name, value)| (*name, Some(value.as_str())))
}

/// Query of a lookup. The API gives up before the client does, so that its reason arrives.
fn lookup_query(freshness: &[(&'static str, String)], within: Duration) -> Arc<str> {
    let patience = (within / 5 * 4).as_millis().clamp(1, 60_000).to_string();
    let all: Vec<_> = pairs(freshness)
        .chain([("timeout_ms", Some(&*patience))])
        .collect();
    query(&all).trim_start_matches('?').into()
}

fn read<A: DeserializeOwned>(call: &ApiRequest, answer: &Response) -> Result<A, Error> {
    serde_json::from_slice(&answer.body).map_err(|error| {
        let why = format!(
            "the answer to {} can't be read ({error}); does the address belong to Switchboard?",
            call.path
        );
        Error::without_answer(why, call.method != Method::GET)
    })
}

/// JSON of a body.
pub(crate) fn json(body: &impl Serialize) -> Result<Bytes, Error> {
    let text = serde_json::to_vec(body)
        .map_err(|error| Error::argument(format!("a value has no JSON form: {error}")))?;
    Ok(text.into())
}

/// Header with a value that a caller chose.
fn header(name: &'static str, value: &str) -> Result<HeaderMap, Error> {
    let value = value
        .parse()
        .map_err(|_| Error::argument(format!("{name}: {value:?} is not one line of ASCII text")))?;
    Ok(HeaderMap::from_iter([(
        hyper::header::HeaderName::from_static(name),
        value,
    )]))
}
