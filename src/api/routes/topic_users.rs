//! Route for the members of a topic with a member rule. Only directory nodes hold them.

use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use switchboard_directory::{Directory, MemberRules, Role, scope};
use switchboard_wire::http::{ErrorCode, TopicUsers};

use super::cursor::NameCursor;
use super::topics::PAGE;
use crate::answer::RevisionHeaders;
use crate::extract::read::Freshness;
use crate::extract::request::{Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::Topic),
    parameters: &[parameter::TOPIC, parameter::PAGE, parameter::OF_READS],
    description: "Needs a member rule for the topic. The read is always linearizable.",
    answers: &[Success::json::<TopicUsers>(200, "Page of members.")],
    failures: &[failure::CONFLICT, failure::TIMEOUT],
    ..Route::new("GET", "/v1/topics/{topic}/users", |request, api| {
        get.call(request, api)
    })
    .named("listTopicUsers", "List the users of a topic")
}];

/// `GET /v1/topics/{topic}/users?limit=&cursor=`
async fn get(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?.linearizable();
    let topic = tenant.topic(topic.text())?;
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let cursor = query.parsed::<NameCursor>("cursor")?;

    fresh.freshen(api.backend.view()).await?;
    if !api.holds_state() {
        check_covered(&api.backend.member_rules(), &topic)?;
        return api.pass_on(&uri, &fresh).await;
    }

    let directory = api.state();
    check_covered(directory.member_rules(), &topic)?;
    let mut body = page(&directory, &topic, cursor.as_ref(), limit);
    body.complete &= !api.node()?.awaits_processes();
    Ok(RevisionHeaders::revision(body.revision).json(StatusCode::OK, &body))
}

fn check_covered(rules: &MemberRules, topic: &str) -> Result<(), Error> {
    if rules.covers(topic) {
        return Ok(());
    }
    Err(no_rule(topic))
}

/// Error for a stored topic whose members the directory does not record.
pub(crate) fn no_rule(topic: &str) -> Error {
    let why = format!(
        "no member rule covers the topic {:?}; add one with `switchboard member-rules set`",
        scope::bare(topic)
    );
    Error::new(ErrorCode::Conflict, why)
}

fn page(
    directory: &Directory,
    topic: &Arc<str>,
    cursor: Option<&NameCursor>,
    limit: usize,
) -> TopicUsers {
    let revision = cursor.map_or(directory.revision(), |cursor| cursor.revision);
    let after = cursor.map(|cursor| cursor.after.as_str());

    let users = directory.users_of_topic(topic, after).take(limit + 1);
    let mut users: Vec<String> = users.collect();
    let next_cursor = NameCursor::end_page(&mut users, limit, revision, String::as_str);

    let unreported = directory.unreported_for_topic(topic);
    let mut body = TopicUsers::default();
    body.topic = scope::bare(topic).to_owned();
    body.users = users;
    body.next_cursor = next_cursor;
    body.complete = unreported.is_empty();
    body.unknown = unreported.iter().map(ToString::to_string).collect();
    body.revision = revision;
    body
}
