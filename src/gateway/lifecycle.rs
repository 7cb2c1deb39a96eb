//! Life cycle of a gateway: start, service, drain, end.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use switchboard_api as api;
use switchboard_api::nodes::NodeClients;
use switchboard_api::telemetry;
use switchboard_deadline::Deadline;
use switchboard_directory::{GatewayAddresses, OpenSession};
use switchboard_peer::links::Identity;
use switchboard_peer::{self as client, Directory};
use switchboard_push::carrier::Carrier;
use switchboard_push::{Links, QueryLinks, Router};
use switchboard_runtime::net::Listener;
use switchboard_runtime::net::http::{Client, ServeLimits, serve};
use switchboard_runtime::progress::WorkerDetector;
use switchboard_runtime::task_set::TaskSet;
use switchboard_runtime::threads::Threads;
use switchboard_runtime::{clock, random};
use switchboard_wire::close::CloseCode;
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::admission::authenticator::Authenticator;
use crate::backend::GatewayBackend;
use crate::delivery::Deliveries;
use crate::driver::{Driver, revocations};
use crate::lease::Lease;
use crate::metrics::GatewayMetrics;
use crate::peers;
use crate::peers::context::PeerContext;
use crate::presence::users::{self, UserFollowers};
use crate::protocol::goim::{self, Goim};
use crate::protocol::native::{self, Native};
use crate::protocol::pusher::{self, Pusher};
use crate::readiness::Readiness;
use crate::recovery::explicit_ends;
use crate::recovery::resume;
use crate::replica::{self, Replica, WatchNews};
use crate::session::directory_events::DirectoryEventHandler;
use crate::session::registrar::{Registrar, RegistrarChannels};
use crate::session::{ExitReason, SessionKeeper};
use crate::settings::{CLIENT_PATH, Settings, StartError};
use crate::table::ConnectionTable;
use crate::tokens::TOKEN_BYTES_MAX;
use crate::upstream::Upstream;
use crate::{destinations, drain, removed_apps, watchdog};

/// Registrations and unregistrations that wait for the registrar.
const COMMANDS_MAX: usize = 16_384;

/// Longest time from the deadline of the drain to the end of the gateway. Unfinished work is
/// aborted then.
const AFTER_DRAIN: Duration = Duration::from_millis(1500);

/// Time for the last `goodbye` frames, and for the upstream to hear of the closed clients.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(600);

/// Longest wait for the directory to end the session. After that, the lease has to expire.
const END_SESSION: Duration = Duration::from_millis(600);

/// Interval at which gauges are updated.
const GAUGE_INTERVAL: Duration = Duration::from_secs(1);

/// Starts gateways.
#[derive(Debug)]
pub struct Gateway;

/// Running gateway. Dropping it aborts all of its tasks.
#[derive(Debug)]
pub struct RunningGateway {
    /// Address of the listener for clients.
    pub clients: SocketAddr,
    /// Address of the TCP listener for clients of goim.
    pub goim: Option<SocketAddr>,
    /// Address of the listener for services.
    pub api: SocketAddr,
    /// Address of the listener for other processes of the cluster.
    pub peer: SocketAddr,
    readiness: Readiness,
    life: JoinSet<Result<(), ExitReason>>,
    /// Read access for simulations.
    #[cfg(feature = "simulation")]
    pub probe: crate::probe::Probe,
}

impl RunningGateway {
    /// Returns the readiness check, which stays valid as long as the gateway runs.
    pub fn readiness(&self) -> Readiness {
        self.readiness.clone()
    }

    /// Waits until the gateway has ended.
    ///
    /// # Errors
    /// If the gateway ended for another reason than a stop signal.
    pub async fn wait(mut self) -> Result<(), ExitReason> {
        self.life.join_next().await.map_or(Ok(()), settle)
    }
}

