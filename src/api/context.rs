//! State of all handlers, and their requests to the directory.

use std::mem::Discriminant;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue};
use bytes::Bytes;
use switchboard_deadline::Deadline;
use switchboard_directory::{Directory, Epoch, KeyHash};
use switchboard_push::carrier::Carrier;
use switchboard_push::carrier::StreamRefusals;
use switchboard_push::shares;
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::task_set::TaskSet;
use switchboard_wire::http::{Applied, ErrorCode};
use switchboard_wire::peer::{Answer, Failure, GatewayAnswer, GatewayAsk};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::Semaphore;

use crate::backend::{
    BackendRole, FeedError, ForwardedResponse, GatewayRole, NodeRole, StateError,
};
use crate::diagnosis::{Facts, ReadError};
use crate::request_metrics::RequestMetrics;
use crate::room_feeds::RoomFeeds;
use crate::shared_reads::SharedReads;
use crate::{ApiLimits, Backend, Error, telemetry, token_bucket};

/// Interval between log lines about refused strangers, and about records that were not stored.
const STRANGERS_EVERY: Duration = Duration::from_secs(1);

/// Requests that the audit log waits for, and their process.
#[derive(Debug)]
pub(super) struct AuditLog {
    /// Name of this process in records, such as `node 2`.
    pub(crate) name: Arc<str>,
    /// Requests end here even if their callers disconnect, because they may have taken effect.
    pub(crate) requests: TaskSet,
    /// Limits the log lines about requests without a valid key, or above its rate.
    pub(crate) strangers: Arc<LogThrottle>,
    /// Limits the log lines about records that the directory has not stored.
    pub(crate) losses: Arc<LogThrottle>,
}

impl AuditLog {
    /// Creates the log of a process. `role` and `id` are those of [`Backend::info`].
    fn new(role: &str, id: &str) -> Self {
        let role = if role == "directory" { "node" } else { role };
        Self {
            name: format!("{role} {id}").into(),
            requests: TaskSet::new("requests for the audit log"),
            strangers: Arc::new(LogThrottle::every(STRANGERS_EVERY)),
            losses: Arc::new(LogThrottle::every(STRANGERS_EVERY)),
        }
    }
}

/// Credentials with which a diagnosis reads its facts.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Credentials {
    /// Key and app of the caller.
    pub(crate) headers: Vec<(HeaderName, HeaderValue)>,
    /// Whether the caller is a process of the cluster.
    pub(crate) is_trusted: bool,
}

/// Running reads that ask all processes.
#[derive(Default)]
pub(crate) struct Surveys {
    pub(crate) of_cluster: SharedReads<Credentials, Arc<Facts>>,
    /// Lists of servers, by their paths.
    pub(crate) of_servers: SharedReads<(Credentials, String), Result<Bytes, ReadError>>,
    /// Reports of directory nodes, by node and path.
    pub(crate) of_nodes: SharedReads<(u64, String), Option<Bytes>>,
    /// Reports of gateways, by session and kind.
    pub(crate) of_gateways: SharedReads<(Epoch, Discriminant<GatewayAsk>), Option<GatewayAnswer>>,
}

/// State of all handlers.
#[derive(Clone)]
pub(crate) struct Api(Arc<ApiState>);

impl Deref for Api {
    type Target = ApiState;

    fn deref(&self) -> &ApiState {
        &self.0
    }
}

pub(crate) struct ApiState {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) limits: Arc<ApiLimits>,
    /// Permits for open watches and session streams.
    pub(crate) watches: Arc<shares::Shares>,
    /// Permits for open calls.
    pub(crate) calls: Arc<shares::Shares>,
    /// Permits for requests that wait for the leader.
    pub(crate) leader_requests: Arc<Semaphore>,
    /// Budget for large bodies.
    pub(crate) bodies: Arc<shares::Shares>,
    /// Budget for the long lists in bodies, as they are after parsing.
    pub(crate) lists: Arc<shares::Shares>,
    /// Budget for the open pushes of session streams, and those to lists of users.
    pub(crate) open_pushes: Arc<shares::Shares>,
    /// Budget for the large answers to reads that wait for their sockets.
    pub(crate) answers: Arc<shares::Shares>,
    /// Value of the label `process` in metrics.
    pub(crate) process: Arc<str>,
    pub(crate) metrics: RequestMetrics,
    pub(crate) rates: Arc<token_bucket::Rates<KeyHash>>,
    /// Rates of events, by app.
    pub(crate) event_rates: Arc<token_bucket::Rates<Arc<str>>>,
    pub(crate) audit: Arc<AuditLog>,
    /// Refused session streams. A gateway shares them with its carrier.
    pub(crate) stream_refusals: Arc<StreamRefusals>,
    pub(crate) room_feeds: RoomFeeds,
    pub(crate) surveys: Surveys,
    /// Limits the log lines about failed pushes of goim's services.
    pub(crate) goim_failures: Arc<LogThrottle>,
    /// OpenAPI description, made at the first request.
    pub(crate) description: OnceLock<Bytes>,
}

