//! Check of query parameters, and the warnings about [unknown names](crate::extract::unknown_names). The
//! interface of goim has parameters of its own, and ignores others as goim does.

use axum::extract::{MatchedPath, Query, Request};
use axum::http::Method;
use axum::middleware::Next;
use axum::response::Response;

use crate::access::{IgnoredApp, rules};
use crate::compat::goim;
use crate::extract::unknown_names::UnknownNames;
use crate::{Error, spelling};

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
    "directory_node",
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

/// Checks the parameters of a request, and adds the warnings about unknown names to its answer.
pub(crate) async fn check(mut request: Request, next: Next) -> Result<Response, Error> {
    let unknown = UnknownNames::of(request.headers());
    if request.uri().query().is_some_and(|query| !query.is_empty())
        && let Some(route) = request.extensions().get::<MatchedPath>()
        && !goim::is_path(route.as_str())
        && let Ok(Query(pairs)) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
    {
        let is_read = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
        let takes_app = rules::find(route.as_str(), request.method()).is_ok_and(rules::Rule::takes_app)
            && request.extensions().get::<IgnoredApp>().is_none();
        let names: Vec<&str> =
            pairs.iter().map(|(name, _)| &**name).filter(|name| !takes_app || *name != "app").collect();
        let known = if is_read { OF_READS } else { of_write(route.as_str()) };
        check_names(&names, known, &unknown).map_err(|why| Error::bad_request(format!("query: {why}")))?;
    }
    request.extensions_mut().insert(unknown.clone());
    let mut response = next.run(request).await;
    unknown.report(response.headers_mut());
    Ok(response)
}

fn check_names(names: &[&str], known: &[&str], unknown: &UnknownNames) -> Result<(), String> {
    for name in names.iter().filter(|name| !known.contains(name)) {
        if unknown.meet("parameter", name, known)?.is_some_and(|meant| !names.contains(&meant)) {
            return Err(spelling::unknown("parameter", name, known));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_near_miss_of_an_absent_parameter_is_refused() {
        let check = |names: &[&str], known| check_names(names, known, &UnknownNames::Reported(Default::default()));
        let of_delete = of_write("/v1/connections/{id}");
        assert_eq!(check(&["code", "cod", "trace"], of_delete), Ok(()));
        assert_eq!(check(&["cod"], of_delete).unwrap_err(), "unknown parameter `cod`; did you mean `code`?");
        for foreign in ["_", "lastEventId", "utm_source", "x", "pretty", "access_token", "user_agent"] {
            assert_eq!(check(&[foreign], OF_READS), Ok(()), "{foreign}");
            assert!(check_names(&[foreign], OF_READS, &UnknownNames::Refused).is_err(), "{foreign}");
        }
        for misspelt in ["from_revison", "consistancy", "timeout", "type", "users", "offline_after"] {
            assert!(check(&[misspelt], OF_READS).is_err(), "{misspelt}");
        }
    }
}
