//! Assembly of a node: creates its components and starts their tasks.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use switchboard_api as api;
use switchboard_api::OwnNode;
use switchboard_api::nodes::NodeClients;
use switchboard_api::pusher::webhooks::WebhookPoster;
use switchboard_api::telemetry;
use switchboard_peer as client;
use switchboard_peer::links::Identity;
use switchboard_push::{Links, PushTally, QueryLinks, Router};
use switchboard_raft::Raft;
use switchboard_runtime::net::{Listener, LogThrottle, http};
use switchboard_runtime::random;
use switchboard_store::embedded::{Engine, EngineSettings, FOLDER, Host, TaskQueue};
use switchboard_store::{SelectedStore, StoreEngine, StoreUser};
use switchboard_wire::http::Info;
use switchboard_wire::peer::{Hello, Purpose};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::after_load::{TasksAfterLoad, after_short_load};
use crate::api::backend::{NoSockets, NodeBackend};
use crate::api::backups::Backups;
use crate::api::topics::Topics;
use crate::app_secrets::AppSecrets;
use crate::app_upkeep::AppUpkeep;
use crate::backfill::Backfill;
use crate::backfill::link::SegmentServer;
use crate::backup_schedule::BackupTask;
use crate::changes::expiry::ChangeExpiry;
use crate::changes::files::SegmentFiles;
use crate::changes::hub::WatchHub;
use crate::feed::Feeds;
use crate::inbox_reports::InboxReports;
use crate::leases::crash_detection::{CrashDetector, Suspects};
use crate::leases::expiry::Expiry;
use crate::leases::release_callbacks::ReleaseCallbacks;
use crate::leases::{self, Leases, Renewal};
use crate::links::connector::Connector;
use crate::links::relay::{self, Relay};
use crate::links::watch::Watches;
use crate::links::{PeerListener, ProcessApi};
use crate::log::hash::StateHasher;
use crate::log::proposals::{self, Proposals, QueuedProposal};
use crate::log::replicated::ReplicatedDirectory;
use crate::log::store_log::StoreLog;
use crate::log::url_cipher::UrlCipher;
use crate::log::view::NodeView;
use crate::readiness::Readiness;
use crate::requests::{Requests, members};
use crate::settings::{Settings, StartError};
use crate::store_choice::StoreUpkeep;
use crate::upkeep::Upkeep;
use crate::watchdog::Watchdog;
use crate::webhook_secrets::WebhookSecrets;
use crate::webhooks::Webhooks;
use crate::webhooks::of_apps::AppWebhooks;
use crate::{destinations, gauges};

/// Added to the time of two elections. A node without a confirmed read for that long ends its
/// watches.
const CONFIRM_MARGIN: Duration = Duration::from_millis(800);

/// Components that the tasks of a node share.
pub(super) struct Components {
    pub(super) raft: Raft,
    threads: Handle,
    settings: Settings,
    state: Arc<ReplicatedDirectory>,
    hub: Arc<WatchHub>,
    files: Arc<SegmentFiles>,
    app_secrets: Arc<AppSecrets>,
    proposals: Proposals,
    leases: Leases,
    identity: Arc<Identity>,
    others: client::Directory,
    engine: Engine,
    pub(super) embedded_store: Arc<Host>,
    /// Failure of that store, with which the node has to end.
    pub(super) store_failure: watch::Sender<Option<String>>,
    process: Arc<str>,
    started: Instant,
    pub(super) readiness: Readiness,
    pub(super) has_apps: watch::Sender<bool>,
}

/// Receiving ends of the queues between tasks.
pub(super) struct QueueReceivers {
    proposals: mpsc::Receiver<QueuedProposal>,
    renewals: mpsc::Receiver<Renewal>,
    store: TaskQueue,
}

