//! Drain: moves clients to other gateways, because an operator drains this gateway or its process
//! ends.
//!
//! *Clients stay online on the way.* At the rate of the plan, the gateway sends each client a
//! `goodbye` frame with a time to reconnect, and the URL of another gateway if one has a URL. The
//! connection stays registered, and the gateway keeps serving it until the client closes the
//! socket, has resumed elsewhere, or has exceeded a grace period. Only then the socket stops; the
//! unregistration is committed, and the close frame follows. At the deadline of the drain the
//! gateway closes all remaining clients at once. If no other gateway accepts clients, the close
//! follows each `goodbye` directly.
//!
//! Only a resume token shows that a client has moved. A new connection with the same user and
//! device may be that of another tab or guest.
//!
//! *A process that ends* also waits for its detached clients, whether they left before the drain or
//! in it, until their new gateways have fetched the replay buffers. Without another gateway that
//! accepts clients, or without a leader that registers them there, nobody can fetch a replay
//! buffer: the process then closes its clients and forgets them.
//!
//! *Session streams* are asked to move, and are served until they have. No deadline of a drain
//! closes one, because all users of its server would go offline. A process that ends waits for its
//! streams only while another gateway takes them.
//!
//! *The drain mark.* An operator's drain is a mark in the directory. It reaches the gateway through
//! its replica, in a change or in a snapshot. A process that ends marks itself, so that other
//! gateways send it no clients; that mark ends with the session.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Drain, DrainMark, DrainPlan};
use switchboard_peer::Directory;
use switchboard_push::storage::store::STORE_TIMEOUT;
use switchboard_wire::close::CloseCode;
use switchboard_wire::peer::Answer;
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::oneshot;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use crate::admission::redirects::Redirects;
use crate::connection::handle::Handle;
use crate::driver::Driver;
use crate::recovery::detached::{ClientLocation, FormerClient};
use crate::session::registrar::RegistrarCommand;

/// Interval between groups of `goodbye` frames. Short, so that a rate is a steady stream without
/// bursts.
const TICK: Duration = Duration::from_millis(20);

/// Clients that are told to leave before the task yields: well under a millisecond of work.
const SLICE: usize = 256;

/// Interval between log lines about the progress of a drain.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between looks at the session streams that remain. They can stay for days.
const STREAMS_TICK: Duration = Duration::from_millis(200);

/// Interval between log lines about these streams.
const STREAMS_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Time without another gateway that accepts clients, or without a leader, after which clients are
/// no longer expected to arrive elsewhere. A gateway that is being replaced is back sooner.
const STRANDED_AFTER: Duration = Duration::from_millis(500);

/// Time for the last replay buffer to reach the gateway that has fetched it, and for broadcasts
/// whose senders do not know yet where the clients are.
const LAST_ANSWERS: Duration = Duration::from_millis(100);

/// Follows the drain mark of this gateway until `stop`: drains the gateway, or accepts clients
/// again.
pub(super) async fn follow_mark(driver: &Driver, stop: &CancellationToken) {
    let mut drains = driver.replica().follow_drains();
    let mut before: Option<DrainMark> = None;

    let follow = async {
        loop {
            let mark = drains
                .borrow_and_update()
                .get(&*driver.peers.settings.id)
                .filter(|mark| mark.session.is_none())
                .cloned();

            let changed = async {
                let differs = |now: Option<&DrainMark>| {
                    mark.as_ref() != now.filter(|now| now.session.is_none())
                };
                // The sender lives as long as the replica, and `driver` holds the replica.
                let _ = drains
                    .wait_for(|drains| differs(drains.get(&*driver.peers.settings.id)))
                    .await;
            };

            match &mark {
                Some(mark) => {
                    tracing::info!(
                        revision = mark.since,
                        plan = ?mark.plan,
                        "this gateway is drained by an operator"
                    );
                    let done = async {
                        let all_left = drain_clients(driver, &mark.plan).await;
                        if !all_left {
                            driver.admission.close_rest(CloseCode::Restart);
                        }
                        streams_left(driver).await;
                        tracing::info!(
                            all_left,
                            "drained; it takes no clients until `switchboard gateways undrain`"
                        );
                        std::future::pending::<()>().await;
                    };
                    tokio::select! {
                        () = changed => {}
                        () = done => {}
                    }
                }
                None => {
                    if before.is_some() {
                        tracing::info!(
                            open = driver.admission.connection_limit.taken(),
                            "the drain is lifted: this gateway takes clients again"
                        );
                    }
                    driver.admission.take_clients_again();
                    changed.await;
                }
            }
            before = mark;
        }
    };

    stop.run_until_cancelled(follow).await;
}

