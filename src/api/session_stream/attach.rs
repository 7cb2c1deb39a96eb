//! Start of a session stream: the greeting, and the request that attaches a session to it.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use switchboard_deadline::Deadline;
use switchboard_directory::{Attachment, AttachmentCommand, AttachmentId, Epoch, Revision};
use switchboard_peer::lease::LEASES;
use switchboard_push::carrier::{CarriedStreamSettings, Frame, StreamRegistration};
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_wire::http::{Applied, ErrorCode, SyncAnswer};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use switchboard_wire::session_stream::Attach;
use switchboard_wire::stream_report::StreamEnd;
use tokio::time::sleep;

use super::attached::{AttachedStream, Options};
use super::frames::{self, CloseReason, HEARTBEAT, Socket};
use super::path::Path;
use super::{Peer, refusals};
use crate::extract::request;
use crate::routes::push::targets::ProcessIdentity;
use crate::routes::session_bodies::Opening;
use crate::routes::{sessions, sync};
use crate::{Error, answer};

/// Longest wait for the first frame.
const ATTACH_WITHIN: Duration = Duration::from_secs(10);

/// Time for which the first `attach` of a process goes on after its stream has closed.
const FINISH_WITHIN: Duration = Duration::from_secs(5);

/// Time from the loss of a direct stream to the end of its session, unless the process names one.
const REATTACH_WITHIN: Duration = Duration::from_millis(250);

/// Time for which the pushes of a process wait after the end of its session. An outage ends the
/// sessions of other processes, too, and these pause for up to 2 s between their attempts.
const OTHERS_RETURN_WITHIN: Duration = Duration::from_secs(3);

fn options_of(attach: &Attach, path: &Path) -> Options {
    let chosen = attach
        .reattach_ms
        .map(|ms| Duration::from_millis(ms.into()));
    let usual = path
        .is_direct(attach.socket.as_deref())
        .then_some(REATTACH_WITHIN);
    let reattach_within = chosen.or(usual);
    Options {
        arrays: attach.arrays,
        reattach_within: reattach_within.filter(|within| within < LEASES.end()),
        hold: None,
    }
}

/// Greets the process, and answers its `attach`.
pub(super) async fn attach<'a>(
    socket: &mut Socket,
    peer: &'a Peer,
) -> Result<AttachedStream<'a>, CloseReason> {
    let hello = frames::hello(&peer.api, &peer.carrier.name, None);
    frames::write(socket, [Frame::Text(hello)]).await?;

    let first = Deadline::after(ATTACH_WITHIN)
        .limit(frames::next(socket))
        .await;
    let first = first.map_err(|_| CloseReason::Violation("no `attach` within 10 s".into()))??;
    let mut heads = first.heads()?;
    let head = heads
        .next()
        .filter(|head| head.kind == "attach" && heads.next().is_none());
    let head = head.ok_or_else(|| {
        CloseReason::Violation("the first frame must be `attach`, alone in its message".into())
    })?;

    let id = head.id()?;
    let body: Result<Attach, Error> = head.body();
    let is_first = body.as_ref().is_ok_and(|body| body.session.is_none());
    let mut attaching = pin!(async { attach_session(peer, body?).await });
    let result = await_with_heartbeats(socket, peer, &mut attaching).await;

    // Without its attachment, the session of a process that has just died would count as a gateway.
    if is_first && matches!(result, Err(CloseReason::Lost)) {
        let finishing = Deadline::after(FINISH_WITHIN).limit(attaching);
        peer.stop.run_until_cancelled(finishing).await;
    }
    let result = result?;

    if let Err(error) = &result {
        refusals::of_attach(&peer.api, &peer.origin, error);
    }

    let response = match &result {
        Ok((_, answer)) => Ok(answer::json(StatusCode::OK, answer)),
        Err(error) => Err(error.clone()),
    };
    let response = Frame::Text(frames::response(&peer.api, id, response));
    frames::write(socket, [response]).await?;

    let (attached, _) = result.map_err(|_| CloseReason::Detached)?;
    Ok(attached)
}

/// Awaits the result of an `attach`. Without heartbeats, a slow one would look like a lost carrier.
async fn await_with_heartbeats<T>(
    socket: &mut Socket,
    peer: &Peer,
    work: impl Future<Output = T>,
) -> Result<T, CloseReason> {
    let mut work = pin!(work);
    loop {
        tokio::select! {
            result = &mut work => return Ok(result),
            early = frames::next(socket) => {
                early?;
                return Err(CloseReason::Violation("wait for the response to `attach`".into()));
            }
            () = sleep(HEARTBEAT) => {
                frames::write(socket, [Frame::Text(frames::heartbeat())]).await?;
            }
            () = peer.stop.cancelled() => return Err(CloseReason::Stopping),
        }
    }
}

