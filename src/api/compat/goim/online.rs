//! Numbers of clients, counted at the time of the request.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use switchboard_directory::Role;
use switchboard_directory::{Epoch, Session, Topic};
use switchboard_push::view::{Need, TopicSessions};
use switchboard_wire::goim;
use switchboard_wire::http::TopicCount;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::arguments::{integer, require, text};
use super::envelope::Envelope;
use super::envelope::{Refusal, done, unanswered};
use super::parameters;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::extract::tenant::Tenant;
use crate::route::{Route, Success, failure};
use crate::routes::topics;
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimRoom")]
pub(crate) struct Top {
    room_id: String,
    count: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "GoimTotal")]
pub(crate) struct Total {
    ip_count: usize,
    conn_count: u64,
}

/// goim clients of one gateway.
#[derive(Debug, Default)]
pub(super) struct GatewayClients {
    pub(super) count: u64,
    pub(super) addresses: HashSet<Arc<str>>,
}

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        description: "As in goim, a negative `limit` gets the status 500.",
        parameters: &[parameters::OF_TOP],
        answers: &[
            Success::json::<Envelope<'_, Vec<Top>>>(200, "The largest rooms first."),
            Success::empty(500, "The limit is negative."),
        ],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/goim/online/top", |request, api| {
            top.call(request, api)
        })
        .named("goimListRooms", "List the largest rooms")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Request),
        parameters: &[parameters::OF_ROOMS],
        answers: &[Success::json::<Envelope<'_, BTreeMap<String, u64>>>(
            200,
            "Number of clients in each room.",
        )],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/goim/online/room", |request, api| {
            room.call(request, api)
        })
        .named("goimCountRooms", "Count the clients in rooms")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        answers: &[Success::json::<Envelope<'_, Total>>(
            200,
            "Numbers of clients and of their addresses.",
        )],
        failures: &[failure::UNAVAILABLE],
        ..Route::new("GET", "/goim/online/total", |request, api| {
            total.call(request, api)
        })
        .named("goimCountClients", "Count all clients")
    },
];

/// `GET /goim/online/top?type=&limit=`
async fn top(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    uri: Uri,
) -> Result<Response, Refusal> {
    let kind = text(&query, "type");
    let limit = integer(&query, "limit", 64)?;
    require(&[("Type", !kind.is_empty()), ("Limit", limit != 0)])?;
    let Ok(limit) = usize::try_from(limit) else {
        return Ok(StatusCode::INTERNAL_SERVER_ERROR.into_response());
    };

    let fresh = freshness(&api)?;
    if !api.holds_state() {
        return Ok(api.pass_on(&uri, &fresh).await.unwrap_or_else(unanswered));
    }

    let prefix = goim::topic_of_room(kind, "");
    let Ok(stored) = tenant.topic(&prefix) else {
        return Ok(done(Some([(); 0])));
    };
    let limit = limit.min(api.limits.page_max);
    let list = match topics::largest(&api, &fresh, &stored, limit).await {
        Ok((list, _)) => list,
        Err(error) => return Ok(unanswered(error)),
    };

    let room = |found: &TopicCount| {
        Some(Top {
            room_id: found.topic.strip_prefix(&*prefix)?.to_owned(),
            count: found.connections,
        })
    };
    // The directory learns a moment later that everybody has left a room.
    let occupied = list.topics.iter().filter(|found| found.connections > 0);
    let top: Vec<Top> = occupied.filter_map(room).collect();
    Ok(done(Some(top)))
}

