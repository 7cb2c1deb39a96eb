//! Routes that read, confirm and delete the stored messages of a user or a topic.

mod paging;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use percent_encoding::percent_decode_str;
use serde_json::json;
use switchboard_directory::limits::{RETAINED_AGE_S, RETAINED_BYTES, RETAINED_COUNT};
use switchboard_directory::{Retention, Role, Stream, StreamKind, StreamName, scope};
use switchboard_push::storage::message::stream_of;
use switchboard_wire::http::{
    Applied, ConfirmBody, ErrorCode, InboxState, MessagePage, MessagesDeleted,
};
use switchboard_wire::inbox::{Confirmation, is_confirmed};
use switchboard_wire::stored::Position;

use crate::extract::caller::Caller;
use crate::extract::request::{self, Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::parameter::{self, Parameter};
use crate::route::{Content, Route, Success, failure};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};
use paging::Start;

/// Default number of messages per page.
const PAGE: usize = 100;

const RANGE: &[Parameter] = &[
    parameter::query(
        "since",
        "Only messages after this position, or in an inbox after `confirmed`. Wins over `last`.",
        |_| json!({"type": "string"}),
    ),
    parameter::query(
        "before",
        "Only the newest messages before the one with this position or ID.",
        |_| json!({"type": "string"}),
    ),
    parameter::query(
        "last",
        "Starts at the oldest of this many newest messages. 0 returns only the current position.",
        |_| json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
    ),
    parameter::LIMIT,
];

const MESSAGE: &[Parameter] = &[parameter::path(
    "position",
    "Position or ID of the message.",
    |_| json!({"type": "string", "minLength": 1}),
)];

const OF_SINGLE_DELETES: &str = "Readers pass the place of the message without a gap. Clients that have the message \
                                 are not told.";

const OF_READS: &str = "Without `since`, `before` and `last` the read starts at the oldest retained message. Except with \
                        `last=0`, the key also needs the role `push`.";

const OF_DELETES: &str = "Readers that had not reached the end of the stream see a gap. Messages that have outlasted \
                          their rule are deleted, too.";

/// Limits that keep the messages of every rule.
const WIDEST: Retention = Retention {
    count: *RETAINED_COUNT.end(),
    age_s: *RETAINED_AGE_S.end(),
    bytes: *RETAINED_BYTES.end(),
};

const PAGES: &[Success] = &[Success::json::<MessagePage>(
    200,
    "Page of messages, oldest first.",
)];

const DELETED: &[Success] = &[Success::json::<MessagesDeleted>(
    200,
    "The messages are deleted.",
)];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_app(Role::Read, Reach::User),
        description: OF_READS,
        parameters: &[parameter::USER, RANGE],
        answers: PAGES,
        failures: &[failure::CONFLICT],
        ..Route::new("GET", "/v1/users/{user}/messages", |request, api| {
            read_inbox.call(request, api)
        })
        .named("listUserMessages", "Read the stored messages of a user")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.delete_messages"),
        description: OF_DELETES,
        parameters: &[parameter::USER],
        answers: DELETED,
        failures: &[failure::CONFLICT],
        ..Route::new("DELETE", "/v1/users/{user}/messages", |request, api| {
            delete_inbox.call(request, api)
        })
        .named("deleteUserMessages", "Delete the stored messages of a user")
    },
    Route {
        rule: Rule::of_app(Role::Push, Reach::User),
        description: "Confirms all messages up to the position, for all devices. An earlier position changes nothing.",
        parameters: &[parameter::USER],
        body: Some(Content::of::<ConfirmBody>(
            r#"{"position":"6634a1c2b9e08-0be2f741"}"#,
        )),
        answers: &[Success::json::<InboxState>(200, "State of the inbox.")],
        failures: &[failure::CONFLICT],
        ..Route::new(
            "POST",
            "/v1/users/{user}/messages/confirm",
            |request, api| confirm.call(request, api),
        )
        .named(
            "confirmUserMessages",
            "Confirm that a user has received stored messages",
        )
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::User).audited("user.delete_message"),
        description: OF_SINGLE_DELETES,
        parameters: &[parameter::USER, MESSAGE],
        answers: DELETED,
        failures: &[failure::NOT_FOUND, failure::CONFLICT],
        ..Route::new(
            "DELETE",
            "/v1/users/{user}/messages/{position}",
            |request, api| delete_from_inbox.call(request, api),
        )
        .named("deleteUserMessage", "Delete one stored message of a user")
    },
    Route {
        rule: Rule::of_app(Role::Read, Reach::Topic),
        description: OF_READS,
        parameters: &[parameter::TOPIC, RANGE],
        answers: PAGES,
        failures: &[failure::CONFLICT],
        ..Route::new("GET", "/v1/topics/{topic}/messages", |request, api| {
            read_topic.call(request, api)
        })
        .named("listTopicMessages", "Read the stored messages of a topic")
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::Topic).audited("topic.delete_messages"),
        description: OF_DELETES,
        parameters: &[parameter::TOPIC],
        answers: DELETED,
        failures: &[failure::CONFLICT],
        ..Route::new("DELETE", "/v1/topics/{topic}/messages", |request, api| {
            delete_topic.call(request, api)
        })
        .named(
            "deleteTopicMessages",
            "Delete the stored messages of a topic",
        )
    },
    Route {
        rule: Rule::of_app(Role::Control, Reach::Topic).audited("topic.delete_message"),
        description: OF_SINGLE_DELETES,
        parameters: &[parameter::TOPIC, MESSAGE],
        answers: DELETED,
        failures: &[failure::NOT_FOUND, failure::CONFLICT],
        ..Route::new(
            "DELETE",
            "/v1/topics/{topic}/messages/{position}",
            |request, api| delete_from_topic.call(request, api),
        )
        .named("deleteTopicMessage", "Delete one stored message of a topic")
    },
];