impl Components {
    /// Opens the log and takes part in the group. The state loads in the background.
    pub(super) async fn open(
        mut settings: Settings,
        api: SocketAddr,
        peer: SocketAddr,
        threads: Handle,
    ) -> Result<(Self, QueueReceivers), StartError> {
        let started = Instant::now();
        let process = telemetry::process_name("directory", &settings.id.to_string());
        let retention = settings.retention.or_recorded(&settings.data_dir);
        settings.retention = retention.map_err(StartError::Retention)?;
        let hub = Arc::new(WatchHub::new(settings.retained_changes()));
        let files = Arc::new(SegmentFiles::new(&settings.data_dir, Arc::clone(&hub)));
        let urls = UrlCipher(settings.secrets.clone());
        let state = ReplicatedDirectory::new(Arc::clone(&hub), &process, urls);
        let (engine, store_queue) = Engine::new(EngineSettings {
            node: settings.id,
            dir: settings.data_dir.join(FOLDER),
            size_max: settings.message_store_max_size,
            process: Arc::clone(&process),
        });
        let state = Arc::new(state.with_files(Arc::clone(&files), engine.clone()));

        let raft_settings = settings.raft(api, peer);
        let advertised = raft_settings.advertise.clone();
        let nodes = raft_settings
            .founders
            .values()
            .map(|founder| founder.peer.clone())
            .collect();

        let name = format!("node {}", settings.id);
        let others = client::Settings {
            cluster: settings.cluster.clone(),
            name: name.clone(),
            nodes,
        };
        let others = client::Directory::with_tls(others, settings.tls.clone());

        let machine = Arc::clone(&state);
        let connector = Connector(others.routes().clone());
        // Raft spawns its tasks on the runtime that starts it.
        let start = Raft::start(raft_settings, machine, Arc::new(connector));
        let raft = threads.spawn(start).await.map_err(io::Error::other)??;
        raft.run_reads_here();
        let recorded = settings.retention.record(&settings.data_dir);
        recorded.map_err(StartError::Retention)?;

        let identity = Identity {
            cluster: settings.cluster.clone(),
            name,
            nonce: random::nonce().into(),
            tls: settings.tls.clone(),
        };

        let (proposals, proposals_queue) =
            Proposals::new(raft.clone(), Arc::clone(&state), settings.proposals_max);
        let (leases, renewals) = Leases::new();

        let view = Arc::new(NodeView::new(raft.clone(), Arc::clone(&state)));
        settings.api.destinations =
            destinations::outside_cluster(&settings.api.destinations, [api, peer], &raft, &view);
        let store_log = Arc::new(StoreLog {
            node: settings.id,
            raft: raft.clone(),
            view: Arc::clone(&view),
            engine: settings.log_engine,
        });
        let host = Host::new(
            engine.clone(),
            store_log,
            Arc::clone(&view) as _,
            others.clone(),
        );
        let routes = others.routes().clone();
        let readiness = Readiness::new(
            raft.clone(),
            view,
            Arc::clone(&hub),
            routes,
            advertised.peer,
        );

        let parts = Self {
            engine,
            embedded_store: Arc::new(host),
            store_failure: watch::Sender::default(),
            app_secrets: Arc::new(AppSecrets::new(
                settings.secrets.clone(),
                Arc::clone(&state),
            )),
            raft,
            threads,
            settings,
            state,
            hub,
            files,
            proposals,
            leases,
            identity: Arc::new(identity),
            others,
            process,
            started,
            readiness,
            has_apps: watch::Sender::default(),
        };
        let queues = QueueReceivers {
            proposals: proposals_queue,
            renewals,
            store: store_queue,
        };
        Ok((parts, queues))
    }

    fn expiry(&self) -> Expiry {
        Expiry {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            leases: self.leases.clone(),
            proposals: self.proposals.clone(),
            process: Arc::clone(&self.process),
        }
    }