/// `GET /goim/online/room?type=&rooms=`
async fn room(State(api): State<Api>, caller: Caller, query: Query) -> Result<Response, Refusal> {
    let kind = text(&query, "type");
    let rooms: BTreeSet<&str> = query.values("rooms").collect();
    require(&[("Type", !kind.is_empty()), ("Rooms", !rooms.is_empty())])?;

    let topic = |room: &str| goim::topic_of_room(kind, room);
    for room in &rooms {
        caller.check_subscribers(&topic(room))?;
    }

    let view = api.backend.view();
    if let Err(error) = freshness(&api)?.freshen(view).await {
        return Ok(unanswered(error));
    }

    // Nobody can be in a room whose topic has no valid name.
    let names: Vec<_> = rooms
        .iter()
        .filter_map(|room| caller.tenant.topic(&topic(room)).ok())
        .collect();
    let sessions_of_topics = TopicSessions::find_all(view, &names, Need::Recurring).await;

    let mut gateways = BTreeMap::new();
    let mut asked = Vec::new();
    for (found, topic) in sessions_of_topics.into_iter().zip(names) {
        asked.push(Topic {
            topic,
            sessions: found.sessions.iter().map(|(epoch, _)| *epoch).collect(),
        });
        gateways.extend(found.sessions);
    }

    let gateways: Vec<_> = gateways.into_iter().collect();
    let counted = topics::count(&api, &asked, &gateways).await;
    let counts: BTreeMap<&str, u64> = counted
        .topics
        .iter()
        .map(|found| (&*found.topic, found.connections))
        .collect();
    let count = |room: &str| counts.get(&*topic(room)).copied().unwrap_or_default();
    let by_room: BTreeMap<_, _> = rooms.iter().map(|room| (*room, count(room))).collect();
    Ok(done(Some(by_room)))
}

/// `GET /goim/online/total`
async fn total(State(api): State<Api>, tenant: Tenant, uri: Uri) -> Result<Response, Refusal> {
    let fresh = freshness(&api)?;
    if !api.backend.view().holds_all() {
        return Ok(api.pass_on(&uri, &fresh).await.unwrap_or_else(unanswered));
    }
    if let Err(error) = fresh.freshen(api.backend.view()).await {
        return Ok(unanswered(error));
    }

    let clients = clients(&api, &tenant).await;
    let conn_count = clients.values().map(|clients| clients.count).sum();
    let addresses: HashSet<&Arc<str>> = clients
        .values()
        .flat_map(|clients| &clients.addresses)
        .collect();
    Ok(done(Some(Total {
        ip_count: addresses.len(),
        conn_count,
    })))
}

/// Freshness of a read whose parameters are goim's.
fn freshness(api: &Api) -> Result<Freshness, Error> {
    Freshness::from_query(&Query::default(), &api.limits)
}

/// goim clients of each gateway that has some, for a process that holds the whole directory. The
/// gateways name their connections, and the directory has the addresses.
pub(super) async fn clients(api: &Api, tenant: &Tenant) -> BTreeMap<Epoch, GatewayClients> {
    if tenant.app().is_some() {
        // Clients of goim exist only in the default app.
        return BTreeMap::new();
    }

    let gateways = TopicSessions::find(api.backend.view(), &goim::CLIENTS_TOPIC.into())
        .await
        .sessions;
    let clients = gateways
        .iter()
        .map(|(epoch, session)| async move { (*epoch, clients_of(api, *epoch, session).await) });
    join_all(clients).await.into_iter().collect()
}

async fn clients_of(api: &Api, epoch: Epoch, session: &Session) -> GatewayClients {
    let mut clients = GatewayClients::default();
    let mut after = None;
    loop {
        let ask = GatewayAsk::Members {
            topic: goim::CLIENTS_TOPIC.into(),
            after,
            limit: u32::MAX,
        };
        let answer = api
            .backend
            .ask_gateway(epoch, session, ask, api.limits.gateway_timeout)
            .await;
        let Some(GatewayAnswer::Members { members, more }) = answer else {
            // A gateway that does not answer has at least one more client.
            clients.count += 1;
            return clients;
        };

        clients.count += members.len() as u64;
        for member in &members {
            // A connection that has ended meanwhile has no address.
            if let Ok(found) = api.backend.view().connection(member.id).await
                && let Some(located) = found.value
                && let Some(address) = &located.connection.remote
            {
                clients.addresses.insert(Arc::clone(address));
            }
        }

        after = members.last().map(|member| member.id.serial).or(after);
        if !more || members.is_empty() {
            return clients;
        }
    }
}
