//! Connection to one master, which a task keeps open and watches.
//!
//! Only the task connects, at most once in each [`ATTEMPT_INTERVAL`]. So callers share its
//! attempts, and fail at once while the master is down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use redis::{RedisResult, Value, cmd};
use switchboard_deadline::Deadline;
use switchboard_redis::{Connection, Dialer, Host, Location, SentinelClient};
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::errors::{CLUSTER_NODE, LOADING, NO_ANSWER, REPLICA, about, explained};
use super::script;

/// Interval between two pings, and between two questions to the Sentinels.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Longest wait for a connection or the answer to a ping. With [`CHECK_INTERVAL`] it stays below
/// the time of a call, so a frozen master is known as down when the first call has failed.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_millis(2250);

/// Interval between two log lines about Sentinels that do not answer.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Connection to one process of a server.
pub(super) struct Session {
    pub(super) connection: Connection,
    /// First 8 characters of the run id.
    pub(super) run_id: String,
    /// Configuration epoch of a node of a Cluster, as of the last ping.
    pub(super) epoch: Option<AtomicU32>,
    pub(super) has_appended: AtomicBool,
}

enum State {
    Connecting,
    Up(Arc<Session>),
    /// With a sentence about the cause.
    Down(String),
}

/// Single server, master behind Sentinels, or node of a Cluster.
pub(super) struct Master {
    /// Set for a node of a Cluster.
    pub(super) host: Option<Host>,
    /// Name in errors.
    pub(super) shown: String,
    state: watch::Receiver<State>,
    _keeper: JoinSet<()>,
}

impl Master {
    /// Begins to connect to a node of a Cluster, or without `host` to the master of the address.
    pub(super) fn start(dialer: &Dialer, host: Option<Host>) -> Arc<Self> {
        let shown =
            host.as_ref().map_or_else(|| dialer.to_string(), |host| format!("{dialer}, node {}", host.address()));
        let (sender, state) = watch::channel(State::Connecting);
        let mut keeper = JoinSet::new();
        keeper.spawn(keep(dialer.clone(), host.clone(), shown.clone(), sender));
        Arc::new(Self { host, shown, state, _keeper: keeper })
    }

    /// Open session, if there is one now.
    pub(super) fn current(&self) -> Option<Arc<Session>> {
        match &*self.state.borrow() {
            State::Up(session) if !session.connection.is_closed() => Some(Arc::clone(session)),
            _ => None,
        }
    }

    /// Open session, or a sentence about the failure. Waits only for the first attempt after a
    /// connection has ended.
    pub(super) async fn session(&self, deadline: Deadline) -> Result<Arc<Session>, String> {
        if let Some(session) = self.current() {
            return Ok(session);
        }
        let mut state = self.state.clone();
        loop {
            match &*state.borrow_and_update() {
                State::Up(session) if !session.connection.is_closed() => return Ok(Arc::clone(session)),
                State::Down(why) => return Err(why.clone()),
                State::Up(_) | State::Connecting => {}
            }
            if !matches!(deadline.limit(state.changed()).await, Ok(Ok(()))) {
                return Err(about(&self.shown, NO_ANSWER));
            }
        }
    }
}

/// State of the task of a [`Master`].
struct Keeper<'a> {
    dialer: &'a Dialer,
    /// Node of a Cluster, or the master that the Sentinels named last.
    host: Option<Host>,
    sentinels: Option<SentinelClient<'a>>,
    /// Run id of the master behind Sentinels that this process has appended to.
    appended_to: Option<String>,
}

async fn keep(dialer: Dialer, host: Option<Host>, shown: String, state: watch::Sender<State>) {
    let sentinels = match &dialer.address().location {
        Location::Sentinels(sentinels) => Some(SentinelClient::new(&dialer, sentinels)),
        _ => None,
    };
    let mut keeper = Keeper { dialer: &dialer, host, sentinels, appended_to: None };
    loop {
        let next_attempt = Deadline::after(ATTEMPT_INTERVAL);
        let failure = match Deadline::after(CHECK_TIMEOUT).limit(keeper.connect()).await {
            Ok(Ok(session)) => {
                state.send_replace(State::Up(Arc::clone(&session)));
                keeper.watch(&session).await
            }
            Ok(Err(why)) => Some(why),
            Err(_) => Some(String::from(NO_ANSWER)),
        };
        let former = state.send_replace(failure.map_or(State::Connecting, |why| State::Down(about(&shown, &why))));
        if let State::Up(session) = former {
            keeper.end(&session);
        }
        next_attempt.passed().await;
    }
}

