//! Audit log of control and admin requests: one log line each, and a record in the directory.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts, State};
use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use switchboard_deadline::Deadline;
use switchboard_directory::{AuditRecord, Directory, Revision, scope};
use switchboard_push::view::{AtRevision, View};
use switchboard_runtime::clock;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::http::{AuditEntry, AuditList, ErrorCode, InApp};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::oneshot;

use super::access::rules::Rule;
use super::access::{Caller, KeyPolicy, Tenant};
use super::{Api, Backend, Error, marks};
use crate::extract::read::Freshness;
use crate::extract::request::{Query, Segment};
use crate::middleware::observe::RequestId;
use crate::telemetry;

/// Module of the log lines, for filters.
const LOG: &str = "switchboard::audit";

/// Maximum wait for the directory to store a record. After it, the caller gets the answer anyway.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);

/// Interval between log lines about refused strangers, and about records that were not stored.
const STRANGERS_EVERY: Duration = Duration::from_secs(1);

/// Default number of entries per page.
const PAGE: usize = 100;

/// Requests that the audit log waits for, and their process.
#[derive(Debug)]
pub(super) struct AuditLog {
    /// Name of this process in records, such as `node 2`.
    name: Arc<str>,
    /// Requests end here even if their callers disconnect, because they may have taken effect.
    requests: TaskSet,
    strangers: Arc<LogThrottle>,
    losses: Arc<LogThrottle>,
}

impl AuditLog {
    /// Creates the log of a process. `role` and `id` are those of [`Backend::info`].
    pub(super) fn new(role: &str, id: &str) -> Self {
        let role = if role == "directory" { "node" } else { role };
        Self {
            name: format!("{role} {id}").into(),
            requests: TaskSet::new("requests for the audit log"),
            strangers: Arc::new(LogThrottle::every(STRANGERS_EVERY)),
            losses: Arc::new(LogThrottle::every(STRANGERS_EVERY)),
        }
    }
}

/// Object of a request for the audit log. Handlers set the name if the path does not contain it.
#[derive(Debug, Clone, Default)]
pub(super) struct AuditTarget {
    name: Arc<OnceLock<Arc<str>>>,
    app: Arc<OnceLock<String>>,
}

impl AuditTarget {
    /// Sets the name, unless the path has set one.
    pub(super) fn set(&self, name: impl Into<Arc<str>>) {
        self.name.get_or_init(|| name.into());
    }

