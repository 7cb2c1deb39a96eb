//! Sessions of custom gateways and servers: the steps of `sync` and of session streams, and the
//! route that ends a session.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use switchboard_directory::Role;
use switchboard_directory::limits::TEXT_BYTES_MAX;
use switchboard_directory::scope::Membership;
use switchboard_directory::{
    Batch, BatchRefused, Epoch, GatewayAddresses, Op, OpenSession, Reason, Revision, Session,
};
use switchboard_peer::lease;
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_runtime::clock;
use switchboard_runtime::net::check_reachable_url;
use switchboard_wire::http::{Applied, EndSessionBody, ErrorCode, ReleaseRequest};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;

use super::batch::{AppliedBatch, OpSubject};
use super::op_body::OpBody;
use super::session_bodies::Opening;
use super::{batch, webhooks};
use crate::extract::request::{self, Segment};
use crate::extract::tenant::Tenant;
use crate::route::{Content, Route, Success, failure, parameter};
use crate::rule::Rule;
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Gateway),
    parameters: &[parameter::SESSION],
    body: Some(Content::of::<EndSessionBody>(r#"{"nonce":"4f1c","fenced":true}"#).optional()),
    answers: &[Success::empty(
        204,
        "The session and its connections are removed.",
    )],
    failures: &[failure::TIMEOUT],
    ..Route::new("DELETE", "/v1/sessions/{session}", |request, api| {
        end.call(request, api)
    })
    .named("endSession", "End a session")
}];

/// Reason why a request has opened no session.
pub(crate) enum OpenError {
    /// The directory refuses this request, in its own words. One with a higher attempt may succeed.
    Refused(String),
    /// Any other error of the API.
    Api(Error),
}

impl From<Error> for OpenError {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

impl From<OpenError> for Error {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Refused(why) => Self::bad_request(why).applied(Applied::No),
            OpenError::Api(error) => error,
        }
    }
}

async fn open_new(api: &Api, body: Opening) -> Result<Epoch, OpenError> {
    if let Some(url) = &body.deliver_url {
        webhooks::check_destination(api, "deliver_url", url).await?;
    }

    let request = DirectoryRequest::OpenSession(open_session(body)?);
    match api.ask(request).await? {
        Answer::Opened { epoch, .. } => Ok(epoch),
        Answer::Taken { epoch } => {
            let why =
                format!("another process holds a live session under this gateway id (s-{epoch})");
            let taken = Error::new(ErrorCode::Conflict, why).applied(Applied::No);
            Err(taken.with("session", format!("s-{epoch}")).into())
        }
        Answer::NotOpened { why } => Err(OpenError::Refused(why)),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown).into()),
    }
}

/// Opens the session that follows `former`, and returns an epoch other than that one.
///
/// A process recognises a new session only by its id, and a cluster that has started without its
/// data gives the ids of the earlier one out again. A session with that id is replaced at once, by
/// a request with the number `higher_attempt`.
pub(crate) async fn open_after(
    api: &Api,
    former: Option<Epoch>,
    open: Opening,
    higher_attempt: u64,
) -> Result<Epoch, OpenError> {
    let epoch = open_new(api, open.clone()).await?;
    if former != Some(epoch) {
        return Ok(epoch);
    }

    let again = Opening {
        attempt: higher_attempt,
        ..open
    };
    open_new(api, again).await
}

fn open_session(body: Opening) -> Result<OpenSession, Error> {
    let gateway = request::name("gateway", &body.gateway)?;
    let nonce = request::name("nonce", &body.nonce)?;

    if !lease::LEASES.contains(&Duration::from_millis(body.lease_ms.into())) {
        let shortest = clock::millis(*lease::LEASES.start());
        let longest = clock::millis(*lease::LEASES.end());
        return Err(request::not_within(
            "lease_ms",
            body.lease_ms,
            shortest,
            longest,
        ));
    }

    let addresses = GatewayAddresses {
        url: client_url(body.url.as_deref())?,
        api: None,
        peer: None,
        deliver_url: body
            .deliver_url
            .map(|url| text("deliver_url", url))
            .transpose()?,
    };
    Ok(OpenSession {
        gateway,
        nonce,
        attempt: body.attempt,
        lease_ms: body.lease_ms,
        addresses,
    })
}

fn text(name: &str, text: String) -> Result<Arc<str>, Error> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Error::bad_request(format!(
            "{name}: {} bytes; at most {TEXT_BYTES_MAX}",
            text.len()
        )));
    }
    Ok(text.into())
}

/// URL to which clients of this gateway connect.
pub(crate) fn client_url(url: Option<&str>) -> Result<Option<Arc<str>>, Error> {
    let Some(url) = url.map(str::trim).filter(|url| !url.is_empty()) else {
        return Ok(None);
    };

    check_reachable_url(url).map_err(|why| Error::bad_request(format!("url: {why}")))?;
    text("url", url.to_owned()).map(Some)
}

/// Finds a live session. A view that can't tell is an error: a cluster that has started without its
/// data gives the ids of the earlier one out again, so an id alone proves nothing.
pub(super) async fn find(view: &dyn View, epoch: Epoch) -> Result<Option<Arc<Session>>, Error> {
    if view.revision() < epoch {
        let refreshed = view.refresh(LINEARIZE_MAX).await;
        refreshed.map_err(|error| Error::from(error).applied(Applied::No))?;
    }
    Ok(view.session(epoch).value)
}

/// Renewed lease, with the duties of its gateway.
pub(super) struct Renewal {
    pub(super) lease: Duration,
    pub(super) requests: Vec<ReleaseRequest>,
    pub(super) is_draining: bool,
    pub(super) revision: Revision,
}

