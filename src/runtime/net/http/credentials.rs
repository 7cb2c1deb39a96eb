//! Credentials in URLs. Requests send them as HTTP Basic, or as the headers that they list; logs
//! and answers hide them, and the directory stores them encrypted.

use std::borrow::Cow;
use std::collections::BTreeMap;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Uri};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use percent_encoding::percent_decode_str;

use crate::secrets::{ClusterSecrets, is_sealed};
use crate::signature::{Signer, SigningKeys};
use crate::{clock, random};

/// Replacement for a secret.
const MASK: &str = "***";

/// Start of credentials that are headers: lines of `name:value` in base64.
const HEADERS: &str = "swheaders1:";

/// Maximum bytes of these lines. Their URL stays within the directory's limit when it is encrypted.
const HEADER_BYTES_MAX: usize = 1500;

/// Headers that describe the connection or the length of the body.
const RESERVED: [&str; 6] = [
    "connection",
    "content-length",
    "expect",
    "host",
    "transfer-encoding",
    "upgrade",
];

/// Header among the credentials of a URL that is never sent: the text of the [`SigningKeys`] with
/// which each request is signed.
pub const SIGNING_KEYS: &str = "switchboard-signing-keys";

/// Replaces the [`SIGNING_KEYS`] among the headers of a URL by the signature of this body.
pub(super) fn sign(headers: &mut HeaderMap, body: &[u8]) {
    let keys = headers
        .remove(SIGNING_KEYS)
        .and_then(|text| SigningKeys::from_text(text.to_str().ok()?));
    let Some(keys) = keys else {
        return;
    };

    let id = format!("msg_{}", random::nonce());
    headers.extend(Signer::with(&keys).sign(&id, clock::wall_ms() / 1000, body));
}

/// Whether a request would carry one of the headers of a URL.
pub(super) fn has_secret(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| name != SIGNING_KEYS)
}

/// Whether the plain credentials of a URL list this header.
pub(super) fn has_header(url: &str, name: &str) -> bool {
    split(url)
        .and_then(|parts| listed_headers(parts.credentials))
        .is_some_and(|headers| headers.contains_key(name))
}

/// Host, path and query of a URL.
pub fn location_of(url: &str) -> &str {
    match split(url) {
        Some(parts) => parts.location,
        None => url.split_once("://").map_or(url, |(_, location)| location),
    }
}

/// Splits a URL into the URL without credentials and the equivalent headers.
pub(super) fn take(uri: Uri) -> (Uri, HeaderMap) {
    let Some((credentials, host)) = uri
        .authority()
        .and_then(|authority| authority.as_str().rsplit_once('@'))
    else {
        return (uri, HeaderMap::new());
    };
    let headers = listed_headers(credentials)
        .unwrap_or_else(|| HeaderMap::from_iter([(AUTHORIZATION, basic(credentials))]));

    let host = host
        .parse()
        .expect("what follows the credentials of an authority is one");
    let mut parts = uri.into_parts();
    parts.authority = Some(host);
    let uri = Uri::from_parts(parts).expect("only the authority is another one");
    (uri, headers)
}

fn basic(credentials: &str) -> HeaderValue {
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let mut plain: Vec<u8> = percent_decode_str(user).collect();
    plain.push(b':');
    plain.extend(percent_decode_str(password));

    let mut header = HeaderValue::try_from(format!("Basic {}", STANDARD.encode(plain)))
        .expect("base64 is one line");
    header.set_sensitive(true);
    header
}

/// Headers that credentials of [`with_headers`] list; `None` for any other credentials.
fn listed_headers(credentials: &str) -> Option<HeaderMap> {
    let encoded = credentials.strip_prefix(HEADERS)?;
    let lines = String::from_utf8(URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()?;

    let parse = |line: &str| {
        let (name, value) = line.split_once(':')?;
        header(name, value).ok()
    };
    lines.lines().map(parse).collect()
}

/// Reason why headers can't become the credentials of a URL. It never contains a header's value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HeadersError {
    /// A name is invalid.
    #[error("a name is not that of a header")]
    InvalidName,
    /// This header describes the connection or the length of the body.
    #[error("{0} belongs to the connection")]
    Reserved(HeaderName),
    /// The value of this header is invalid.
    #[error("{0} has a control character")]
    InvalidValue(HeaderName),
    /// The URL has a mask in place of its credentials.
    #[error("they replace all credentials, so give the URL without {MASK}@, or with its password")]
    MaskedCredentials,
    /// The headers have this number of bytes, which is too many.
    #[error("they have {0} bytes; at most {max}", max = HEADER_BYTES_MAX)]
    TooLarge(usize),
}