impl Gateway {
    /// Binds the listeners and starts to serve. The gateway runs at once, even without a quorum. It
    /// accepts clients when it has a session and has loaded the directory.
    ///
    /// `stop` starts a drain, after which the session ends. `kill` closes the remaining clients at
    /// once.
    ///
    /// # Errors
    /// If a setting is invalid or an address can't be bound.
    pub async fn start(
        settings: Settings,
        stop: CancellationToken,
        kill: CancellationToken,
    ) -> Result<RunningGateway, StartError> {
        settings.check()?;

        let goim = match settings.goim.as_ref().and_then(|goim| goim.listen.as_ref()) {
            Some(address) => Some(Listener::bind_setting("--listen-goim", address).await?),
            None => None,
        };
        let goim_address = goim.as_ref().map(Listener::address);
        let listeners = Listeners {
            goim,
            clients: Listener::bind_setting("--listen-clients", &settings.listen_clients).await?,
            api: Listener::bind_setting("--listen-api", &settings.listen_api).await?,
            peer: Listener::bind_setting("--listen-peer", &settings.listen_peer).await?,
        };

        let clients = listeners.clients.address();
        let api = listeners.api.address();
        let peer = listeners.peer.address();
        let addresses = advertised(&settings, clients, api, peer);

        let parts = Parts::build(settings, listeners, addresses, Threads::start(1, "lease")?);
        #[cfg(feature = "simulation")]
        let probe = parts.probe();
        let readiness = parts.driver.admission.readiness.clone();

        let mut life = JoinSet::new();
        life.spawn(parts.live(stop, kill));
        Ok(RunningGateway {
            clients,
            goim: goim_address,
            api,
            peer,
            readiness,
            life,
            #[cfg(feature = "simulation")]
            probe,
        })
    }
}

struct Listeners {
    clients: Listener,
    goim: Option<Listener>,
    api: Listener,
    peer: Listener,
}

impl Listeners {
    fn addresses(&self) -> Vec<SocketAddr> {
        [&self.clients, &self.api, &self.peer]
            .into_iter()
            .chain(&self.goim)
            .map(Listener::address)
            .collect()
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "each listener needs its own parts"
    )]
    fn serve(
        self,
        tasks: &mut JoinSet<()>,
        native: &Arc<Native>,
        backend: Arc<GatewayBackend>,
        pusher: Arc<Pusher>,
        deliveries: Arc<Deliveries>,
        me: Arc<Identity>,
        end: &CancellationToken,
    ) {
        let driver = &native.driver;
        let settings = &native.driver.peers.settings;

        tasks.spawn(resume::report_late_broadcasts(
            Arc::clone(&driver.peers),
            end.clone(),
        ));
        tasks.spawn(explicit_ends::report(
            Arc::clone(driver.table()),
            Arc::clone(&backend),
            end.clone(),
        ));
        tasks.spawn(peers::listen(
            self.peer,
            me,
            Arc::clone(&driver.peers),
            deliveries,
            end.clone(),
        ));

        let of_api = settings
            .api
            .listener(&telemetry::process_name("gateway", &settings.id));
        let limits = ServeLimits {
            connections_max: settings
                .clients
                .connections_max
                .saturating_add(settings.clients.handshakes_max),
            files: settings.clients.files.clone(),
            per_address_max: settings.clients.handshakes_max / 2,
            write_stall: settings.clients.write_stall,
            is_draining: Some(driver.table().draining.follow()),
            proxies: settings.proxies.clone(),
            connections_setting: "handshakes_max",
            // A token may stand in the query or in a header.
            uri_bytes_max: of_api.uri_bytes_max + TOKEN_BYTES_MAX,
            header_bytes_max: of_api.header_bytes_max + TOKEN_BYTES_MAX,
            idle_timeout: settings.api.listener.header_timeout,
            ..of_api.clone()
        };

        let (of_services, signed) =
            api::routers(backend, settings.api.clone(), &settings.client_paths);
        tasks.spawn(pusher::counts::keep_counting(
            Arc::clone(&pusher),
            end.clone(),
        ));
        tasks.spawn(serve(self.api, of_services, of_api, end.clone()));

        let mut of_clients = native::upgrade::router(Arc::clone(native))
            .merge(pusher::upgrade::router(pusher))
            .merge(signed);
        if let Some(goim) = Goim::new(driver, &native.authenticator) {
            of_clients = of_clients.merge(goim::upgrade::router(Arc::clone(&goim)));
            if let Some(listener) = self.goim {
                tasks.spawn(goim::listener::listen(listener, goim, end.clone()));
            }
        }
        tasks.spawn(serve(self.clients, of_clients, limits, end.clone()));
    }
}

