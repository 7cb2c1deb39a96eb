//! Store that the settings of a process and the directory select.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use switchboard_directory::{StoreChoice, Stream};
use switchboard_peer::Directory;
use switchboard_push::storage::store::{MessageStore, Pause};
use switchboard_push::view::View;
use switchboard_runtime::clock;
use switchboard_wire::http::MessageStoreCompacted;
use switchboard_wire::peer::Purpose;
use switchboard_wire::store_backup::{Export, ExportPage, Import, ImportCounts};
use switchboard_wire::store_copy::{CopyRequest, CopyState, PlannedStop};
use switchboard_wire::store_link::FirstAppend;
use switchboard_wire::stored::{Append, Link, Page, Read, StoreError, Usage};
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
    /// File on one directory node.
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
    engine: Arc<dyn MessageStore>,
    /// The same engine, unless that is Redis.
    embedded: Option<Arc<EmbeddedClient>>,
    choice: Arc<ClusterChoice>,
    appends: OperationMetrics,
    reads: OperationMetrics,
    deletes: OperationMetrics,
    _tasks: JoinSet<()>,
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
        let choice = Arc::new(ClusterChoice { view, directory });

        let mut tasks = JoinSet::new();
        let mut embedded = None;
        let engine: Arc<dyn MessageStore> = match selected {
            StoreEngine::Embedded => {
                let client = EmbeddedClient::new(Arc::clone(&choice) as _, routes, hello, node);
                let client = Arc::new(client);
                embedded = Some(Arc::clone(&client));
                client
            }
            StoreEngine::Redis(address) => {
                let view = Arc::clone(&choice.view);
                let store = Arc::new(
                    RedisStore::new(RedisAddress::clone(address))
                        .with_rules(move || view.message_rules()),
                );
                tasks.spawn(connect_when_chosen(
                    Arc::clone(&store),
                    Arc::clone(&choice.view),
                ));
                store
            }
        };

        let is_external = selected.is_external();
        let asked = Arc::clone(&engine);
        let view = Arc::clone(&choice.view);
        let name = if is_external { "redis" } else { "embedded" };
        tasks.spawn(gauges::keep_updated(
            Arc::clone(&process),
            name,
            Arc::clone(&view),
            move || usage(Arc::clone(&asked), view.store_choice(), is_external),
        ));

        Self {
            engine,
            embedded,
            choice,
            appends: OperationMetrics::new(&process, "append"),
            reads: OperationMetrics::new(&process, "read"),
            deletes: OperationMetrics::new(&process, "delete"),
            _tasks: tasks,
        }
    }

    /// Sends a request about a copy to the node with the embedded store.
    ///
    /// # Errors
    /// If that node does not answer, or pauses.
    pub async fn copy(&self, request: CopyRequest) -> Result<CopyState, StoreError> {
        self.generation()?;

        let of_redis =
            || StoreError::Unavailable(String::from("the cluster keeps its messages in Redis"));
        self.embedded
            .as_ref()
            .ok_or_else(of_redis)?
            .copy(request)
            .await
    }

    /// Stop of the embedded store that calls wait for.
    pub fn planned_stop(&self) -> Option<PlannedStop> {
        self.embedded.as_ref()?.planned_stop()
    }

    fn generation(&self) -> Result<u32, StoreError> {
        generation(self.choice.view.store_choice(), self.embedded.is_none())
    }
}

/// Makes every process a witness of Redis, also an idle one.
async fn connect_when_chosen(store: Arc<RedisStore>, view: Arc<dyn View>) {
    while !view.store_choice().is_some_and(|choice| choice.is_external) {
        clock::rest_tick().await;
    }
    store.connect().await;
}

/// Generation of the cluster's choice, if the setting of this process agrees with the choice.
fn generation(choice: Option<StoreChoice>, is_external: bool) -> Result<u32, StoreError> {
    let why = match choice {
        Some(choice) if choice.is_external == is_external => return Ok(choice.generation),
        Some(_) if is_external => {
            "the cluster uses the embedded message store, and this process Redis; start it with --message-store \
             embedded, or give all directory nodes the same URL"
        }
        Some(_) => {
            "the cluster keeps its messages in Redis, and this process uses the embedded store; start it with the \
             --message-store URL of the directory nodes"
        }
        None => "the cluster has no message store yet; the first message rule sets it up",
    };
    Err(StoreError::Unavailable(why.to_owned()))
}

