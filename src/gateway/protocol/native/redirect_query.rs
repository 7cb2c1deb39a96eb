//! Parameters of a client's URL that the authorization service needs at the next gateway, too.
//!
//! A client with a `connect` frame may take a redirect as its whole URL. A client with credentials
//! in its request builds a query itself, so it gets the plain URL.

use percent_encoding::percent_decode_str;

/// Parameters for the redirects of one client, in the client's own encoding.
#[derive(Debug)]
pub(super) struct RedirectQuery(Box<str>);

impl RedirectQuery {
    /// Selects the parameters with these names, except `app`, which every client adds itself.
    pub(super) fn select(query: &str, names: &[String]) -> Option<Self> {
        let is_named = |pair: &&str| {
            let name = pair.split_once('=').map_or(*pair, |(name, _)| name);
            let name = name.replace('+', " ");
            let name = percent_decode_str(&name).decode_utf8_lossy();
            name != "app" && names.iter().any(|named| *named == name)
        };

        let pairs: Vec<_> = query.split('&').filter(is_named).collect();
        (!pairs.is_empty()).then(|| Self(pairs.join("&").into()))
    }

    /// URL of a gateway with these parameters after its own.
    pub(super) fn added_to(&self, url: &str) -> String {
        let separator = if url.contains('?') { '&' } else { '?' };
        format!("{url}{separator}{}", self.0)
    }
}
