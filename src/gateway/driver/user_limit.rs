//! Refusals by a policy or limit: replaces dead connections before it refuses a new one.
//!
//! An app that is killed and restarted may leave a dead socket behind until the ping time-out,
//! because the network does not report the end. So the gateway has the clients in the way pinged
//! before it refuses a new one. At a limit, the new client replaces a silent one. The owner under
//! `oldest_wins` never loses its place to a newcomer, but only an owner that responds makes the
//! newcomer stay away. Otherwise the newcomer returns when dead connections have timed out.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::Deadline;
use switchboard_directory::{ConnectionId, Per, Policy, Reason, scope};
use switchboard_push::view::{SessionLoad, View};
use switchboard_runtime::clock::millis;
use switchboard_runtime::random;
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::{GatewayAnswer, GatewayAsk};

use super::Driver;
use super::closing::DisconnectCause;
use crate::connection::close_reason::{CloseReason, Obstacle};
use crate::connection::handle::Handle;
use crate::peers::queries;

/// Longest wait until the directory has removed a dead connection.
const FORGET_WITHIN: Duration = Duration::from_secs(1);

/// Time from the ping time-out until a dead connection is unregistered.
const UNREGISTER_TIME: Duration = Duration::from_secs(1);

/// Largest limit of a user at which a refusal pings the user's clients. A larger one belongs to a
/// shared name, such as that of guests, where each refused client would cost a ping to all.
const PROBED_LIMIT_MAX: u32 = 256;

/// Result of the search for dead connections.
enum ProbeOutcome {
    /// The directory has removed a connection that was in the way.
    Freed,
    /// Living connections are in the way.
    Taken,
    /// The owner of the place is silent, can't be asked, or is about to lose the place.
    Unknown,
}

/// Refusal of a registration that dead connections may be behind.
pub(super) struct RegistrationRefusal {
    close_reason: CloseReason,
    obstacle: Obstacle,
}

/// Refusal and its cause, if dead connections may be behind this end.
pub(super) fn refusal(end: &DisconnectCause) -> Option<RegistrationRefusal> {
    let DisconnectCause::Closed(close_reason) = end else {
        return None;
    };
    Some(RegistrationRefusal {
        close_reason: close_reason.clone(),
        obstacle: close_reason.obstacle()?,
    })
}

/// Repeats a refused registration if a dead connection made room for it. Otherwise returns the end
/// of the client.
pub(super) async fn enter_again(
    driver: &Driver,
    refused: &Arc<Handle>,
    refusal: RegistrationRefusal,
) -> Result<Arc<Handle>, DisconnectCause> {
    let policy = refused.policy(driver.peers.settings.policy);
    let is_large_limit_of_user = |limit| {
        limit > PROBED_LIMIT_MAX && matches!(policy, Policy::Multi { max, .. } if max == limit)
    };
    let search = async {
        match refusal.obstacle {
            Obstacle::Limit(max) if is_large_limit_of_user(max) => ProbeOutcome::Taken,
            Obstacle::Limit(_) => make_room(driver, &refused.client.user).await,
            Obstacle::Owner(owner) => probe_owner(driver, owner).await,
        }
    };
    let room = tokio::select! {
        () = driver.table().draining.begun() => ProbeOutcome::Unknown,
        room = search => room,
    };

    match (room, refusal.obstacle) {
        (ProbeOutcome::Freed, _) => {}
        (ProbeOutcome::Unknown, Obstacle::Owner(_)) => {
            let why =
                "a connection that may be dead holds the place; reconnect when it has timed out";
            return Err(with_reconnect_delay(
                driver,
                CloseReason::because(CloseCode::ConnectionLimit, why.to_owned()),
            ));
        }
        _ => return Err(turn_away(driver, refused, refusal)),
    }

    // The refused handle is closed for good, so a new one takes over its topics.
    let topics = driver
        .table()
        .subscriptions()
        .of_connection(refused.serial());
    let handle = Arc::new(refused.for_retry(driver.now_ms()));
    if refused.is_resuming() {
        handle.await_resumption();
    }

    driver.withdraw(Arc::clone(refused), Reason::Closed).await;
    driver.register(&handle, topics)?;
    Ok(handle)
}

