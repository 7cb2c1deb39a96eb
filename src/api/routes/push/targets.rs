//! Pushes to a list of topics, and to the processes behind session streams.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::Response;
use bytes::Bytes;
use switchboard_directory::limits::OP_TOPICS_MAX;
use switchboard_directory::{Epoch, Role};
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_push::{Processes, PushRequest, Target};
use switchboard_wire::http::{Applied, ErrorCode};

use super::answers::CompletedPush;
use super::body::{PushAddress, PushId, TopicsPushBody, key_of};
use super::{ANSWERS, FAILURES, IDEMPOTENCY, MESSAGE, answers, push, send};
use crate::extract::caller::Caller;
use crate::extract::read::Freshness;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, parameter};
use crate::rule::{Reach, Rule};
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Push, Reach::Request),
        parameters: &[parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(Content::borrowing::<TopicsPushBody<'_>>(
            r#"{"topics":["room:7","room:8"],"event":"news","data":{"title":"Doors open at 8"}}"#,
            |example| request::check::<TopicsPushBody<'_>>(example),
        )),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/topics:push", |request, api| {
            to_topics.call(request, api)
        })
        .named(
            "pushToTopics",
            "Push once to each subscriber of several topics",
        )
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::All),
        parameters: &[parameter::SESSION, parameter::OF_PUSH, IDEMPOTENCY],
        body: Some(MESSAGE),
        answers: ANSWERS,
        failures: FAILURES,
        ..Route::new("POST", "/v1/sessions/{session}/push", |request, api| {
            to_session.call(request, api)
        })
        .named(
            "pushToSession",
            "Push to the process behind a session stream",
        )
    },
];

/// `POST /v1/topics:push`
async fn to_topics(
    State(api): State<Api>,
    caller: Caller,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let fresh = Freshness::of_push(&query, &api.limits)?;
    let key = key_of(request.headers()).map(<[u8]>::to_vec);
    let trace = request::trace(&request);

    let bytes_max = api.limits.push_bytes_max + api.limits.body_bytes_max;
    let text = request::json_text(request, bytes_max, &api.limits).await?;
    let body: TopicsPushBody<'_> = text.parse()?;
    let topics = topics(&caller.tenant, "topics", &body.topics)?;
    for topic in topics.iter() {
        caller.check_subscribers(topic)?;
    }

    let address = PushAddress {
        id: id_of_list(key.as_deref(), &topics)?,
        target: Target::Topics(topics),
    };
    let body = body.into_body();
    body.check_size(&api.limits)?;
    let request = body.request(&text.bytes, address, &caller.tenant, &api.limits)?;

    let mut requests = [PushRequest { trace, ..request }];
    fresh.prepare(api.backend.view(), &mut requests).await?;
    let results = send(&api, "topics", &requests).await;

    let pushed = CompletedPush::of(&requests[0], &results[0])?;
    Ok(answers::single(pushed))
}

/// Checks a list of topics, and returns their stored names in order, each once.
pub(crate) fn topics(
    tenant: &Tenant,
    field: &str,
    names: &[String],
) -> Result<Arc<[Arc<str>]>, Error> {
    check_count(field, names)?;
    if let [name] = names {
        return Ok([tenant.topic(name)?].into());
    }

    let mut topics = tenant.topics(names)?;
    let mut seen = BTreeSet::new();
    topics.retain(|topic| seen.insert(Arc::clone(topic)));
    Ok(topics.into())
}

fn check_count(field: &str, names: &[String]) -> Result<(), Error> {
    if (1..=OP_TOPICS_MAX).contains(&names.len()) {
        return Ok(());
    }
    Err(Error::bad_request(format!(
        "{field}: {} names; 1 to {OP_TOPICS_MAX} are allowed",
        names.len()
    )))
}

/// Id of a push to these topics.
pub(crate) fn id_of_list(key: Option<&[u8]>, topics: &[Arc<str>]) -> Result<PushId, Error> {
    let names = topics.iter().map(|topic| &**topic);
    let target: Vec<&str> = ["topics"].into_iter().chain(names).collect();
    PushId::new(key, &target)
}

/// Checks that only a push with `sessions_of` has a fallback.
pub(crate) fn fallback_of<'a>(
    fallback: Option<&'a str>,
    sessions_of: Option<&[String]>,
) -> Result<Option<&'a str>, Error> {
    if fallback.is_some() && sessions_of.is_none() {
        return Err(Error::bad_request("fallback: only with `sessions_of`"));
    }
    Ok(fallback)
}

/// Process behind a session stream.
#[derive(Debug, Clone)]
pub(crate) struct ProcessIdentity {
    /// Name of the process as a gateway.
    pub(crate) gateway: Arc<str>,
    pub(crate) nonce: Arc<str>,
}

/// Target of a push to the processes behind topics, and its id for an idempotency key. A split push
/// has one of the `elements` for each name.
pub(crate) fn processes(
    tenant: &Tenant,
    names: &[String],
    fallback: Option<&str>,
    elements: Vec<Bytes>,
    sender: Option<ProcessIdentity>,
    key: Option<&[u8]>,
) -> Result<PushAddress, Error> {
    let topics = if elements.is_empty() {
        topics(tenant, "sessions_of", names)?
    } else {
        // Each name has its element, so repeated names stay.
        check_count("sessions_of", names)?;
        tenant.topics(names)?.into()
    };
    let id = PushId::new(key, &["sessions_of", &topics[0]])?;

    let target = Target::Processes(Arc::new(Processes {
        topics,
        elements,
        fallback: fallback.map(|topic| tenant.topic(topic)).transpose()?,
        sender: sender.map(|process| (process.gateway, process.nonce)),
    }));
    Ok(PushAddress { target, id })
}

/// `POST /v1/sessions/{session}/push`
async fn to_session(
    State(api): State<Api>,
    session: Segment,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let view = api.backend.view();
    let tenant = Caller::of(request.extensions())?.tenant.clone();

    let missing = || {
        Error::offline(
            format!("there is no session {}", session.text()),
            view.revision(),
        )
    };
    let target = match session.session() {
        Some(epoch) => check_session(view, epoch)
            .await
            .map(|()| Target::Session(epoch)),
        None => Err(missing()),
    };

    let id = PushId::of(
        request.headers(),
        &[&tenant.stored("session"), session.text()],
    )?;
    push(&api, target, id, None, &query, request).await
}

/// Refuses a live session without a stream, whose process takes no messages.
pub(super) async fn check_session(view: &dyn View, epoch: Epoch) -> Result<(), Error> {
    let lacks_stream = || {
        view.session(epoch)
            .value
            .is_some_and(|session| session.attachment.is_none())
    };

    // The attachment follows the session by a moment.
    if lacks_stream() {
        view.refresh(LINEARIZE_MAX).await?;
    }
    if !lacks_stream() {
        return Ok(());
    }

    let why = format!("the session s-{epoch} has no stream, so its process takes no messages");
    Err(Error::new(ErrorCode::Conflict, why).applied(Applied::No))
}