/// Checks a header.
fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), HeadersError> {
    let parsed = HeaderName::try_from(name.trim()).map_err(|_| HeadersError::InvalidName)?;
    if RESERVED.contains(&parsed.as_str()) {
        return Err(HeadersError::Reserved(parsed));
    }

    let Ok(mut value) = HeaderValue::try_from(value.trim()) else {
        return Err(HeadersError::InvalidValue(parsed));
    };
    value.set_sensitive(true);
    Ok((parsed, value))
}

/// URL whose requests have these headers. They become its credentials, so they are hidden and
/// encrypted like a password.
///
/// # Errors
/// If a header is invalid, the headers are too large, or the credentials of the URL are masked.
pub fn with_headers(url: &str, headers: &BTreeMap<String, String>) -> Result<String, HeadersError> {
    if headers.is_empty() {
        return Ok(url.to_owned());
    }
    let Some((scheme, _)) = url.split_once("://") else {
        return Ok(url.to_owned());
    };
    let credentials = split(url).map(|parts| parts.credentials);
    if credentials == Some(MASK) {
        return Err(HeadersError::MaskedCredentials);
    }

    let mut all: HeaderMap = headers
        .iter()
        .map(|(name, value)| header(name, value))
        .collect::<Result<_, _>>()?;
    if let Some(credentials) = credentials {
        all.entry(AUTHORIZATION).or_insert(basic(credentials));
    }

    let lines: Vec<u8> = all
        .iter()
        .flat_map(|(name, value)| [name.as_ref(), &b":"[..], value.as_bytes(), b"\n"].concat())
        .collect();
    if lines.len() > HEADER_BYTES_MAX {
        return Err(HeadersError::TooLarge(lines.len()));
    }

    let encoded = URL_SAFE_NO_PAD.encode(lines);
    let location = location_of(url);
    Ok(format!("{scheme}://{HEADERS}{encoded}@{location}"))
}

/// Parts of a URL that has credentials: `scheme://credentials@location`.
struct UrlParts<'a> {
    scheme: &'a str,
    credentials: &'a str,
    location: &'a str,
}

impl UrlParts<'_> {
    /// Purpose of the key for the credentials of this URL. So a caller who copies encrypted
    /// credentials into a URL with another host does not get them decrypted.
    fn purpose(&self) -> String {
        format!("credentials for {}://{}", self.scheme, self.location)
    }

    /// The same URL with other credentials.
    fn with_credentials(&self, credentials: &str) -> String {
        format!("{}://{credentials}@{}", self.scheme, self.location)
    }
}

/// Splits a URL; `None` if it has no credentials.
fn split(url: &str) -> Option<UrlParts<'_>> {
    let (scheme, rest) = url.split_once("://")?;
    let authority_end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let at = rest[..authority_end].rfind('@')?;
    Some(UrlParts {
        scheme,
        credentials: &rest[..at],
        location: &rest[at + 1..],
    })
}

/// URL to store in place of this one: its credentials are encrypted with the secret that is in use.
/// `None` if they are so already, can't be read, or if there are none.
pub fn seal_url(secrets: &ClusterSecrets, url: &str) -> Option<String> {
    let parts = split(url)?;
    let purpose = parts.purpose();
    let plain = if is_sealed(parts.credentials) {
        let opened = secrets.open(&purpose, &parts.credentials.replace('_', "/"))?;
        if opened.is_current {
            return None;
        }
        opened.text
    } else {
        parts.credentials.to_owned()
    };

    // A slash would end the authority.
    let sealed = secrets.seal(&purpose, &plain).replace('/', "_");
    Some(parts.with_credentials(&sealed))
}

/// URL with plain credentials; `None` if no secret decrypts them.
pub fn open_url<'a>(secrets: Option<&ClusterSecrets>, url: &'a str) -> Option<Cow<'a, str>> {
    let Some(parts) = split(url).filter(|parts| is_sealed(parts.credentials)) else {
        return Some(url.into());
    };

    let opened = secrets?.open(&parts.purpose(), &parts.credentials.replace('_', "/"))?;
    Some(parts.with_credentials(&opened.text).into())
}

/// URL for API answers and settings, without user and password. A text that is no URL stays
/// unchanged.
pub fn without_password(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else {
        return url.to_owned();
    };

    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    if let Some((_, host)) = authority.rsplit_once('@') {
        return format!("{scheme}://{MASK}@{host}{path}");
    }

    // A password that contains a slash makes the URL invalid, but the error must not show the
    // password either.
    let port = match authority.rsplit_once(':') {
        // The colons in the brackets of an IPv6 address begin no port.
        Some((_, port)) if !authority.ends_with(']') => port,
        _ => "",
    };
    let has_odd_port = !port.chars().all(|c| c.is_ascii_digit());
    match rest.rsplit_once('@') {
        Some((_, host)) if has_odd_port => format!("{scheme}://{MASK}@{host}"),
        _ => url.to_owned(),
    }
}

