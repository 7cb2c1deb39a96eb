//! Connection to one master, which a task keeps open and watches.
//!
//! Only the task connects, at most once in each [`ATTEMPT_INTERVAL`]. So callers share its
//! attempts, and fail at once while the master is down.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, FromRedisValue, RedisResult};
use switchboard_deadline::Deadline;
use switchboard_redis::{Connection, Dialer, Host, Location, SentinelClient};
use switchboard_runtime::net::LogThrottle;
use switchboard_runtime::net::attempts::ATTEMPT_INTERVAL;
use switchboard_runtime::random;
use switchboard_wire::stored::StoreError;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::errors::{NO_ANSWER, about, explained, of_call, of_sentinel};
use super::info::ServerInfo;
use super::session::{CHECK_INTERVAL, CHECK_TIMEOUT, Session};
use super::witness::Testimony;

/// Interval between two log lines about Sentinels that do not answer.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Shortest and longest interval between two probes of an address.
const PROBE_INTERVAL: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));

/// Share of that interval for each client of the server. A probe costs the server a handshake, and
/// one process that finds a successor tells all others by its fence.
const PROBE_INTERVAL_PER_CLIENT: Duration = Duration::from_millis(50);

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
        let shown = host.as_ref().map_or_else(
            || dialer.to_string(),
            |host| format!("{dialer}, node {}", host.address()),
        );
        let (sender, state) = watch::channel(State::Connecting);
        let mut keeper = JoinSet::new();
        keeper.spawn(keep(dialer.clone(), host.clone(), shown.clone(), sender));
        Arc::new(Self {
            host,
            shown,
            state,
            _keeper: keeper,
        })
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
                State::Up(session) if !session.connection.is_closed() => {
                    return Ok(Arc::clone(session));
                }
                State::Down(why) => return Err(why.clone()),
                State::Up(_) | State::Connecting => {}
            }
            if !matches!(deadline.limit(state.changed()).await, Ok(Ok(()))) {
                return Err(about(&self.shown, NO_ANSWER));
            }
        }
    }

    /// Sends a command that needs no era, and follows no redirection.
    pub(super) async fn ask<T: FromRedisValue>(
        &self,
        command: &Cmd,
        deadline: Deadline,
    ) -> Result<T, StoreError> {
        let session = self
            .session(deadline)
            .await
            .map_err(StoreError::Unavailable)?;
        let answer = deadline.limit(session.connection.send(command)).await;
        let answer = answer.map_err(|_| StoreError::Unknown(about(&self.shown, NO_ANSWER)))?;
        answer.map_err(|error| of_call(&self.shown, &error))
    }
}

/// State of the task of a [`Master`].
struct Keeper<'a> {
    dialer: &'a Dialer,
    /// Node of a Cluster, or the master that the Sentinels named last.
    host: Option<Host>,
    sentinels: Option<SentinelClient<'a>>,
    /// Knowledge from the former session, for the server of the next one.
    testimony: Testimony,
    /// Policy of eviction that the log has warned of.
    eviction: Option<String>,
}

async fn keep(dialer: Dialer, host: Option<Host>, shown: String, state: watch::Sender<State>) {
    let sentinels = match &dialer.address().location {
        Location::Sentinels(sentinels) => Some(SentinelClient::new(&dialer, sentinels)),
        _ => None,
    };
    let mut keeper = Keeper {
        dialer: &dialer,
        host,
        sentinels,
        testimony: Testimony::none(),
        eviction: None,
    };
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
        let former = state.send_replace(
            failure.map_or(State::Connecting, |why| State::Down(about(&shown, &why))),
        );
        if let State::Up(session) = former {
            session.connection.close();
            keeper.testimony = session.testimony();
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
        let session = Session::begin(connection, &info, is_cluster, &self.testimony).await?;
        self.warn_of_eviction(&info);
        Ok(Arc::new(session))
    }

    async fn open(&self) -> RedisResult<(Connection, ServerInfo)> {
        let transport = match &self.host {
            Some(host) => self.dialer.dial(host).await?,
            None => self.dialer.open().await?,
        };
        let connection = Connection::over(transport, &self.dialer.address().settings, None).await?;
        let info = ServerInfo::of(&connection).await?;
        Ok((connection, info))
    }

    fn warn_of_eviction(&mut self, info: &ServerInfo) {
        let policy = info.eviction_policy();
        if policy.is_some() && policy != self.eviction.as_deref() {
            tracing::warn!(
                server = %self.dialer, policy,
                "the server of the message store may evict keys, which loses stored messages and shows as gaps; \
                 set maxmemory-policy to noeviction"
            );
        }
        self.eviction = policy.map(str::to_owned);
    }

    /// Waits until a session is of no more use. Returns the cause if the master counts as down.
    async fn watch(&mut self, session: &Session) -> Option<String> {
        tokio::select! {
            () = session.connection.closed() => return None,
            () = session.silence() => return Some(String::from(NO_ANSWER)),
            () = self.succession(session) => {}
        }
        session.leave().await;
        None
    }

    /// Waits until another server is the master. The former one may take messages for long after.
    async fn succession(&mut self, session: &Session) {
        if let Some(sentinels) = &mut self.sentinels {
            let master = other_master(sentinels, self.host.as_ref()).await;
            tracing::info!(
                master = master.address(),
                "the message store has a new master"
            );
            self.host = Some(master);
            return;
        }
        if session.is_cluster() {
            return std::future::pending().await;
        }
        let run_id = self.other_server(session.run_id()).await;
        tracing::info!(
            run_id,
            "the address of the message store leads to a new master"
        );
    }

    /// Waits until a new connection reaches another master. Open connections stay with the former
    /// one when a name, a proxy or a Service changes its target.
    async fn other_server(&mut self, run_id: &str) -> String {
        let (shortest, longest) = PROBE_INTERVAL;
        let mut interval = shortest;
        loop {
            Deadline::after(random::jittered(interval, 0.2))
                .passed()
                .await;
            let Ok(Ok((_, info))) = Deadline::after(CHECK_TIMEOUT).limit(self.open()).await else {
                continue;
            };
            match info.run_id(false) {
                Ok(other) if other != run_id => return other,
                Ok(_) => self.warn_of_eviction(&info),
                Err(_) => {}
            }
            interval = PROBE_INTERVAL_PER_CLIENT
                .saturating_mul(info.clients())
                .clamp(shortest, longest);
        }
    }
}

/// Waits until the Sentinels name another master than this one.
async fn other_master(sentinels: &mut SentinelClient<'_>, current: Option<&Host>) -> Host {
    let warnings = LogThrottle::every(WARNING_INTERVAL);
    loop {
        Deadline::after(CHECK_INTERVAL).passed().await;
        match named_master(sentinels).await {
            Ok(master) if current != Some(&master) => return master,
            Err(error) if warnings.is_due() => {
                tracing::warn!(error, "the message store can't follow a failover")
            }
            _ => {}
        }
    }
}

/// Asks the Sentinels, and leaves half of the time of an attempt for the master.
async fn named_master(sentinels: &mut SentinelClient<'_>) -> Result<Host, String> {
    let master = Deadline::after(CHECK_TIMEOUT / 2)
        .limit(sentinels.master())
        .await;
    let master = master.map_or_else(
        |_| Err(NO_ANSWER.into()),
        |master| master.map_err(|error| of_sentinel(&error)),
    );
    master.map_err(|why| format!("no Sentinel names the master: {why}"))
}
