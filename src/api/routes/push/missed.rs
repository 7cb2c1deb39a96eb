//! Route by which a sender reports the pushes that it has given up.
//!
//! The clients of custom gateways get the same notice as for a push that the cluster gives up. A
//! name that is invalid or beyond the key is skipped: its push would have been refused, and must
//! not cost the other receivers their notice.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use futures_util::future::try_join_all;
use schemars::JsonSchema;
use serde::Deserialize;
use switchboard_directory::{Epoch, Role, scope};
use switchboard_push::view::{LINEARIZE_MAX, LocatedConnection, Need, TopicSessions, View};
use switchboard_wire::peer::MissedPushes;

use crate::extract::caller::Caller;
use crate::extract::request;
use crate::route::{Content, Route, Success};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

/// Most names of a report.
const NAMES_MAX: usize = 1000;

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_app(Role::Push, Reach::Request),
    body: Some(Content::borrowing::<MissedBody>(
        r#"{"users":["alice"],"topics":["room:7"]}"#,
        |example| request::check::<MissedBody>(example),
    )),
    answers: &[Success::empty(204, "The notices are on their way.")],
    ..Route::new("POST", "/v1/push:missed", |request, api| {
        report.call(request, api)
    })
    .named(
        "reportMissedPushes",
        "Tell the clients of your servers that they may lack pushes",
    )
}];

/// Body of `POST /v1/push:missed`: the receivers of pushes that were given up.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default)]
struct MissedBody {
    /// Users whose connections may lack a push.
    users: Vec<String>,
    /// Connections that may lack a push.
    connections: Vec<String>,
    /// Topics whose subscribers may lack a push.
    topics: Vec<String>,
    /// Whether every connection may lack a push.
    all: bool,
}

type Notices = BTreeMap<Epoch, MissedPushes>;

/// `POST /v1/push:missed`
async fn report(
    State(api): State<Api>,
    caller: Caller,
    request: Request,
) -> Result<StatusCode, Error> {
    let text = request::json_text(request, api.limits.push_batch_bytes_max, &api.limits).await?;
    let body: MissedBody = text.parse()?;
    let names = body.users.len() + body.connections.len() + body.topics.len();
    if names > NAMES_MAX {
        let why = format!("users, connections, topics: {names} names; at most {NAMES_MAX}");
        return Err(Error::too_large(why));
    }

    // An old view could lack a receiver, and the sender would never report it again.
    let view = api.backend.view();
    view.refresh(LINEARIZE_MAX).await?;

    let notices = if body.all {
        notices_for_all(view, &caller)?
    } else {
        notices_by_name(view, &caller, &body).await?
    };
    for (epoch, missed) in notices {
        api.backend.tell_missed(epoch, missed);
    }
    Ok(StatusCode::NO_CONTENT)
}

fn notices_for_all(view: &dyn View, caller: &Caller) -> Result<Notices, Error> {
    caller.check_all()?;

    let all = MissedPushes {
        all: true,
        ..MissedPushes::default()
    };
    let sessions = view.sessions().value.into_iter();
    let of_app = sessions.filter(|live| live.session.serves(caller.tenant.app()));
    Ok(of_app.map(|live| (live.epoch, all.clone())).collect())
}

async fn notices_by_name(
    view: &dyn View,
    caller: &Caller,
    body: &MissedBody,
) -> Result<Notices, Error> {
    let mut notices = Notices::new();
    for found in connections(view, caller, body).await? {
        let notice = notices.entry(found.id.epoch).or_default();
        notice.connections.insert(found.id.to_string());
    }

    let topics: Vec<_> = body
        .topics
        .iter()
        .filter_map(|name| caller.tenant.topic(name).ok())
        .filter(|topic| caller.check_subscribers(topic).is_ok())
        .collect();
    let subscribed = TopicSessions::find_all(view, &topics, Need::Once).await;
    for (topic, found) in topics.iter().zip(subscribed) {
        for (epoch, _) in found.sessions {
            let notice = notices.entry(epoch).or_default();
            notice.topics.insert(scope::bare(topic).to_owned());
        }
    }
    Ok(notices)
}

/// Named connections and those of the named users, as far as the caller reaches them.
async fn connections(
    view: &dyn View,
    caller: &Caller,
    body: &MissedBody,
) -> Result<Vec<LocatedConnection>, Error> {
    let users: BTreeSet<_> = body
        .users
        .iter()
        .filter_map(|name| caller.tenant.user(name).ok())
        .collect();
    let users: Vec<&str> = users.iter().map(|user| &**user).collect();
    let of_users = view.users(&users).await?;

    let lookups: Vec<_> = body
        .connections
        .iter()
        .filter_map(|text| request::connection(text).ok().flatten())
        .map(|id| view.connection(id))
        .collect();
    let by_id = try_join_all(lookups).await?;

    let is_reached = |found: &LocatedConnection| {
        let user = &found.connection.user;
        caller.tenant.owns(user) && caller.reaches_user(user)
    };
    let of_users = of_users.into_iter().flat_map(|at| at.value);
    let by_id = by_id.into_iter().filter_map(|at| at.value);
    Ok(of_users.chain(by_id).filter(is_reached).collect())
}
