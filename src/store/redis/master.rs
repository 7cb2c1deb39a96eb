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
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::errors::{CommandError, ConnectError, Unreachable};
use super::info::ServerInfo;
use super::session::{CHECK_INTERVAL, CHECK_TIMEOUT, Session};
use super::witness::Observation;

/// Interval between two log lines about Sentinels that do not answer.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Shortest and longest interval between two probes of an address.
const PROBE_INTERVAL_MIN: Duration = Duration::from_secs(1);
const PROBE_INTERVAL_MAX: Duration = Duration::from_secs(10);

/// Share of that interval for each client of the server. A probe costs the server a handshake, and
/// one process that finds a successor tells all others by its fence.
const PROBE_INTERVAL_PER_CLIENT: Duration = Duration::from_millis(50);

enum State {
    Connecting,
    Up(Arc<Session>),
    Down(Unreachable),
}

/// Single server, master behind Sentinels, or node of a Cluster.
pub(super) struct Master {
    /// Set for a node of a Cluster.
    pub(super) host: Option<Host>,
    /// Name in errors.
    pub(super) shown: String,
    state: watch::Receiver<State>,
    _connector: JoinSet<()>,
}

impl Master {
    /// Begins to connect to a node of a Cluster, or without `host` to the master of the address.
    pub(super) fn start(dialer: &Dialer, host: Option<Host>) -> Arc<Self> {
        let shown = host.as_ref().map_or_else(
            || dialer.to_string(),
            |host| format!("{dialer}, node {}", host.address()),
        );

        let (sender, state) = watch::channel(State::Connecting);
        let mut connector = JoinSet::new();
        connector.spawn(keep_connected(
            dialer.clone(),
            host.clone(),
            shown.clone(),
            sender,
        ));

        Arc::new(Self {
            host,
            shown,
            state,
            _connector: connector,
        })
    }

    /// Open session, if there is one now.
    pub(super) fn current(&self) -> Option<Arc<Session>> {
        match &*self.state.borrow() {
            State::Up(session) if !session.connection.is_closed() => Some(Arc::clone(session)),
            _ => None,
        }
    }

    /// Open session. Waits only for the first attempt after a connection has ended.
    pub(super) async fn session(&self, deadline: Deadline) -> Result<Arc<Session>, Unreachable> {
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
                return Err(Unreachable::new(&self.shown, ConnectError::NoAnswer));
            }
        }
    }

    /// Sends a command that needs no era, and follows no redirection.
    pub(super) async fn ask<T: FromRedisValue>(
        &self,
        command: &Cmd,
        deadline: Deadline,
    ) -> Result<T, CommandError> {
        let session = self.session(deadline).await?;
        let answer = deadline.limit(session.connection.send(command)).await;

        let server = || self.shown.clone();
        let answer = answer.map_err(|_| CommandError::NoAnswer { server: server() })?;
        answer.map_err(|source| CommandError::Failed {
            server: server(),
            source,
        })
    }
}

/// State of the task of a [`Master`].
struct Connector<'a> {
    dialer: &'a Dialer,
    /// Node of a Cluster, or the master that the Sentinels named last.
    host: Option<Host>,
    sentinels: Option<SentinelClient<'a>>,
    /// Knowledge from the former session, for the server of the next one.
    observation: Observation,
}

async fn keep_connected(
    dialer: Dialer,
    host: Option<Host>,
    shown: String,
    state: watch::Sender<State>,
) {
    let sentinels = match &dialer.address().location {
        Location::Sentinels(sentinels) => Some(SentinelClient::new(&dialer, sentinels)),
        _ => None,
    };
    let mut connector = Connector {
        dialer: &dialer,
        host,
        sentinels,
        observation: Observation::none(),
    };

    loop {
        let next_attempt = Deadline::after(ATTEMPT_INTERVAL);
        let failure = match Deadline::after(CHECK_TIMEOUT)
            .limit(connector.connect())
            .await
        {
            Ok(Ok(session)) => {
                state.send_replace(State::Up(Arc::clone(&session)));
                connector.watch(&session).await
            }
            Ok(Err(why)) => Some(why),
            Err(_) => Some(ConnectError::NoAnswer),
        };

        let former = state.send_replace(match failure {
            Some(cause) => State::Down(Unreachable::new(&shown, cause)),
            None => State::Connecting,
        });
        if let State::Up(session) = former {
            session.connection.close();
            connector.observation = session.observation();
        }

        next_attempt.passed().await;
    }
}

impl Connector<'_> {
    async fn connect(&mut self) -> Result<Arc<Session>, ConnectError> {
        if let Some(sentinels) = &mut self.sentinels {
            match named_master(sentinels).await {
                Ok(master) => self.host = Some(master),
                // The last known master may still be the right one.
                Err(_) if self.host.is_some() => {}
                Err(error) => return Err(error),
            }
        }

        let (connection, info) = self.open().await?;
        let is_cluster = matches!(self.dialer.address().location, Location::Cluster(_));
        let session = Session::begin(connection, &info, is_cluster, &self.observation).await?;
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

    /// Waits until a session is of no more use. Returns the cause if the master counts as down.
    async fn watch(&mut self, session: &Session) -> Option<ConnectError> {
        tokio::select! {
            () = session.connection.closed() => return None,
            () = session.wait_until_silent() => return Some(ConnectError::NoAnswer),
            () = self.wait_for_failover(session) => {}
        }

        session.leave().await;
        None
    }

    /// Waits until another server is the master. The former one may take messages for long after.
    async fn wait_for_failover(&mut self, session: &Session) {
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
        let mut interval = PROBE_INTERVAL_MIN;
        loop {
            Deadline::after(random::jittered(interval, 0.2))
                .passed()
                .await;
            let Ok(Ok((_, info))) = Deadline::after(CHECK_TIMEOUT).limit(self.open()).await else {
                continue;
            };

            if let Ok(other) = info.run_id(false)
                && other != run_id
            {
                return other;
            }

            interval = PROBE_INTERVAL_PER_CLIENT
                .saturating_mul(info.clients())
                .clamp(PROBE_INTERVAL_MIN, PROBE_INTERVAL_MAX);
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
                let error = error.to_string();
                tracing::warn!(error, "the message store can't follow a failover")
            }
            _ => {}
        }
    }
}

/// Asks the Sentinels, and leaves half of the time of an attempt for the master.
async fn named_master(sentinels: &mut SentinelClient<'_>) -> Result<Host, ConnectError> {
    let master = Deadline::after(CHECK_TIMEOUT / 2)
        .limit(sentinels.master())
        .await;
    match master {
        Ok(answer) => answer.map_err(ConnectError::Sentinel),
        Err(_) => Err(ConnectError::SentinelsSilent),
    }
}