impl Api {
    pub(crate) fn new(backend: Arc<dyn Backend>, limits: ApiLimits) -> Self {
        let info = backend.info();
        let process = telemetry::process_name(&info.role, &info.id);
        telemetry::start_counters(&process);
        let stream_refusals = backend
            .role()
            .gateway()
            .map(GatewayRole::carrier)
            .map(|carrier| Arc::clone(&carrier.refusals));

        Self(Arc::new(ApiState {
            backend,
            watches: shares::Shares::within(
                limits.watches_max,
                limits.listener.connections_max / 2,
            ),
            calls: shares::Shares::within(limits.calls_max(), limits.listener.connections_max / 3),
            leader_requests: Arc::new(Semaphore::new(limits.leader_requests_max)),
            bodies: shares::Shares::new(limits.bodies_bytes_max),
            lists: shares::Shares::new(limits.lists_bytes_max()),
            open_pushes: shares::Shares::new(limits.open_pushes_bytes_max()),
            answers: shares::Shares::new(limits.answers_bytes_max()),
            limits: Arc::new(limits),
            metrics: RequestMetrics::new(Arc::clone(&process)),
            process,
            rates: Arc::default(),
            event_rates: Arc::default(),
            audit: Arc::new(AuditLog::new(&info.role, &info.id)),
            stream_refusals: stream_refusals.unwrap_or_default(),
            room_feeds: RoomFeeds::default(),
            surveys: Surveys::default(),
            goim_failures: Arc::default(),
            description: OnceLock::new(),
        }))
    }

    /// Sends a request to the directory. Renewals of leases need no permit.
    pub(crate) async fn ask(&self, request: DirectoryRequest) -> Result<Answer, Error> {
        let _permit = match request {
            DirectoryRequest::Renew { .. } => None,
            _ => Some(
                self.leader_requests
                    .try_acquire()
                    .map_err(|_| too_many_wait())?,
            ),
        };

        let is_change = matches!(request, DirectoryRequest::Change(_));
        let within = if is_change {
            self.limits.change_timeout
        } else {
            self.limits.ask_timeout
        };
        self.answered(within, self.backend.ask(request)).await
    }

    async fn answered(
        &self,
        within: Duration,
        asked: impl Future<Output = Result<Answer, Failure>>,
    ) -> Result<Answer, Error> {
        match Deadline::after(within).limit(asked).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(failure)) => {
                Err(Error::of_write(&failure).leader(self.leader_api(&failure).await))
            }
            Err(_) => Err(
                Error::new(ErrorCode::Timeout, "no answer from the leader in time")
                    .applied(Applied::Unknown),
            ),
        }
    }

    /// Whether this process holds the complete state. A gateway's replica is not complete.
    pub(crate) fn holds_state(&self) -> bool {
        self.backend.role().node().is_some()
    }

    /// Operations of a directory node.
    pub(crate) fn node(&self) -> Result<&dyn NodeRole, StateError> {
        self.backend.role().node().ok_or(StateError::NotHere)
    }

    /// Session streams of this process, if it is a gateway.
    pub(crate) fn carrier(&self) -> Option<&Arc<Carrier>> {
        self.backend.role().gateway().map(GatewayRole::carrier)
    }

    /// Forwards a read to a directory node, and returns its answer unchanged.
    pub(crate) async fn forward(&self, path: &str) -> Result<ForwardedResponse, FeedError> {
        match self.backend.role() {
            BackendRole::Gateway(gateway) => gateway.pass_on(path).await,
            BackendRole::Node(_) => Err(FeedError::Unavailable(
                "this process answers itself".to_owned(),
            )),
        }
    }

    /// Copy of the state, in a process that holds it.
    pub(crate) fn state(&self) -> Directory {
        let node = self.node().expect("the caller has checked the role");
        node.state()
    }

    /// API address of the leader that a failure names.
    async fn leader_api(&self, failure: &Failure) -> Option<String> {
        let Failure::NotLeader {
            leader: Some((id, _)),
        } = failure
        else {
            return None;
        };

        let asked = Deadline::after(self.limits.read_timeout)
            .limit(self.backend.ask(DirectoryRequest::Cluster));
        let Ok(Ok(Answer::Cluster(cluster))) = asked.await else {
            return None;
        };
        let leader = cluster
            .members
            .into_iter()
            .find(|member| member.id == *id)?;
        Some(leader.api)
    }
}

fn too_many_wait() -> Error {
    let why = "too many requests wait for the leader; nothing was done, try again";
    Error::new(ErrorCode::RateLimited, why)
        .applied(Applied::No)
        .with_limit("leader_requests_max")
}

/// Error for an answer of the wrong type: the versions of the two processes are incompatible.
pub(crate) fn unexpected(answer: &Answer) -> Error {
    tracing::error!(?answer, "the directory sent an answer of the wrong type");
    Error::new(
        ErrorCode::Unavailable,
        "the directory sent an answer of the wrong type; its version may be incompatible",
    )
}
