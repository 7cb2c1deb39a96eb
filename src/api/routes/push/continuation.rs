//! Batch that goes on over several requests, for the adapters of processes without a session.
//!
//! Such a sender keeps its order by one request at a time, so a response that waited for a dead
//! receiver would delay all others. Here the response leaves early, with a cursor. The next request
//! names the cursor, and its pushes enter the same sequence, whichever process takes it.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use switchboard_push::{PushRequest, Target};
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::open_batch::{BatchProgress, Continuation, ProcessPush};
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::answers::add_line;
use super::batch_task;
use crate::extract::tenant::Tenant;
use crate::{Api, Error, answer};

/// Longest wait for the gateway that has the batch.
const FORWARD_WITHIN: Duration = Duration::from_secs(1);

/// Place at which a batch goes on.
pub(super) struct Cursor {
    /// Number of the items so far.
    items: usize,
    ticket: u64,
    /// ID of the process that has the batch.
    holder: String,
}

impl Cursor {
    pub(super) fn parse(text: &str) -> Result<Self, Error> {
        let parse = || {
            let mut parts = text.splitn(3, '.');
            Some(Self {
                items: parts.next()?.parse::<u32>().ok()? as usize,
                ticket: parts.next()?.parse().ok()?,
                holder: parts.next()?.to_owned(),
            })
        };
        parse().ok_or_else(|| Error::bad_request("cursor: not from a response to a batch"))
    }
}

/// Whether the sender takes a response that lacks results.
pub(super) fn is_asked_for(headers: &HeaderMap) -> bool {
    headers
        .get("switchboard-batch")
        .is_some_and(|value| value == "open")
}

/// Items of one request.
pub(super) struct Items<'a> {
    pub(super) tenant: &'a Tenant,
    /// One entry for each item.
    pub(super) checks: &'a [Result<(), Error>],
    /// One entry for each item that has passed its check.
    pub(super) requests: &'a [PushRequest],
}

/// Begins a batch. `None` if nothing was sent, and the items have to go as a usual batch.
pub(super) async fn begin(api: &Api, items: Items<'_>) -> Option<Response> {
    let start = Cursor {
        items: 0,
        ticket: 0,
        holder: api.backend.info().id,
    };
    let progress = batch_task::start(api, items.after(&start)?).await?;
    Some(items.response(&start, &progress))
}

/// Continues a batch.
pub(super) async fn resume(api: &Api, cursor: Cursor, items: Items<'_>) -> Result<Response, Error> {
    let request = items
        .after(&cursor)
        .ok_or_else(|| Error::bad_request("continuation: each item needs `sessions_of`"))?;

    let progress = if cursor.holder == api.backend.info().id {
        api.backend.open_batches().resume(request).await
    } else {
        forward(api, &cursor.holder, request).await
    };
    let Some(progress) = progress else {
        let why = "cursor: the batch can't go on; repeat the requests that lack results";
        return Err(Error::new(ErrorCode::Conflict, why).applied(Applied::Unknown));
    };
    Ok(items.response(&cursor, &progress))
}

async fn forward(api: &Api, holder: &str, request: Continuation) -> Option<BatchProgress> {
    let sessions = api.backend.view().sessions().value;
    let live = sessions
        .iter()
        .find(|live| *live.session.gateway == *holder && live.session.addresses.peer.is_some())?;

    let ask = GatewayAsk::ContinueBatch(request);
    let answer = api
        .backend
        .ask_gateway(live.epoch, &live.session, ask, FORWARD_WITHIN);
    match answer.await? {
        GatewayAnswer::BatchContinued(progress) => progress,
        _ => None,
    }
}

impl Items<'_> {
    /// Request to the task of the batch. `None` if a push is not for processes.
    fn after(&self, cursor: &Cursor) -> Option<Continuation> {
        let passed = (cursor.items..)
            .zip(self.checks)
            .filter(|(_, check)| check.is_ok());

        let mut pushes = Vec::with_capacity(self.requests.len());
        for ((index, _), request) in passed.zip(self.requests) {
            let Target::Processes(processes) = &request.target else {
                return None;
            };
            pushes.push(ProcessPush {
                index,
                topics: Arc::clone(&processes.topics),
                fallback: processes.fallback.clone(),
                message: Arc::clone(&request.message),
            });
        }

        Some(Continuation {
            ticket: cursor.ticket,
            app: self.tenant.app().map(Into::into),
            pushes,
            trace: self.requests.first().and_then(|first| first.trace.clone()),
        })
    }

    fn response(&self, cursor: &Cursor, progress: &BatchProgress) -> Response {
        let mut lines = progress.lines.to_vec();
        for (index, check) in (cursor.items..).zip(self.checks) {
            if let Err(refused) = check {
                add_line(&mut lines, index, Err(refused.clone()));
            }
        }

        let results = String::from_utf8_lossy(lines.trim_ascii_end()).replace('\n', ",");
        let items = cursor.items + self.checks.len();
        let next = progress
            .ticket
            .map(|ticket| format!("{items}.{ticket}.{}", cursor.holder));
        let next = serde_json::Value::from(next);

        let body = format!(r#"{{"results":[{results}],"cursor":{next}}}"#);
        answer::encoded(StatusCode::OK, body.into_bytes())
    }
}
