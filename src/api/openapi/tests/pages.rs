//! Comparison of the description with the pages in `docs/`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{description, operations, query};
use crate::ApiLimits;
use crate::route::Route;

const APPS: &str = include_str!("../../../../docs/guides/apps.md");
const HTTP_API: &str = include_str!("../../../../docs/reference/http-api.md");
const GOIM: &str = include_str!("../../../../docs/migrate/goim.md");
const KEYS: &str = include_str!("../../../../docs/operate/keys.md");
const SESSIONS: &str = include_str!("../../../../docs/guides/custom-gateways.md");
const WATCHES: &str = include_str!("../../../../docs/guides/watches.md");
const WEBHOOKS: &str = include_str!("../../../../docs/guides/webhooks.md");

/// Row of a table: its cells.
type Row<'p> = Vec<&'p str>;

/// Tables below a heading, up to the next heading. The first row of each has the titles.
fn tables<'p>(page: &'p str, heading: &str) -> Vec<Vec<Row<'p>>> {
    let lines = page.lines().skip_while(|line| {
        line.trim_start_matches('#').trim() != heading || !line.starts_with('#')
    });
    let section: Vec<&str> = lines
        .skip(1)
        .take_while(|line| !line.starts_with('#'))
        .collect();
    let tables = section
        .split(|line| !line.starts_with('|'))
        .filter(|table| !table.is_empty());
    let cells = |line: &&'p str| line.trim_matches('|').split('|').map(str::trim).collect();
    let tables: Vec<Vec<Row<'p>>> = tables
        .map(|table| table.iter().map(cells).collect())
        .collect();
    assert!(!tables.is_empty(), "there is no table below {heading:?}");
    tables
}

/// Rows of the tables whose first title is `title`, without their titles.
fn rows<'p>(page: &'p str, heading: &str, title: &str) -> Vec<Row<'p>> {
    let tables = tables(page, heading)
        .into_iter()
        .filter(|table| table[0][0].starts_with(title));
    let rows: Vec<_> = tables.flat_map(|table| table.into_iter().skip(2)).collect();
    assert!(
        !rows.is_empty(),
        "there is no table {title:?} below {heading:?}"
    );
    rows
}

