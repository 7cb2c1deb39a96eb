//! Check of query parameters, and the warnings about [unknown
//! names](crate::extract::unknown_names). The interface of goim has parameters of its own, and
//! ignores others as goim does.

use axum::http::Method;
use axum::http::request::Parts;
use smallvec::SmallVec;

use crate::extract::request::Query;
use crate::extract::unknown_names::UnknownNames;
use crate::route::{Route, RouteTable};
use crate::rule::is_goim_path;
use crate::{Error, spelling};

type Names<'a> = SmallVec<[&'a str; 8]>;

/// Checks the parameters of a request. The result collects the warnings for its answer.
pub(super) fn check(
    table: &RouteTable,
    route: &Route,
    request: &Parts,
) -> Result<UnknownNames, Error> {
    let unknown = UnknownNames::of(&request.headers);
    if request.uri.query().is_none() || is_goim_path(route.path) {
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
