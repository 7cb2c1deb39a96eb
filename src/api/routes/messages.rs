//! Routes that read and delete the stored messages of a user or a topic.

mod paging;

use axum::extract::State;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use switchboard_directory::limits::{RETAINED_AGE_S, RETAINED_BYTES, RETAINED_COUNT};
use switchboard_directory::{Retention, Role, Stream, StreamKind, StreamName, scope};
use switchboard_push::storage::message::stream_of;
use switchboard_wire::http::{ErrorCode, MessagePage, MessagesDeleted};

use crate::extract::caller::Caller;
use crate::extract::request::{Query, Segment};
use crate::extract::tenant::Tenant;
use crate::route::parameter::{self, Parameter};
use crate::route::{Route, Success, failure};
use crate::rule::{Reach, Rule};
use crate::{Api, Error, answer};
use paging::Start;

/// Default number of messages per page.
const PAGE: usize = 100;

const RANGE: &[Parameter] = &[
    parameter::query(
        "since",
        "Only messages after this position. Wins over `last`.",
        |_| json!({"type": "string"}),
    ),
    parameter::query(
        "last",
        "Starts at the oldest of this many newest messages. 0 returns only the current position.",
        |_| json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
    ),
    parameter::LIMIT,
];

const OF_READS: &str = "Without `since` and `last` the read starts at the oldest retained message. Except with \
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
];

/// `GET /v1/users/{user}/messages?since=&last=&limit=`
async fn read_inbox(
    State(api): State<Api>,
    caller: Caller,
    user: Segment,
    query: Query,
) -> Result<Response, Error> {
    let user = caller.tenant.user(user.text())?;
    read(&api, &caller, StreamKind::Inbox, &user, &query).await
}

/// `GET /v1/topics/{topic}/messages?since=&last=&limit=`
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
    delete(&api, StreamKind::Inbox, &tenant.user(user.text())?).await
}

/// `DELETE /v1/topics/{topic}/messages`
async fn delete_topic(
    State(api): State<Api>,
    tenant: Tenant,
    topic: Segment,
) -> Result<Response, Error> {
    delete(&api, StreamKind::Topic, &tenant.topic(topic.text())?).await
}

async fn read(
    api: &Api,
    caller: &Caller,
    kind: StreamKind,
    name: &str,
    query: &Query,
) -> Result<Response, Error> {
    let start = Start::new(query.parsed("since")?, query.parsed("last")?);
    let limit = query.limit(start.count().unwrap_or(PAGE), api.limits.page_max)?;
    if start != Start::Now {
        check_payloads(caller)?;
    }

    let stream = stream_of(api.backend.view(), kind, name)
        .await?
        .ok_or_else(|| no_rule(kind, name))?;
    let page = api
        .backend
        .store()
        .read(start.read(stream, limit))
        .await
        .map_err(|error| Error::of_store_read(&error))?;
    Ok(answer::json(StatusCode::OK, &start.answer(&page)))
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

async fn delete(api: &Api, kind: StreamKind, name: &str) -> Result<Response, Error> {
    let covered = stream_of(api.backend.view(), kind, name).await?;
    let has_rule = covered.is_some();
    let stream = covered
        .or_else(|| former_stream(api, kind, name))
        .ok_or_else(|| no_rule(kind, name))?;

    let deleted = api
        .backend
        .store()
        .delete(stream)
        .await
        .map_err(|error| Error::of_store(&error))?;
    if deleted == 0 && !has_rule {
        return Err(no_rule(kind, name));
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