/// Texts in backquotes.
fn code(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// Routes in a text such as `` `GET`, `HEAD /v1/users/{user}` ``, each with its method, or `*`.
fn routes(text: &str) -> Vec<(&str, &str)> {
    let mut methods = Vec::new();
    let mut routes = Vec::new();
    for code in code(text) {
        let (method, path) = match code.split_once(' ') {
            Some((method, path)) => (method, path),
            None if code.starts_with('/') => ("*", code),
            None => {
                methods.push(code);
                continue;
            }
        };
        routes.extend(
            methods
                .drain(..)
                .chain([method])
                .map(|method| (method, path)),
        );
    }
    routes
}

fn is_of(operation: &Route, (method, path): &(&str, &str)) -> bool {
    let is_path = match path.strip_suffix('…') {
        Some(start) => operation.path.starts_with(start),
        None => operation.path == *path,
    };
    is_path && [operation.method, "*"].contains(method)
}

#[test]
fn the_page_lists_all_routes_with_their_roles() {
    let rows = rows(HTTP_API, "Routes", "Route");
    let rows: Vec<_> = rows
        .iter()
        .map(|row| (routes(row[0]), code(row[1]).collect::<Vec<_>>(), row[1]))
        .collect();
    let description = description(&ApiLimits::default());
    for operation in operations() {
        let Route { method, path, .. } = operation;
        if operation.answers.is_empty() {
            continue;
        }
        let listed = rows
            .iter()
            .find(|(routes, ..)| routes.iter().any(|route| is_of(operation, route)));
        let (_, roles, text) =
            listed.unwrap_or_else(|| panic!("{method} {path} is not on the page"));
        let role = description["paths"][path][method.to_lowercase()]["x-role"]
            .as_str()
            .unwrap();
        let is_role = roles.contains(&role) || (role == "none" && text.starts_with("none"));
        assert!(is_role, "{method} {path}: {role} is not {text}");
    }
    for route in rows.iter().flat_map(|(routes, ..)| routes) {
        assert!(
            operations().any(|operation| is_of(operation, route)),
            "there is no route {route:?}"
        );
    }
}

/// Whether a path on a page, such as `/v1/users/alice`, belongs to a route.
fn fits(route: &str, path: &str) -> bool {
    let route: Vec<_> = route.split('/').collect();
    let path: Vec<_> = path.split('/').collect();
    route.len() == path.len()
        && route
            .iter()
            .zip(path)
            .all(|(part, text)| part.starts_with('{') || *part == text)
}

#[test]
fn requests_on_all_pages_have_a_route_and_its_parameters() {
    let mut count = 0;
    for page in [APPS, HTTP_API, GOIM, KEYS, SESSIONS, WATCHES, WEBHOOKS] {
        for request in page.lines().flat_map(|line| code(line).chain([line])) {
            let Some((method, target)) = request.split_once(' ') else {
                continue;
            };
            let is_ours = target.starts_with("/v1/") || target.starts_with("/goim/");
            if !is_ours || !["GET", "HEAD", "POST", "PUT", "DELETE"].contains(&method) {
                continue;
            }
            let (path, parameters) = target.split_once('?').unwrap_or((target, ""));
            let operation = operations()
                .find(|operation| operation.method == method && fits(operation.path, path));
            let operation =
                operation.unwrap_or_else(|| panic!("there is no route for {request:?}"));
            for parameter in parameters
                .split('&')
                .filter(|parameter| !parameter.is_empty())
            {
                let name = parameter.split('=').next().unwrap();
                assert!(
                    query(operation).contains(name),
                    "{request:?}: there is no parameter {name}"
                );
            }
            count += 1;
        }
    }
    assert!(count > 60, "{count}");
}

#[test]
fn the_page_lists_all_errors() {
    let limits = ApiLimits::default();
    let failures = operations().flat_map(|operation| operation.all_failures(&limits));
    let code_of = |code: &Value| code.as_str().unwrap().to_owned();
    let described: BTreeSet<_> = failures
        .map(|failure| {
            (
                failure.status,
                code_of(&serde_json::to_value(failure.code).unwrap()),
            )
        })
        .collect();
    let mut listed = BTreeSet::new();
    for row in rows(HTTP_API, "Errors", "Status") {
        for status in row[0].split(", ") {
            listed
                .extend(code(row[1]).map(|code| (status.parse::<u16>().unwrap(), code.to_owned())));
        }
    }
    // The first is the result of one operation of a batch, the second of a wrong method, and the
    // third of a request on a session stream.
    for (status, code) in [
        (409, "connection_limit"),
        (405, "method_not_allowed"),
        (410, "gone"),
    ] {
        assert!(listed.remove(&(status, code.to_owned())), "{code}");
    }
    assert_eq!(described, listed);
}

/// Fields in a table of a page.
struct Fields {
    page: &'static str,
    heading: &'static str,
    title: &'static str,
    /// Schemas that have these fields.
    schemas: &'static [&'static str],
    /// Whether the table has all fields of the schemas.
    is_complete: bool,
}

const fn all(
    page: &'static str,
    heading: &'static str,
    title: &'static str,
    schemas: &'static [&'static str],
) -> Fields {
    Fields {
        page,
        heading,
        title,
        schemas,
        is_complete: true,
    }
}

const fn some(
    page: &'static str,
    heading: &'static str,
    title: &'static str,
    schemas: &'static [&'static str],
) -> Fields {
    Fields {
        page,
        heading,
        title,
        schemas,
        is_complete: false,
    }
}

const FIELDS: &[Fields] = &[
    all(HTTP_API, "Pushes", "Field", &["PushBody"]),
    all(APPS, "Fields", "Field", &["AppBody"]),
    some(SESSIONS, "register", "Field", &["OpBody"]),
    some(SESSIONS, "Open a session", "Request field", &["SyncBody"]),
];

#[test]
fn the_pages_name_the_fields_of_bodies() {
    let description = description(&ApiLimits::default());
    for Fields {
        page,
        heading,
        title,
        schemas,
        is_complete,
    } in FIELDS
    {
        let fields = |schema: &&str| {
            let properties = description["components"]["schemas"][schema]["properties"].as_object();
            properties
                .unwrap_or_else(|| panic!("{schema} has no fields"))
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        let described: BTreeSet<String> = schemas.iter().flat_map(fields).collect();
        let listed: BTreeSet<String> = rows(page, heading, title)
            .iter()
            .flat_map(|row| code(row[0]))
            .map(str::to_owned)
            .collect();
        let unknown: Vec<_> = listed.difference(&described).collect();
        let missing: Vec<_> = described
            .difference(&listed)
            .filter(|_| *is_complete)
            .collect();
        assert!(
            unknown.is_empty() && missing.is_empty(),
            "{heading}: unknown {unknown:?}, missing {missing:?}"
        );
    }
}
