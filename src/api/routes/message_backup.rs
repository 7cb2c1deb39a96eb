//! Route that adds a backup of messages to the embedded store. Any process serves it.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;

use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{MessageRules, Role};
use switchboard_push::storage::backup::{BackupError, BackupReader, SavedStream, StreamNames};

use switchboard_runtime::threads;
use switchboard_wire::http::{Applied, ErrorCode, MessagesRestored};
use switchboard_wire::store_backup::{Import, ImportCounts};

use crate::extract::body;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::route::{Content, Route, Success, failure};
use crate::rule::Rule;
use crate::{Api, Error, answer};

/// Maximum size of a backup in one request. `messages restore` sends a larger one in parts.
const RESTORE_BYTES_MAX: usize = 16 << 20;

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Admin).audited("store.restore"),
    description: "Adds the messages that their streams lack, and is safe to repeat. The body is a backup of at most \
                      16 MiB; `switchboard messages restore` takes any size.",
    body: Some(Content {
        is_required: true,
        ..Content::bytes()
    }),
    answers: &[Success::json::<MessagesRestored>(
        200,
        "Numbers of the messages, by their results.",
    )],
    failures: &[failure::CONFLICT, failure::TIMEOUT],
    ..Route::new("POST", "/v1/message-store/restore", |request, api| {
        restore.call(request, api)
    })
    .named(
        "restoreMessages",
        "Restore messages into the embedded message store",
    )
}];

/// Rules of the cluster, unless its messages are in Redis.
async fn embedded_rules(api: &Api, query: &Query) -> Result<Arc<MessageRules>, Error> {
    Freshness::from_query(query, &api.limits)?
        .freshen(api.backend.view())
        .await?;

    let rules = api.backend.view().message_rules();
    if rules.store().is_some_and(|store| store.is_external) {
        let why = "the cluster keeps its messages in Redis; use the backups of Redis, such as its RDB files";
        return Err(Error::new(ErrorCode::Conflict, why));
    }
    Ok(rules)
}

/// `POST /v1/message-store/restore`
async fn restore(
    State(api): State<Api>,
    query: Query,
    request: Request,
) -> Result<Response, Error> {
    let backup = body::raw(request, RESTORE_BYTES_MAX, &api.limits).await?;
    let frames = threads::run_blocking(move || frames_of(&backup))
        .await
        .expect("decoding does not panic");
    let frames = frames.map_err(|error| Error::bad_request(format!("body: {error}")))?;

    let names = StreamNames::new(embedded_rules(&api, &query).await?);
    let mut total = MessagesRestored::default();
    for frame in frames {
        let imports: Vec<Import> = frame
            .into_iter()
            .filter_map(|saved| import_of(saved, &names, &mut total))
            .collect();
        if !imports.is_empty() {
            let counts = api.backend.store().import(imports).await;
            let counts =
                counts.map_err(|error| Error::of_store_read(&error).applied(Applied::Unknown))?;
            total.add(results(counts));
        }
    }

    Ok(answer::json(StatusCode::OK, &total))
}

fn frames_of(backup: &[u8]) -> Result<Vec<Vec<SavedStream>>, BackupError> {
    let mut reader = BackupReader::new(backup)?;
    std::iter::from_fn(|| reader.next_frame().transpose()).collect()
}

/// Import of saved messages. Counts them instead if no rule covers them.
fn import_of(
    saved: SavedStream,
    names: &StreamNames,
    total: &mut MessagesRestored,
) -> Option<Import> {
    if let Some(stream) = names.stream(&saved) {
        return Some(Import {
            stream,
            part: saved.part,
        });
    }

    total.without_rule += saved.part.entries.len() as u64;
    total.first_without_rule.get_or_insert_with(|| {
        let noun = if saved.is_topic { "topic" } else { "user" };
        let name = &saved.name;
        match saved.app.as_deref() {
            Some(app) => format!(
                "the {noun} {name:?} of the app {}",
                if app.is_empty() { DEFAULT_APP } else { app }
            ),
            None => format!("the {noun} {name:?} of an app whose id the backup lacks"),
        }
    });
    None
}

fn results(counts: ImportCounts) -> MessagesRestored {
    let ImportCounts {
        restored,
        present,
        expired,
        conflicting,
        without_room,
        room_error,
    } = counts;
    MessagesRestored {
        restored,
        present,
        expired,
        conflicting,
        without_room,
        room_error,
        ..Default::default()
    }
}
