//! Comparison of the description with the routes.

mod pages;

use std::collections::BTreeSet;

use super::*;
use crate::catalog::GROUPS;
use crate::route::Route;

fn description(limits: &ApiLimits) -> Value {
    super::description(GROUPS, limits)
}

fn operations() -> impl Iterator<Item = &'static Route> {
    GROUPS.iter().flat_map(Group::routes)
}

/// Query parameters of a route.
fn query(route: &Route) -> BTreeSet<&'static str> {
    route.query().collect()
}

#[test]
fn each_route_has_a_name_of_its_own_and_declares_the_parameters_of_its_path() {
    let ids: BTreeSet<_> = operations()
        .map(|route| route.id)
        .filter(|id| !id.is_empty())
        .collect();
    assert_eq!(ids.len(), operations().count());
    for route in operations() {
        let in_path: Vec<_> = route
            .path
            .split('{')
            .skip(1)
            .filter_map(|rest| rest.split('}').next())
            .collect();
        let declared = route
            .parameters()
            .filter(|parameter| parameter.place == "path");
        assert_eq!(
            declared.map(|parameter| parameter.name).collect::<Vec<_>>(),
            in_path,
            "{}",
            route.path
        );
    }
}

#[test]
fn refusals_of_the_parser_promise_no_body() {
    let description = description(&ApiLimits::default());
    for name in ["414_too_large", "431_too_large"] {
        let response = &description["components"]["responses"][name];
        assert!(
            response["description"].is_string() && response["content"].is_null(),
            "{name}: {response}"
        );
    }
}

#[test]
fn references_lead_somewhere() {
    let description = description(&ApiLimits::default());
    check_references(&description, &description);
}

fn check_references(part: &Value, whole: &Value) {
    match part {
        Value::Object(fields) => {
            if let Some(Value::String(reference)) = fields.get("$ref") {
                let target = reference
                    .strip_prefix('#')
                    .and_then(|pointer| whole.pointer(pointer));
                assert!(target.is_some(), "{reference} leads nowhere");
            }
            for field in fields.values() {
                check_references(field, whole);
            }
        }
        Value::Array(items) => {
            for item in items {
                check_references(item, whole);
            }
        }
        _ => {}
    }
}
