//! Audit log of control and admin requests: one log line each, and a record in the directory.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{ConnectInfo, FromRequestParts};
use axum::http::request::Parts;
use axum::http::{Extensions, StatusCode};
use axum::response::{IntoResponse, Response};
use switchboard_deadline::Deadline;
use switchboard_directory::{AuditRecord, scope};
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::{clock, log_queue};
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::oneshot;

use crate::extract::caller::Caller;
use crate::extract::request::{RequestId, Segment};
use crate::extract::tenant::Tenant;
use crate::logs::AUDIT as LOG;
use crate::rule::Rule;
use crate::{Api, Backend, Error};
use crate::{KeyPolicy, telemetry};

/// Maximum wait for the directory to store a record. After it, the caller gets the answer anyway.
const RECORDED_WITHIN: Duration = Duration::from_secs(1);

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
        if !rule.is_audited() {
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
        Some(Self {
            record: AuditRecord {
                key,
                ..record_of(api, rule.action, &parts.extensions)
            },
            target,
        })
    }

    /// Collects the facts about a request that is signed with the secret of an app.
    pub(super) fn of_app(
        api: &Api,
        action: &str,
        app: &str,
        name: &str,
        extensions: &Extensions,
    ) -> Self {
        let target = AuditTarget {
            name: Arc::new(Arc::<str>::from(name).into()),
            app: Arc::new(app.to_owned().into()),
        };
        Self {
            record: record_of(api, action, extensions),
            target,
        }
    }

    /// Waits for the answer, also if the caller disconnects, and reports the request.
    pub(super) async fn report(
        self,
        api: Api,
        answer: impl Future<Output = Response> + Send + 'static,
    ) -> Response {
        if !log_queue::has_reserve() {
            let why = "nobody reads the log of this process, and its audit lines must not be lost; \
                       nothing was done, ask another process";
            let refused = Error::new(ErrorCode::Unavailable, why).applied(Applied::No);
            return refused.into_response();
        }

        let (answer_sender, answer_receiver) = oneshot::channel();
        let backend = Arc::clone(&api.backend);
        let process = Arc::clone(&api.process);
        let strangers = Arc::clone(&api.audit.strangers);
        let losses = Arc::clone(&api.audit.losses);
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
            // too much. A request whose key has ended meanwhile may have taken effect.
            let is_stranger = match answer.status() {
                StatusCode::UNAUTHORIZED => record.key.is_none(),
                status => status == StatusCode::TOO_MANY_REQUESTS,
            };
            if !is_stranger || strangers.is_due() {
                log(&record);
            }
            if has_keys && !is_stranger {
                store(&*backend, &process, record, &losses).await;
            }

            // The caller may have disconnected.
            let _ = answer_sender.send(answer);
        });

        answer_receiver.await.unwrap_or_else(|_| {
            let why =
                "the request ended without an answer, because the process stops or has a defect";
            Error::new(ErrorCode::Unavailable, why).into_response()
        })
    }
}

/// Record without its key, target and status.
fn record_of(api: &Api, action: &str, extensions: &Extensions) -> AuditRecord {
    let from = extensions
        .get::<ConnectInfo<SocketAddr>>()
        .map(|info| info.0.ip().to_canonical().to_string());

    AuditRecord {
        at_ms: clock::wall_ms(),
        key: None,
        from: from.unwrap_or_default().into(),
        process: Arc::clone(&api.audit.name),
        action: action.into(),
        target: Arc::default(),
        status: 0,
        request_id: extensions
            .get::<RequestId>()
            .map(RequestId::text)
            .unwrap_or_default()
            .into(),
    }
}

/// Name of a key in records: `shop/chat` for the key `chat` of the app `shop`.
pub(crate) fn key_name(stored: &str) -> Arc<str> {
    match scope::split(stored) {
        (Some(app), name) => format!("{app}/{name}").into(),
        (None, name) => name.into(),
    }
}

/// Writes the log line. The field `object` is the target of the record, because log lines have a
/// `target` of their own. Texts are fields of the type `str`, which every format escapes.
fn log(record: &AuditRecord) {
    let key = record.key.as_deref();
    let from = &*record.from;
    let (action, app) = record.action_and_app();
    let object = &*record.target;
    let status = record.status;
    let request_id = &*record.request_id;

    tracing::info!(target: LOG, key, from, action, app, object, status, request_id, "request");
}

/// Stores a record in the directory. A failure is logged and counted, and does not change the
/// answer.
async fn store(
    backend: &dyn Backend,
    process: &Arc<str>,
    record: AuditRecord,
    losses: &LogThrottle,
) {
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
        tracing::warn!(
            target: LOG,
            why,
            "the directory has not stored the last request; only this log has it"
        );
    }
}
