//! Resumption: a client that reconnects, to this gateway or another one, gets the messages that it
//! missed, once and in order. Otherwise it learns that it starts without replay.
//!
//! *Steps.* `welcome` carries a resume token. A client that comes back shows the token and the
//! `seq` of the last message that it has. Its new gateway registers it as usual, with the topics of
//! the old connection, and for a moment both gateways take messages for the client. When the
//! directory has granted the new connection, the new gateway asks the old one for the missed
//! messages. The old connection stops for good then, and the client gets the missed messages before
//! any push to the new connection. So at every moment one gateway takes the pushes to the user.
//!
//! *Once.* The old gateway hands over the missed messages to one connection, and repeats its answer
//! only for that one. Message ids reveal pushes that both gateways took. For a broadcast, the
//! revision that its sender knew decides: if that is older than the revision that shows the client
//! at its new gateway, the broadcast belongs to the old gateway, however late it reaches the new
//! one. The idempotency keys of the old connection come with the missed messages.
//!
//! *Without a gap.* A broadcast that reaches the old gateway too late would be missing. So the old
//! gateway answers a moment later than it could, and reports even later ones to the new gateway,
//! see [`LateBroadcasts`](crate::recovery::late_broadcasts::LateBroadcasts). The new gateway
//! then closes the client, which comes back and starts without replay. While a gateway has no
//! session, the directory does not know its subscriptions, and no process sends it broadcasts. So a
//! client resumes from there only if the session has lasted all the time, or if the client has
//! heard of the new session.

mod failure;
mod hand_overs;
mod old_gateway;
mod token;

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Epoch, Policy, Revision, Serial};
use switchboard_push::view::{Need, SessionLoad, TopicSessions, View};
use switchboard_runtime::clock::millis;
use switchboard_runtime::random;
use switchboard_wire::client::ResumeFrom;
use switchboard_wire::delivery::BroadcastFilter;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk, Proof, ResumeTarget, TopicDecisions};
use switchboard_wire::recovery::{ClientState, Missed, ResumeOffer};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::connection::handle::Handle;
use crate::connection::outbox::ResumePosition;
use crate::lease::Lease;
use crate::peers::context::PeerContext;
use crate::peers::queries;
use crate::recovery::detached::ClientLocation;
use crate::recovery::late_broadcasts::{LateBroadcastReport, MovedClient};
use crate::recovery::replay_buffer::MISSED_BYTES_MAX;
use crate::replica::Replica;
use crate::table::ConnectionTable;
pub(crate) use failure::ResumeFailure;
pub(crate) use hand_overs::HandOvers;
use hand_overs::{HandOver, HandOverKey};
pub(crate) use old_gateway::SilentGateways;
use old_gateway::{ANSWER_MARGIN, OldGateway, RETRY_PAUSE};
use token::ResumeToken;
pub(crate) use token::ResumeTokenKey;

/// Silence after which the client that has the token counts as gone, if another client shows the
/// token. A client that has lost its network resumes this much later, unless its gateway has
/// noticed the loss.
const CLIENT_SILENCE: Duration = Duration::from_millis(500);

/// Time that the old gateway waits for broadcasts whose senders do not know yet that the client has
/// moved. They know it as soon as their replicas show it, usually a millisecond after the new
/// gateway.
const LATE_BROADCAST_WAIT: Duration = Duration::from_millis(50);

/// Client that may resume.
#[derive(Debug)]
pub(crate) struct ResumableClient {
    token: ResumeToken,
    /// `seq` of the last push that the client has.
    pub(crate) seq: u64,
    gateway: OldGateway,
    /// Topics of the old connection.
    pub(crate) topics: Vec<Arc<str>>,
    /// Topics whose subscribers are shown to the client.
    pub(crate) seen: Vec<Arc<str>>,
    /// Topics whose decisions also allow presence.
    pub(crate) authorized_presence: Vec<Arc<str>>,
    pub(crate) decisions: TopicDecisions,
}

impl ResumableClient {
    /// Id of the old connection.
    pub(crate) fn connection(&self) -> ConnectionId {
        ConnectionId {
            epoch: self.gateway.epoch,
            serial: self.token.serial,
        }
    }
}

/// Result of [`fetch`].
pub(crate) struct FetchedReplay {
    /// Position at which the client resumes, or the reason why it starts without replay.
    pub(crate) start: Result<ResumePosition, ResumeFailure>,
    pub(crate) missed: Missed,
    pub(crate) state: ClientState,
}