    /// Starts all tasks of the node. The listeners end on `stop`, all others when the set is
    /// dropped. Only the listeners, the store, the gauges and the watchdog run during a load.
    /// Also returns the node as a gateway in this process reaches it.
    pub(super) fn run(
        self,
        queues: QueueReceivers,
        api: Listener,
        peer: Listener,
        stop: &CancellationToken,
    ) -> (JoinSet<()>, OwnNode) {
        let raft = || self.raft.clone();
        let state = || Arc::clone(&self.state);
        let process = || Arc::clone(&self.process);

        let requests = self.requests();
        let (suspects, suspected) = Suspects::new();
        let others = self.others.clone();
        let view = Arc::clone(&self.readiness.view);
        let expiry = self.expiry();

        let hashes = Arc::new(StateHasher::new(state()));
        let feeds = self.feeds(&view);
        let webhooks = self.webhooks(Arc::clone(&feeds));
        let sealing = self.webhook_secrets().keep_sealed(
            state(),
            self.proposals.clone(),
            self.leases.clone(),
        );

        let store = Arc::new(self.store(&view));
        let backend = Arc::new(self.backend(
            requests.clone(),
            Arc::clone(&view),
            Arc::clone(&hashes),
            feeds,
            Arc::clone(&store),
        ));
        let app_webhooks = self.app_webhooks(Arc::clone(&backend));
        let backups = self.scheduled_backups(&backend.backups);
        let for_gateway = self.for_gateway(Arc::clone(&backend));
        let (router, _) = api::routers(backend, self.settings.api.clone(), &[]);
        let limits = self.settings.api.listener(&self.process);

        let listener = PeerListener {
            raft: raft(),
            threads: self.threads.clone(),
            identity: Arc::clone(&self.identity),
            requests: requests.clone(),
            watches: self.watches(&view),
            segments: self.segment_server(),
            suspects,
            store: Arc::clone(&self.embedded_store),
            refusals: Arc::default(),
            relay: Relay::new(
                raft(),
                state(),
                others.routes().clone(),
                Arc::clone(&self.identity),
            ),
            api: ProcessApi::new(router.clone().into(), limits.clone()),
        };

        let mut tasks = TasksAfterLoad::new(raft());
        tasks.spawn(proposals::run(
            raft(),
            state(),
            queues.proposals,
            self.settings.memberships_max,
            process(),
        ));

        // Leases share the thread of the log, so that busy cores delay no renewal.
        let log_runtime = &self.threads;
        let acknowledge = leases::acknowledge(
            raft(),
            state(),
            self.leases.clone(),
            queues.renewals,
            process(),
        );
        tasks.spawn_on(acknowledge, log_runtime);
        tasks.spawn_on(expiry.clone().run(), log_runtime);
        tasks.spawn_on(expiry.clone().detect_stalls(), log_runtime);
        tasks.spawn_on(expiry.clone().release_claims(), log_runtime);
        let crash_detector = CrashDetector::new(
            expiry.clone(),
            others.routes().clone(),
            Arc::clone(&requests.hello),
        );
        tasks.spawn_on(crash_detector.run(suspected), log_runtime);
        // On another thread, each read would wake two.
        tasks.spawn_on(view.keep_confirming(), log_runtime);

        tasks.spawn(expiry.clone().drop_members());
        tasks.spawn(app_webhooks.run());
        tasks.spawn(expiry.reclaim());
        tasks.spawn(self.upkeep().run());
        tasks.spawn(self.release_callbacks().run());
        tasks.spawn(webhooks.run(raft()));
        tasks.spawn(sealing);
        tasks.spawn(backups);
        tasks.spawn(self.app_upkeep().run());
        tasks.spawn(self.store_duties(store));

        tasks.spawn(self.readiness.clone().keep_probing());
        tasks.spawn(settle(Arc::clone(&self.hub)));
        tasks.spawn(self.backfill().run());
        tasks.spawn(self.change_expiry().run());
        tasks.spawn(hashes.run(process()));
        tasks.spawn(relay::keep_resolving(others.routes().clone(), state()));

        let mut tasks = tasks.into_set();
        tasks.spawn(self.run_store(queues.store));
        tasks.spawn(self.gauges().run());
        let watchdog = Watchdog::new(raft(), Arc::clone(&self.readiness.lacks_commits));
        tasks.spawn_on(watchdog.run(), log_runtime);
        tasks.spawn(members::keep_learning(raft(), others));
        tasks.spawn(listener.serve(peer, stop.clone()));
        let serve_api = http::serve(api, router, limits, stop.clone());
        tasks.spawn(after_short_load(raft(), serve_api));
        (tasks, for_gateway)
    }

    fn for_gateway(&self, backend: Arc<NodeBackend>) -> OwnNode {
        let watches = self.watches(&self.readiness.view);
        OwnNode {
            backend,
            access_revision: Arc::clone(&self.state.access_revision),
            secrets: self.settings.secrets.clone(),
            watch: Arc::new(move |start| watches.open_inner(start)),
        }
    }

    /// Task that keeps the embedded store up to the log.
    fn run_store(&self, queue: TaskQueue) -> impl Future<Output = ()> + use<> {
        let host = Arc::clone(&self.embedded_store);
        let failure = self.store_failure.clone();
        let dir = self.settings.data_dir.join(FOLDER);

        async move {
            let error = host.run(queue).await;
            let why = format!("the message store in {}: {error}", dir.display());
            failure.send_replace(Some(why));
        }
    }

    #[cfg(feature = "simulation")]
    pub(super) fn probe(&self) -> crate::probe::Probe {
        crate::probe::Probe::new(self.raft.clone(), Arc::clone(&self.state))
    }

