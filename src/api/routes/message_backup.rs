//! Routes that save and restore all messages of the embedded store. Any process serves them.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use switchboard_directory::limits::DEFAULT_APP;
use switchboard_directory::{MessageRules, Role};
use switchboard_push::storage::backup::{
    BackupEncoder, BackupError, BackupReader, SavedStream, StreamNames,
};
use switchboard_runtime::net::http::ListenerInfo;
use switchboard_runtime::threads;
use switchboard_wire::http::{Applied, ErrorCode, MessagesRestored};
use switchboard_wire::store_backup::{Export, ExportCursor, Import, ImportCounts};
use switchboard_wire::stored::StoreError;

use crate::extract::body;
use crate::extract::read::Freshness;
use crate::extract::request::Query;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error, answer};

/// Maximum size of a backup in one request. `messages restore` sends a larger one in parts.
const RESTORE_BYTES_MAX: usize = 16 << 20;

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin)
            .audited("store.save")
            .for_recovery(),
        description: "The file has the messages of all apps. A failure after the first byte breaks the connection.",
        parameters: &[parameter::OF_READS],
        answers: &[Success::of(
            &["application/octet-stream"],
            "Backup of the messages.",
        )],
        failures: &[failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("GET", "/v1/message-store/backup", |request, api| {
            save.call(request, api)
        })
        .named(
            "downloadMessageBackup",
            "Download a backup of the embedded message store",
        )
    },
    Route {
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
    },
];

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

/// `GET /v1/message-store/backup`
async fn save(State(api): State<Api>, query: Query, request: Request) -> Result<Response, Error> {
    let stop = ListenerInfo::stop_of(request.extensions());
    let rules = embedded_rules(&api, &query).await?;
    let export = rules.store().map(|store| Export {
        generation: store.generation,
        from: ExportCursor::default(),
    });
    let mut download = Download {
        api,
        names: StreamNames::new(rules),
        export,
        encoder: Some(BackupEncoder::default()),
    };

    // The first page comes before the status, so a store that is down gives an error with a reason.
    let first = download
        .next()
        .await
        .map_err(|error| Error::of_store_read(&error))?;
    let rest = stream::try_unfold((download, stop), async |(mut download, stop)| {
        let stopping = || Err(StoreError::Unavailable(String::from("the process stops")));
        let next = stop
            .run_until_cancelled(download.next())
            .await
            .unwrap_or_else(stopping);
        let next =
            next.inspect_err(|error| tracing::warn!(%error, "a backup of the messages broke off"))?;
        Ok::<_, StoreError>(next.map(|bytes| (bytes, (download, stop))))
    });

    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"switchboard.messages\"",
        ),
    ];
    let body = Body::from_stream(stream::iter(first.map(Ok)).chain(rest));
    Ok((headers, body).into_response())
}

/// Backup on its way to a caller. The store holds nothing for it between two pages.
struct Download {
    api: Api,
    names: StreamNames,
    /// Request for the next page.
    export: Option<Export>,
    /// `None` after the end.
    encoder: Option<BackupEncoder>,
}

impl Download {
    async fn next(&mut self) -> Result<Option<Bytes>, StoreError> {
        let (Some(export), Some(encoder)) = (self.export.take(), &mut self.encoder) else {
            return Ok(self.encoder.take().map(|encoder| encoder.end().into()));
        };

        let generation = export.generation;
        let page = self.api.backend.store().export(export).await?;
        self.export = page.next.map(|from| Export { generation, from });

        let mut streams = self.names.saved(page.parts);
        // Messages of removed apps stay out.
        streams.retain(|stream| stream.app.is_some());
        Ok(Some(encoder.frame(&streams).into()))
    }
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
