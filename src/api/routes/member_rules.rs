//! Routes for the member rules of an app.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_deadline::Deadline;
use switchboard_directory::limits::{MEMBER_GRACE_MS_DEFAULT, PRESENCE_GRACE_MS_MAX};
use switchboard_directory::{MemberRule, Role, scope};
use switchboard_push::view::{AtRevision, View};
use switchboard_wire::http::{MemberRuleBody, MemberRuleInfo, MemberRuleList};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::{admin_changes, keys, message_rules};
use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Longest wait of a new rule for the members that have subscribed already.
const REPORTS_WITHIN: Duration = Duration::from_secs(3);

/// Interval between two requests for the missing reports.
const REPORTS_EVERY: Duration = Duration::from_millis(50);

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All),
        parameters: &[parameter::OF_READS],
        answers: &[Success::json::<MemberRuleList>(
            200,
            "Rules of the app, ordered by name.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/member-rules", |request, api| {
            list.call(request, api)
        })
        .named("listMemberRules", "List member rules")
    },
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All).audited("member_rule.set"),
        parameters: &[parameter::RULE],
        description: "A rule keeps what the body leaves out. The request waits up to 3 s until all gateways and \
                      servers have reported their members.",
        body: Some(Content::of::<MemberRuleBody>(r#"{"topics":["room:*"]}"#)),
        answers: &[Success::json::<MemberRuleInfo>(200, "The rule.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/member-rules/{name}", |request, api| {
            put.call(request, api)
        })
        .named("setMemberRule", "Create or change a member rule")
    },
    Route {
        rule: Rule::of_app(Role::Admin, Reach::All).audited("member_rule.remove"),
        parameters: &[parameter::RULE],
        description: "Topics without another rule lose their members. Subscriptions stay.",
        answers: &[Success::empty(204, "The rule is removed.")],
        failures: &[failure::NOT_FOUND, failure::TIMEOUT],
        ..Route::new("DELETE", "/v1/member-rules/{name}", |request, api| {
            remove.call(request, api)
        })
        .named("removeMemberRule", "Remove a member rule")
    },
];

/// `GET /v1/member-rules`: every process has all rules.
async fn list(State(api): State<Api>, tenant: Tenant, query: Query) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let look = |view: &dyn View| AtRevision {
        revision: view.revision(),
        value: api.backend.member_rules(),
    };
    let read = fresh.read(api.backend.view(), look).await?;

    let of_app = read.value.of_app(tenant.app());
    let rules = of_app.iter().flat_map(|of_app| &of_app.rules);
    let list = MemberRuleList {
        rules: rules.map(|rule| info(rule)).collect(),
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &list))
}

/// `PUT /v1/member-rules/{name}`
async fn put(
    State(api): State<Api>,
    tenant: Tenant,
    name: Segment,
    request: Request,
) -> Result<Response, Error> {
    let name = tenant.stored(&request::name("name", name.text())?);
    let body = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    admin_changes::until_current(&api).await?;
    let current = api.backend.member_rules();
    let of_app = current.of_app(tenant.app());
    let former = of_app.and_then(|of_app| of_app.rules.iter().find(|rule| rule.name == name));
    let rule = Arc::new(rule(name, &body, former.map(Arc::as_ref))?);

    let answer = info(&rule);
    let revision = admin_changes::commit(&api, DirectoryRequest::PutMemberRule(rule)).await?;
    admin_changes::until_applied(&api, revision).await;

    // The rule is committed, so a timeout is no error. Lists name the missing reports.
    let reported = until_reported(&api, &tenant);
    let _ = Deadline::after(REPORTS_WITHIN).limit(reported).await;
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &answer))
}

/// `DELETE /v1/member-rules/{name}`
async fn remove(State(api): State<Api>, tenant: Tenant, name: Segment) -> Result<Response, Error> {
    let name = tenant.stored(&request::name("name", name.text())?);
    let revision = admin_changes::commit(&api, DirectoryRequest::RemoveMemberRule(name)).await?;
    admin_changes::until_applied(&api, revision).await;
    Ok(RevisionHeaders::revision(revision).add_to(StatusCode::NO_CONTENT.into_response()))
}

/// Waits until all sessions of the app have reported their members.
async fn until_reported(api: &Api, tenant: &Tenant) {
    loop {
        let app = tenant.app().map(Arc::from);
        let answer = api.ask(DirectoryRequest::Unreported { app }).await;
        if matches!(answer, Ok(Answer::Unreported(gateways)) if gateways.is_empty()) {
            return;
        }
        tokio::time::sleep(REPORTS_EVERY).await;
    }
}

/// Rule that results from a body and the `former` rule with its name.
fn rule(
    name: Arc<str>,
    body: &MemberRuleBody,
    former: Option<&MemberRule>,
) -> Result<MemberRule, Error> {
    let topics = match &body.topics {
        Some(topics) => keys::patterns("topics", topics)?,
        None => former.map(|rule| rule.topics.clone()).unwrap_or_default(),
    };
    if topics.is_empty() {
        return Err(Error::bad_request(
            "topics: name at least one pattern, such as room:* or *",
        ));
    }

    let grace_ms = message_rules::limit("grace_ms", body.grace_ms, &(0..=PRESENCE_GRACE_MS_MAX))?;
    let former_grace_ms = former.map_or(MEMBER_GRACE_MS_DEFAULT, |rule| rule.grace_ms);
    Ok(MemberRule {
        name,
        topics,
        grace_ms: grace_ms.unwrap_or(former_grace_ms),
        since: 0,
    })
}

fn info(rule: &MemberRule) -> MemberRuleInfo {
    let mut info = MemberRuleInfo::default();
    info.name = scope::bare(&rule.name).to_owned();
    info.topics = rule.topics.iter().map(ToString::to_string).collect();
    info.grace_ms = rule.grace_ms;
    info
}
