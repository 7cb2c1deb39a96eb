//! Routes for topics and their subscribers.
//!
//! The directory records topics by session. Each gateway knows its own subscribers, so the API asks
//! the gateways for them: these numbers are current, and do not belong to a revision. A gateway
//! that does not answer has at least one subscriber and counts as one, and the answer says that
//! numbers are incomplete.

mod subscriptions;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use futures_util::future::join_all;
use switchboard_directory::Role;
use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::{ConnectionId, Epoch, Session, Topic, scope};
use switchboard_push::view::AtRevision;
use switchboard_wire::client::pattern_warning;
use switchboard_wire::http::{
    SubscribeAnswer, SubscribeBody, TopicBody, TopicCount, TopicList, TopicMember, TopicMembers,
};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, Member};

use super::cursor::Cursor;
use crate::answer::RevisionHeaders;
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::extract::unknown_names::warn;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, TopicsRequest};
use subscriptions::SubscriptionChange;

/// Default number of topics in a list, or of members per page.
pub(super) const PAGE: usize = 100;

/// Maximum topics in one request to a gateway.
const COUNTS_MAX: usize = 1000;

/// Gateway with its session.
type Gateway = (Epoch, Arc<Session>);

const TOPICS: Content = Content::of::<SubscribeBody>(r#"{"topics":["room:7"]}"#);

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::All),
        parameters: &[parameter::OF_TOPICS, parameter::OF_READS],
        answers: &[Success::json::<TopicList>(
            200,
            "Topics with the most subscribers first.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/topics", |request, api| list.call(request, api))
            .named("listTopics", "List the largest topics")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Topic),
        parameters: &[parameter::TOPIC, parameter::OF_READS],
        answers: &[Success::json::<TopicBody>(
            200,
            "The topic, also one without subscribers.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/topics/{topic}", |request, api| {
            get.call(request, api)
        })
        .named("getTopic", "Count the subscribers of a topic")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Topic),
        parameters: &[parameter::TOPIC, parameter::PAGE, parameter::OF_READS],
        answers: &[Success::json::<TopicMembers>(200, "Page of subscribers.")],
        failures: &[failure::TIMEOUT],
        ..Route::new("GET", "/v1/topics/{topic}/members", |request, api| {
            members.call(request, api)
        })
        .named("listTopicMembers", "List the subscribers of a topic")
    },
];

pub(crate) const OF_USERS: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.subscribe"),
        parameters: &[parameter::USER, parameter::OF_READS],
        body: Some(TOPICS),
        answers: &[Success::json::<SubscribeAnswer>(
            200,
            "Number of changed connections.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("POST", "/v1/users/{user}/subscribe", |request, api| {
            subscribe.call(request, api)
        })
        .named("subscribeUser", "Subscribe a user to topics")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.unsubscribe"),
        parameters: &[parameter::USER, parameter::OF_READS],
        body: Some(TOPICS),
        answers: &[Success::json::<SubscribeAnswer>(
            200,
            "Number of changed connections.",
        )],
        failures: &[failure::TIMEOUT],
        ..Route::new("POST", "/v1/users/{user}/unsubscribe", |request, api| {
            unsubscribe.call(request, api)
        })
        .named("unsubscribeUser", "End subscriptions of a user")
    },
];

/// `GET /v1/topics?prefix=&limit=`
async fn list(
    State(api): State<Api>,
    tenant: Tenant,
    query: Query,
    uri: Uri,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let limit = query.limit(PAGE, api.limits.page_max)?;

    let prefix = query.text("prefix").unwrap_or_default();
    let bytes_max = scope::topic_bytes_max(tenant.app());
    if prefix.len() > bytes_max {
        return Err(Error::bad_request(format!(
            "prefix: at most {bytes_max} bytes"
        )));
    }
    let prefix = tenant.prefix(Some(prefix))?.unwrap_or_default();

    if !api.holds_state() {
        return api.pass_on(&uri, &fresh).await;
    }
    let (list, headers) = largest(&api, &fresh, &prefix, limit).await?;
    Ok(headers.json(StatusCode::OK, &list))
}

