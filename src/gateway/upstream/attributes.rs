//! Parts of a client's opening request that the authorization service receives.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Query, Request};
use axum::http::{HeaderMap, HeaderName, Uri, header};
use switchboard_push::trace::Trace;

use crate::connection::handle::Handle;
use crate::settings::UpstreamSettings;

/// Attributes of an upgrade request: address and headers of the client.
#[derive(Debug, Default)]
pub(crate) struct RequestAttributes {
    pub(super) remote: Option<Arc<str>>,
    pub(super) origin: Option<String>,
    pub(super) user_agent: Option<String>,
    pub(super) cookie: Option<String>,
    /// Headers and query parameters that the operator has named, and that the request has.
    pub(super) headers: BTreeMap<String, String>,
    pub(super) query: BTreeMap<String, String>,
    pub(super) trace: Option<Arc<Trace>>,
    /// Whether the cookie or headers were left out, because a foreign page sent the request.
    pub(super) is_withheld: bool,
}

impl From<Option<Arc<str>>> for RequestAttributes {
    /// Attributes of a client without headers.
    fn from(remote: Option<Arc<str>>) -> Self {
        Self {
            remote,
            ..Self::default()
        }
    }
}

impl RequestAttributes {
    /// Selects the parts of a request that the service receives.
    pub(crate) fn of(
        request: &Request,
        settings: &UpstreamSettings,
        remote: Option<Arc<str>>,
        trace: Option<Arc<Trace>>,
    ) -> Self {
        let headers = request.headers();
        let named = |name: &HeaderName| Some((name.to_string(), header_text(headers, name)?));

        Self {
            remote,
            origin: header_text(headers, &header::ORIGIN),
            user_agent: header_text(headers, &header::USER_AGENT),
            cookie: header_text(headers, &header::COOKIE),
            headers: settings.connect_headers.iter().filter_map(named).collect(),
            query: parameters(request.uri(), &settings.connect_query),
            trace,
            is_withheld: false,
        }
    }

    /// Leaves out the credentials that a browser adds for any page. A proxy may have turned them
    /// into headers.
    pub(crate) fn withhold_credentials(&mut self) {
        self.is_withheld = self.cookie.is_some() || !self.headers.is_empty();
        self.cookie = None;
        self.headers.clear();
    }

    /// Attributes of a connected client, whose headers are no longer known.
    pub(crate) fn of_connected(handle: &Handle) -> Self {
        Self {
            trace: handle.trace.clone(),
            ..handle.client.remote.clone().into()
        }
    }
}

/// All values of a header as one text.
fn header_text(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    let separator = match name.as_str() {
        "cookie" => "; ",
        "user-agent" => " ",
        _ => ", ",
    };

    let values = headers.get_all(name).iter();
    let texts: Vec<_> = values.map(|value| decoded(value.as_bytes())).collect();
    (!texts.is_empty()).then(|| texts.join(separator))
}

/// Text in UTF-8, or else in Latin-1, which browsers and Node use for headers.
fn decoded(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) => text.to_owned(),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

/// Query parameters with these names. The last value counts, as for those of the gateway.
fn parameters(uri: &Uri, names: &[String]) -> BTreeMap<String, String> {
    if names.is_empty() {
        return BTreeMap::new();
    }

    let Query(mut all) = Query::<BTreeMap<String, String>>::try_from_uri(uri).unwrap_or_default();
    all.retain(|name, _| names.contains(name));
    all
}