/// Resume token for a client, unless resumption is disabled.
pub(crate) fn token_for(context: &PeerContext, handle: &Handle) -> Option<String> {
    let is_enabled = context.connection_context.resume_window_ms() > 0;
    is_enabled.then(|| {
        context
            .resume_key
            .issue(&context.settings.id, handle.serial())
    })
}

/// Connection that a token belongs to, if it is one of this gateway and this user. The client may
/// be connected or detached.
fn connection_of(
    context: &PeerContext,
    serial: Serial,
    proof: &Proof,
    user: &str,
) -> Option<Arc<Handle>> {
    let handle = context
        .table
        .get(serial)
        .or_else(|| context.table.detached().get(serial));
    handle.filter(|handle| *handle.client.user == *user && context.resume_key.proves(serial, proof))
}

/// Asks the old gateway of a client whether the client may resume here.
pub(crate) async fn find_resumable(
    context: &PeerContext,
    from: &ResumeFrom,
    user: &Arc<str>,
    policy: Policy,
) -> Result<ResumableClient, ResumeFailure> {
    let token = ResumeToken::read(&from.token).ok_or(ResumeFailure::BadToken)?;
    let gateway = OldGateway::named(context, &token.gateway).ok_or(ResumeFailure::GatewayGone)?;

    let stops = !has_room_beside(&context.replica, user, policy).await;
    let ask = GatewayAsk::Resumable {
        serial: token.serial,
        proof: token.proof,
        user: Arc::clone(user),
        stops,
    };
    let GatewayAnswer::Offer(Some(offer)) = gateway
        .ask(context, &ask, gateway.deadline(context))
        .await?
    else {
        return Err(ResumeFailure::Refused);
    };

    Ok(ResumableClient {
        token,
        seq: from.seq,
        gateway,
        topics: offer.topics,
        seen: offer.with_presence,
        authorized_presence: offer.authorized_presence,
        decisions: offer.decisions,
    })
}

/// Whether the policy admits a connection beside the old one, which is still registered if the
/// network of its client is gone and nobody has noticed.
async fn has_room_beside(replica: &Replica, user: &str, policy: Policy) -> bool {
    match policy {
        Policy::Multi { max, .. } => replica
            .find_count(user)
            .await
            .is_ok_and(|count| count < usize::try_from(max).unwrap_or(usize::MAX)),
        Policy::NewestWins { .. } => true,
        Policy::OldestWins { .. } => false,
    }
}

/// Fetches the messages that a client missed before its connection was `granted` here, the
/// position at which it resumes, and its state. If not all of the messages can be had, the client
/// starts without replay.
pub(crate) async fn fetch(
    context: &PeerContext,
    client: ResumableClient,
    user: &Arc<str>,
    connection: ConnectionId,
    granted: Revision,
) -> FetchedReplay {
    let ResumableClient {
        token: ResumeToken { serial, proof, .. },
        seq,
        gateway: old,
        ..
    } = client;
    let deadline = old.deadline(context);

    // A broadcast whose sender knew of the grant was sent after the client came. So the client
    // can't have it already, however old this replica is.
    let known_at = if is_here(&context.lease, old.epoch) {
        Some(0)
    } else {
        known_at(&context.table, &context.replica, connection, deadline)
            .await
            .map(|at| at.max(granted))
    };

    let gateway = context.settings.id.as_str().into();
    let onward = ResumeTarget {
        connection,
        gateway,
        known_at: known_at.unwrap_or_default(),
    };
    let ask = GatewayAsk::Resume {
        serial,
        proof,
        user: Arc::clone(user),
        seq,
        onward,
    };

    let unknown = ClientState {
        has_missed: true,
        ..ClientState::default()
    };
    let (mut missed, mut state, failure) = match old.ask(context, &ask, deadline).await {
        Ok(GatewayAnswer::HandOver(missed, state)) => (missed, state, ResumeFailure::Incomplete),
        Ok(_) => (Missed::default(), unknown, ResumeFailure::Refused),
        Err(failure) => (Missed::default(), unknown, failure),
    };

    let start = match known_at {
        _ if !missed.complete => Err(failure),
        None => Err(ResumeFailure::NoDirectory),
        Some(known_at) => Ok(ResumePosition {
            seq,
            since: missed.since,
            // A move between connections of the same gateway does not change this revision.
            known_at: known_at.max(missed.known_at),
        }),
    };
    if start.is_err() {
        missed.complete = false;
        missed.tails.retain(|tail| !tail.is_shared());
        state.has_missed = true;
    }

    FetchedReplay {
        start,
        missed,
        state,
    }
}

fn is_here(lease: &Lease, epoch: Epoch) -> bool {
    lease.epoch() == Some(epoch)
}