/// End of a refused client. The directory reports only the value of a limit, and checks the limit
/// of the app first.
pub(super) fn turn_away(
    driver: &Driver,
    refused: &Handle,
    refusal: RegistrationRefusal,
) -> DisconnectCause {
    let Obstacle::Limit(max) = refusal.obstacle else {
        return DisconnectCause::Closed(refusal.close_reason);
    };

    let apps = driver
        .replica()
        .directory()
        .apps()
        .follow()
        .borrow()
        .clone();
    let app = scope::app_of(&refused.client.user).and_then(|id| apps.get(id));
    let policy = refused.policy(driver.peers.settings.policy);
    let subject = if app.is_some_and(|app| app.settings.connections_max == max) {
        "app"
    } else if let Policy::Multi {
        per: Per::Device, ..
    } = policy
    {
        "device"
    } else {
        "user"
    };

    with_reconnect_delay(driver, CloseReason::connection_limit(subject, max))
}

/// Delays the reconnect of a client until all connections that are dead now have timed out.
fn with_reconnect_delay(driver: &Driver, close_reason: CloseReason) -> DisconnectCause {
    let limits = driver.limits();
    let jitter_ms = millis(limits.reconnect_jitter);
    let jitter = Duration::from_millis(random::below(jitter_ms.max(1)));
    DisconnectCause::Closed(
        close_reason.after(limits.heartbeat + limits.pong_timeout + UNREGISTER_TIME + jitter),
    )
}

/// Has the gateway of a connection ping its client.
async fn probe_owner(driver: &Driver, owner: ConnectionId) -> ProbeOutcome {
    let peers = &driver.peers;
    let ask = GatewayAsk::Probe(owner);

    let mut sessions = driver.replica().sessions().value.into_iter();
    let owner_session = sessions.find(|live| live.epoch == owner.epoch);
    let answer = if peers.lease.epoch() == Some(owner.epoch) {
        Some(queries::answer(peers, ask).await)
    } else if let Some(SessionLoad { epoch, session, .. }) = owner_session {
        // A custom gateway answers for its connections with its lease.
        if session.addresses.peer.is_none() {
            return ProbeOutcome::Taken;
        }
        // The other gateway may wait `PROBE_WITHIN` for its client before it answers.
        queries::ask(peers, epoch, &session, ask, 2 * queries::PROBE_WITHIN).await
    } else {
        None
    };

    match answer {
        Some(GatewayAnswer::Probed(true)) => ProbeOutcome::Taken,
        Some(GatewayAnswer::Probed(false)) => once_forgotten(driver, owner).await,
        _ => ProbeOutcome::Unknown,
    }
}

/// Pings the clients of a user at this gateway.
async fn make_room(driver: &Driver, user: &str) -> ProbeOutcome {
    let Some(epoch) = driver.peers.lease.epoch() else {
        return ProbeOutcome::Unknown;
    };
    let Ok(found) = driver.replica().user(user).await else {
        return ProbeOutcome::Unknown;
    };

    let deadline = Deadline::after(driver.limits().pong_timeout);
    let here = found
        .value
        .iter()
        .map(|found| found.id)
        .filter(|id| id.epoch == epoch);
    let handles = here.filter_map(|id| Some((id, driver.table().get(id.serial)?)));
    let mut probes: FuturesUnordered<_> = handles
        .map(|(id, handle)| async move { is_gone(&handle, deadline).await.then_some(id) })
        .collect();

    let mut gone = None;
    while let Some(probed) = probes.next().await {
        gone = gone.or(probed);
        // At the deadline all silent clients are closed together, so the loop continues.
        if gone.is_some() && !deadline.has_passed() {
            break;
        }
    }

    match gone {
        Some(id) => once_forgotten(driver, id).await,
        None => ProbeOutcome::Taken,
    }
}

/// Whether the socket of a client is closed. Closes the socket if the client does not respond in
/// time.
async fn is_gone(handle: &Handle, deadline: Deadline) -> bool {
    // Nothing is read from a client that may not be served. Clients that only receive would replace
    // each other for ever.
    if !handle.responds(deadline).await && handle.may_serve() && !handle.is_one_way() {
        handle.close(CloseCode::NoPong);
    }
    handle.is_ending()
}

async fn once_forgotten(driver: &Driver, id: ConnectionId) -> ProbeOutcome {
    let deadline = Deadline::after(FORGET_WITHIN);
    if driver.replica().is_forgotten(id, deadline).await {
        ProbeOutcome::Freed
    } else {
        ProbeOutcome::Unknown
    }
}