/// Stops accepting clients and sends the connected ones away. Returns whether all of them have left
/// before the deadline.
#[tracing::instrument(name = "drain", level = "debug", skip_all)]
pub(super) async fn drain_clients(driver: &Driver, plan: &DrainPlan) -> bool {
    log_step(driver, "clients are sent away");
    let deadline = Deadline::after(Duration::from_millis(plan.deadline_ms));
    driver.admission.refuse_clients(plan);
    by_deadline(driver, deadline, evict_clients(driver, plan)).await
}

/// Drains the gateway because its process ends. Returns when all clients have left, are
/// unregistered and need nothing more from this process, or at the deadline.
#[tracing::instrument(name = "drain", level = "debug", skip_all, fields(for_shutdown = true))]
pub(super) async fn drain_for_shutdown(driver: &Driver, plan: &DrainPlan, deadline: Deadline) {
    let redirects = &driver.admission.redirects;
    let had_peers = redirects.has_peers();
    driver.admission.refuse_clients(plan);

    let all_left = async {
        // Without the mark, clients still need most of the time to move.
        let within = driver.peers.settings.ask.min(deadline.left() / 4);
        let _ = Deadline::after(within).limit(marked(driver)).await;
        log_step(driver, "clients are sent away");
        evict_clients(driver, plan).await;
        unregistered(driver).await;
        log_step(driver, "all clients are unregistered");
        streams_left_or_stranded(driver).await;
    };
    tokio::select! {
        _ = by_deadline(driver, deadline, all_left) => {}
        never = close_stranded(driver) => match never {},
    }

    if had_peers || redirects.has_peers() {
        log_step(driver, "disconnected clients may resume elsewhere");
        tokio::select! {
            _ = deadline.limit(detached_resumed(driver)) => {}
            () = stranded(driver, Redirects::has_peers) => {}
        }
    }

    let detached = driver.table().detached();
    if detached.len() > 0 {
        sleep(LAST_ANSWERS).await;
    }
    if let clients @ 1.. = detached.unresumed().len() {
        tracing::info!(
            clients,
            "disconnected clients have not resumed; their replay buffers are dropped"
        );
    }
}

fn log_step(driver: &Driver, step: &str) {
    tracing::debug!(
        open = driver.admission.connection_limit.taken(),
        streams = driver.peers.carrier.count(),
        "{step}"
    );
}

/// Waits for the drain mark, if clients are about to move. Before it, their connections here count
/// against the limits and policies at their next gateways.
async fn marked(driver: &Driver) {
    if driver.table().is_empty() || !driver.admission.redirects.has_others() {
        return;
    }

    let mut drains = driver.replica().follow_drains();
    tokio::select! {
        _ = drains.wait_for(|drains| drains.contains_key(&*driver.peers.settings.id)) => {}
        () = stranded(driver, Redirects::has_others) => {}
    }
}

/// Waits until no detached client is expected at another gateway.
async fn detached_resumed(driver: &Driver) {
    // During a wait, a message or a resume may come for a client that the round has passed.
    let mut has_waited = true;
    while has_waited {
        has_waited = false;
        for client in driver.table().detached().unresumed() {
            while is_expected(driver, &client).await {
                has_waited = true;
                sleep(TICK).await;
            }
            tokio::task::consume_budget().await;
        }
    }
}