/// Revision from which on senders know that this gateway has subscribers of the connection's
/// topics. `None` if the deadline passes first.
async fn known_at(
    table: &ConnectionTable,
    replica: &Replica,
    connection: ConnectionId,
    deadline: Deadline,
) -> Option<Revision> {
    loop {
        let revision = replica.revision();
        let topics = table.subscriptions().of_connection(connection.serial);
        let found = deadline
            .limit(TopicSessions::find_all(replica, &topics, Need::Once))
            .await
            .ok()?;

        let is_known = |of: &TopicSessions| {
            of.is_exact
                && of
                    .sessions
                    .iter()
                    .any(|(epoch, _)| *epoch == connection.epoch)
        };
        if found.iter().all(is_known) {
            return Some(
                found
                    .iter()
                    .map(|of| of.revision)
                    .fold(replica.revision(), Revision::max),
            );
        }

        replica.reach(revision + 1, deadline.left()).await.ok()?;
    }
}

/// Whether the client of this connection is still there, so that a second client has come with its
/// token. Browsers copy the storage of a tab together with the tab; each tab gets its own
/// connection then. A connection that is about to leave, or that gives way to the newcomer, is not
/// probed.
async fn is_in_use(handle: &Handle, usual: Policy, deadline: Deadline) -> bool {
    let gives_way = matches!(handle.policy(usual), Policy::NewestWins { .. });
    if handle.is_stopped() || handle.is_drained() || gives_way {
        return false;
    }

    tokio::select! {
        biased;
        responds = handle.responds(deadline) => responds,
        () = listen_for(CLIENT_SILENCE) => false,
    }
}

/// Lets this process read its sockets for some time. After a stall the timer may fire before the
/// sockets are read, so a late wait begins again, twice at most.
async fn listen_for(time: Duration) {
    for _ in 0..3 {
        let began = Instant::now();
        sleep(time).await;
        if began.elapsed() < time + LATE_BROADCAST_WAIT {
            return;
        }
    }
}

/// Answers `Resumable`: the topics of a connection, and the decisions about them. With `stops`,
/// also closes that connection, and waits until the directory has forgotten it.
pub(crate) async fn resumable(
    context: &PeerContext,
    serial: Serial,
    proof: &Proof,
    user: &str,
    stops: bool,
) -> Option<ResumeOffer> {
    let deadline = Deadline::after(context.settings.lease);
    let handle = connection_of(context, serial, proof, user)?;
    if is_in_use(&handle, context.settings.policy, deadline).await {
        return None;
    }

    handle.await_hand_over();
    let topics = context.table.subscriptions().of_connection(serial);
    let with_presence = if handle.rejects_notices() {
        Vec::new()
    } else {
        context.presence.seen_by(serial, &topics)
    };

    if stops && let Some(grant) = handle.grant() {
        if !handle.is_stopped() {
            handle.close_resumed();
        }

        let id = ConnectionId {
            epoch: grant.epoch,
            serial,
        };
        // If there still is no room, the registration of the new connection fails.
        let _ = context.replica.is_forgotten(id, deadline).await;
    }

    Some(ResumeOffer {
        topics,
        with_presence,
        decisions: handle.decisions_for_next_gateway(),
        authorized_presence: handle.authorized_presence(),
    })
}

/// Answers `Resume`: the messages that a client missed after `seq`. The client now has another
/// connection.
pub(crate) async fn hand_over(
    context: &PeerContext,
    serial: Serial,
    proof: &Proof,
    user: &str,
    seq: u64,
    onward: ResumeTarget,
) -> HandOver {
    let lease = context.settings.lease;
    let stays = is_here(&context.lease, onward.connection.epoch);
    let deadline = Deadline::after(lease);

    if !stays {
        listen_for(LATE_BROADCAST_WAIT).await;
    }
    // A gateway that was frozen has to learn first whether it still has its session.
    let _ = deadline.limit(context.lease.held()).await;

    let key = HandOverKey {
        serial,
        proof: *proof,
        to: onward.connection,
    };
    let until_ms = context.connection_context.now_ms() + millis(lease + ANSWER_MARGIN);
    let answers_max = context.settings.clients.connections_max;
    let end = || end_connection(context, serial, proof, user, seq, onward);

    // An answer to this gateway itself can't be lost.
    let answer = if stays {
        end()
    } else {
        context.hand_overs.once(key, until_ms, answers_max, end)
    };
    answer.unwrap_or_default()
}