/// Usage of the chosen store. The error of an engine gets its remedy, because an operator reads it.
async fn usage(
    engine: Arc<dyn MessageStore>,
    choice: Option<StoreChoice>,
    is_external: bool,
) -> Result<Option<Usage>, StoreError> {
    generation(choice, is_external)?;

    let why = match engine.usage().await {
        Err(StoreError::Unavailable(why) | StoreError::Unknown(why)) => why,
        result => return result,
    };

    let with_remedy = match choice {
        Some(StoreChoice { node, .. }) if !is_external => format!(
            "{why}; start node {node}, or look at its log and at the network to it. Only if its disk is lost, \
                 `switchboard members remove {node}` lets another node begin an empty store"
        ),
        _ => format!(
            "{why}; look at that server, at the network to it, and at --message-store of this process"
        ),
    };
    Err(StoreError::Unavailable(with_remedy))
}

impl MessageStore for SelectedStore {
    fn append(&self, mut appends: Vec<Append>) -> BoxFuture<'_, Vec<Result<Link, StoreError>>> {
        Box::pin(async move {
            let began = Instant::now();
            let results = match self.generation() {
                Ok(generation) => {
                    for append in &mut appends {
                        rename(&mut append.stream, generation);
                    }
                    self.engine.append(appends).await
                }
                Err(error) => vec![Err(error); appends.len()],
            };

            self.appends.record(began, &results);
            results
        })
    }

    fn read(&self, mut read: Read) -> BoxFuture<'_, Result<Page, StoreError>> {
        Box::pin(async move {
            let began = Instant::now();
            let result = match self.generation() {
                Ok(generation) => {
                    rename(&mut read.stream, generation);
                    self.engine.read(read).await
                }
                Err(error) => Err(error),
            };

            self.reads.record(began, std::slice::from_ref(&result));
            result
        })
    }

    fn survey(&self, query: SurveyQuery) -> BoxFuture<'_, Result<Survey, StoreError>> {
        Box::pin(async move {
            let prefix = prefix(self.generation()?);
            let query = SurveyQuery {
                prefix: format!("{prefix}{}", query.prefix),
                ..query
            };
            let Survey {
                apps,
                mut largest,
                next,
            } = self.engine.survey(query).await?;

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

    fn export(&self, export: Export) -> BoxFuture<'_, Result<ExportPage, StoreError>> {
        Box::pin(async move {
            if self.generation()? != export.generation {
                return Err(StoreError::Unavailable(String::from(
                    "the cluster has begun another message store",
                )));
            }

            self.engine.export(export).await
        })
    }

    fn import(&self, mut imports: Vec<Import>) -> BoxFuture<'_, Result<ImportCounts, StoreError>> {
        Box::pin(async move {
            let generation = self.generation()?;
            for import in &mut imports {
                rename(&mut import.stream, generation);
            }
            self.engine.import(imports).await
        })
    }

    fn delete(&self, mut stream: Stream) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(async move {
            let began = Instant::now();
            let result = match self.generation() {
                Ok(generation) => {
                    rename(&mut stream, generation);
                    self.engine.delete(stream).await
                }
                Err(error) => Err(error),
            };

            self.deletes.record(began, std::slice::from_ref(&result));
            result
        })
    }

    fn usage(&self) -> BoxFuture<'_, Result<Option<Usage>, StoreError>> {
        Box::pin(usage(
            Arc::clone(&self.engine),
            self.choice.view.store_choice(),
            self.embedded.is_none(),
        ))
    }

    fn pause(&self) -> Option<Pause> {
        self.engine.pause()
    }

    fn first_append(
        &self,
        mut stream: Stream,
        stopped: u64,
    ) -> BoxFuture<'_, Result<FirstAppend, StoreError>> {
        Box::pin(async move {
            rename(&mut stream, self.generation()?);
            self.engine.first_append(stream, stopped).await
        })
    }

    fn compact(&self) -> BoxFuture<'_, Option<Result<MessageStoreCompacted, StoreError>>> {
        Box::pin(async move {
            match self.generation() {
                Ok(_) => self.engine.compact().await,
                Err(error) => Some(Err(error)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_that_disagrees_with_the_cluster_is_told_what_to_set() {
        let choice = |is_external| {
            Some(StoreChoice {
                node: 1,
                is_external,
                generation: 4,
            })
        };
        assert_eq!(
            (
                generation(choice(true), true),
                generation(choice(false), false)
            ),
            (Ok(4), Ok(4))
        );
        for (choice, is_external, advice) in [
            (choice(false), true, "--message-store embedded"),
            (choice(true), false, "--message-store URL"),
            (None, false, "first message rule"),
        ] {
            let refused = generation(choice, is_external);
            assert!(
                matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains(advice)),
                "{refused:?}"
            );
        }
    }
}
