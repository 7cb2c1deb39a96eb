//! Check of query parameters.
//!
//! Unknown parameters of a write are refused, because the write would do something else than
//! intended. Reads ignore unknown parameters, which browsers and proxies may add, unless one looks
//! like a misspelt known parameter. The interface of goim has parameters of its own, and ignores
//! others as goim does.

use axum::extract::{MatchedPath, Query, Request};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;

use super::access::rules;
use super::{Error, goim, spelling};

/// Parameters for the freshness of a read.
const FRESHNESS: &[&str] = &["consistency", "max_stale_ms", "min_revision", "timeout_ms"];

/// All parameters of reads.
const OF_READS: &[&str] = &[
    "consistency",
    "max_stale_ms",
    "min_revision",
    "timeout_ms",
    "user",
    "gateway",
    "device",
    "topic",
    "prefix",
    "limit",
    "cursor",
    "from_revision",
    "types",
    "offline_after_ms",
    "revision",
    "check",
    "key",
    "all_apps",
];

/// Parameters of a write.
fn of_write(route: &str) -> &'static [&'static str] {
    match route {
        "/v1/connections/{id}" => &["code", "reason", "timeout_ms"],
        "/v1/users:lookup" | "/v1/users:push" | "/v1/push:batch" | "/v1/broadcast" => FRESHNESS,
        "/v1/users/{user}/subscribe" | "/v1/users/{user}/unsubscribe" => FRESHNESS,
        _ if route.ends_with("/push") => FRESHNESS,
        _ => &[],
    }
}

/// Refuses a request with an unknown or misspelt parameter.
pub(super) async fn check(request: Request, next: Next) -> Result<Response, Error> {
    if request.uri().query().is_some_and(|query| !query.is_empty())
        && let Some(route) = request.extensions().get::<MatchedPath>()
        && !goim::is_path(route.as_str())
        && let Ok(Query(pairs)) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
    {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let takes_app = rules::find(route.as_str(), request.method()).is_ok_and(rules::Rule::takes_app);
        for (name, _) in pairs.iter().filter(|(name, _)| !takes_app || name != "app") {
            check_name(name, is_read, route.as_str())?;
        }
    }
    Ok(next.run(request).await)
}

fn check_name(name: &str, is_read: bool, route: &str) -> Result<(), Error> {
    let known = if is_read { OF_READS } else { of_write(route) };
    if known.contains(&name) || (is_read && spelling::nearest(name, known).is_none()) {
        return Ok(());
    }
    let why = match known {
        [] => format!("unknown parameter `{name}`; this route takes none in its query, its fields go into the body"),
        known => spelling::unknown("parameter", name, known),
    };
    Err(Error::bad_request(format!("query: {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_parameter_is_refused_and_a_foreign_one_only_by_writes() {
        let check =
            |name, is_read, route| check_name(name, is_read, route).map_err(|error| error.into_body().error.message);
        assert_eq!(check("timeout_ms", false, "/v1/users/{user}/push"), Ok(()));
        assert_eq!(check("code", false, "/v1/connections/{id}"), Ok(()));
        let refused = check("cod", false, "/v1/connections/{id}").unwrap_err();
        assert_eq!(refused, "query: unknown parameter `cod`; did you mean `code`?");
        assert!(check("until", false, "/v1/bans/{user}").unwrap_err().contains("into the body"));
        for foreign in ["_", "lastEventId", "utm_source", "x", "pretty", "access_token"] {
            assert_eq!(check(foreign, true, "/v1/watch"), Ok(()), "{foreign}");
            assert!(check(foreign, false, "/v1/broadcast").is_err(), "{foreign}");
        }
        for misspelt in ["from_revison", "consistancy", "timeout", "type", "users", "offline_after"] {
            assert!(check(misspelt, true, "/v1/watch").is_err(), "{misspelt}");
        }
    }
}