/// `GET /v1/users/{user}/messages?since=&before=&last=&limit=`
async fn read_inbox(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = caller.tenant.user(user.text())?;
    read(&api, &caller, StreamKind::Inbox, &user, &query).await
}

/// `GET /v1/topics/{topic}/messages?since=&before=&last=&limit=`
async fn read_topic(
    State(api): State<Api>,
    caller: Caller,
    topic: Segment,
    query: Query,
) -> Result<Response, Error> {
    let topic = caller.tenant.topic(topic.text())?;
    read(&api, &caller, StreamKind::Topic, &topic, &query).await
}

/// `DELETE /v1/users/{user}/messages`
async fn delete_inbox(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
) -> Result<Response, Error> {
    delete(&api, StreamKind::Inbox, &tenant.user(user.text())?, None).await
}

/// `DELETE /v1/users/{user}/messages/{position}`
async fn delete_from_inbox(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    uri: Uri,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    delete(&api, StreamKind::Inbox, &user, Some(last_segment(&uri)?)).await
}

/// `POST /v1/users/{user}/messages/confirm`
async fn confirm(
    State(api): State<Api>,
    tenant: Tenant,
    user: Segment,
    request: Request,
) -> Result<Response, Error> {
    let user = tenant.user(user.text())?;
    let body: ConfirmBody = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    let position = position_of("position", &body.position)?;
    let stream = covered_stream(&api, StreamKind::Inbox, &user).await?;

    let confirmation = Confirmation { stream, position };
    let result = api.backend.store().confirm(vec![confirmation]).await.pop();
    let result = result.expect("a store answers each confirmation");
    let Some(confirmed) = result.map_err(|error| Error::of_store(&error))? else {
        let why = format!("position: {position} is no position in the inbox of this user");
        return Err(Error::new(ErrorCode::Conflict, why));
    };

    let mut state = InboxState::default();
    state.confirmed = confirmed.position.to_string();
    state.unconfirmed = confirmed.unconfirmed;
    Ok(answer::json(StatusCode::OK, &state))
}

/// `DELETE /v1/topics/{topic}/messages`
async fn delete_topic(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
) -> Result<Response, Error> {
    delete(&api, StreamKind::Topic, &tenant.topic(topic.text())?, None).await
}

/// `DELETE /v1/topics/{topic}/messages/{position}`
async fn delete_from_topic(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
    uri: Uri,
) -> Result<Response, Error> {
    let topic = tenant.topic(topic.text())?;
    delete(&api, StreamKind::Topic, &topic, Some(last_segment(&uri)?)).await
}

/// Position at the end of a path.
fn last_segment(uri: &Uri) -> Result<Position, Error> {
    let encoded = uri.path().rsplit('/').next().unwrap_or_default();
    position_of("position", &percent_decode_str(encoded).decode_utf8_lossy())
}