/// Topics with this prefix and the most subscribers, for a process that holds the complete state.
pub(crate) async fn largest(
    api: &Api,
    fresh: &Freshness,
    prefix: &str,
    limit: usize,
) -> Result<(TopicList, RevisionHeaders), Error> {
    let sessions = fresh
        .read(api.backend.view(), |view| view.sessions())
        .await?;
    let gateways: Vec<Gateway> = sessions
        .value
        .into_iter()
        .map(|live| (live.epoch, live.session))
        .collect();

    // A topic with many subscribers on few gateways is among the largest topics of one of them.
    let most = GatewayAsk::Most {
        prefix: prefix.to_owned(),
        limit: u32::try_from(limit).unwrap_or(u32::MAX),
    };
    let mut also = Vec::new();
    let mut answering = Vec::new();
    for (gateway, answer) in ask_all(api, &gateways, &most).await {
        let Some(GatewayAnswer::Most(topics)) = answer else {
            continue;
        };
        also.extend(topics.into_iter().map(|(topic, _)| topic));
        answering.push(gateway.clone());
    }
    also.sort();
    also.dedup();

    let ask = TopicsRequest {
        prefix: prefix.to_owned(),
        limit,
        also,
    };
    let AtRevision {
        value: known,
        revision,
    } = api.node()?.topics(ask).await?;

    let SubscriberCounts {
        mut topics,
        at_least,
    } = count(api, &known, &answering).await;
    topics.sort_by(|one, other| {
        other
            .connections
            .cmp(&one.connections)
            .then_with(|| one.topic.cmp(&other.topic))
    });
    topics.truncate(limit);

    let list = TopicList {
        topics,
        at_least,
        revision,
    };
    Ok((list, sessions.headers.with_revision(revision)))
}

pub(crate) struct SubscriberCounts {
    pub(crate) topics: Vec<TopicCount>,
    /// Whether a gateway has not answered, so that there may be more subscribers.
    at_least: bool,
}

/// Asks the gateways for the numbers of subscribers.
pub(crate) async fn count(api: &Api, topics: &[Topic], gateways: &[Gateway]) -> SubscriberCounts {
    let mut counted = Vec::with_capacity(topics.len());
    let mut at_least = false;
    for topics in topics.chunks(COUNTS_MAX) {
        let names = topics
            .iter()
            .map(|topic| Arc::clone(&topic.topic))
            .collect();
        let answers = ask_all(api, gateways, &GatewayAsk::Counts(names)).await;
        let answers: BTreeMap<Epoch, Vec<u64>> = answers
            .into_iter()
            .filter_map(|((epoch, _), answer)| match answer {
                Some(GatewayAnswer::Counts(counts)) if counts.len() == topics.len() => {
                    Some((*epoch, counts))
                }
                _ => None,
            })
            .collect();

        for (place, Topic { topic, sessions }) in topics.iter().enumerate() {
            let of = |epoch: &Epoch| answers.get(epoch).map(|counts| counts[place]);
            at_least |= sessions.iter().any(|epoch| of(epoch).is_none());
            let connections = sessions.iter().map(|epoch| of(epoch).unwrap_or(1)).sum();
            let gateways = sessions.len() as u64;
            counted.push(TopicCount {
                topic: scope::bare(topic).to_owned(),
                connections,
                gateways,
            });
        }
    }

    SubscriberCounts {
        topics: counted,
        at_least,
    }
}

/// `GET /v1/topics/{topic}`: also answers for a topic without subscribers.
async fn get(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
    query: Query,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    look_up(&api, &tenant, &topic, &fresh).await
}

/// Answer to the lookup of a topic.
pub(crate) async fn look_up(
    api: &Api,
    tenant: &Tenant,
    topic: &Segment,
    fresh: &Freshness,
) -> Result<Response, Error> {
    let topic = tenant.topic(topic.text())?;

    let read = fresh.read_topic(api.backend.view(), &topic).await?;
    let is_exact = read.value.is_exact;
    let ask = GatewayAsk::Counts(vec![Arc::clone(&topic)]);
    let answers = ask_all(api, &read.value.sessions, &ask).await;

    let mut connections = 0;
    let mut at_least = false;
    let mut gateways = Vec::new();
    for ((_, session), answer) in answers {
        let count = if let Some(GatewayAnswer::Counts(counts)) = answer {
            counts.first().copied().unwrap_or_default()
        } else {
            // A silent gateway counts as one subscriber, if it is known to have the topic.
            at_least = true;
            is_exact.into()
        };
        connections += count;
        if is_exact || count > 0 {
            gateways.push(session.gateway.to_string());
        }
    }
    gateways.sort();

    let body = TopicBody {
        topic: scope::bare(&topic).to_owned(),
        connections,
        gateways,
        at_least,
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &body))
}

