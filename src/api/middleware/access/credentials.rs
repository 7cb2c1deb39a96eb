//! Key in the headers of a request.

use std::sync::Arc;

use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use switchboard_directory::{ApiKey, KeyHash};
use switchboard_wire::http::ErrorCode;

use crate::extract::validity::check_expiry;
use crate::{Backend, Error};

/// Header for callers whose `Authorization` is for a proxy.
pub(crate) const X_API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// Scheme of a key in the header `Authorization`.
const BEARER: &[u8] = b"bearer";

/// Whether the headers have a key, valid or not.
pub(crate) fn has_key(headers: &HeaderMap) -> bool {
    keys_in(headers).next().is_some()
}

/// Keys in `Authorization: Bearer …` and `X-API-Key`. Other schemes are for proxies.
fn keys_in(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let bearers = headers
        .get_all(header::AUTHORIZATION)
        .iter()
        .filter_map(bearer);
    let named = headers
        .get_all(X_API_KEY)
        .iter()
        .map(|value| value.as_bytes().trim_ascii());
    bearers.chain(named).filter(|key| !key.is_empty())
}

/// Text of the one key in the headers.
pub(crate) fn key_of(headers: &HeaderMap) -> Result<&str, Error> {
    let mut keys = keys_in(headers);
    let Some(key) = keys.next() else {
        return Err(unauthorized(
            "this request needs a key; send it as `Authorization: Bearer KEY`",
        ));
    };
    if keys.any(|other| other != key) {
        return Err(Error::bad_request(
            "Authorization, X-API-Key: they have different keys; send one",
        ));
    }

    std::str::from_utf8(key).map_err(|_| unknown())
}

/// Credentials of the scheme `Bearer`, in any letter case.
fn bearer(value: &HeaderValue) -> Option<&[u8]> {
    let value = value.as_bytes().trim_ascii();
    let (scheme, key) = value.split_at_checked(BEARER.len())?;
    let is_bearer =
        scheme.eq_ignore_ascii_case(BEARER) && key.first().is_none_or(u8::is_ascii_whitespace);
    is_bearer.then(|| key.trim_ascii())
}

/// Finds a valid key by its text. For a route that `serves_recovery`, a node that runs alone takes
/// the keys on its disk.
pub(crate) fn find(
    backend: &dyn Backend,
    text: &str,
    serves_recovery: bool,
) -> Result<Arc<ApiKey>, Error> {
    let hash = KeyHash::of(text);
    let key = match backend.key(&hash) {
        Ok(known) => known.ok_or_else(unknown)?,
        Err(why) => {
            let node = backend.role().node().filter(|_| serves_recovery);
            let stored = node.and_then(|node| node.stored_key(&hash));
            stored.ok_or_else(|| Error::new(ErrorCode::Unavailable, why))?
        }
    };

    check_expiry(&key)?;
    Ok(key)
}

fn unknown() -> Error {
    unauthorized("the key of this request is unknown, or was revoked")
}

fn unauthorized(why: &str) -> Error {
    Error::new(ErrorCode::Unauthorized, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_in_either_header_and_in_any_notation() {
        const AUTHORIZATION: HeaderName = header::AUTHORIZATION;
        for (given, expected) in [
            (&[(AUTHORIZATION, "Bearer k")][..], Ok("k")),
            (&[(AUTHORIZATION, "  bEARER \t k  ")], Ok("k")),
            (&[(X_API_KEY, " k ")], Ok("k")),
            (&[(AUTHORIZATION, "Basic dTpw"), (X_API_KEY, "k")], Ok("k")),
            (&[(AUTHORIZATION, "Bearer k"), (X_API_KEY, "k")], Ok("k")),
            (&[(AUTHORIZATION, "Bearer k"), (X_API_KEY, "")], Ok("k")),
            (
                &[(AUTHORIZATION, "Bearer k"), (X_API_KEY, "l")],
                Err("different"),
            ),
            (&[(X_API_KEY, "k"), (X_API_KEY, "l")], Err("different")),
            (&[(AUTHORIZATION, "Bearer")], Err("needs a key")),
            (&[(AUTHORIZATION, "Bearerk")], Err("needs a key")),
            (&[(AUTHORIZATION, "Basic dTpw")], Err("needs a key")),
            (&[(X_API_KEY, "\u{fc}")], Ok("\u{fc}")),
            (&[], Err("needs a key")),
        ] {
            let mut headers = HeaderMap::new();
            for (name, value) in given {
                headers.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
            }
            match (key_of(&headers), expected) {
                (Ok(key), Ok(expected)) => assert_eq!(key, expected),
                (Err(refused), Err(why)) => {
                    assert!(refused.into_body().error.message.contains(why), "{given:?}")
                }
                (found, _) => panic!("{given:?}: {found:?}"),
            }
        }
    }
}
