//! Routes for the message rules of an app, and for the message store of the cluster.

use std::ops::RangeInclusive;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_directory::limits::{RETAINED_AGE_S, RETAINED_BYTES, RETAINED_COUNT};
use switchboard_directory::{
    MessageRule, MessageRules, Retention, Revision, Role, StoreChoice, scope,
};
use switchboard_push::view::{AtRevision, View};
use switchboard_wire::http::{
    MessageRuleBody, MessageRuleDetails, MessageRuleList, MessageStoreDetails, MessageStoreReport,
    StoreEngine,
};
use switchboard_wire::request::{DirectoryRequest, RuleRequest};

use super::{admin_changes, keys, store_report};
use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All),
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<MessageRuleList>(
            200,
            "Rules of the app, ordered by name.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/message-rules", |request, api| {
            list.call(request, api)
        })
        .named("listMessageRules", "List message rules")
    },
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All).audited("rule.set"),
        parameters: &[parameter::RULE],
        description: "A rule keeps what the body leaves out. The most specific pattern of all rules decides the limits \
                      of a stream, and a limit that is left out falls for no stream.",
        body: Some(Content::of::<MessageRuleBody>(
            r#"{"topics":["room:*"],"count":100,"age_s":3600}"#,
        )),
        answers: &[Success::json::<MessageRuleDetails>(200, "The rule.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/message-rules/{name}", |request, api| {
            put.call(request, api)
        })
        .named("setMessageRule", "Create or change a message rule")
    },
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All).audited("rule.remove"),
        parameters: &[parameter::RULE],
        description: "Stored messages stay until they expire, and a later rule makes them readable again.",
        answers: &[Success::empty(204, "The rule is removed.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/message-rules/{name}", |request, api| {
            remove.call(request, api)
        })
        .named("removeMessageRule", "Remove a message rule")
    },
    Route {
        rule: Rule {
            reach: Reach::Nothing,
            ..Rule::of_cluster(Role::Read)
        },
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<MessageStoreReport>(
            200,
            "The store, in any state.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/message-store", |request, api| {
            get_store.call(request, api)
        })
        .named("getMessageStore", "Show the message store")
    },
];

/// `GET /v1/message-rules`: every process has all rules.
async fn list(State(api): State<Api>, tenant: Tenant, query: Query) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let read = fresh.read(api.backend.view(), rules_of).await?;

    let rules = read
        .value
        .of_app(tenant.app())
        .iter()
        .flat_map(|of_app| &of_app.rules)
        .map(|rule| details(rule))
        .collect();
    let list = MessageRuleList {
        rules,
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &list))
}

fn rules_of(view: &dyn View) -> AtRevision<Arc<MessageRules>> {
    let revision = view.revision();
    AtRevision {
        value: view.message_rules(),
        revision,
    }
}

