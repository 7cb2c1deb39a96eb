//! Signed requests of services, and their refusals.

use std::sync::Arc;

use axum::extract::{FromRequestParts, RawPathParams, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use md5::{Digest, Md5};
use percent_encoding::percent_decode_str;
use switchboard_directory::{App, Apps};
use switchboard_push::trace::Trace;
use switchboard_push::view::FreshnessError;
use switchboard_runtime::clock;

use crate::error::shortened;
use crate::extract::tenant::Tenant;
use crate::extract::validity::Validity;
use crate::extract::{body, request};
use crate::pusher::find_app;
use crate::pusher::limits::BODY_BYTES_MAX;
use crate::pusher::signature::{check_secret, is_signed};
use crate::{Api, Error};

/// Maximum distance between the time of a request and this machine's clock, in seconds.
const SKEW_S_MAX: u64 = 600;

/// Answer without success. Its body is a sentence, which the libraries show.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) StatusCode, pub(super) String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, shortened(self.1)).into_response()
    }
}

impl From<String> for Refusal {
    fn from(why: String) -> Self {
        Self(StatusCode::BAD_REQUEST, why)
    }
}

impl From<&str> for Refusal {
    fn from(why: &str) -> Self {
        why.to_owned().into()
    }
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self(error.http_status(), error.into_body().error.message)
    }
}

impl From<FreshnessError> for Refusal {
    fn from(stale: FreshnessError) -> Self {
        Self(StatusCode::SERVICE_UNAVAILABLE, stale.to_string())
    }
}

/// Parameters of a query, with names in lower case, ordered by name.
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    fn read(query: &str) -> Self {
        let pairs = form_urlencoded::parse(query.as_bytes());
        let mut pairs: Vec<_> = pairs
            .map(|(name, value)| (name.to_lowercase(), value.into_owned()))
            .collect();
        pairs.sort_by(|one, other| one.0.cmp(&other.0));
        Self(pairs)
    }

    /// Value of a parameter; empty if it is missing.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0
            .iter()
            .find(|(known, _)| known == name)
            .map_or("", |(_, value)| value)
    }

    /// Checks the key, the time and the signature.
    fn check(&self, app: &App, method: &str, path: &str, now_s: u64) -> Result<(), String> {
        if app.pusher_key().is_none() {
            return Err(format!(
                "The app does not speak Pusher; run `switchboard apps update {} --pusher`",
                app.id
            ));
        }
        if self.get("auth_key") != &*app.key {
            return Err(String::from(
                "auth_key is missing, or is not the key of this app",
            ));
        }

        let at_s: u64 = self
            .get("auth_timestamp")
            .parse()
            .map_err(|_| "auth_timestamp is not a Unix time in seconds")?;
        if at_s.abs_diff(now_s) > SKEW_S_MAX {
            return Err(format!(
                "Timestamp expired: Given timestamp ({at_s}) not within {SKEW_S_MAX}s of server time ({now_s})"
            ));
        }

        let signed = self.0.iter().filter(|(name, _)| name != "auth_signature");
        let query = signed
            .map(|(name, value)| format!("{name}={value}"))
            .collect::<Vec<_>>()
            .join("&");
        let text = |path: &str| format!("{method}\n{path}\n{query}");
        let signature = self.get("auth_signature");

        // The library for Node signs the path before it escapes it.
        let paths = [path.into(), percent_decode_str(path).decode_utf8_lossy()];
        if paths
            .iter()
            .any(|path| is_signed(app, &text(path), signature))
        {
            return Ok(());
        }

        let text = text(path);
        Err(format!(
            "Invalid signature: you should have sent HmacSHA256Hex({text:?}, your_secret_key), but you sent {signature:?}"
        ))
    }
}

/// Request that a service has signed with the secret of its app.
pub(super) struct SignedRequest {
    pub(super) app: Arc<App>,
    /// Channel or user in the path; empty if the route has none.
    pub(super) name: String,
    pub(super) query: Parameters,
    pub(super) body: Bytes,
    pub(super) trace: Option<Arc<Trace>>,
    pub(super) parts: Parts,
}

