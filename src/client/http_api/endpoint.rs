//! Address of one API, with its credentials.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::header::{AUTHORIZATION, HeaderName, HeaderValue};
use hyper::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;

use switchboard_wire::http::APP_HEADER;

/// Address of an API without credentials.
pub(crate) struct Endpoint {
    /// `scheme://host:port`, with the path of a proxy if there is one.
    url: String,
    uri: Uri,
    /// `host:port`.
    address: Arc<str>,
    credentials: HeaderMap,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.url)
    }
}

impl Endpoint {
    /// Reads an address: a URL, or `host:port` for `http`. User and password in it are for a proxy.
    /// The key of a service then has a header of its own.
    ///
    /// # Errors
    /// A sentence that names the mistake, without the password.
    pub(super) fn read(text: &str, key: Option<&str>) -> Result<Self, String> {
        let (scheme, rest) = text
            .trim()
            .split_once("://")
            .unwrap_or(("http", text.trim()));
        let scheme = scheme.to_ascii_lowercase();
        let rest = rest.trim_end_matches('/');
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (proxy, host) = match authority.rsplit_once('@') {
            Some((proxy, host)) => (Some(proxy), host),
            None => (None, authority),
        };

        let url = format!("{scheme}://{host}{path}");
        let uri: Option<Uri> = url.parse().ok().filter(|_| !path.contains(['?', '#', '@']));
        let is_http = matches!(&*scheme, "http" | "https");
        let has_host = |uri: &Uri| uri.host().is_some_and(|host| !host.is_empty());
        let Some(uri) = uri.filter(|uri| is_http && has_host(uri)) else {
            // A password that contains a slash is in the path.
            let shown = url.rsplit_once('@').map_or(&*url, |(_, host)| host);
            return Err(format!(
                "{shown:?} is no address of an API; it is written as http://host:port or https://host"
            ));
        };

        let host = uri.host().unwrap_or_default();
        Ok(Self {
            address: format!("{host}:{}", port_of(&uri)).into(),
            url,
            uri,
            credentials: credentials(proxy, key)?,
        })
    }

    /// Selects an app in all requests.
    pub(super) fn in_app(mut self, app: Option<&str>) -> Result<Self, String> {
        if let Some(app) = app {
            let value = HeaderValue::try_from(app.trim())
                .ok()
                .filter(|value| !value.is_empty());
            self.credentials.insert(
                APP_HEADER,
                value.ok_or_else(|| format!("{app:?} is no id of an app"))?,
            );
        }
        Ok(self)
    }

    /// Host and port.
    pub(crate) fn host(&self) -> (&str, u16) {
        let host = self.uri.host().unwrap_or_default().trim_matches(['[', ']']);
        (host, port_of(&self.uri))
    }

    /// `host:port`, for messages.
    pub(super) fn address(&self) -> Arc<str> {
        Arc::clone(&self.address)
    }

    /// Whether requests carry a key or a password without TLS.
    pub(crate) fn exposes_secrets(&self) -> bool {
        let has = |name: &str| self.credentials().contains_key(name);
        !self.is_encrypted() && (has("authorization") || has("x-api-key"))
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    pub(crate) fn credentials(&self) -> &HeaderMap {
        &self.credentials
    }

    /// URI of a path with its query.
    pub(super) fn uri(&self, path: &str) -> Result<Uri, String> {
        format!("{}{path}", self.url)
            .parse()
            .map_err(|error| format!("{path:?} is no path: {error}"))
    }
}

fn port_of(uri: &Uri) -> u16 {
    let is_encrypted = uri.scheme_str() == Some("https");
    uri.port_u16()
        .unwrap_or(if is_encrypted { 443 } else { 80 })
}

/// Headers with the credentials for a proxy, and with the key of the service.
fn credentials(proxy: Option<&str>, key: Option<&str>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    if let Some(proxy) = proxy {
        let (user, password) = proxy.split_once(':').unwrap_or((proxy, ""));
        let mut plain: Vec<u8> = percent_decode_str(user).collect();
        plain.push(b':');
        plain.extend(percent_decode_str(password));
        headers.insert(
            AUTHORIZATION,
            secret(format!("Basic {}", STANDARD.encode(plain)))?,
        );
    }

    match key.map(str::trim).filter(|key| !key.is_empty()) {
        None => {}
        Some(key) if proxy.is_some() => {
            headers.insert(
                HeaderName::from_static("x-api-key"),
                secret(key.to_owned())?,
            );
        }
        Some(key) => {
            headers.insert(AUTHORIZATION, secret(format!("Bearer {key}"))?);
        }
    }
    Ok(headers)
}

fn secret(text: String) -> Result<HeaderValue, String> {
    let mut value =
        HeaderValue::try_from(text).map_err(|_| "the key is not one line of text".to_owned())?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_write_them() {
        for (text, url) in [
            (" 10.0.0.1:8101/ ", "http://10.0.0.1:8101"),
            (
                "HTTPS://Switchboard.example.com",
                "https://Switchboard.example.com",
            ),
            ("http://[::1]:81//", "http://[::1]:81"),
            ("https://user:secret@host/prefix/", "https://host/prefix"),
        ] {
            let endpoint = Endpoint::read(text, None).unwrap();
            assert_eq!(endpoint.to_string(), url);
            assert_eq!(
                endpoint
                    .uri("/v1/a%2Fb?c=d")
                    .unwrap()
                    .to_string()
                    .to_lowercase(),
                format!("{url}/v1/a%2Fb?c=d").to_lowercase()
            );
        }
        assert_eq!(
            Endpoint::read("http://[::1]:81", None).unwrap().host(),
            ("::1", 81)
        );
        for text in [
            "",
            "http://",
            "ftp://host",
            "http://host?a=b",
            "http://user:sec/ret@host",
        ] {
            let why = Endpoint::read(text, None).expect_err(text);
            assert!(
                why.contains("http://host:port") && !why.contains("sec"),
                "{why}"
            );
        }
    }

    #[test]
    fn a_key_leaves_the_header_of_a_proxy_alone_and_is_not_shown() {
        let direct = Endpoint::read("http://host", Some("swk_1\n")).unwrap();
        assert_eq!(direct.credentials()[AUTHORIZATION], "Bearer swk_1");
        let proxied = Endpoint::read("http://us%40er:a@host", Some("swk_1")).unwrap();
        assert_eq!(proxied.credentials()[AUTHORIZATION], "Basic dXNAZXI6YQ==");
        assert_eq!(proxied.credentials()["x-api-key"], "swk_1");
        assert!(!format!("{proxied:?} {:?}", proxied.credentials()).contains("swk"));
        assert!(Endpoint::read("http://host", Some("a\nb")).is_err());
    }
}