/// Renews the lease of a session; `None` if the session is over.
pub(super) async fn renew_lease(api: &Api, epoch: Epoch) -> Result<Option<Renewal>, Error> {
    // A gateway confirms a release request with an `unregister`.
    match api
        .ask(DirectoryRequest::Renew { epoch, handled: 0 })
        .await?
    {
        Answer::Renewed {
            lease_ms,
            release,
            revision,
        } => {
            let requests = release
                .iter()
                .map(|(id, release)| ReleaseRequest::new(*id, release));
            Ok(Some(Renewal {
                lease: Duration::from_millis(lease_ms.into()),
                requests: requests.collect(),
                is_draining: is_drained(api.backend.view(), epoch),
                revision,
            }))
        }
        Answer::Gone => Ok(None),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}

/// Whether the gateway of a session is draining, according to this process's view.
fn is_drained(view: &dyn View, epoch: Epoch) -> bool {
    let drains = view.drains();
    view.session(epoch)
        .value
        .is_some_and(|session| drains.contains_key(&session.gateway))
}

/// Operations of a request.
pub(crate) struct SessionOps {
    subjects: Vec<OpSubject>,
    ops: Vec<Op>,
}

/// Batch within the limits, with the subjects of its operations.
pub(crate) struct SessionBatch {
    subjects: Vec<OpSubject>,
    batch: Batch,
}

impl SessionOps {
    /// Parses the operations of a request.
    pub(crate) fn parse(ops: Vec<OpBody>, ops_max: usize) -> Result<Self, Error> {
        if ops.len() > ops_max {
            let message = format!("ops: {}; at most {ops_max} a batch", ops.len());
            return Err(Error::too_large(message).with_limit("batch_ops_max"));
        }

        let subjects = ops.iter().map(OpSubject::of).collect();
        let ops = ops
            .into_iter()
            .enumerate()
            .map(|(index, op)| batch::op(index, op))
            .collect::<Result<_, _>>()?;
        Ok(Self { subjects, ops })
    }

    /// Gives the names the scope of an app. An invalid name is empty, and stays so.
    pub(crate) fn in_app(mut self, tenant: &Tenant) -> Self {
        let Some(app) = tenant.app() else {
            return self;
        };

        let names = self.ops.iter_mut().flat_map(|op| match op {
            Op::Register(register) => std::slice::from_mut(&mut register.user),
            Op::Join { topics } | Op::Leave { topics } => topics.as_mut_slice(),
            Op::Unregister { .. } | Op::Meta { .. } | Op::MembersReported { .. } => &mut [],
        });
        for name in names.filter(|name| !name.is_empty()) {
            *name = match Membership::of(name) {
                Some(member) => Membership { app, ..member }.topic(),
                None => tenant.stored(name),
            };
        }
        self
    }

    /// Makes them a batch of a session.
    pub(crate) fn batch(
        self,
        epoch: Epoch,
        seq: Option<u64>,
        ops_max: usize,
    ) -> Result<SessionBatch, Error> {
        let Self { subjects, ops } = self;
        let batch = Batch { epoch, seq, ops };
        if batch.size() > ops_max {
            let message = format!(
                "ops: {} with their topics, each of which counts; at most {ops_max} a batch",
                batch.size()
            );
            return Err(Error::too_large(message).with_limit("batch_ops_max"));
        }
        Ok(SessionBatch { subjects, batch })
    }
}

impl SessionBatch {
    /// Whether the batch has no operations.
    pub(crate) fn is_empty(&self) -> bool {
        self.batch.ops.is_empty()
    }

    /// Applies the batch, and returns the result of each operation.
    pub(crate) async fn apply(self, api: &Api) -> Result<AppliedBatch, Error> {
        let Self { subjects, batch } = self;
        let epoch = batch.epoch;
        match api.ask(DirectoryRequest::Batch(batch)).await? {
            Answer::Batch(Ok(done)) => Ok(batch::answer(epoch, &subjects, &done)),
            Answer::Batch(Err(why)) => Err(refused(&why)),
            other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
        }
    }
}

fn refused(why: &BatchRefused) -> Error {
    let code = match why {
        BatchRefused::Fenced => ErrorCode::Fenced,
        BatchRefused::Gap { .. } | BatchRefused::TooOld { .. } => ErrorCode::Conflict,
    };
    Error::new(code, why.to_string()).applied(Applied::No)
}

/// `DELETE /v1/sessions/{s}`: succeeds also if the caller has no such session.
async fn end(
    State(api): State<Api>,
    session: Segment,
    request: Request,
) -> Result<Response, Error> {
    let EndSessionBody { nonce, fenced } = request::json_or_default(request, &api.limits).await?;
    let Some(epoch) = session.session() else {
        return Ok(StatusCode::NO_CONTENT.into_response());
    };

    if let Some(nonce) = nonce {
        let found = find(api.backend.view(), epoch).await?;
        if found.is_none_or(|session| *session.nonce != *nonce) {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    }
    end_session(&api, epoch, fenced).await
}

/// Ends a session at the request of its process.
pub(crate) async fn end_session(api: &Api, epoch: Epoch, fenced: bool) -> Result<Response, Error> {
    let request = DirectoryRequest::EndSession {
        epoch,
        reason: Reason::Closed,
        fenced,
    };
    match api.ask(request).await? {
        Answer::Ended { existed: _ } => Ok(StatusCode::NO_CONTENT.into_response()),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}
