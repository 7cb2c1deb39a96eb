//! Route for the topics of a user. The gateways of the user know its subscriptions, and the
//! directory knows its memberships.

mod memberships;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::{Revision, Role, scope};
use switchboard_push::view::LocatedConnection;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::cursor::NameCursor;
use super::topics::PAGE;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{Query, Segment};
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};
use memberships::{Memberships, Selection};

/// Answer to `GET /v1/users/{user}/topics`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct UserTopics {
    /// Topics that the key of the request reaches, ordered by name.
    topics: Vec<UserTopic>,
    /// Gateways of the user that can't name its topics, ordered by name.
    unknown: Vec<String>,
    /// Whether the list has all memberships of the user. Only in an app with member rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    complete: Option<bool>,
    /// Cursor of the next page; left out on the last.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_cursor: Option<String>,
    /// Revision at which the first page read the memberships, or else the connections of the user.
    revision: Revision,
}

/// Topic of a user.
#[derive(Debug, Serialize, JsonSchema)]
struct UserTopic {
    /// Name of the topic.
    topic: String,
    /// Number of the user's connections that are subscribed.
    connections: u64,
    /// Whether the user is a member by a member rule. Left out if not.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    member: bool,
}

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::User),
    parameters: &[
        parameter::USER,
        parameter::OPTIONAL_PAGE,
        parameter::OF_READS,
    ],
    answers: &[Success::json::<UserTopics>(
        200,
        "Topics of all connections of the user.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("GET", "/v1/users/{user}/topics", |request, api| {
        get.call(request, api)
    })
    .named("listUserTopics", "List the topics of a user")
}];

/// `GET /v1/users/{user}/topics`
async fn get(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = caller.tenant.user(user.text())?;
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let cursor = query.parsed::<NameCursor>("cursor")?;
    let limit = if query.text("limit").is_some() {
        query.limit(PAGE, api.limits.page_max)?
    } else {
        usize::MAX
    };
    let selection = Selection {
        caller: &caller,
        after: cursor.as_ref().map(|at| caller.tenant.stored(&at.after)),
        limit,
    };

    let view = api.backend.view();
    let found = fresh.read_found(view, view.user(&user)).await?;
    let (mut counts, mut unknown) = ask_gateways(&api, found.value).await;
    counts.retain(|topic, _| selection.includes(topic));

    let memberships = Memberships::read(&api, &user, &selection, &fresh).await?;
    let complete = memberships.as_ref().map(Memberships::is_complete);
    let memberships = memberships.unwrap_or_default();
    unknown.extend(memberships.unreported.iter().map(ToString::to_string));
    unknown.sort();
    unknown.dedup();

    let revision = memberships.revision.unwrap_or(found.revision);
    let revision = cursor.map_or(revision, |cursor| cursor.revision);
    let mut topics = merged(counts, &memberships.topics);
    let next_cursor =
        NameCursor::end_page(&mut topics, limit, revision, |last| last.topic.as_str());

    let body = UserTopics {
        topics,
        unknown,
        complete,
        next_cursor,
        revision,
    };
    let headers = found.headers.with_revision(revision);
    Ok(headers.json(StatusCode::OK, &body))
}

/// Topics with subscribed connections or with a membership, ordered by name.
fn merged(mut counts: BTreeMap<Arc<str>, u64>, memberships: &BTreeSet<Arc<str>>) -> Vec<UserTopic> {
    for topic in memberships {
        counts.entry(Arc::clone(topic)).or_default();
    }

    let topics = counts.into_iter().map(|(topic, connections)| UserTopic {
        topic: scope::bare(&topic).to_owned(),
        connections,
        member: memberships.contains(&topic),
    });
    topics.collect()
}

/// Numbers of subscribed connections by topic, and the gateways that did not answer.
async fn ask_gateways(
    api: &Api,
    mut found: Vec<LocatedConnection>,
) -> (BTreeMap<Arc<str>, u64>, Vec<String>) {
    found.sort_by_key(|found| found.id);
    let groups: Vec<_> = found
        .chunk_by(|one, next| one.id.epoch == next.id.epoch)
        .collect();

    let mut asked = Vec::with_capacity(groups.len());
    for group in &groups {
        let ask = GatewayAsk::TopicsOf(group.iter().map(|found| found.id).collect());
        asked.push(api.backend.ask_gateway(
            group[0].id.epoch,
            &group[0].session,
            ask,
            api.limits.gateway_timeout,
        ));
    }
    let answers = join_all(asked).await;

    let mut counts = BTreeMap::new();
    let mut unknown = Vec::new();
    for (group, answer) in groups.iter().zip(answers) {
        match answer {
            Some(GatewayAnswer::Most(topics)) => {
                for (topic, count) in topics {
                    *counts.entry(topic).or_default() += count;
                }
            }
            _ => unknown.push(group[0].session.gateway.to_string()),
        }
    }
    (counts, unknown)
}
