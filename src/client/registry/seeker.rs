//! Search for a carrier: rounds over all addresses while the current stream is in doubt.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use switchboard_deadline::{Backoff, Deadline};
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::dial::{Dialer, Gateway, Greeted};
use super::failure::AttemptFailure;
use super::hub::Hub;
use super::pump;
use crate::random;

/// Time for the WebSocket and its first frame, in the first round and in a spare handshake.
const OPEN_WITHIN: Duration = Duration::from_secs(1);

/// Time for an `attach`, likewise.
const ATTACH_WITHIN: Duration = Duration::from_secs(2);

/// Pause after the first round, and the longest ones: while the session may live, and later.
const FIRST_PAUSE: Duration = Duration::from_millis(80);
const URGENT_PAUSE_MAX: Duration = Duration::from_millis(320);
const PAUSE_MAX: Duration = Duration::from_millis(1600);

/// Interval of spare handshakes while the session is in danger.
const SPARE_EVERY: Duration = Duration::from_millis(250);

/// Number of such intervals between two spare handshakes at other times.
const CALM_INTERVALS: u32 = 6;

/// Order in which handshakes go to the gateways, and to the addresses of their names.
#[derive(Debug)]
struct Turns {
    next: usize,
    addresses: Vec<usize>,
}

impl Turns {
    fn new(gateways: usize) -> Self {
        Self {
            next: 0,
            addresses: vec![random::number() / 2; gateways],
        }
    }

    /// Position of the next gateway, and the turn of its address.
    fn take(&mut self) -> (usize, usize) {
        let position = self.next % self.addresses.len();
        self.next = position + 1;
        self.addresses[position] += 1;
        (position, self.addresses[position])
    }
}

pub(super) struct Seeker {
    hub: Arc<Hub>,
    gateways: Vec<Arc<Gateway>>,
    lease: Duration,
    main_turns: Turns,
    /// Spare handshakes have their own order, which leaves the rounds undisturbed.
    spare_turns: Turns,
    pumps: JoinSet<()>,
}

impl Seeker {
    pub(super) fn new(hub: Arc<Hub>, dialer: Dialer, lease: Duration) -> Self {
        Self {
            hub,
            main_turns: Turns::new(dialer.gateways.len()),
            spare_turns: Turns::new(dialer.gateways.len()),
            gateways: dialer.gateways,
            lease,
            pumps: JoinSet::new(),
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let stream = self.hub.until(|signals| signals.needs_carrier).await.stream;
            let (failed, is_urgent) = self.hub.update(|state| {
                let failed = state.attachments.rounds;
                state.attachments.rounds = failed.saturating_add(1);
                (failed, state.is_urgent())
            });

            if failed > 0 {
                // The carrier may end the session unless an attachment follows its close at once.
                let closed = self.hub.until(|signals| signals.stream != stream);
                let _ = Deadline::after(pause(failed, is_urgent))
                    .limit(closed)
                    .await;
            }
            self.round(failed).await;
        }
    }

    fn needs_carrier(&self) -> bool {
        self.hub.update(|state| state.needs_carrier())
    }

    /// Tries one address after the other, until one has attached the session.
    async fn round(&mut self, failed_rounds: u32) {
        let mut attempts = vec![0; self.gateways.len()];
        let mut reasons = BTreeSet::new();
        let mut kind = None;

        let is_done = |attempts: &[usize], gateways: &[Arc<Gateway>]| {
            let mut both = attempts.iter().zip(gateways);
            both.all(|(attempts, gateway)| *attempts >= gateway.address_count())
        };
        while self.needs_carrier() && !is_done(&attempts, &self.gateways) {
            let (position, turn) = self.main_turns.take();
            attempts[position] += 1;
            let Err(failure) = self.attempt(position, turn, failed_rounds).await else {
                return;
            };

            reasons.insert(format!("{}: {failure}", self.gateways[position].url));
            if kind.is_none() || !failure.is_transient() {
                kind = Some(failure.kind().to_owned());
            }
        }

        if let Some(kind) = kind.filter(|_| self.needs_carrier()) {
            let reasons = Vec::from_iter(reasons).join("; ");
            let why = format!("can't attach to any gateway, and keeps trying: {reasons}");
            self.hub.update(|state| state.fail_round(&kind, why));
        }
    }

