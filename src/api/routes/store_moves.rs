//! Requests that copy the embedded message store: moves, also for the removal of its node, and
//! compactions. Each is answered when the copy is done.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use serde_json::json;
use switchboard_deadline::Deadline;
use switchboard_directory::{Revision, Role, StoreChoice};
use switchboard_push::storage::store::is_alive;
use switchboard_wire::http::{
    Applied, ErrorCode, KEEP_MESSAGES_HEADER, MessageStoreBody, MessageStoreCompacted,
    MessageStoreMoved, StoreEngine,
};
use switchboard_wire::peer::{Answer, GroupChange};
use switchboard_wire::request::{DirectoryRequest, RuleRequest};
use switchboard_wire::store_copy::StoreAnswer;

use super::admin_changes;
use crate::answer::{self, RevisionHeaders};
use crate::audit::AuditTarget;
use crate::extract::request;
use crate::route::parameter::{self, Parameter};
use crate::route::{Content, Route, Success, failure};
use crate::rule::Rule;
use crate::{Api, Error};

/// Longest wait of a removal for the leader to choose another store.
const REPLACED_WITHIN: Duration = Duration::from_secs(2);

const RESCUE: &str = "To bring them back from a sound disk, stop that node, run `switchboard messages save --data-dir \
                      DIR FILE` on its machine, and then `switchboard messages restore FILE`";

pub(super) const KEEP_MESSAGES: &[Parameter] = &[parameter::header(
    "Switchboard-Keep-Messages",
    "With `true`, the request fails rather than give up a store that was dead when it began.",
    |_| json!({"type": "boolean", "default": false}),
)];

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.move"),
        parameters: &[KEEP_MESSAGES],
        description: "The messages and their positions go along. If the store was dead before, `message` names their loss.",
        body: Some(Content::of::<MessageStoreBody>(r#"{"node":2}"#)),
        answers: &[Success::json::<MessageStoreMoved>(
            200,
            "The node has the store.",
        )],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/message-store", |request, api| {
            move_store.call(request, api)
        })
        .named(
            "moveMessageStore",
            "Move the embedded message store to another directory node",
        )
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.compact"),
        description: "Afterwards the file has no text of a message that was deleted or had expired before the request.",
        answers: &[Success::json::<MessageStoreCompacted>(
            200,
            "The file is rewritten.",
        )],
        failures: &[failure::CONFLICT],
        ..Route::new("POST", "/v1/message-store/compact", |request, api| {
            compact.call(request, api)
        })
        .named(
            "compactMessageStore",
            "Rewrite the file of the embedded message store",
        )
    },
];

/// Outcome for the messages of a store that had to leave its node.
pub(super) enum StoreOutcome {
    /// The store is on this node, with all its messages.
    Moved { node: u64 },
    /// The messages may be lost. The sentence names the cause and the remedy.
    Lost(String),
}

impl StoreOutcome {
    pub(super) fn is_moved(&self) -> bool {
        matches!(self, Self::Moved { .. })
    }
}

/// Change that has taken the embedded store along, if it had to.
pub(super) struct ChangeWithStore {
    pub(super) revision: Revision,
    /// Embedded store before the change, as this process knew it.
    pub(super) former: Option<StoreChoice>,
    /// Cause of a loss of the messages that the leader has reported.
    pub(super) loss: Option<String>,
    /// Whether the store had to move with its messages.
    must_keep: bool,
}

impl ChangeWithStore {
    /// Moves the store to a node.
    async fn move_to(api: &Api, node: u64, keeps_messages: bool) -> Result<Self, Error> {
        let former = embedded_store(api);
        let must_keep = former.is_some_and(|store| store.node != node)
            && (keeps_messages || is_alive(api.backend.store()).await);

        let request = if must_keep {
            RuleRequest::MoveKeepingStore(node)
        } else {
            RuleRequest::MoveStore(node)
        };
        Self::request(api, DirectoryRequest::Rule(request), former, must_keep).await
    }

    /// Removes a member, after the store has left it.
    pub(super) async fn remove(api: &Api, id: u64, keeps_messages: bool) -> Result<Self, Error> {
        let former = embedded_store(api);
        let must_keep = former.is_some_and(|store| store.node == id)
            && (keeps_messages || is_alive(api.backend.store()).await);

        let change = if must_keep {
            GroupChange::RemoveKeepingStore { id }
        } else {
            GroupChange::Remove { id }
        };
        Self::request(api, DirectoryRequest::Change(change), former, must_keep).await
    }

    /// Requests a change from the leader, for as long as the leader copies the store.
    async fn request(
        api: &Api,
        request: DirectoryRequest,
        former: Option<StoreChoice>,
        must_keep: bool,
    ) -> Result<Self, Error> {
        loop {
            let (revision, loss) = match api.ask(request.clone()).await? {
                Answer::Store(StoreAnswer::Moving) => continue,
                Answer::Store(StoreAnswer::Lost { revision, why }) => (revision, Some(why)),
                Answer::Changed(changed) => (changed.map_err(admin_changes::refused)?, None),
                other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
            };
            return Ok(Self {
                revision,
                former,
                loss,
                must_keep,
            });
        }
    }

