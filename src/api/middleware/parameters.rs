//! Check of the query parameters and the conditions of a request against those of its route. The
//! interfaces of goim and Pusher ignore [unknown names](crate::extract::unknown_names), as their
//! originals do.

use axum::http::Method;
use axum::http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH, IF_UNMODIFIED_SINCE};
use axum::http::request::Parts;
use smallvec::SmallVec;

use crate::extract::request::Query;
use crate::extract::unknown_names::UnknownNames;
use crate::route::{Route, RouteTable};
use crate::{Error, spelling};

type Names<'a> = SmallVec<[&'a str; 8]>;

/// Headers that make a write depend on the state of its target.
const CONDITIONS: [(HeaderName, &str); 3] = [
    (IF_MATCH, "If-Match"),
    (IF_NONE_MATCH, "If-None-Match"),
    (IF_UNMODIFIED_SINCE, "If-Unmodified-Since"),
];

/// Checks the parameters of a request. The result says how its body is read, and collects the
/// warnings for its answer.
pub(super) fn check(
    table: &RouteTable,
    route: &Route,
    request: &Parts,
) -> Result<UnknownNames, Error> {
    if route.is_foreign() {
        return Ok(UnknownNames::Ignored);
    }

    let unknown = if route.is_write() {
        check_conditions(route, request)?;
        UnknownNames::Refused
    } else {
        UnknownNames::of_read(&request.headers)
    };
    if request.uri.query().is_none() {
        return Ok(unknown);
    }

    let takes_app = route.rule.takes_app();
    let query = Query::of(&request.uri);
    let names: Names<'_> = query
        .pairs()
        .map(|(name, _)| name)
        .filter(|name| !takes_app || *name != "app")
        .collect();

    let is_read = matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS);
    let own: Names<'_> = route.query().collect();
    let known = if is_read { &*table.of_reads } else { &*own };

    check_names(&names, known, &unknown)
        .map_err(|why| Error::bad_request(format!("query: {why}")))?;
    Ok(unknown)
}

/// Refuses a condition that the route would not test.
fn check_conditions(route: &Route, request: &Parts) -> Result<(), Error> {
    for (header, name) in CONDITIONS {
        let is_declared = || route.parameters().any(|known| known.name == name);
        if request.headers.contains_key(header) && !is_declared() {
            return Err(Error::bad_request(format!(
                "{name}: this route takes no such condition"
            )));
        }
    }
    Ok(())
}

fn check_names(names: &[&str], known: &[&str], unknown: &UnknownNames) -> Result<(), String> {
    for name in names.iter().filter(|name| !known.contains(name)) {
        let meant = unknown.check("parameter", name, known)?;
        if meant.is_some_and(|meant| !names.contains(&meant)) {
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
        let check = |names: &[&str], known| {
            check_names(names, known, &UnknownNames::Reported(Default::default()))
        };
        let table = RouteTable::new(
            &crate::catalog::GROUPS
                .iter()
                .flat_map(crate::route::Group::routes)
                .collect::<Vec<_>>(),
        );
        let of_delete: Vec<_> = table
            .at("/v1/connections/c")
            .unwrap()
            .with(&Method::DELETE)
            .unwrap()
            .query()
            .collect();
        let of_delete = &*of_delete;
        let of_reads = &*table.of_reads;
        assert_eq!(check(&["code", "cod", "trace"], of_delete), Ok(()));
        assert_eq!(
            check(&["cod"], of_delete).unwrap_err(),
            "unknown parameter `cod`; did you mean `code`?"
        );
        for foreign in [
            "_",
            "lastEventId",
            "utm_source",
            "x",
            "pretty",
            "access_token",
            "user_agent",
        ] {
            assert_eq!(check(&[foreign], of_reads), Ok(()), "{foreign}");
            assert!(
                check_names(&[foreign], of_reads, &UnknownNames::Refused).is_err(),
                "{foreign}"
            );
        }
        for misspelt in [
            "from_revison",
            "consistancy",
            "timeout",
            "type",
            "users",
            "offline_after",
        ] {
            assert!(check(&[misspelt], of_reads).is_err(), "{misspelt}");
        }
    }
}