fn advertised(
    settings: &Settings,
    clients: SocketAddr,
    api: SocketAddr,
    peer: SocketAddr,
) -> GatewayAddresses {
    let or = |given: &Option<String>, bound: String| Some(given.clone().unwrap_or(bound).into());
    let url = settings
        .advertise_url
        .clone()
        .or_else(|| match &settings.api.listener.tls {
            Some(tls) => tls
                .host()
                .map(|host| format!("wss://{host}:{}{CLIENT_PATH}", clients.port())),
            // Clients can't connect to an unspecified address such as 0.0.0.0.
            None => {
                (!clients.ip().is_unspecified()).then(|| format!("ws://{clients}{CLIENT_PATH}"))
            }
        });

    GatewayAddresses {
        url: url.map(Into::into),
        api: or(&settings.advertise_api, api.to_string()),
        peer: or(&settings.advertise_peer, peer.to_string()),
        deliver_url: None,
    }
}

/// Client for the directory.
fn client_of(settings: &Settings, name: &str) -> Directory {
    let cluster = settings.cluster.clone();
    let nodes = settings.directory.clone();
    Directory::with_tls(
        client::Settings {
            cluster,
            name: name.to_owned(),
            nodes,
        },
        settings.tls.clone(),
    )
}

/// Keeps the addresses of the directory nodes at hand until `stop`.
async fn keep_resolving(directory: Directory, stop: CancellationToken) {
    stop.run_until_cancelled(directory.routes().clone().keep_resolving(Vec::new))
        .await;
}

/// Request for a session. The session keeper sets the number of the attempt.
fn session_request(
    settings: &Settings,
    nonce: Arc<str>,
    addresses: GatewayAddresses,
) -> OpenSession {
    OpenSession {
        gateway: settings.id.as_str().into(),
        nonce,
        attempt: 0,
        lease_ms: settings.lease_ms(),
        addresses,
    }
}

/// Parts and tasks of a gateway. The parts end in the order of the fields of [`StopSignals`].
struct Parts {
    driver: Arc<Driver>,
    directory: Directory,
    keeper: SessionKeeper<Directory>,
    tasks: JoinSet<()>,
    ends: StopSignals,
    /// Thread of the session keeper: the lease is renewed however busy the gateway is with its
    /// clients.
    threads: Threads,
}

/// Starts the tasks that serve all clients: timers, token keys, online users, revocations.
fn serve_clients(tasks: &mut JoinSet<()>, native: &Native, end: impl Fn() -> CancellationToken) {
    let Native {
        driver,
        authenticator,
        following,
        ..
    } = native;

    tasks.spawn(run_timers(Arc::clone(driver), end()));
    tasks.spawn(Arc::clone(authenticator).keep_keys(end()));
    let table = Arc::clone(driver.table());
    let replica = Arc::clone(&driver.peers.replica);
    tasks.spawn(users::notify_followers(
        Arc::clone(following),
        table,
        replica,
        end(),
    ));
    tasks.spawn(revocations::enforce(Arc::clone(&driver.peers), end()));
}

/// Signals that stop the parts, in this order.
#[derive(Default)]
struct StopSignals {
    session: CancellationToken,
    rest: CancellationToken,
}

pub(crate) fn deliveries(context: &PeerContext) -> Arc<Deliveries> {
    Arc::new(Deliveries::new(
        Arc::clone(&context.table),
        Arc::clone(&context.lease),
        Arc::clone(&context.replica),
        Arc::clone(&context.connection_context),
        context.settings.peers.clone(),
        Arc::clone(&context.carrier),
    ))
}

/// Builds the backend of the HTTP API.
pub(crate) fn backend(
    driver: &Driver,
    directory: &Directory,
    deliveries: &Arc<Deliveries>,
    name: &str,
    nonce: &Arc<str>,
) -> Arc<GatewayBackend> {
    let links = Links::new(
        &driver.peers.settings.cluster,
        name,
        directory.routes().clone(),
    );
    let own_node = driver.peers.settings.own_node.as_ref();
    let to_callers = Client::to_callers(Arc::clone(&driver.peers.settings.api.destinations))
        .decrypting(own_node.and_then(|node| node.secrets.clone()));
    let process = telemetry::process_name("gateway", &driver.peers.settings.id);
    let router = Router::new(
        Arc::clone(&driver.peers.replica),
        Arc::clone(deliveries),
        links,
        to_callers,
        Arc::clone(&driver.peers.store),
        process,
    );

    Arc::new(GatewayBackend {
        settings: Arc::clone(&driver.peers.settings),
        directory: directory.clone(),
        peers: Arc::clone(&driver.peers),
        router,
        nodes: NodeClients::new(directory.routes()),
        nonce: Arc::clone(nonce),
        started: Instant::now(),
    })
}