    /// Attaches at one address, or on a spare stream that opens sooner. A slow gateway needs a long
    /// wait, but behind a balancer only many new connections lead past one that hangs.
    async fn attempt(
        &mut self,
        position: usize,
        turn: usize,
        failed_rounds: u32,
    ) -> Result<(), AttemptFailure> {
        // Without growing timeouts, a slow cluster would finish no attempt.
        let lease = self.lease;
        let grown = |first: Duration| Backoff::new(first, lease).pause_after(failed_rounds);
        let mut main = pin!(self.open(position, turn, grown(OPEN_WITHIN)));
        self.spare_turns.next = position + 1;

        let mut spares = FuturesUnordered::new();
        let mut intervals = 0;
        let mut next_spare = Deadline::after(SPARE_EVERY);
        loop {
            tokio::select! {
                biased;
                greeted = &mut main => {
                    spares.clear();
                    return self.attach(greeted?, grown(ATTACH_WITHIN)).await;
                }
                // The rounds report the failures of each address.
                Some((position, greeted)) = spares.next() => {
                    let Ok(greeted) = greeted else { continue };
                    spares.clear();
                    // After a failure the main handshake goes on, or a quick gateway that refuses
                    // would hide a slow one.
                    if self.attach(greeted, ATTACH_WITHIN).await.is_ok() {
                        self.main_turns.next = position + 1;
                        return Ok(());
                    }
                }
                () = next_spare.passed() => {
                    next_spare = Deadline::after(SPARE_EVERY);
                    intervals += 1;
                    let is_due = intervals % CALM_INTERVALS == 0;
                    if self.hub.update(|s| s.needs_carrier() && (is_due || s.is_urgent())) {
                        let (position, turn) = self.spare_turns.take();
                        let spare = self.open(position, turn, OPEN_WITHIN);
                        spares.push(spare.map(move |greeted| (position, greeted)));
                    }
                }
            }
        }
    }

    fn open(
        &self,
        position: usize,
        turn: usize,
        within: Duration,
    ) -> BoxFuture<'static, Result<Greeted, AttemptFailure>> {
        let gateway = Arc::clone(&self.gateways[position]);
        let deadline = Deadline::after(within);
        Box::pin(async move {
            let late = |_| AttemptFailure::transient(format!("no stream within {within:?}"));
            deadline.limit(gateway.open(turn)).await.map_err(late)?
        })
    }

    async fn attach(&mut self, greeted: Greeted, within: Duration) -> Result<(), AttemptFailure> {
        if !self.needs_carrier() {
            return Ok(());
        }

        let Greeted {
            socket,
            hello,
            local_address,
        } = greeted;
        let heartbeat = Duration::from_millis(hello.heartbeat_ms);
        let (open, closed) = oneshot::channel();
        let (stream, response) = self.hub.update(|s| s.attach(hello, local_address, open));

        while self.pumps.try_join_next().is_some() {}
        let hub = Arc::clone(&self.hub);
        self.pumps
            .spawn(pump::run(hub, stream, socket, heartbeat, closed));

        let failure = match Deadline::after(within).limit(response).await {
            Ok(Ok(Ok(()))) => return Ok(()),
            Ok(Ok(Err(refusal))) => refusal,
            Ok(Err(_)) => AttemptFailure::transient("the stream was closed"),
            Err(_) => AttemptFailure::transient(format!("no response within {within:?}")),
        };
        self.hub.update(|state| state.abandon(stream));
        Err(failure)
    }
}

fn pause(failed_rounds: u32, is_urgent: bool) -> Duration {
    let max = if is_urgent {
        URGENT_PAUSE_MAX
    } else {
        PAUSE_MAX
    };
    random::jittered(Backoff::new(FIRST_PAUSE, max).pause_after(failed_rounds - 1))
}