/// Attaches the session of the process, or a new one if that is over.
async fn attach_session(
    peer: &Peer,
    body: Attach,
) -> Result<(AttachedStream<'_>, SyncAnswer), Error> {
    let mut options = options_of(&body, &peer.path);
    let Attach {
        gateway,
        nonce,
        attachment: number,
        session,
        url,
        lease_ms,
        kinds,
        ..
    } = body;

    if !kinds {
        return Err(Error::bad_request(
            "kinds: must be true; a library that does not send it is too old, so upgrade it to Switchboard 0.6.0 first",
        ));
    }
    if number == 0 {
        return Err(Error::bad_request("attachment: 0; the first one is 1"));
    }
    request::name("gateway", &gateway)?;

    // No app can take the name of another one's gateway.
    let app = peer.caller.tenant.app();
    let gateway = app.map_or_else(|| gateway.clone(), |app| format!("{app}:{gateway}"));
    let attachment = Arc::new(Attachment {
        number,
        carrier: Arc::clone(&peer.carrier.name),
        peer: Arc::clone(&peer.carrier.peer),
        app: app.map(Into::into),
        url: sessions::client_url(url.as_deref())?,
    });

    let process = ProcessIdentity {
        gateway: request::name("gateway", &gateway)?,
        nonce: request::name("nonce", &nonce)?,
    };
    let terms = CarriedStreamSettings {
        app: attachment.app.clone(),
        lease: Duration::from_millis(lease_ms.into()).min(*LEASES.end()),
    };
    let former = session
        .map(|id| request::session("session", &id))
        .transpose()?;

    let mut attached = None;
    if let Some(epoch) = former
        && may_be_former(peer.api.backend.view(), epoch).await
    {
        attached = propose(peer, epoch, &process, &attachment, &terms).await?;
    }
    if attached.is_none() {
        if former.is_some() {
            options.hold = Some(OTHERS_RETURN_WITHIN);
        }

        // A late copy has a lower number, and so replaces no session.
        let open = Opening {
            gateway,
            nonce,
            url: None,
            deliver_url: None,
            lease_ms,
            attempt: number,
        };
        let epoch = sessions::open_after(&peer.api, former, open, number.saturating_add(1)).await?;
        attached = propose(peer, epoch, &process, &attachment, &terms).await?;
    }

    let over = || {
        Error::new(
            ErrorCode::Unavailable,
            "the new session is over already; try again",
        )
    };
    let (place, revision) = attached.ok_or_else(over)?;
    place.set_end(StreamEnd::Lost);

    // A gateway that lags may have attached the session to a later app with the same id. It learns
    // of that before it shows the attachment.
    if app.is_some() {
        peer.api
            .backend
            .view()
            .reach(revision, LINEARIZE_MAX)
            .await?;
    }

    let answer = sync::first_answer(&peer.api, place.stream.id.epoch, app).await?;
    let attached = AttachedStream::new(peer, place, process, revision, options);
    Ok((attached, answer))
}

/// Whether a process can have had this session. A process learns only of attached sessions, so it
/// has the id of any other one from an earlier cluster.
async fn may_be_former(view: &dyn View, epoch: Epoch) -> bool {
    let is_attached = || {
        view.session(epoch)
            .value
            .is_some_and(|session| session.attachment.is_some())
    };
    is_attached() || view.refresh(LINEARIZE_MAX).await.is_err() || is_attached()
}

/// Records an attachment in the directory. `None` if the process has no such session.
async fn propose(
    peer: &Peer,
    epoch: Epoch,
    process: &ProcessIdentity,
    attachment: &Arc<Attachment>,
    terms: &CarriedStreamSettings,
) -> Result<Option<(StreamRegistration, Revision)>, Error> {
    let fenced = |why: &str| Error::new(ErrorCode::Fenced, why).applied(Applied::No);
    // The stream has its place before any sender knows of it.
    let id = AttachmentId {
        epoch,
        number: attachment.number,
    };
    let name = Arc::clone(&process.gateway);
    let place = peer
        .carrier
        .add(id, name, Arc::clone(&peer.origin), terms.clone())
        .ok_or_else(|| fenced("attachment: the number is in use"))?;

    let command = AttachmentCommand::Attach {
        epoch,
        gateway: Arc::clone(&process.gateway),
        nonce: Arc::clone(&process.nonce),
        attachment: Arc::clone(attachment),
    };

    match peer.api.ask(DirectoryRequest::Attachment(command)).await? {
        Answer::Changed(Ok(revision)) => Ok(Some((place, revision))),
        Answer::Changed(Err(refused)) => Err(fenced(&refused.why)),
        Answer::Gone => Ok(None),
        other => Err(crate::unexpected(&other).applied(Applied::Unknown)),
    }
}
