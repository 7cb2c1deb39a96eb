//! Store that the settings of a process and the directory select.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use switchboard_directory::Stream;
use switchboard_peer::Directory;
use switchboard_push::storage::store::MessageStore;
use switchboard_push::view::View;
use switchboard_runtime::clock;
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::inbox::{Confirmation, Confirmed, OverdueInbox, OverduePage};
use switchboard_wire::peer::Purpose;
use switchboard_wire::store_backup::{Import, ImportCounts};
use switchboard_wire::stored::{Append, AppendedMessage, Page, Position, Read, StoreError, Usage};
use switchboard_wire::survey::{Survey, SurveyQuery};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::embedded::{ClusterChoice, EmbeddedClient, Host};
use crate::gauges;
use crate::generation::{prefix, rename};
use crate::operation_metrics::OperationMetrics;
use crate::redis::{RedisAddress, RedisStore};

/// Value of `--message-store`.
#[derive(Debug, Clone, Default)]
pub enum StoreEngine {
    /// File on every directory node.
    #[default]
    Embedded,
    /// Redis or Valkey.
    Redis(Arc<RedisAddress>),
}

impl StoreEngine {
    /// Whether the store is outside the cluster.
    pub fn is_external(&self) -> bool {
        matches!(self, Self::Redis(_))
    }
}

/// Process that uses the store.
pub struct StoreUser {
    /// Label of its metrics.
    pub process: Arc<str>,
    /// Its view of the directory.
    pub view: Arc<dyn View>,
    /// Its client of the directory.
    pub directory: Directory,
    /// Its embedded store, if it is a directory node.
    pub node: Option<Arc<Host>>,
}

/// Store of the cluster, as one process reaches it.
#[derive(Debug)]
pub struct SelectedStore {
    engines: Arc<Engines>,
    appends: OperationMetrics,
    reads: OperationMetrics,
    deletes: OperationMetrics,
    confirmations: OperationMetrics,
    reports: OperationMetrics,
    _tasks: JoinSet<()>,
}

/// Engines that a process can reach. The directory alone decides which one it uses.
#[derive(Debug)]
struct Engines {
    choice: Arc<ClusterChoice>,
    embedded: EmbeddedClient,
    redis: Option<Arc<RedisStore>>,
}

impl SelectedStore {
    /// Creates the store, within a runtime. It connects when the cluster has chosen a store.
    pub fn new(selected: &StoreEngine, user: StoreUser) -> Self {
        let StoreUser {
            process,
            view,
            directory,
            node,
        } = user;
        let routes = directory.routes().clone();
        let hello = directory.hello(Purpose::Ask);
        let cluster_id = cluster_id_of(node.clone(), directory.clone());
        let choice = Arc::new(ClusterChoice {
            view: Arc::clone(&view),
            directory,
        });
        let embedded = EmbeddedClient::new(Arc::clone(&choice) as _, routes, hello, node);

        let mut tasks = JoinSet::new();
        let mut redis = None;
        if let StoreEngine::Redis(address) = selected {
            let of_rules = Arc::clone(&view);
            let store = RedisStore::new(RedisAddress::clone(address))
                .with_rules(move || of_rules.message_rules())
                .with_cluster(cluster_id);
            let store = redis.insert(Arc::new(store));
            tasks.spawn(connect_when_chosen(Arc::clone(store), Arc::clone(&view)));
        }

        let engines = Arc::new(Engines {
            choice,
            embedded,
            redis,
        });
        let asked = Arc::clone(&engines);
        tasks.spawn(gauges::keep_updated(
            Arc::clone(&process),
            view,
            move || Arc::clone(&asked).usage(),
        ));

        Self {
            engines,
            appends: OperationMetrics::new(&process, "append"),
            reads: OperationMetrics::new(&process, "read"),
            deletes: OperationMetrics::new(&process, "delete"),
            confirmations: OperationMetrics::new(&process, "confirm"),
            reports: OperationMetrics::new(&process, "report"),
            _tasks: tasks,
        }
    }
}

impl Engines {
    /// Engine of the cluster, and the generation of its store.
    fn chosen(&self) -> Result<(&dyn MessageStore, u32), StoreError> {
        let why = match (self.choice.view.store_choice(), &self.redis) {
            (Some(choice), _) if !choice.is_external => {
                return Ok((&self.embedded, choice.generation));
            }
            (Some(choice), Some(redis)) => return Ok((&**redis, choice.generation)),
            (Some(_), None) => {
                "the cluster keeps its messages in Redis, and this process has no URL for it; start it with \
                 the --message-store URL of the others. Only `switchboard messages store --engine` changes the engine"
            }
            (None, _) => "the cluster has no message store yet; the first message rule sets it up",
        };
        Err(StoreError::Unavailable(why.to_owned()))
    }