/// `PUT /v1/message-rules/{name}`
async fn put(
    State(api): State<Api>,
    tenant: Tenant,
    name: Segment,
    request: Request,
) -> Result<Response, Error> {
    let name = tenant.stored(&request::name("name", name.text())?);
    let body = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    admin_changes::until_current(&api).await?;
    let rule = rule(name, &body, &api.backend.view().message_rules())?;

    let answer = details(&rule);
    let revision = change(&api, RuleRequest::Put(Arc::new(rule))).await?;
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// `DELETE /v1/message-rules/{name}`
async fn remove(State(api): State<Api>, tenant: Tenant, name: Segment) -> Result<Response, Error> {
    let name = tenant.stored(&request::name("name", name.text())?);
    let revision = change(&api, RuleRequest::Remove(name)).await?;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

/// `GET /v1/message-store`
async fn get_store(State(api): State<Api>, query: Query) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let read = fresh.read(api.backend.view(), rules_of).await?;
    let all = read.value;

    let mut report = MessageStoreReport {
        place: store_details(all.store()),
        ..MessageStoreReport::default()
    };
    if all.store().is_some() {
        report.in_use = Some(all.apps().any(|app| !app.rules.is_empty()));
        store_report::complete(&mut report, api.backend.store(), fresh.within()).await;
    }
    Ok(read.headers.json(StatusCode::OK, &report))
}

/// Requests a change from the leader, and waits until it is in force.
async fn change(api: &Api, request: RuleRequest) -> Result<Revision, Error> {
    let revision = admin_changes::commit(api, DirectoryRequest::Rule(request)).await?;
    admin_changes::until_in_force(api, revision).await;
    Ok(revision)
}

/// Rule that results from a body and the `current` rules.
fn rule(
    name: Arc<str>,
    body: &MessageRuleBody,
    current: &MessageRules,
) -> Result<MessageRule, Error> {
    let mut rule = current.named(&name).cloned().unwrap_or(MessageRule {
        name,
        topics: Vec::new(),
        users: Vec::new(),
        retention: Retention::DEFAULT,
        is_preset: false,
        unconfirmed_after_s: None,
    });
    rule.is_preset = false;

    if let Some(topics) = &body.topics {
        rule.topics = keys::patterns("topics", topics)?;
    }
    if let Some(users) = &body.users {
        rule.users = keys::patterns("users", users)?;
    }
    if rule.topics.is_empty() && rule.users.is_empty() {
        return Err(Error::bad_request(
            "topics, users: name at least one pattern, such as room:* or *",
        ));
    }

    let kept = current.retention_without_loss(&rule);
    rule.retention = Retention {
        count: limit("count", body.count, &RETAINED_COUNT)?.unwrap_or(kept.count),
        age_s: limit("age_s", body.age_s, &RETAINED_AGE_S)?.unwrap_or(kept.age_s),
        bytes: limit("bytes", body.bytes, &RETAINED_BYTES)?.unwrap_or(kept.bytes),
    };
    rule.unconfirmed_after_s = report_delay(&rule, body.unconfirmed_after_s, current)?;
    Ok(rule)
}

/// Value of `unconfirmed_after_s` for a rule. If the body has none, no inbox loses its events.
fn report_delay(
    rule: &MessageRule,
    wanted: Option<u64>,
    current: &MessageRules,
) -> Result<Option<u32>, Error> {
    let kept = || {
        rule.unconfirmed_after_s
            .or_else(|| current.displaced_report_delay(rule))
    };
    let delay_s = match wanted {
        Some(0) => None,
        Some(_) if rule.users.is_empty() => {
            let why =
                "unconfirmed_after_s: only inboxes are confirmed, and the rule has no `users`";
            return Err(Error::bad_request(why));
        }
        None if rule.users.is_empty() => None,
        _ => wanted.or_else(|| kept().map(u64::from)),
    };

    let age_s = rule.retention.age_s;
    let below_age = |delay_s: u64| {
        let valid = u32::try_from(delay_s)
            .ok()
            .filter(|delay_s| *delay_s < age_s);
        valid.ok_or_else(|| {
            Error::bad_request(format!(
                "unconfirmed_after_s: {delay_s} is not below age_s, which is {age_s}; lower it, or turn it off with 0"
            ))
        })
    };
    delay_s.map(below_age).transpose()
}

/// Checks an optional number of a rule.
pub(super) fn limit(
    field: &str,
    value: Option<u64>,
    range: &RangeInclusive<u32>,
) -> Result<Option<u32>, Error> {
    let Some(value) = value else { return Ok(None) };
    if let Ok(value) = u32::try_from(value)
        && range.contains(&value)
    {
        return Ok(Some(value));
    }

    let why = format!("{field}: {} to {}, not {value}", range.start(), range.end());
    Err(Error::bad_request(why))
}

fn details(rule: &MessageRule) -> MessageRuleDetails {
    let texts = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
    MessageRuleDetails {
        name: scope::bare(&rule.name).to_owned(),
        topics: texts(&rule.topics),
        users: texts(&rule.users),
        count: rule.retention.count,
        age_s: rule.retention.age_s,
        bytes: rule.retention.bytes,
        unconfirmed_after_s: rule.unconfirmed_after_s,
    }
}

pub(super) fn store_details(store: Option<StoreChoice>) -> MessageStoreDetails {
    MessageStoreDetails {
        engine: store.map(|store| {
            if store.is_external {
                StoreEngine::Redis
            } else {
                StoreEngine::Embedded
            }
        }),
        node: store
            .filter(|store| !store.is_external && store.node != StoreChoice::NOBODY)
            .map(|store| store.node),
    }
}