/// Whether a detached client is worth waiting for.
async fn is_expected(driver: &Driver, client: &FormerClient) -> bool {
    let handle = match &client.location {
        ClientLocation::Here(handle) if handle.may_resume() => handle,
        _ => return false,
    };
    if driver.now_ms() < client.expected_until_ms
        || handle.awaits_hand_over()
        || handle.has_waiting()
    {
        return true;
    }

    // A drained client that has closed its socket may have started over, unless it is offline.
    handle.is_drained() && matches!(driver.replica().find_count(&client.user).await, Ok(0))
}

/// Waits until no session stream remains, and logs when the streams have nowhere to go.
async fn streams_left(driver: &Driver) {
    let carrier = &driver.peers.carrier;
    let mut had_others = true;
    let mut next_line = Deadline::after(LOG_INTERVAL);

    while let streams @ 1.. = carrier.count() {
        let has_others = carrier.has_others(&*driver.peers.replica);
        if has_others && !had_others {
            tracing::info!(streams, "another gateway takes session streams again");
            carrier.ask_all_to_move();
            next_line = Deadline::after(LOG_INTERVAL);
        } else if has_others != had_others || next_line.has_passed() {
            log_remaining_streams(streams, has_others);
            next_line = Deadline::after(STREAMS_LOG_INTERVAL);
        }

        had_others = has_others;
        sleep(STREAMS_TICK).await;
    }
}

fn log_remaining_streams(streams: usize, has_others: bool) {
    if has_others {
        tracing::warn!(
            streams,
            "session streams have not moved; their servers may lack the address of another gateway"
        );
    } else {
        tracing::warn!(
            streams,
            "session streams have nowhere to go, and stay here; undrain or start another gateway \
             before this one stops"
        );
    }
}

/// Waits until no session stream remains, or no other gateway takes them.
async fn streams_left_or_stranded(driver: &Driver) {
    let carrier = &driver.peers.carrier;
    while let streams @ 1.. = carrier.count() {
        if !carrier.has_others(&*driver.peers.replica) {
            tracing::warn!(
                streams,
                "session streams have nowhere to go; the users of their servers get no pushes \
                 until a gateway takes them"
            );
            return;
        }
        sleep(TICK).await;
    }
}

async fn by_deadline(driver: &Driver, deadline: Deadline, done: impl Future<Output = ()>) -> bool {
    let is_done = tokio::select! {
        done = deadline.limit(done) => done.is_ok(),
        () = log_progress(driver) => false,
    };

    if !is_done {
        tracing::warn!(
            open = driver.admission.connection_limit.taken(),
            streams = driver.peers.carrier.count(),
            "the drain took too long; closing the rest"
        );
    }
    is_done
}

/// Tells all clients to leave, and waits until all sockets are closed.
async fn evict_clients(driver: &Driver, plan: &DrainPlan) {
    let open = driver.admission.connection_limit.taken();
    tracing::info!(
        open,
        streams = driver.peers.carrier.count(),
        rate_per_s = plan.rate_per_s,
        deadline_ms = plan.deadline_ms,
        "draining: clients are asked to reconnect elsewhere"
    );
    if !plan.redirect_to.is_empty()
        && driver
            .admission
            .redirects
            .urls(&plan.redirect_to)
            .is_empty()
    {
        tracing::warn!(
            targets = ?plan.redirect_to,
            "clients choose their next gateway, because no target of the drain runs, accepts clients and has --advertise-url"
        );
    }

    send_all_goodbyes(driver, plan).await;
    driver.admission.connection_limit.all_closed().await;
}

/// Waits until the closed connections are unregistered, as long as there is a leader.
async fn unregistered(driver: &Driver) {
    let (done, idle) = oneshot::channel();
    let command = RegistrarCommand::WhenIdle(done);
    if driver.peers.commands.send(command).await.is_err() {
        return;
    }

    let without_leader = async {
        while driver.peers.lease.is_held() {
            sleep(driver.peers.lease.left()).await;
        }
    };
    tokio::select! {
        // A registrar that has ended has nothing to wait for.
        _ = idle => {}
        () = without_leader => {}
    }
}

/// Closes draining clients that have no other gateway to go to.
async fn close_stranded(driver: &Driver) -> Infallible {
    loop {
        stranded(driver, Redirects::has_others).await;
        for handle in driver.table().all() {
            if handle.is_drained() {
                handle.close(CloseCode::Drain);
            }
        }
    }
}