    /// Usage of the chosen store. The error of an engine gets its remedy, because an operator reads
    /// it.
    async fn usage(self: Arc<Self>) -> Result<Option<Usage>, StoreError> {
        let (engine, _) = self.chosen()?;
        let why = match engine.usage().await {
            Err(StoreError::Unavailable(why) | StoreError::Unknown(why)) => why,
            result => return result,
        };

        let choice = self.choice.view.store_choice();
        let remedy = if choice.is_some_and(|choice| choice.is_external) {
            "look at that server, at the network to it, and at --message-store of this process"
        } else {
            "`switchboard status` shows the directory nodes"
        };
        Err(StoreError::Unavailable(format!("{why}; {remedy}")))
    }
}

/// Source of the id of the cluster: the log of a node, or the watch of a gateway.
fn cluster_id_of(node: Option<Arc<Host>>, directory: Directory) -> impl Fn() -> Option<u64> {
    move || match &node {
        Some(node) => node.cluster_id(),
        None => directory.cluster_id(),
    }
}

/// Makes every process a witness of Redis, also an idle one.
async fn connect_when_chosen(store: Arc<RedisStore>, view: Arc<dyn View>) {
    while !view.store_choice().is_some_and(|choice| choice.is_external) {
        clock::rest_tick().await;
    }
    store.connect().await;
}

impl MessageStore for SelectedStore {
    fn append(
        &self,
        mut appends: Vec<Append>,
    ) -> BoxFuture<'_, Vec<Result<AppendedMessage, StoreError>>> {
        Box::pin(async move {
            let began = Instant::now();
            let results = match self.engines.chosen() {
                Ok((engine, generation)) => {
                    for append in &mut appends {
                        rename(&mut append.stream, generation);
                    }
                    engine.append(appends).await
                }
                Err(error) => vec![Err(error); appends.len()],
            };

            self.appends.record(began, &results);
            results
        })
    }

    fn read(&self, mut read: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(self.reads.measure(async move {
            let (engine, generation) = self.engines.chosen()?;
            rename(&mut read.stream, generation);
            engine.read(read).await
        }))
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(async move {
            let (engine, generation) = self.engines.chosen()?;
            let prefix = prefix(generation);
            let query = SurveyQuery {
                prefix: format!("{prefix}{}", query.prefix),
                ..query
            };
            let Survey {
                apps,
                mut largest,
                next,
            } = engine.survey(query).await?;

            let bare = |key: &str| key.strip_prefix(&prefix).unwrap_or(key).to_owned();
            for stream in &mut largest {
                stream.key = bare(&stream.key);
            }
            Ok(Survey {
                apps: apps
                    .into_iter()
                    .map(|(app, size)| (bare(&app), size))
                    .collect(),
                largest,
                next,
            })
        })
    }

    fn import(&self, mut imports: Vec<Import>) -> BoxFuture<'_, Result<ImportCounts, StoreError>> {
        Box::pin(async move {
            let (engine, generation) = self.engines.chosen()?;
            for import in &mut imports {
                rename(&mut import.stream, generation);
            }
            engine.import(imports).await
        })
    }

    fn delete(
        &self,
        mut stream: Stream,
        only: Option<Position>,
    ) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(self.deletes.measure(async move {
            let (engine, generation) = self.engines.chosen()?;
            rename(&mut stream, generation);
            engine.delete(stream, only).await
        }))
    }

    fn confirm(
        &self,
        mut confirmations: Vec<Confirmation>,
    ) -> BoxFuture<'_, Vec<Result<Option<Confirmed>, StoreError>>> {
        Box::pin(async move {
            let began = Instant::now();
            let results = match self.engines.chosen() {
                Ok((engine, generation)) => {
                    for confirmation in &mut confirmations {
                        rename(&mut confirmation.stream, generation);
                    }
                    engine.confirm(confirmations).await
                }
                Err(error) => vec![Err(error); confirmations.len()],
            };

            self.confirmations.record(began, &results);
            results
        })
    }

    fn overdue(&self, count_max: u32) -> BoxFuture<'_, Result<OverduePage, StoreError>> {
        Box::pin(
            self.reports
                .measure(async move { self.engines.chosen()?.0.overdue(count_max).await }),
        )
    }

    fn mark_reported(&self, inboxes: Vec<OverdueInbox>) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(
            self.reports
                .measure(async move { self.engines.chosen()?.0.mark_reported(inboxes).await }),
        )
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        Box::pin(Arc::clone(&self.engines).usage())
    }

    fn compact(&self) -> BoxFuture<'_, Option<Result<MessageStoreCompacted, StoreError>>> {
        Box::pin(async move {
            match self.engines.chosen() {
                Ok((engine, _)) => engine.compact().await,
                Err(error) => Some(Err(error)),
            }
        })
    }
}