    /// Sets the app of the object, unless the key has set one.
    pub(super) fn set_app(&self, tenant: &Tenant) {
        if let Some(app) = tenant.app() {
            self.app.get_or_init(|| app.to_owned());
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for AuditTarget {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Error> {
        Ok(parts.extensions.get::<Self>().cloned().unwrap_or_default())
    }
}

/// Request that the audit log reports after its answer.
#[derive(Debug)]
pub(super) struct AuditedRequest {
    record: AuditRecord,
    target: AuditTarget,
}

impl AuditedRequest {
    /// Collects the facts about a request; `None` if the audit log has no name for its route.
    pub(super) fn new(
        api: &Api,
        rule: &Rule,
        caller: Option<&Caller>,
        segment: Option<&Segment>,
        parts: &mut Parts,
    ) -> Option<Self> {
        if rule.action.is_empty() {
            return None;
        }
        let target = AuditTarget::default();
        if let Some(segment) = segment {
            target.set(segment.text());
        }
        if let Some(caller) = caller {
            target.set_app(&caller.tenant);
        }
        parts.extensions.insert(target.clone());
        let key = caller.and_then(Caller::key).map(|key| key_name(&key.name));
        Some(Self { record: AuditRecord { key, ..record_of(api, rule.action, &parts.extensions) }, target })
    }

    /// Collects the facts about a request that is signed with the secret of an app.
    pub(super) fn of_app(api: &Api, action: &str, (app, name): (&str, &str), extensions: &Extensions) -> Self {
        let target =
            AuditTarget { name: Arc::new(Arc::<str>::from(name).into()), app: Arc::new(app.to_owned().into()) };
        Self { record: record_of(api, action, extensions), target }
    }

    /// Waits for the answer, also if the caller disconnects, and reports the request.
    pub(super) async fn report(self, api: Api, answer: impl Future<Output = Response> + Send + 'static) -> Response {
        let (answered, waits) = oneshot::channel();
        let (backend, process) = (Arc::clone(&api.backend), Arc::clone(&api.process));
        let (strangers, losses) = (Arc::clone(&api.audit.strangers), Arc::clone(&api.audit.losses));
        let has_keys = api.limits.access.keys != KeyPolicy::Ignored;
        api.audit.requests.run(async move {
            let answer = answer.await;
            let Self { mut record, target } = self;
            record.status = answer.status().as_u16();
            record.target = target.name.get().cloned().unwrap_or_default();
            if let Some(app) = target.app.get() {
                record.action = format!("{}{}{app}", record.action, AuditRecord::IN_APP).into();
            }
            let record = record.within_limits();
            // Strangers must not fill the log or the directory, and neither must a key that sends
            // too much.
            let is_stranger = matches!(answer.status(), StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS);
            if !is_stranger || strangers.is_due() {
                log(&record);
            }
            if has_keys && !is_stranger {
                store(&*backend, &process, record, &losses).await;
            }
            // The caller may have disconnected.
            let _ = answered.send(answer);
        });
        waits.await.unwrap_or_else(|_| {
            let why = "the request ended without an answer, because the process stops or has a defect";
            Error::new(ErrorCode::Unavailable, why).into_response()
        })
    }
}

/// Record without its key, target and status.
fn record_of(api: &Api, action: &str, extensions: &Extensions) -> AuditRecord {
    let from = extensions.get::<ConnectInfo<SocketAddr>>().map(|info| info.0.ip().to_canonical().to_string());
    AuditRecord {
        at_ms: clock::wall_ms(),
        key: None,
        from: from.unwrap_or_default().into(),
        process: Arc::clone(&api.audit.name),
        action: action.into(),
        target: Arc::default(),
        status: 0,
        request_id: extensions.get::<RequestId>().map(RequestId::text).unwrap_or_default().into(),
    }
}

/// Name of a key in records: `shop/chat` for the key `chat` of the app `shop`.
fn key_name(stored: &str) -> Arc<str> {
    match scope::split(stored) {
        (Some(app), name) => format!("{app}/{name}").into(),
        (None, name) => name.into(),
    }
}

/// Writes the log line. The field `object` is the target of the record, because log lines have a
/// `target` of their own. Texts are fields of the type `str`, which every format escapes.
fn log(record: &AuditRecord) {
    let AuditRecord { key, from, target, status, request_id, .. } = record;
    let (action, app) = record.action_and_app();
    let (key, from, object, request_id) = (key.as_deref(), &**from, &**target, &**request_id);
    tracing::info!(target: LOG, key, from, action, app, object, status, request_id, "request");
}

/// Stores a record in the directory. A failure is logged and counted, and does not change the
/// answer.
async fn store(backend: &dyn Backend, process: &Arc<str>, record: AuditRecord, losses: &LogThrottle) {
    let stored = backend.ask(DirectoryRequest::RecordAudit(vec![record]));
    let why = match Deadline::after(RECORDED_WITHIN).limit(stored).await {
        Ok(Ok(Answer::Changed(Ok(_)))) => return,
        Ok(Ok(Answer::Changed(Err(refused)))) => refused.why,
        Ok(Ok(other)) => format!("the directory sent an answer of the wrong type: {other:?}"),
        Ok(Err(failure)) => failure.to_string(),
        Err(_) => String::from("the directory did not answer in time"),
    };
    telemetry::audit_lost(process);
    if losses.is_due() {
        tracing::warn!(target: LOG, why, "the directory has not stored the last request; only this log has it");
    }
}

/// `GET /v1/audit?limit=&cursor=&key=&user=`
pub(super) async fn list(State(api): State<Api>, tenant: Tenant, query: Query, uri: Uri) -> Result<Response, Error> {
    let fresh = Freshness::from_query(&query, &api.limits)?;
    let limit = query.limit(PAGE, api.limits.page_max)?;
    let before = query.text("cursor").map(before).transpose()?;
    let (key, user) = (query.text("key"), query.text("user"));
    if !api.holds_state() {
        return api.pass_on(&uri, &fresh).await;
    }
    let is_wanted = |record: &AuditRecord| {
        key.is_none_or(|key| record.key.as_deref() == Some(key))
            && user.is_none_or(|user| *record.target == *user && record.action.starts_with("user."))
            && (!tenant.is_named() || record.action_and_app().1 == tenant.app())
    };
    let look = |_: &dyn View| page(&api.state(), before, limit, is_wanted);
    let ((entries, next_cursor), revision, shows) = fresh.read(api.backend.view(), look).await?;
    Ok(shows.json(StatusCode::OK, &AuditList { entries, next_cursor, revision }))
}

/// One page of entries, and the cursor of the next one.
fn page(
    directory: &Directory,
    before: Option<(Revision, u32)>,
    limit: usize,
    is_wanted: impl Fn(&AuditRecord) -> bool,
) -> AtRevision<(Vec<InApp<AuditEntry>>, Option<String>)> {
    let mut records = directory.audit_before(before).filter(|(_, record)| is_wanted(record));
    let page: Vec<_> = records.by_ref().take(limit).collect();
    let last = page.last().map(|((revision, n), _)| marks::text((*revision, Some(*n))));
    let next_cursor = records.next().and(last);
    let entries = page.into_iter().map(|(_, record)| entry(record)).collect();
    AtRevision { value: (entries, next_cursor), revision: directory.revision() }
}

/// Parses a cursor into the position before which its page begins.
fn before(cursor: &str) -> Result<(Revision, u32), Error> {
    match marks::read(cursor) {
        Some(((revision, Some(n)), None)) => Ok((revision, n)),
        _ => Err(Error::bad_request(format!("cursor: {cursor:?} can't be used: pass on an unchanged next_cursor"))),
    }
}

fn entry(record: &AuditRecord) -> InApp<AuditEntry> {
    let (action, app) = record.action_and_app();
    let entry = AuditEntry {
        at: clock::rfc3339(record.at_ms),
        key: record.key.as_deref().map(str::to_owned),
        from: record.from.to_string(),
        process: record.process.to_string(),
        action: action.to_owned(),
        target: record.target.to_string(),
        status: record.status,
        request_id: record.request_id.to_string(),
    };
    InApp::new(app, entry)
}