    /// Outcome for the store that had to leave the node `left`. This process has had time to show
    /// the change.
    pub(super) fn outcome(&self, api: &Api, left: u64) -> StoreOutcome {
        let is_moved = |store: &StoreChoice| {
            store.node != left
                && self
                    .former
                    .is_some_and(|former| former.generation == store.generation)
        };
        let moved = api.backend.view().store_choice().filter(is_moved);

        // The answer of the leader, which reports a loss, may get lost.
        let loss = match (&self.loss, moved) {
            (None, Some(store)) => return StoreOutcome::Moved { node: store.node },
            (Some(why), _) => format!("could not go along, so clients see a gap: {why}"),
            (None, None) => {
                String::from("are not known to have gone along; the log of the leader tells")
            }
        };
        StoreOutcome::Lost(format!(
            "the stored messages of node {left} {loss}. {RESCUE}"
        ))
    }

    /// Fails if a store that had to keep its messages is lost all the same: with its disk, or by
    /// another request.
    pub(super) fn check_kept(&self, api: &Api) -> Result<(), Error> {
        if !self.must_keep {
            return Ok(());
        }

        let Some(former) = self.former else {
            return Ok(());
        };
        let StoreOutcome::Lost(loss) = self.outcome(api, former.node) else {
            return Ok(());
        };

        let why = format!("the change is made, but {loss}");
        Err(Error::new(ErrorCode::Conflict, why).applied(Applied::Unknown))
    }
}

fn embedded_store(api: &Api) -> Option<StoreChoice> {
    api.backend
        .view()
        .store_choice()
        .filter(|store| !store.is_external)
}

/// Whether the caller forbids the loss of a store that does not answer this process.
pub(super) fn keeps_messages(headers: &HeaderMap) -> Result<bool, Error> {
    let Some(value) = headers.get(KEEP_MESSAGES_HEADER) else {
        return Ok(false);
    };
    let value = value
        .to_str()
        .ok()
        .and_then(|text| text.to_ascii_lowercase().parse().ok());

    value.ok_or_else(|| Error::bad_request("Switchboard-Keep-Messages: true or false"))
}

/// Sentence on a loss that the first removal of a node may have reported, if this one repeats it.
/// The directory records that a store began empty, but not which node had the former one.
pub(super) async fn earlier_loss(api: &Api, node: u64) -> Option<String> {
    if embedded_store(api)?.generation == 0 {
        return None;
    }

    let Ok(Answer::Cluster(cluster)) = api.backend.ask(DirectoryRequest::Cluster).await else {
        return None;
    };
    if cluster.members.iter().any(|member| member.id == node) {
        return None;
    }

    Some(format!(
        "node {node} was removed earlier, and the cluster has begun an empty message store at some \
         time. If that node had the former one, its stored messages have not gone along. {RESCUE}"
    ))
}

/// Waits a moment for the store that replaces the one of a removed node, so that a restore or a
/// push can follow the removal at once.
pub(super) async fn until_replaced(api: &Api, removed: u64) {
    let deadline = Deadline::after(REPLACED_WITHIN);
    let is_left = |store: StoreChoice| !store.is_external && store.node == removed;
    while api.backend.view().store_choice().is_some_and(is_left) && !deadline.has_passed() {
        tokio::time::sleep(REPLACED_WITHIN / 100).await;
    }
}

/// `PUT /v1/message-store`
async fn move_store(
    State(api): State<Api>,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let keeps_messages = keeps_messages(request.headers())?;
    let MessageStoreBody { node } =
        request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    target.set(node.to_string());
    request::check_node_id("node", node)?;

    let change = ChangeWithStore::move_to(&api, node, keeps_messages).await?;
    admin_changes::until_in_force(&api, change.revision).await;
    change.check_kept(&api)?;

    let mut message = None;
    if let Some(former) = change.former
        && former.node != node
        && let StoreOutcome::Lost(loss) = change.outcome(&api, former.node)
    {
        message = Some(loss);
    }
    let answer = MessageStoreMoved {
        engine: StoreEngine::Embedded,
        node,
        message,
    };
    Ok(RevisionHeaders::revision(change.revision).json(StatusCode::OK, &answer))
}

/// `POST /v1/message-store/compact`
async fn compact(State(api): State<Api>) -> Result<Response, Error> {
    let refused = |why: &str| Error::new(ErrorCode::Conflict, why).applied(Applied::No);
    let of_redis =
        "the cluster keeps its messages in Redis; there, BGREWRITEAOF and BGSAVE rewrite the files";

    let compacted = match api.backend.view().store_choice() {
        None => {
            return Err(refused(
                "there is no message store yet; the first rule chooses one",
            ));
        }
        Some(store) if store.is_external => None,
        Some(_) => api.backend.store().compact().await,
    };

    let compacted = compacted
        .ok_or_else(|| refused(of_redis))?
        .map_err(|error| Error::of_store(&error))?;
    Ok(answer::json(StatusCode::OK, &compacted))
}