/// `GET /v1/topics/{topic}/members?limit=&cursor=`
async fn members(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
    query: Query,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let topic = tenant.topic(topic.text())?;
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let after = query.parsed::<Cursor>("cursor")?.map(|cursor| cursor.0);

    let read = fresh.read_topic(api.backend.view(), &topic).await?;
    let page = page(&api, &read.value.sessions, &topic, after, limit).await;

    let member = |member: Member| TopicMember {
        user: scope::bare(&member.user).to_owned(),
        connection: member.id.to_string(),
    };
    let body = TopicMembers {
        members: page.members.into_iter().map(member).collect(),
        next_cursor: page.next.map(|next| Cursor(next).to_string()),
        unknown: page.unknown,
        revision: read.revision,
    };
    Ok(read.headers.json(StatusCode::OK, &body))
}

/// Page of subscribers.
pub(crate) struct Page {
    pub(crate) members: Vec<Member>,
    /// Last connection of the page, if there are more.
    pub(crate) next: Option<ConnectionId>,
    /// Gateways that did not answer, sorted by name.
    pub(crate) unknown: Vec<String>,
}

/// Collects the subscribers after `after`, gateway by gateway.
pub(crate) async fn page(
    api: &Api,
    gateways: &[Gateway],
    topic: &Arc<str>,
    after: Option<ConnectionId>,
    limit: usize,
) -> Page {
    let mut page = Page {
        members: Vec::new(),
        next: None,
        unknown: Vec::new(),
    };

    for (epoch, session) in gateways
        .iter()
        .filter(|(epoch, _)| after.is_none_or(|after| *epoch >= after.epoch))
    {
        let mut last = after
            .filter(|after| after.epoch == *epoch)
            .map(|after| after.serial);
        loop {
            let left = limit - page.members.len();
            let ask = GatewayAsk::Members {
                topic: Arc::clone(topic),
                after: last,
                // For a full page, the request only has to show whether there is a next one.
                limit: u32::try_from(left.max(1)).unwrap_or(u32::MAX),
            };
            let answer = api
                .backend
                .ask_gateway(*epoch, session, ask, api.limits.gateway_timeout)
                .await;
            let Some(GatewayAnswer::Members { members, more }) = answer else {
                page.unknown.push(session.gateway.to_string());
                break;
            };

            if left == 0 {
                page.next = page
                    .members
                    .last()
                    .filter(|_| !members.is_empty())
                    .map(|member| member.id);
                break;
            }

            last = members.last().map(|member| member.id.serial).or(last);
            let is_last_part = !more || members.is_empty();
            page.members.extend(members);
            if is_last_part {
                break;
            }
        }

        if page.next.is_some() {
            break;
        }
    }

    page.unknown.sort();
    page
}

/// `POST /v1/users/{user}/subscribe`
async fn subscribe(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    change(api, &caller, user, query, request, true).await
}

/// `POST /v1/users/{user}/unsubscribe`
async fn unsubscribe(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    change(api, &caller, user, query, request, false).await
}

async fn change(
    api: Api,
    caller: &Caller,
    user: Segment,
    query: Query,
    request: Request,
    begins: bool,
) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let user = caller.tenant.user(user.text())?;
    let SubscribeBody { topics } =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    if topics.is_empty() || topics.len() > OP_TOPICS_MAX {
        return Err(Error::bad_request(format!(
            "topics: {} names; 1 to {OP_TOPICS_MAX} are allowed",
            topics.len()
        )));
    }

    let mut topics = caller.tenant.topics(&topics)?;
    for topic in &topics {
        caller.check_topic(topic)?;
    }
    topics.sort_unstable();
    topics.dedup();

    let view = api.backend.view();
    let found = fresh.read_found(view, view.user(&user)).await?;
    let change = SubscriptionChange { topics, begins };
    let answer = subscriptions::change(&api, &user, found.value, &change, found.revision).await?;

    let headers = found.headers.with_revision(answer.revision);
    let mut response = headers.json(StatusCode::OK, &answer);
    if begins && let Some(warning) = pattern_warning(&change.topics) {
        warn(response.headers_mut(), &warning);
    }
    Ok(response)
}

async fn ask_all<'g>(
    api: &Api,
    gateways: &'g [Gateway],
    ask: &GatewayAsk,
) -> Vec<(&'g Gateway, Option<GatewayAnswer>)> {
    let asked = gateways.iter().map(|gateway| async move {
        let (epoch, session) = gateway;
        let answer = api
            .backend
            .ask_gateway(*epoch, session, ask.clone(), api.limits.gateway_timeout)
            .await;
        (gateway, answer)
    });
    join_all(asked).await
}