/// Passes the news of the directory on to the gateway's own connections, to its session streams,
/// and to the clients that follow users or see members.
fn dispatch_news(
    event_handler: Arc<DirectoryEventHandler>,
    following: Arc<UserFollowers>,
    pusher: Arc<Pusher>,
    carrier: Arc<Carrier>,
) -> impl Fn(WatchNews<'_>) + Send + Sync {
    move |news| match news {
        WatchNews::Changes(revision, events) => {
            event_handler.handle_events(events);
            carrier.handle_events(events);
            following.handle_events(revision, events);
        }
        WatchNews::Members(members, changes) => pusher.presence.update(members, changes),
        WatchNews::Gap => {
            following.note_watch_gap();
            event_handler.note_watch_gap();
        }
    }
}

/// Aborts tasks that would otherwise keep themselves alive.
struct AbortOnDrop(Arc<TaskSet>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Parts {
    #[expect(clippy::too_many_lines, reason = "its steps share their values")]
    fn build(
        mut settings: Settings,
        listeners: Listeners,
        addresses: GatewayAddresses,
        threads: Threads,
    ) -> Self {
        let nonce: Arc<str> = random::nonce().into();
        let name = format!("gateway {}", settings.id);
        let directory = client_of(&settings, &name);
        let metrics = GatewayMetrics::new(&settings.id);

        let table = Arc::<ConnectionTable>::default();
        let lease = Arc::<Lease>::default();
        let replica = Arc::new(Replica::new(
            metrics.clone(),
            settings.replica,
            directory.clone(),
            settings.own_node.clone(),
        ));

        let destinations = &settings.api.destinations;
        let nodes = &settings.directory;
        settings.api.key_memory = settings.peers.remembered_for;
        settings.api.destinations = destinations::outside_cluster(
            destinations,
            listeners.addresses(),
            nodes,
            &directory,
            &replica,
        );
        let settings = Arc::new(settings);

        let (commands, commands_out) = mpsc::channel(COMMANDS_MAX);
        let queries = QueryLinks::for_queries(&settings.cluster, &name, directory.routes().clone());
        let peer = addresses.peer.clone().unwrap_or_default();
        let parts = (Arc::clone(&table), Arc::clone(&lease), Arc::clone(&replica));
        let peers = Arc::new(PeerContext::new(
            Arc::clone(&settings),
            metrics.clone(),
            parts,
            commands,
            queries,
            peer,
        ));

        let driver = Arc::new(Driver::new(Arc::clone(&peers)));
        let authenticator = Arc::new(Authenticator::new(
            &settings,
            Arc::clone(&replica),
            metrics.clone(),
        ));

        let event_handler = Arc::new(DirectoryEventHandler::new(
            Arc::clone(&table),
            Arc::clone(&lease),
            driver.peers.commands.clone(),
        ));
        let (session, session_out) = watch::channel(None);
        let (fenced, fenced_out) = watch::channel(0);
        let keeper = SessionKeeper {
            ask: directory.for_leases(settings.lease * 3 / 10),
            lease: Arc::clone(&lease),
            table: Arc::clone(&table),
            event_handler: Arc::clone(&event_handler),
            metrics: metrics.clone(),
            exclusive: settings.may_be_exclusive(),
            open: session_request(&settings, Arc::clone(&nonce), addresses),
            taken_wait: settings.lease + settings.taken_slack,
            lost_grace: settings.lease_lost_grace,
            session,
            fenced: fenced_out,
            no_quorum: Arc::new(Mutex::new(None)),
            obstacles: Arc::clone(&driver.admission.readiness.obstacles),
            on_renewal: replica.renewal_observer(),
        };

        let channels = RegistrarChannels {
            commands: commands_out,
            session: session_out,
            fenced,
            member_rules: directory.member_rules().follow(),
        };
        let registrar = Registrar::new(
            directory.clone(),
            Arc::clone(&table),
            settings.registrar.clone(),
            settings.policy,
            channels,
        );

        let deliveries = deliveries(&peers);
        let backend = backend(&driver, &directory, &deliveries, &name, &nonce);
        let native = Native::new(&driver, authenticator, backend.clone());
        let pusher = Pusher::new(&driver, &native.following, backend.clone());
        let news = dispatch_news(
            event_handler,
            Arc::clone(&native.following),
            Arc::clone(&pusher),
            Arc::clone(&peers.carrier),
        );

        let ends = StopSignals::default();
        let rest = || ends.rest.clone();
        let mut tasks = JoinSet::new();
        tasks.spawn(registrar.run(rest()));
        tasks.spawn(keep_resolving(directory.clone(), rest()));
        tasks.spawn(replica::follow(
            replica,
            directory.clone(),
            settings.id.as_str().into(),
            news,
            rest(),
        ));
        serve_clients(&mut tasks, &native, rest);
        tasks.spawn(peers::token_secrets::compare(Arc::clone(&peers), rest()));
        tasks.spawn(removed_apps::enforce(
            peers,
            Arc::clone(&deliveries.sockets),
            rest(),
        ));

        let cluster = settings.cluster.clone();
        let tls = settings.tls.clone();
        let me = Arc::new(Identity {
            cluster,
            name,
            nonce,
            tls,
        });
        listeners.serve(
            &mut tasks, &native, backend, pusher, deliveries, me, &ends.rest,
        );

        Self {
            driver,
            directory,
            keeper,
            tasks,
            ends,
            threads,
        }
    }

    #[cfg(feature = "simulation")]
    fn probe(&self) -> crate::probe::Probe {
        let PeerContext {
            table,
            lease,
            replica,
            ..
        } = &*self.driver.peers;
        crate::probe::Probe {
            table: Arc::clone(table),
            lease: Arc::clone(lease),
            replica: Arc::clone(replica),
        }
    }

    /// Serves until `stop`, `kill` or a failure. After `stop` the gateway is drained.
    async fn live(
        self,
        stop: CancellationToken,
        kill: CancellationToken,
    ) -> Result<(), ExitReason> {
        let Self {
            driver,
            directory,
            keeper,
            mut tasks,
            ends,
            threads,
        } = self;
        let _sockets = [&driver.tasks, &driver.peers.carrier.tasks]
            .map(|tasks| AbortOnDrop(Arc::clone(tasks)));

        tasks.spawn(follow_mark(
            Arc::clone(&driver),
            stop.clone(),
            ends.rest.clone(),
        ));
        let lease = Arc::clone(&driver.peers.lease);
        let watchdog = watchdog::run(WorkerDetector::of_current(), lease, ends.rest.clone());
        tasks.spawn_on(watchdog, &threads.handle());
        let mut session = JoinSet::new();
        session.spawn_on(keeper.run(ends.session.clone()), &threads.handle());

        let broken = tokio::select! {
            () = stop.cancelled() => None,
            () = kill.cancelled() => None,
            ended = session.join_next() => ended.map(settle),
            broken = tasks.join_next() => broken.map(|ended| {
                let why = match ended {
                    Ok(()) => String::from("it ended"),
                    Err(error) => error.to_string(),
                };
                Err(ExitReason::Broken(format!("a part of the gateway broke: {why}")))
            }),
        };

        // These two deadlines limit every wait from here on.
        let drained_by = Deadline::after(driver.peers.settings.drain);
        let ended_by = drained_by.extended(AFTER_DRAIN);
        let in_order = match &broken {
            None => {
                let end = end_in_order(&driver, &directory, &mut session, &ends, drained_by);
                kill.run_until_cancelled(end).await
            }
            Some(ended) => {
                if let Err(why) = ended {
                    tracing::error!(%why, "the gateway can't go on; closing its clients");
                }
                None
            }
        };
        if in_order.is_none() {
            close_remaining(&driver).await;
        }

        driver.tasks.shutdown().await;
        ends.rest.cancel();
        session.shutdown().await;

        let requests = async { while tasks.join_next().await.is_some() {} };
        tokio::select! {
            () = kill.cancelled() => {}
            _ = ended_by.limit(requests) => {}
        }
        tasks.shutdown().await;
        in_order.or(broken).unwrap_or(Ok(()))
    }
}

/// Drains the gateway until the deadline, closes the remaining clients, and ends the session last.
async fn end_in_order(
    driver: &Driver,
    directory: &Directory,
    session: &mut JoinSet<Result<(), ExitReason>>,
    ends: &StopSignals,
    drained_by: Deadline,
) -> Result<(), ExitReason> {
    let plan = driver
        .peers
        .settings
        .drain_plan(driver.admission.connection_limit.taken());
    let announced = async {
        drain::announce(driver, directory, plan.clone()).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = announced => {}
        () = drain::drain_for_shutdown(driver, &plan, drained_by) => {}
    }

    close_remaining(driver).await;

    ends.session.cancel();
    let ended = Deadline::after(END_SESSION)
        .limit(session.join_next())
        .await;
    if ended.is_err() {
        tracing::warn!(
            "the directory was not told that the session is over; its lease will run out"
        );
    }
    ended.ok().flatten().map_or(Ok(()), settle)
}

/// Closes the remaining clients. The caller aborts sockets that do not take the last frames in
/// time.
async fn close_remaining(driver: &Driver) {
    driver.admission.close_all(CloseCode::Restart);
    let _ = Deadline::after(GOODBYE_TIMEOUT)
        .limit(async {
            driver.admission.connection_limit.all_closed().await;
            if let Some(upstream) = &driver.upstream {
                upstream.settled().await;
            }
        })
        .await;
}

/// Follows the drain mark of this gateway until `stop`, then waits for `end`.
async fn follow_mark(driver: Arc<Driver>, stop: CancellationToken, end: CancellationToken) {
    tokio::select! {
        () = drain::follow_mark(&driver, &stop) => end.cancelled().await,
        () = end.cancelled() => {}
    }
}

fn settle(ended: Result<Result<(), ExitReason>, JoinError>) -> Result<(), ExitReason> {
    ended.unwrap_or_else(|error| {
        Err(ExitReason::Broken(format!(
            "a part of the gateway broke: {error}"
        )))
    })
}

/// Turns the timer wheel, forgets expired detached clients and updates gauges, until `stop`.
pub(super) async fn run_timers(driver: Arc<Driver>, stop: CancellationToken) {
    let mut ticks = interval(driver.wheel.tick());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut shown = Instant::now();

    while let Some(has_rested) = stop
        .run_until_cancelled(next_turn(&driver, &mut ticks))
        .await
    {
        driver.wheel.turn(driver.now_ms());
        driver.table().expire_detached(driver.now_ms());
        driver.peers.hand_overs.expire(driver.now_ms());

        if has_rested || shown.elapsed() >= GAUGE_INTERVAL {
            shown = Instant::now();
            update_gauges(&driver);
            driver.peers.event_cache.lock().expire(driver.now_ms());
        }
    }
}

/// Waits for the next turn of the timers. Returns whether the gateway has rested, for lack of
/// clients.
async fn next_turn(driver: &Driver, ticks: &mut Interval) -> bool {
    if driver.table().detached().len() == 0 {
        tokio::select! {
            biased;
            () = driver.wheel.filled() => {}
            () = clock::rest_tick() => return true,
        }
    }

    ticks.tick().await;
    false
}

fn update_gauges(driver: &Driver) {
    let PeerContext {
        settings,
        connection_context,
        table,
        replica,
        ..
    } = &*driver.peers;
    let metrics = driver.metrics();

    let is_ready = driver.admission.readiness.wants_clients().is_ok();
    metrics.state(
        is_ready,
        &settings.cluster,
        replica.directory().cluster_id(),
    );

    let open = driver.admission.connection_limit.taken();
    metrics.connections(open, settings.clients.connections_max);
    metrics.queued_bytes(connection_context.outbox_bytes());
    metrics.pending(connection_context.pending());
    metrics.detached(table.detached().len(), connection_context.replay_bytes());

    metrics.upstream_waiting(driver.upstream.as_deref().map_or(0, Upstream::waiting));
    metrics.draining(table.draining.is_draining());
    metrics.stalled_streams(driver.peers.carrier.stalled());

    let (topics, subscriptions) = table.subscriptions().totals();
    metrics.subscriptions(topics, subscriptions);
    replica.update_gauges();
}

#[cfg(test)]
mod tests;
