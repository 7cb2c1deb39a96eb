//! One request that does everything for a custom gateway: opens the session, renews its lease,
//! changes connections, and reports what the gateway has to do.
//!
//! The gateway needs no number for its sessions. The epoch of the session that it had orders them:
//! a late copy of a request names an older session, and so opens none.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use futures_util::future::join_all;
use switchboard_deadline::Deadline;
use switchboard_directory::Role;
use switchboard_directory::{ConnectionId, Epoch, Revision, Serial};
use switchboard_peer::lease;
use switchboard_push::view::View;
use switchboard_runtime::clock;
use switchboard_wire::http::{Applied, ErrorCode, SyncAnswer};

use super::batch::AppliedBatch;
use super::op_body::OpBody;
use super::rule_selection::RuleSelection;
use super::session_bodies::{Opening, SyncBody};
use super::sessions::{self, OpenError, Renewal, SessionBatch, SessionOps};
use super::{owner_urls, shared_urls};
use crate::answer::RevisionHeaders;
use crate::extract::request;
use crate::route::{Content, Route, Success, failure};
use crate::rule::Rule;
use crate::{Api, Error};

/// Longest wait for the operations. A gateway that waited longer for its answer would not know in
/// time that its lease was renewed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) const ROUTES: &[Route] = &[Route {
    rule: Rule::of_cluster(Role::Gateway),
    description: "One request opens the session, renews its lease and changes connections.",
    body: Some(Content::of::<SyncBody>(
        r#"{"gateway":"gw-9","nonce":"4f1c","ops":[{"op":"register","serial":7,"user":"alice"}]}"#,
    )),
    answers: &[Success::json::<SyncAnswer>(200, "The lease is renewed.")],
    failures: &[failure::CONFLICT, failure::TIMEOUT],
    ..Route::new("POST", "/v1/sessions:sync", |request, api| {
        post.call(request, api)
    })
    .named(
        "syncSession",
        "Keep a gateway and its connections registered",
    )
}];

/// `POST /v1/sessions:sync`
async fn post(State(api): State<Api>, request: Request) -> Result<Response, Error> {
    let mut body: SyncBody = request::json_of_session(request, &api.limits).await?;
    let ops = parse(&api, std::mem::take(&mut body.ops), &body.pending)?;
    let former = body
        .session
        .as_deref()
        .map(|id| request::session("session", id))
        .transpose()?;
    let rules = RuleSelection {
        app: None,
        with_patterns: body.member_rules,
    };

    if let Some(epoch) = former
        && is_own(api.backend.view(), epoch, &body).await?
        && let Some(response) =
            renew_and_apply(&api, epoch, ops, body.seq, &body.pending, rules).await?
    {
        return Ok(response);
    }

    let epoch = replace(&api, former, body.opening()?).await?;
    let mut answer = first_answer(&api, epoch, None).await?;
    answer.warning = shared_urls::warning(api.backend.view(), epoch).await;
    Ok(RevisionHeaders::revision(answer.revision).json(StatusCode::OK, &answer))
}

/// Checks the lists of a request.
pub(crate) fn parse(api: &Api, ops: Vec<OpBody>, pending: &[Serial]) -> Result<SessionOps, Error> {
    let ops_max = api.limits.batch_ops_max;
    if pending.len() > ops_max {
        let why = format!("pending: {}; at most {ops_max}", pending.len());
        return Err(Error::too_large(why).with_limit("batch_ops_max"));
    }
    SessionOps::parse(ops, ops_max)
}

/// Answer to the request that has opened or attached a session. The lease may have begun with an
/// earlier request, so it is renewed.
pub(crate) async fn first_answer(
    api: &Api,
    epoch: Epoch,
    app: Option<&str>,
) -> Result<SyncAnswer, Error> {
    let over = || {
        Error::new(
            ErrorCode::Unavailable,
            "the new session is over already; try again",
        )
    };
    let renewed = sessions::renew_lease(api, epoch).await?.ok_or_else(over)?;

    let rules = RuleSelection {
        app,
        with_patterns: true,
    };
    Ok(SyncAnswer {
        member_rules: rules.of(&api.backend.member_rules()),
        ..answer(epoch, renewed, None, Vec::new())
    })
}

/// Whether the sender has this live session. With an id from a cluster that has lost its data, it
/// would otherwise renew and change a session of the new one.
async fn is_own(view: &dyn View, epoch: Epoch, body: &SyncBody) -> Result<bool, Error> {
    let Some(session) = sessions::find(view, epoch).await? else {
        return Ok(false);
    };

    // A session with this attempt was opened to follow its own id, and no answer has named it.
    let is_unanswered = session.attempt == epoch.saturating_add(1);
    Ok(*session.gateway == *body.gateway && *session.nonce == *body.nonce && !is_unanswered)
}

