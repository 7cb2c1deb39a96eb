//! Detection of crashed gateways before their lease runs out.
//!
//! When the kernel ends a process, its links close and its address refuses connections. That is a
//! hint and not a proof, because something in between may refuse as well. So the session ends as
//! [`Reason::Died`]: readers no longer see its connections, but its claims stay for a lease. If the
//! process is alive, its next renewal tells it about the end. The detector then ignores hints about
//! this process for one lease, after the next false alarm for two, then for four. A reset link or
//! silence alone is no hint.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use switchboard_deadline::Deadline;
use switchboard_directory::{Epoch, Reason};
use switchboard_peer::links::Routes;
use switchboard_push::GatewayPeer;
use switchboard_wire::peer::{Hello, Purpose};
use switchboard_wire::request::DirectoryRequest;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::expiry::Expiry;

/// Longest wait for a gateway to identify itself.
const IDENTIFY_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum suspects that wait for a check. Any further session ends when its lease runs out.
const SUSPECTS_MAX: usize = 4096;

/// Maximum sessions, and maximum gateways, that are recorded for one link.
const PER_LINK_MAX: usize = 256;

/// Maximum processes that are checked at the same time.
const CHECKS_MAX: usize = 64;

/// Pause before each check of a suspect, in milliseconds. A dying process closes its sockets one
/// after the other.
const PAUSES_MS: [u64; 5] = [0, 5, 20, 60, 150];

/// Maximum processes with a recorded alarm. Beyond that, the oldest alarms are forgotten.
const ALARMS_MAX: usize = 4096;

/// Sessions that depend on one link: those renewed on it, and those of gateways that requested
/// one on it. A gateway has one session at a time. A node that forwards requests may have many
/// here. If that node ends, the checks find that the gateways still answer at their addresses.
#[derive(Debug, Default)]
pub(crate) struct LinkSessions {
    sessions: BTreeSet<Epoch>,
    gateways: BTreeSet<Arc<str>>,
}

impl LinkSessions {
    /// Updates the sessions with a request from the link.
    pub(crate) fn note(&mut self, body: &DirectoryRequest) {
        match body {
            DirectoryRequest::Renew { epoch, .. } if self.sessions.len() < PER_LINK_MAX => {
                self.sessions.insert(*epoch);
            }
            DirectoryRequest::OpenSession(open) if self.gateways.len() < PER_LINK_MAX => {
                self.gateways.insert(Arc::clone(&open.gateway));
            }
            DirectoryRequest::EndSession { epoch, .. } => {
                self.sessions.remove(epoch);
            }
            _ => {}
        }
    }
}

/// Session whose link has closed.
#[derive(Debug)]
pub(crate) struct Suspect {
    id: SuspectId,
    since: Instant,
}

#[derive(Debug)]
enum SuspectId {
    Session(Epoch),
    Gateway(Arc<str>),
}

/// Sending end of the queue of suspects.
#[derive(Debug, Clone)]
pub(crate) struct Suspects(mpsc::Sender<Suspect>);

impl Suspects {
    /// Creates both ends of the queue.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Suspect>) {
        let (sender, queue) = mpsc::channel(SUSPECTS_MAX);
        (Self(sender), queue)
    }

    /// Reports the sessions of a link that has closed.
    pub(crate) fn report(&self, of_link: LinkSessions) {
        let since = Instant::now();
        let sessions = of_link.sessions.into_iter().map(SuspectId::Session);
        for id in sessions.chain(of_link.gateways.into_iter().map(SuspectId::Gateway)) {
            // A suspect that does not fit is noticed when its lease runs out.
            let _ = self.0.try_send(Suspect { id, since });
        }
    }
}

/// Processes that were taken for dead, by nonce.
#[derive(Debug, Default)]
struct Alarms(HashMap<Arc<str>, Distrust>);

/// Pause in which further hints about a process are ignored.
#[derive(Debug)]
struct Distrust {
    until: Instant,
    length: Duration,
}

impl Alarms {
    fn are_believed(&self, nonce: &Arc<str>, now: Instant) -> bool {
        self.0
            .get(nonce)
            .is_none_or(|distrust| distrust.until <= now)
    }

    /// Records that a process was taken for dead. The nonce of a dead process never comes again.
    fn note(&mut self, nonce: Arc<str>, lease: Duration, now: Instant) {
        let length = self.0.get(&nonce).map_or(lease, |last| last.length * 2);
        let until = now + length;
        self.0.insert(nonce, Distrust { until, length });

        if self.0.len() > ALARMS_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, distrust)| distrust.until)
        {
            let oldest = Arc::clone(oldest);
            self.0.remove(&oldest);
        }
    }
}

/// Detector that checks the processes of suspects.
#[derive(Debug, Clone)]
pub(crate) struct CrashDetector {
    expiry: Expiry,
    routes: Routes,
    hello: Arc<Hello>,
    alarms: Arc<Mutex<Alarms>>,
}

/// Gateway process behind the session of a suspect.
struct GatewayProcess {
    peer: GatewayPeer,
    nonce: Arc<str>,
    lease: Duration,
}