/// Ends the old connection of a client, and returns its messages after `seq`.
fn end_connection(
    context: &PeerContext,
    serial: Serial,
    proof: &Proof,
    user: &str,
    seq: u64,
    onward: ResumeTarget,
) -> Option<HandOver> {
    let to = onward.connection;
    let stays = is_here(&context.lease, onward.connection.epoch);
    let handle = connection_of(context, serial, proof, user)?;
    if !handle
        .grant()
        .is_some_and(|grant| context.lease.serves(grant.epoch))
    {
        handle.record_gap();
    }

    let until_ms =
        context.connection_context.now_ms() + context.connection_context.resume_window_ms();
    let topics = context.table.subscriptions().of_connection(serial);

    // This comes first: a sender that finds the old connection stopped has to find the new one.
    let may_move = context.table.detached().may_move(serial);
    if may_move && !stays {
        let id = ConnectionId {
            epoch: handle.grant().map_or(0, |grant| grant.epoch),
            serial,
        };
        let moved = MovedClient {
            id,
            user: Arc::clone(&handle.client.user),
            device: Arc::clone(&handle.client.device),
            topics,
            onward,
            late: Vec::new(),
        };
        context.table.late_broadcasts().left(moved, until_ms);
    }
    if may_move {
        context.table.detached().moved(user, serial, to, until_ms);
    } else {
        handle.record_gap();
    }

    let (missed, state) = handle.hand_over(seq);
    context.table.subscriptions().leave(serial);

    // Messages that do not fit into one answer are dropped together, and the client starts without
    // replay.
    let bytes: usize = missed.tails.iter().map(|tail| tail.bytes()).sum();
    if bytes > MISSED_BYTES_MAX.get() {
        return Some((Missed::default(), state));
    }
    Some((missed, state))
}

/// Reports late broadcasts to the new gateways of their clients, until `stop`.
pub(crate) async fn report_late_broadcasts(context: Arc<PeerContext>, stop: CancellationToken) {
    let late_broadcasts = context.table.late_broadcasts();
    // At most one report for each client that has moved to another gateway.
    let mut sending = FuturesUnordered::new();

    let send_all = async {
        loop {
            tokio::select! {
                () = late_broadcasts.news.notified() => {
                    for report in late_broadcasts.take() {
                        sending.push(send(&context, report));
                    }
                }
                Some(()) = sending.next() => {}
            }
        }
    };
    stop.run_until_cancelled(send_all).await;
}

/// Repeats a report until the new gateway answers, as long as the client could resume there.
async fn send(context: &PeerContext, report: LateBroadcastReport) {
    let LateBroadcastReport {
        user,
        onward,
        messages,
    } = report;
    let deadline = Deadline::after(context.settings.clients.resume_window);
    let serial = onward.connection.serial;
    let ask = GatewayAsk::LateBroadcasts {
        serial,
        user,
        known_at: onward.known_at,
        messages,
    };

    loop {
        let sessions = context.replica.sessions().value;
        let found = sessions
            .into_iter()
            .find(|live| live.session.gateway == onward.gateway);
        if let Some(SessionLoad { epoch, session, .. }) = found
            && queries::ask(context, epoch, &session, ask.clone(), deadline.left())
                .await
                .is_some()
        {
            return;
        }

        if deadline.has_passed() {
            let gateway = &onward.gateway;
            let connection = onward.connection;
            tracing::warn!(
                %gateway,
                %connection,
                "a client may have missed a broadcast, and its gateway could not be told"
            );
            return;
        }
        sleep(random::jittered(RETRY_PAUSE, 0.3)).await;
    }
}

/// Answers `LateBroadcasts`: broadcasts that came too late to the old gateway of a client. If this
/// gateway did not get them either, the client has to start without replay.
pub(crate) fn check_late_broadcasts(
    table: &ConnectionTable,
    mut serial: Serial,
    user: &str,
    known_at: Revision,
    messages: &[Arc<str>],
) {
    let late_broadcasts = table.late_broadcasts();
    if messages
        .iter()
        .all(|id| late_broadcasts.has_seen(id, known_at))
    {
        return;
    }

    loop {
        if let Some(ClientLocation::Moved(to)) = table.detached().find(serial) {
            // The client has moved on to another gateway, which gets the report.
            if late_broadcasts.missed(
                serial,
                0,
                &BroadcastFilter::default(),
                messages.iter().map(|id| &**id),
            ) {
                return;
            }
            serial = to.serial;
            continue;
        }

        let found = table.get(serial).or_else(|| table.detached().get(serial));
        let is_settled =
            found.is_none_or(|handle| *handle.client.user != *user || handle.close_for_gap());
        if is_settled {
            return;
        }

        // A client that is not settled does not come back, or has just moved to another connection.
        let location = table.detached().find(serial);
        if !matches!(location, Some(ClientLocation::Moved(_))) {
            return;
        }
    }
}