/// URL for logs and errors, without user, password and the values of its query, which may be keys.
pub fn without_secrets(url: &str) -> String {
    let url = without_password(url);
    let Some((path, query)) = url.split_once('?') else {
        return url;
    };

    let masked = query.split('&').map(|pair| match pair.split_once('=') {
        Some((name, _)) => format!("{name}={MASK}"),
        None => MASK.to_owned(),
    });
    format!("{path}?{}", masked.collect::<Vec<_>>().join("&"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_plain_credentials(url: &str) -> bool {
        split(url).is_some_and(|parts| !is_sealed(parts.credentials))
    }

    #[test]
    fn headers_travel_as_hidden_credentials() {
        let with = |url: &str, name: &str, value: &str| {
            with_headers(url, &BTreeMap::from([(name.into(), value.into())]))
        };
        let url = with("https://user:secret@host/a?b=@", " X-Token", "hush: 1\n").unwrap();
        assert_eq!(without_password(&url), "https://***@host/a?b=@");
        let (uri, sent) = take(url.parse().unwrap());
        assert_eq!(uri, "https://host/a?b=@");
        assert_eq!(
            [&sent["x-token"], &sent["authorization"]],
            ["hush: 1", "Basic dXNlcjpzZWNyZXQ="]
        );
        let long = "hush".repeat(400);
        for (name, value) in [
            ("Host", "hush"),
            ("a b", "hush"),
            ("a", "hush\r\nb: c"),
            ("a", &long),
        ] {
            assert!(
                !with("http://host/", name, value)
                    .unwrap_err()
                    .to_string()
                    .contains("hush")
            );
        }
        assert!(with("http://***@host/", "a", "b").is_err());
    }

    #[test]
    fn credentials_become_a_header_and_leave_the_url() {
        for (url, plain, header) in [
            (
                "http://user:secret@host/path?a=b",
                "http://host/path?a=b",
                Some("Basic dXNlcjpzZWNyZXQ="),
            ),
            (
                "https://us%40er:s%3Acret@[::1]:8/",
                "https://[::1]:8/",
                Some("Basic dXNAZXI6czpjcmV0"),
            ),
            (
                "http://token@host:80/",
                "http://host:80/",
                Some("Basic dG9rZW46"),
            ),
            ("http://host/@path", "http://host/@path", None),
        ] {
            let (uri, sent) = take(url.parse().unwrap());
            assert_eq!(
                (
                    uri.to_string().as_str(),
                    sent.get(AUTHORIZATION).map(|it| it.to_str().unwrap())
                ),
                (plain, header)
            );
        }
    }

    #[test]
    fn no_text_shows_a_secret() {
        for (url, shown) in [
            ("http://user:secret@host/path", "http://***@host/path"),
            ("http://user:ab/cret@host/path", "http://***@host/path"),
            ("http://[::1]/a@b", "http://[::1]/a@b"),
            (
                "https://host/@path?key=secret&b",
                "https://host/@path?key=***&***",
            ),
            ("http://[::1]:80/a@b", "http://[::1]:80/a@b"),
            ("ftp://user:secret@host", "ftp://***@host"),
            ("a word", "a word"),
        ] {
            assert_eq!(without_secrets(url), shown, "{url}");
        }
        assert_eq!(
            without_password("http://a:b@host/?c=d"),
            "http://***@host/?c=d"
        );
    }

    #[test]
    fn credentials_are_encrypted_for_their_url_and_follow_the_cluster_secret() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let secrets = |letters: &[&str]| {
            std::fs::write(
                file.path(),
                letters
                    .iter()
                    .map(|letter| letter.repeat(32) + "\n")
                    .collect::<String>(),
            )
            .unwrap();
            ClusterSecrets::read(&[file.path().to_owned()]).unwrap()
        };
        let old = secrets(&["a"]);
        let both = secrets(&["b", "a"]);
        let new = secrets(&["b"]);
        let long = format!("http://ann:hunter{}@shop.test", "_2".repeat(300));
        for url in [
            "https://ann:hunter%2F@shop.test:8443/a@b?c",
            "http://hunter@shop.test/",
            &long,
        ] {
            let sealed = seal_url(&old, url).unwrap();
            assert!(
                !sealed.contains("hunter")
                    && has_plain_credentials(url)
                    && !has_plain_credentials(&sealed)
            );
            assert_eq!(without_password(&sealed), without_password(url));
            assert_eq!(seal_url(&old, &sealed), None, "it is done");
            assert_eq!(
                (open_url(Some(&new), &sealed), open_url(None, &sealed)),
                (None, None)
            );
            assert_eq!(
                open_url(Some(&new), &seal_url(&both, &sealed).unwrap()).unwrap(),
                url
            );
            assert_eq!(
                open_url(Some(&old), &sealed.replace("shop.test", "thief.test")),
                None
            );
        }
        assert_eq!(seal_url(&old, "http://shop.test/a@b"), None);
    }
}