    fn gauges(&self) -> gauges::Gauges {
        gauges::Gauges {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            hub: Arc::clone(&self.hub),
            readiness: self.readiness.clone(),
            app_secrets: Arc::clone(&self.app_secrets),
            process: Arc::clone(&self.process),
        }
    }

    /// Task that makes scheduled backups. Without a schedule it ends at once.
    fn scheduled_backups(&self, backups: &Backups) -> impl Future<Output = ()> + use<> {
        let raft = self.raft.clone();
        let view = Arc::clone(&self.readiness.view);
        let schedule = self.settings.backups.clone();
        let keep = self.settings.retention.backup_keep();
        let task = schedule.map(|schedule| {
            BackupTask::new(schedule, keep, raft, view, backups.clone(), &self.process)
        });

        async move {
            if let Some(task) = task {
                task.run().await;
            }
        }
    }

    /// Task of the leader that removes messages from Redis. With another store it ends at once.
    fn redis_sweeps(&self) -> impl Future<Output = ()> + use<> {
        let engine = self.settings.message_store.clone();
        let raft = self.raft.clone();
        let view = Arc::clone(&self.readiness.view);
        let process = Arc::clone(&self.process);

        async move {
            if let StoreEngine::Redis(address) = engine {
                let led_cluster = move || {
                    raft.leadership()
                        .borrow()
                        .as_ref()
                        .and_then(|_| raft.status().cluster_id)
                };
                switchboard_store::redis::sweep(address, view, led_cluster, process).await;
            }
        }
    }

    fn release_callbacks(&self) -> ReleaseCallbacks {
        ReleaseCallbacks::new(
            Arc::clone(&self.state),
            Arc::clone(&self.hub),
            self.leases.clone(),
            self.to_callers(),
            Arc::clone(&self.process),
        )
    }

    fn upkeep(&self) -> Upkeep {
        Upkeep {
            state: Arc::clone(&self.state),
            leases: self.leases.clone(),
            proposals: self.proposals.clone(),
            first_key: self.settings.first_key.clone(),
            audit_keep: self.settings.retention.audit_keep(),
            memberships_max: self.settings.memberships_max,
        }
    }

    fn app_upkeep(&self) -> AppUpkeep {
        AppUpkeep {
            state: Arc::clone(&self.state),
            leases: self.leases.clone(),
            secrets: Arc::clone(&self.app_secrets),
            proposals: self.proposals.clone(),
            configured: self.settings.apps.clone(),
            is_stored: self.has_apps.clone(),
        }
    }

    fn store_upkeep(&self) -> StoreUpkeep {
        StoreUpkeep {
            node: self.settings.id,
            raft: self.raft.clone(),
            host: Arc::clone(&self.embedded_store),
            has_redis: self.settings.message_store.is_external(),
            warnings: LogThrottle::default(),
            state: Arc::clone(&self.state),
            leases: self.leases.clone(),
            proposals: self.proposals.clone(),
            preset_rule: self.settings.preset_rule.clone(),
        }
    }

    /// Duties of the leader for the message store.
    fn store_duties(&self, store: Arc<SelectedStore>) -> impl Future<Output = ()> + use<> {
        let upkeep = self.store_upkeep();
        let sweeps = self.redis_sweeps();
        let reports = InboxReports {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            proposals: self.proposals.clone(),
            store,
            process: Arc::clone(&self.process),
        };

        async move {
            tokio::join!(biased; upkeep.run(), sweeps, reports.run());
        }
    }

    /// Client for URLs that callers name.
    fn to_callers(&self) -> http::Client {
        http::Client::to_callers(Arc::clone(&self.settings.api.destinations))
            .decrypting(self.settings.secrets.clone())
    }

    fn webhook_secrets(&self) -> WebhookSecrets {
        WebhookSecrets::new(self.settings.secrets.clone())
    }

    fn webhooks(&self, feeds: Arc<Feeds>) -> Webhooks {
        let of_apps = http::Client::to_callers(self.settings.api.app_destinations())
            .decrypting(self.settings.secrets.clone());
        Webhooks::new(
            Arc::clone(&self.state),
            self.leases.clone(),
            self.proposals.clone(),
            feeds,
            [self.to_callers(), of_apps],
            self.webhook_secrets(),
            self.settings.webhook_dead_after,
        )
    }