/// Waits until clients have lacked a leader, or a place at another gateway, for [`STRANDED_AFTER`].
async fn stranded(driver: &Driver, has_place: fn(&Redirects) -> bool) {
    let mut had_place = Instant::now();
    while had_place.elapsed() < STRANDED_AFTER {
        sleep(TICK).await;
        if driver.peers.lease.is_held() && has_place(&driver.admission.redirects) {
            had_place = Instant::now();
        }
    }
}

/// Sends a `goodbye` frame to every client. Clients that wait for a first position come last: they
/// would begin with a gap at their next gateway.
async fn send_all_goodbyes(driver: &Driver, plan: &DrainPlan) {
    let deadline = Deadline::after(STORE_TIMEOUT.min(Duration::from_millis(plan.deadline_ms / 2)));
    let waiting = send_goodbyes(driver, plan, driver.table().all(), Handle::awaits_position).await;

    for handle in &waiting {
        while handle.awaits_position() && !handle.is_ending() && !deadline.has_passed() {
            sleep(TICK).await;
        }
    }

    send_goodbyes(driver, plan, waiting, |_| false).await;
}

/// Sends a `goodbye` frame to clients at the rate of the plan. Returns those that stay for now.
async fn send_goodbyes(
    driver: &Driver,
    plan: &DrainPlan,
    all: Vec<Arc<Handle>>,
    stays: fn(&Handle) -> bool,
) -> Vec<Arc<Handle>> {
    let jitter = Duration::from_millis(plan.jitter_ms);
    let began = Instant::now();
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let mut all = all.into_iter();
    let mut staying = Vec::new();
    let mut sent: u128 = 0;
    while all.len() > 0 {
        ticks.tick().await;
        let due = match plan.rate_per_s {
            0 => u128::MAX,
            // The first client leaves at once, also at a slow rate.
            rate => 1 + u128::from(rate) * began.elapsed().as_millis() / 1000,
        };

        let redirects = &driver.admission.redirects;
        let targets = redirects.targets(&plan.redirect_to);
        let has_others = redirects.has_others();

        while sent < due && all.len() > 0 {
            let slice = SLICE.min(usize::try_from(due - sent).unwrap_or(SLICE));
            for handle in all.by_ref().take(slice) {
                if stays(&handle) {
                    staying.push(handle);
                    continue;
                }

                sent += 1;
                let close_reason = redirects.close_reason(CloseCode::Drain, jitter, &targets);
                if has_others {
                    driver.drain_client(&handle, close_reason);
                } else {
                    // No other gateway could serve the client until it comes back here.
                    handle.close(close_reason);
                }
            }
            tokio::task::yield_now().await;
        }
    }

    staying
}

/// Logs the number of remaining clients at regular intervals, and never returns.
async fn log_progress(driver: &Driver) {
    let mut ticks = interval(LOG_INTERVAL);
    ticks.tick().await;
    loop {
        ticks.tick().await;
        tracing::info!(
            open = driver.admission.connection_limit.taken(),
            streams = driver.peers.carrier.count(),
            "draining: clients are leaving"
        );
    }
}

/// Marks this gateway as draining in the directory, so that other gateways send it no clients. If
/// that fails, its listener still refuses new clients.
pub(super) async fn announce(driver: &Driver, directory: &Directory, plan: DrainPlan) {
    let Some(epoch) = driver.peers.lease.epoch() else {
        return;
    };
    let drain = Drain {
        gateway: driver.peers.settings.id.as_str().into(),
        session: Some(epoch),
        plan,
    };

    match directory
        .ask(DirectoryRequest::Drain(drain), driver.peers.settings.ask)
        .await
    {
        Ok(Answer::Drained { changed: Ok(_), .. }) => {}
        Ok(answer) => tracing::info!(
            ?answer,
            "the directory does not mark this gateway as draining"
        ),
        Err(error) => {
            tracing::info!(%error, "the directory could not be told that this gateway drains")
        }
    }
}