impl CrashDetector {
    pub(crate) fn new(expiry: Expiry, routes: Routes, hello: Arc<Hello>) -> Self {
        Self {
            expiry,
            routes,
            hello,
            alarms: Arc::default(),
        }
    }

    /// Checks suspects until no sender is left.
    pub(crate) async fn run(self, mut suspects: mpsc::Receiver<Suspect>) {
        let mut checks = JoinSet::new();
        loop {
            tokio::select! {
                Some(_) = checks.join_next() => {}
                suspect = suspects.recv(), if checks.len() < CHECKS_MAX => {
                    let Some(suspect) = suspect else { return };
                    let this = self.clone();
                    checks.spawn(async move { this.check(suspect).await });
                }
            }
        }
    }

    /// Ends the session of a suspect if its process is gone.
    async fn check(&self, suspect: Suspect) {
        let Suspect { id, since } = suspect;
        let epoch = match id {
            SuspectId::Session(epoch) => epoch,
            SuspectId::Gateway(name) => match self.expiry.state.read().session_of(&name) {
                Some(live) => live.epoch,
                None => return,
            },
        };

        for pause in PAUSES_MS {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let Some(process) = self.process_of(epoch) else {
                return;
            };
            // A renewal over another link shows that the process lives.
            if self.was_heard(epoch, since) {
                return;
            }

            if is_gone(&self.routes, &process.peer, &process.nonce, &self.hello).await {
                return self.end(epoch, since, process).await;
            }
        }
    }

    /// Returns the process of a session that can be ended here: the session lives, its gateway has
    /// a peer address, and hints about the process are not ignored at the moment.
    fn process_of(&self, epoch: Epoch) -> Option<GatewayProcess> {
        let directory = self.expiry.state.read();
        let session = directory.session(epoch)?.session;
        let nonce = Arc::clone(&session.nonce);
        let peer = GatewayPeer::of(session)?;
        let lease = Duration::from_millis(session.lease_ms.into());
        drop(directory);

        self.alarms()
            .are_believed(&nonce, Instant::now())
            .then_some(GatewayProcess { peer, nonce, lease })
    }

    fn alarms(&self) -> MutexGuard<'_, Alarms> {
        self.alarms
            .lock()
            .expect("no code panics while holding this lock")
    }

    fn was_heard(&self, epoch: Epoch, since: Instant) -> bool {
        let table = self.expiry.leases.table();
        table
            .leases
            .get(&epoch)
            .is_none_or(|lease| lease.heard.is_some_and(|heard| heard > since))
    }

    /// Ends the session, unless a renewal came in between. Renewals that arrive now wait for the
    /// outcome.
    async fn end(&self, epoch: Epoch, since: Instant, process: GatewayProcess) {
        let leadership = {
            let mut table = self.expiry.leases.table();
            let Some(leadership) = table.leadership.clone() else {
                return;
            };

            let heard = table
                .leases
                .get(&epoch)
                .is_none_or(|lease| lease.heard.is_some_and(|heard| heard > since));
            // The insertion fails if another task is already ending the session.
            if heard || !table.ending.insert(epoch) {
                return;
            }
            leadership
        };

        self.alarms()
            .note(process.nonce, process.lease, Instant::now());
        self.expiry
            .end(&leadership, epoch, Reason::Died, since.elapsed())
            .await;
    }
}

/// Whether the process that held a session is certainly gone: its address refuses connections, also
/// from other nodes, or another process answers there. Silence proves nothing, and neither does
/// another gateway behind a host name, which may be stale.
pub(crate) async fn is_gone(
    routes: &Routes,
    gateway: &GatewayPeer,
    nonce: &Arc<str>,
    hello: &Hello,
) -> bool {
    let hello = Hello {
        purpose: Purpose::Identify,
        ..hello.clone()
    };

    let deadline = Deadline::after(IDENTIFY_TIMEOUT);
    match routes.dial(gateway.address(), &hello, deadline).await {
        Ok(dialed) => dialed.nonce != *nonce && !gateway.is_mistaken_for(&dialed.name),
        Err(error) => error.kind() == io::ErrorKind::ConnectionRefused,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_false_alarm_is_believed_again_after_one_lease_then_two_then_four() {
        let mut alarms = Alarms::default();
        let nonce: Arc<str> = "n".into();
        let lease = Duration::from_secs(3);
        let mut now = Instant::now();
        assert!(alarms.are_believed(&nonce, now));
        for leases in [1, 2, 4] {
            alarms.note(Arc::clone(&nonce), lease, now);
            assert!(!alarms.are_believed(&nonce, now + lease * leases - Duration::from_millis(1)));
            now += lease * leases;
            assert!(alarms.are_believed(&nonce, now));
        }
        assert!(alarms.are_believed(&"another".into(), now));
        for n in 0..2 * ALARMS_MAX {
            alarms.note(format!("{n}").into(), lease, now);
        }
        assert!(alarms.0.len() <= ALARMS_MAX);
    }
}