/// Opens the session after `former`, or finds the one that an earlier copy of the request opened.
async fn replace(api: &Api, former: Option<Epoch>, open: Opening) -> Result<Epoch, OpenError> {
    // No revision of any cluster overtakes the time in microseconds.
    let highest = clock::wall_ms().saturating_mul(1000);
    let try_as = async |attempt| {
        let open = Opening {
            attempt,
            ..open.clone()
        };
        sessions::open_after(api, former, open, highest).await
    };

    // Above all numbers that this process used before, and the same in every copy of the request.
    match try_as(former.map_or(1, |epoch| epoch.saturating_add(1))).await {
        Err(OpenError::Refused(_)) => {}
        result => return result,
    }

    // The gateway never got the answer to an earlier copy, and the session of that one is over.
    // Its number is below its epoch, and so below the current revision.
    match try_as(api.backend.view().revision()).await {
        Err(OpenError::Refused(_)) => {}
        result => return result,
    }

    // The latest number was chosen for a session of an earlier cluster.
    try_as(highest).await
}

/// Renews the lease of a session, and applies a batch to it; `None` if the session is over.
pub(crate) async fn renew_and_apply(
    api: &Api,
    epoch: Epoch,
    ops: SessionOps,
    seq: Option<u64>,
    pending: &[Serial],
    rules: RuleSelection<'_>,
) -> Result<Option<Response>, Error> {
    let batch = ops.batch(epoch, seq, api.limits.batch_ops_max)?;

    // Both at once: a lease is also renewed while a full disk or a slow one holds up changes. The
    // leader confirms a renewal without a delay if it follows a batch.
    let renewal = sessions::renew_lease(api, epoch);
    let (applied, renewed) = tokio::join!(biased; apply(api, batch), renewal);
    let renewed = match renewed {
        Ok(Some(renewed)) => renewed,
        Ok(None) => return Ok(None),
        Err(error) if applied.as_ref().is_some_and(may_be_applied) => {
            return Err(error.applied(Applied::Unknown));
        }
        Err(error) => return Err(error),
    };

    let view = api.backend.view();
    let granted = grants(view, epoch, pending).await;
    let mut answer = answer(epoch, renewed, applied, granted);
    answer.member_rules = rules.of(&api.backend.member_rules());
    owner_urls::add(view, &mut answer.results).await;

    let headers = RevisionHeaders::revision(answer.revision);
    Ok(Some(headers.json(StatusCode::OK, &answer)))
}

/// Applies a batch, unless it is empty.
async fn apply(api: &Api, batch: SessionBatch) -> Option<Result<AppliedBatch, Error>> {
    if batch.is_empty() {
        return None;
    }

    let late = || {
        Error::new(
            ErrorCode::Timeout,
            "the operations took too long; send them again",
        )
    };
    let applied = Deadline::after(APPLY_TIMEOUT).limit(batch.apply(api)).await;
    Some(applied.unwrap_or_else(|_| Err(late().applied(Applied::Unknown))))
}

fn may_be_applied(result: &Result<AppliedBatch, Error>) -> bool {
    !result.as_ref().is_err_and(Error::had_no_effect)
}

/// Revision of each grant, as far as this process has seen it.
async fn grants(view: &dyn View, epoch: Epoch, pending: &[Serial]) -> Vec<Option<Revision>> {
    let grant = async |serial: &Serial| {
        let id = ConnectionId {
            epoch,
            serial: *serial,
        };
        let found = view.connection(id).await.ok()?;
        found.value.map(|found| found.connection.granted)
    };
    join_all(pending.iter().map(grant)).await
}

fn answer(
    epoch: Epoch,
    renewed: Renewal,
    applied: Option<Result<AppliedBatch, Error>>,
    granted: Vec<Option<Revision>>,
) -> SyncAnswer {
    // The renewal can be confirmed before or after the batch is committed.
    let revision = match &applied {
        Some(Ok(done)) => done.revision,
        _ => renewed.revision,
    };
    let (results, error) = match applied {
        None => (Vec::new(), None),
        Some(Ok(done)) => (done.results, None),
        Some(Err(error)) => (Vec::new(), Some(error.into_body().error)),
    };

    SyncAnswer {
        session: format!("s-{epoch}"),
        serve_ms: clock::millis(lease::serve(renewed.lease)),
        renew_every_ms: clock::millis(lease::renew_every(renewed.lease)),
        results,
        error,
        granted,
        requests: renewed.requests,
        draining: renewed.is_draining,
        revision,
        member_rules: None,
        warning: None,
    }
}