impl Keeper<'_> {
    async fn connect(&mut self) -> Result<Arc<Session>, String> {
        if let Some(sentinels) = &mut self.sentinels {
            match named_master(sentinels).await {
                Ok(master) => self.host = Some(master),
                // The last known master may still be the right one.
                Err(_) if self.host.is_some() => {}
                Err(error) => return Err(error),
            }
        }
        let (connection, info) = self.open().await.map_err(|error| explained(&error))?;
        let is_cluster = matches!(self.dialer.address().location, Location::Cluster(_));
        let run_id = check(&info, is_cluster)?;
        let epoch = match is_cluster {
            true => Some(AtomicU32::new(epoch_at(&connection).await.map_err(|error| explained(&error))?)),
            false => None,
        };
        // The former master may have taken messages after streams had begun their era on this one.
        if self.appended_to.as_ref().is_some_and(|former| *former != run_id) {
            connection.send::<Value>(&script::new_era()).await.map_err(|error| explained(&error))?;
            self.appended_to = None;
        }
        Ok(Arc::new(Session { connection, run_id, epoch, has_appended: AtomicBool::new(false) }))
    }

    async fn open(&self) -> RedisResult<(Connection, String)> {
        let transport = match &self.host {
            Some(host) => self.dialer.dial(host).await?,
            None => self.dialer.open().await?,
        };
        let connection = Connection::over(transport, &self.dialer.address().settings, None).await?;
        let info = connection.send(&cmd("INFO")).await?;
        Ok((connection, info))
    }

    /// Waits until a session is of no more use. Returns the cause if the master counts as down.
    async fn watch(&mut self, session: &Session) -> Option<String> {
        tokio::select! {
            () = session.connection.closed() => None,
            () = silence(session) => Some(String::from(NO_ANSWER)),
            () = self.deposition() => None,
        }
    }

    /// Waits until the Sentinels name another master. The former one may answer for long after.
    async fn deposition(&mut self) {
        let Some(sentinels) = &mut self.sentinels else { return std::future::pending().await };
        let warnings = LogThrottle::every(WARNING_INTERVAL);
        loop {
            Deadline::after(CHECK_INTERVAL).passed().await;
            match named_master(sentinels).await {
                Ok(master) if self.host.as_ref() != Some(&master) => {
                    tracing::info!(master = master.address(), "the message store has a new master");
                    self.host = Some(master);
                    return;
                }
                Err(error) if warnings.is_due() => {
                    tracing::warn!(error, "the message store can't follow a failover");
                }
                _ => {}
            }
        }
    }

    fn end(&mut self, session: &Session) {
        session.connection.close();
        if self.sentinels.is_some() && session.has_appended.load(Ordering::SeqCst) {
            self.appended_to = Some(session.run_id.clone());
        }
    }
}

/// Asks the Sentinels, and leaves half of the time of an attempt for the master.
async fn named_master(sentinels: &mut SentinelClient<'_>) -> Result<Host, String> {
    let master = Deadline::after(CHECK_TIMEOUT / 2).limit(sentinels.master()).await;
    let master = master.map_or_else(|_| Err(NO_ANSWER.into()), |master| master.map_err(|error| explained(&error)));
    master.map_err(|why| format!("no Sentinel names the master: {why}"))
}

/// Waits until a ping gets no answer in time. An error is an answer.
async fn silence(session: &Session) {
    let ping = async || match &session.epoch {
        Some(epoch) => epoch_at(&session.connection).await.map(|latest| epoch.store(latest, Ordering::Relaxed)),
        None => session.connection.send(&cmd("PING")).await,
    };
    loop {
        Deadline::after(CHECK_INTERVAL).passed().await;
        if Deadline::after(CHECK_TIMEOUT).limit(ping()).await.is_err() {
            return;
        }
    }
}

/// Configuration epoch of a node, which grows when the node takes over slots. A slot that returns
/// from another node may have lost messages there, together with the era of that node.
async fn epoch_at(connection: &Connection) -> RedisResult<u32> {
    let info: String = connection.send(cmd("CLUSTER").arg("INFO")).await?;
    Ok(field(&info, "cluster_my_epoch").and_then(|epoch| epoch.parse().ok()).unwrap_or(0))
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Short run id from the answer to `INFO`, or the reason why the server is of no use.
fn check(info: &str, is_cluster: bool) -> Result<String, &'static str> {
    let field = |name| field(info, name);
    if field("sentinel_masters").is_some() {
        return Err("this is a Sentinel; name it with redis+sentinel://HOST:PORT/MASTER");
    }
    if field("cluster_enabled") == Some("1") && !is_cluster {
        return Err(CLUSTER_NODE);
    }
    if field("loading") == Some("1") {
        return Err(LOADING);
    }
    // A replica in a Cluster redirects to its master.
    if field("role") != Some("master") && !is_cluster {
        return Err(REPLICA);
    }
    let run_id = field("run_id").and_then(|id| id.get(..8));
    run_id.map(str::to_owned).ok_or("INFO shows no run_id, so a restart of the server could hide a loss")
}