fn position_of(field: &str, text: &str) -> Result<Position, Error> {
    Position::of_message(text).map_err(|why| Error::bad_request(format!("{field}: {why}")))
}

fn start_of(query: &Query, kind: StreamKind) -> Result<Start, Error> {
    let last = query.parsed("last")?;
    match (query.text("since"), query.text("before")) {
        (Some(_), Some(_)) => Err(Error::bad_request(
            "since, before: a read goes in one direction",
        )),
        (None, Some(_)) if last == Some(0) => {
            Err(Error::bad_request("last: at least 1 beside `before`"))
        }
        (None, Some(before)) => Ok(Start::Before(position_of("before", before)?, last)),
        (Some(since), None) if is_confirmed(since) => match kind {
            StreamKind::Inbox => Ok(Start::Confirmed),
            StreamKind::Topic => Err(Error::bad_request(
                "since: only inboxes are confirmed, and topics are not",
            )),
        },
        _ => Ok(Start::new(query.parsed("since")?, last)),
    }
}

async fn covered_stream(api: &Api, kind: StreamKind, name: &str) -> Result<Stream, Error> {
    let stream = stream_of(api.backend.view(), kind, name).await?;
    stream.ok_or_else(|| no_rule(kind, name))
}

async fn read(
    api: &Api,
    caller: &Caller,
    kind: StreamKind,
    name: &str,
    query: &Query,
) -> Result<Response, Error> {
    let start = start_of(query, kind)?;
    let limit = query.limit(start.count().unwrap_or(PAGE), api.limits.page_max)?;
    if start != Start::Now {
        check_payloads(caller)?;
    }

    let stream = covered_stream(api, kind, name).await?;
    let page = api
        .backend
        .store()
        .read(start.read(stream, limit))
        .await
        .map_err(|error| Error::of_store_read(&error))?;

    let mut body = start.answer(&page);
    if kind == StreamKind::Inbox {
        body.confirmed = Some(page.confirmed().position.to_string());
        body.unconfirmed = Some(page.confirmed().unconfirmed);
    }
    Ok(answer::json(StatusCode::OK, &body))
}

fn no_rule(kind: StreamKind, name: &str) -> Error {
    let (noun, flag) = if kind == StreamKind::Inbox {
        ("user", "--users")
    } else {
        ("topic", "--topics")
    };

    let remedy = format!("add one with `switchboard messages rules set NAME {flag} PATTERN`");
    let name = scope::bare(name);
    let why = format!("no message rule covers the {noun} {name:?}; {remedy}");
    Error::new(ErrorCode::Conflict, why)
}

/// Checks that the key may see payloads. `read` alone is the role of dashboards, and `push` alone
/// that of senders.
fn check_payloads(caller: &Caller) -> Result<(), Error> {
    caller.check_role(Role::Push).map_err(|_| {
        let why = "stored messages need a key with both roles `read` and `push`; `read` alone allows last=0";
        Error::new(ErrorCode::Forbidden, why).with("role", Role::Push.to_string())
    })
}

async fn delete(
    api: &Api,
    kind: StreamKind,
    name: &str,
    only: Option<Position>,
) -> Result<Response, Error> {
    let covered = stream_of(api.backend.view(), kind, name).await?;
    let has_rule = covered.is_some();
    let stream = covered
        .or_else(|| former_stream(api, kind, name))
        .ok_or_else(|| no_rule(kind, name))?;

    let deleted = api
        .backend
        .store()
        .delete(stream, only)
        .await
        .map_err(|error| Error::of_store(&error))?;
    if deleted == 0 && !has_rule {
        return Err(no_rule(kind, name));
    }
    if let Some(position) = only.filter(|_| deleted == 0) {
        let why = format!(
            "there is no message at {position}; it may have expired, or is deleted already"
        );
        return Err(Error::new(ErrorCode::NotFound, why).applied(Applied::No));
    }
    Ok(answer::json(StatusCode::OK, &MessagesDeleted { deleted }))
}

/// Stream that a removed rule may have left; `None` if the app never had a rule.
fn former_stream(api: &Api, kind: StreamKind, stored: &str) -> Option<Stream> {
    let (app, name) = scope::split(stored);
    let generation = api.backend.view().message_rules().of_app(app)?.generation;
    let name = StreamName {
        generation,
        kind,
        name,
    };
    Some(Stream {
        key: name.key(),
        retention: WIDEST,
    })
}
