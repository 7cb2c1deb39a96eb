//! Route for the topics of a user. Only the gateways of the user know them.

use std::collections::BTreeMap;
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

use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{Query, Segment};
use crate::route::{Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Answer to `GET /v1/users/{user}/topics`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct UserTopics {
    /// Topics that the key of the request reaches, ordered by name.
    topics: Vec<UserTopic>,
    /// Gateways of the user that can't name its topics, ordered by name.
    unknown: Vec<String>,
    /// Revision at which the connections of the user were read.
    revision: Revision,
}

/// Topic of a user.
#[derive(Debug, Serialize, JsonSchema)]
struct UserTopic {
    /// Name of the topic.
    topic: String,
    /// Number of the user's connections that are subscribed.
    connections: u64,
}

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Read, Reach::User),
    parameters: &[parameter::USER, parameter::OF_READS],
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
    let view = api.backend.view();

    let found = fresh.read_found(view, view.user(&user)).await?;
    let (counts, unknown) = ask_gateways(&api, found.value).await;

    let visible = counts
        .iter()
        .filter(|(topic, _)| !scope::bare(topic).is_empty() && caller.check_topic(topic).is_ok());
    let topics = visible.map(|(topic, count)| UserTopic {
        topic: scope::bare(topic).to_owned(),
        connections: *count,
    });
    let body = UserTopics {
        topics: topics.collect(),
        unknown,
        revision: found.revision,
    };
    Ok(found.headers.json(StatusCode::OK, &body))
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
    unknown.sort();
    (counts, unknown)
}