/// Checks the signature of a request, and runs its handler for as long as its app is served.
pub(super) fn signed<F>(
    request: Request,
    api: Api,
    handler: fn(Api, SignedRequest) -> F,
) -> BoxFuture<'static, Response>
where
    F: Future<Output: IntoResponse> + Send + 'static,
{
    Box::pin(async move {
        let request = match SignedRequest::read(request, &api).await {
            Ok(request) => request,
            Err(refusal) => return refusal.into_response(),
        };

        let validity = Validity::of_app(&request.app);
        validity
            .limit(&*api.backend, handler(api.clone(), request))
            .await
            .map_err(Refusal::from)
            .into_response()
    })
}

impl SignedRequest {
    async fn read(request: Request, api: &Api) -> Result<Self, Refusal> {
        let unauthorized = |why| Refusal(StatusCode::UNAUTHORIZED, why);
        if let Some(why) = api.backend.shut_out().or_else(|| api.backend.loading()) {
            return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why));
        }

        let trace = request::trace(&request);
        let (mut parts, body) = request.into_parts();
        let path = RawPathParams::from_request_parts(&mut parts, &())
            .await
            .map_err(|_| "The path is not UTF-8")?;
        let segment = |wanted| {
            path.iter()
                .find(|(name, _)| *name == wanted)
                .map(|(_, value)| value)
        };
        let query = Parameters::read(parts.uri.query().unwrap_or_default());

        let id = segment("app");
        let select = |apps: &Apps| {
            id.map_or_else(|| apps.with_key(query.get("auth_key")), |id| apps.get(id))
                .cloned()
        };
        let app = find_app(&*api.backend, select)
            .await?
            .ok_or_else(|| match id {
                Some(id) => Refusal(StatusCode::NOT_FOUND, format!("There is no app {id:?}")),
                None => unauthorized(String::from("auth_key is not the key of an app")),
            })?;
        check_secret(&app).map_err(|why| Refusal(StatusCode::SERVICE_UNAVAILABLE, why))?;

        let check =
            |path: &str| query.check(&app, parts.method.as_str(), path, clock::wall_ms() / 1000);
        // Some libraries sign the prefix that a proxy has removed.
        let prefix = parts
            .headers
            .get("x-forwarded-prefix")
            .and_then(|prefix| prefix.to_str().ok());
        let mut checked = check(parts.uri.path());
        if checked.is_err()
            && let Some(prefix) = prefix
        {
            let prefix = prefix.trim_end_matches('/');
            checked = check(&format!("{prefix}{}", parts.uri.path()));
        }
        checked.map_err(unauthorized)?;

        if !app.settings.enabled {
            return Err(Refusal(
                StatusCode::FORBIDDEN,
                String::from("The app is disabled"),
            ));
        }
        parts.extensions.insert(Tenant::named(&app.id)?);

        let body = body::raw(
            Request::from_parts(parts.clone(), body),
            BODY_BYTES_MAX,
            &api.limits,
        );
        let body = Validity::of_app(&app).limit(&*api.backend, body).await??;

        let digest = hex::encode(Md5::digest(&body));
        let claimed = query.get("body_md5");
        let needs_digest = !claimed.is_empty() || !body.is_empty();
        if needs_digest && !claimed.eq_ignore_ascii_case(&digest) {
            return Err(unauthorized(format!(
                "Invalid body_md5: the body has the digest {digest}"
            )));
        }

        Ok(Self {
            app,
            name: segment("name").unwrap_or_default().to_owned(),
            query,
            body,
            trace,
            parts,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_covers_method_path_and_query_for_ten_minutes() {
        let app = App::new("4711", "key-4711", "secret-4711", 0);
        let query = "info=user%5Fcount&auth_key=key-4711&auth_timestamp=1790000000&auth_version=1.0&Filter_By_Prefix=presence-\
                     &auth_signature=cc28c1ae44142be0b236ca54fcce1c333e96fab86032c5fcfd32d0172bd328f5";
        let check = |more: &str, method, path, now_s| {
            Parameters::read(&format!("{query}{more}"))
                .check(&app, method, path, now_s)
                .is_ok()
        };
        let path = "/apps/4711/channels";
        let now_s = 1_790_000_000;
        assert!(
            check("", "GET", path, now_s + 600) && check("", "GET", "/apps/%34711/channels", now_s)
        );
        assert!(!check("", "GET", path, now_s + 601) && !check("", "GET", path, now_s - 601));
        assert!(
            !check("", "POST", path, now_s)
                && !check("", "GET", "/", now_s)
                && !check("&a=b", "GET", path, now_s)
        );
    }
}