    fn app_webhooks(&self, backend: Arc<NodeBackend>) -> AppWebhooks {
        AppWebhooks {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            proposals: self.proposals.clone(),
            leases: self.leases.clone(),
            poster: WebhookPoster::new(backend, self.to_callers()),
            dead_after: self.settings.webhook_dead_after,
        }
    }

    fn requests(&self) -> Requests {
        let cluster = self.identity.cluster.clone();
        let from = self.identity.name.clone();

        Requests {
            has_redis: self.settings.message_store.is_external(),
            refusal_lock: Arc::default(),
            webhook_lock: Arc::default(),
            memberships_max: self.settings.memberships_max,
            raft: self.raft.clone(),
            proposals: self.proposals.clone(),
            leases: self.leases.clone(),
            state: Arc::clone(&self.state),
            view: Arc::clone(&self.readiness.view),
            hub: Arc::clone(&self.hub),
            others: self.others.clone(),
            election_max: self.settings.election.1,
            hello: Arc::new(Hello::new(cluster, from, Purpose::Identify)),
            webhook_secrets: self.webhook_secrets(),
            app_secrets: Arc::clone(&self.app_secrets),
        }
    }

    fn backfill(&self) -> Backfill {
        Backfill {
            raft: self.raft.clone(),
            view: Arc::clone(&self.readiness.view),
            hub: Arc::clone(&self.hub),
            files: Arc::clone(&self.files),
            others: self.others.clone(),
        }
    }

    fn change_expiry(&self) -> ChangeExpiry {
        ChangeExpiry {
            raft: self.raft.clone(),
            hub: Arc::clone(&self.hub),
            files: Arc::clone(&self.files),
            age_max: self.settings.retention.retain_age(),
        }
    }

    fn segment_server(&self) -> SegmentServer {
        SegmentServer {
            raft: self.raft.clone(),
            hub: Arc::clone(&self.hub),
            files: Arc::clone(&self.files),
        }
    }

    fn watches(&self, view: &NodeView) -> Watches {
        Watches {
            app_secrets: Arc::clone(&self.app_secrets),
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            hub: Arc::clone(&self.hub),
            confirm_within: self.confirm_within(),
            confirmed: Arc::clone(&view.confirmed),
            process: Arc::clone(&self.process),
        }
    }

    fn feeds(&self, view: &NodeView) -> Arc<Feeds> {
        Arc::new(Feeds {
            hub: Arc::clone(&self.hub),
            confirmed: Arc::clone(&view.confirmed),
            confirm_within: self.confirm_within(),
            process: Arc::clone(&self.process),
        })
    }

    fn backend(
        &self,
        requests: Requests,
        view: Arc<NodeView>,
        hashes: Arc<StateHasher>,
        feeds: Arc<Feeds>,
        store: Arc<SelectedStore>,
    ) -> NodeBackend {
        let Identity {
            cluster,
            name,
            nonce,
            ..
        } = &*self.identity;
        let links = Links::new(cluster, name, self.others.routes().clone());
        let queries = QueryLinks::for_queries(cluster, name, self.others.routes().clone());
        let process = Arc::clone(&self.process);

        NodeBackend {
            feeds,
            router: Router::new(
                Arc::clone(&view),
                Arc::new(NoSockets),
                links,
                self.to_callers(),
                store,
                process,
            ),
            view,
            pushes: PushTally::default(),
            readiness: self.readiness.clone(),
            queries,
            hashes,
            backups: Backups::new(self.raft.clone(), self.engine.clone()),
            topics: Topics::new(Arc::clone(&self.state)),
            requests,
            others: self.others.clone(),
            nodes: NodeClients::new(self.others.routes()),
            info: Info {
                role: "directory".to_owned(),
                id: self.settings.id.to_string(),
                cluster: cluster.clone(),
                cluster_id: None,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                nonce: nonce.to_string(),
                uptime_ms: 0,
            },
            started: self.started,
        }
    }

    fn store(&self, view: &Arc<NodeView>) -> SelectedStore {
        let user = StoreUser {
            process: Arc::clone(&self.process),
            view: Arc::clone(view) as _,
            directory: self.others.clone(),
            node: Some(Arc::clone(&self.embedded_store)),
        };
        SelectedStore::new(&self.settings.message_store, user)
    }

    fn confirm_within(&self) -> Duration {
        self.settings.election.1 * 2 + CONFIRM_MARGIN
    }
}

/// Runs the slow work of the hub away from the apply path.
async fn settle(hub: Arc<WatchHub>) {
    hub.settle().await;
}
