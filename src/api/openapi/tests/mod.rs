//! Comparison of the description with the routes.

mod pages;

use std::collections::BTreeSet;

use super::groups::GROUPS;
use super::operation::Operation;
use super::*;
use crate::access::rules::RULES;

fn operations() -> impl Iterator<Item = &'static Operation> {
    GROUPS.iter().flat_map(|group| group.operations)
}

/// Query parameters of an operation.
fn query(operation: &Operation) -> BTreeSet<&'static str> {
    let all = operation.parameters.iter().copied().flatten();
    all.filter(|parameter| parameter.place == "query").map(|parameter| parameter.name).collect()
}

#[test]
fn every_route_is_described_once() {
    let described: Vec<_> = operations().map(|operation| (operation.method, operation.path)).collect();
    let unique: BTreeSet<_> = described.iter().copied().collect();
    assert_eq!(unique.len(), described.len(), "a route is described twice");
    let ids: BTreeSet<_> = operations().map(|operation| operation.id).collect();
    assert_eq!(ids.len(), described.len(), "two operations have the same ID");
    // Another test compares the rules with the routes of the router.
    for rule in RULES {
        let is_described =
            unique.iter().any(|(method, path)| *path == rule.path && [*method, "*"].contains(&rule.method));
        assert!(is_described, "{} {} is not described", rule.method, rule.path);
    }
    for operation in operations() {
        assert_eq!(operation.rule().path, operation.path);
        let names = operation.path.matches('{').count();
        assert_eq!(parameter::of_path(operation.path).count(), names, "{}", operation.path);
    }
}

#[test]
fn refusals_of_the_parser_promise_no_body() {
    let description = description(&ApiLimits::default());
    for name in ["414_too_large", "431_too_large"] {
        let response = &description["components"]["responses"][name];
        assert!(response["description"].is_string() && response["content"].is_null(), "{name}: {response}");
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
                let target = reference.strip_prefix('#').and_then(|pointer| whole.pointer(pointer));
                assert!(target.is_some(), "{reference} leads nowhere");
            }
            fields.values().for_each(|field| check_references(field, whole));
        }
        Value::Array(items) => items.iter().for_each(|item| check_references(item, whole)),
        _ => {}
    }
}
