//! Requests that copy the embedded message store: moves, also for the removal of its node, and
//! compactions. Each is answered when the copy is done.

use std::time::Duration;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_deadline::Deadline;
use switchboard_directory::{Revision, Role, StoreChoice};
use switchboard_wire::http::{
    Applied, ErrorCode, MessageStoreBody, MessageStoreCompacted, MessageStoreMoved, StoreEngine,
};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::{DirectoryRequest, RuleRequest};
use switchboard_wire::store_copy::StoreAnswer;

use super::{members, message_rules};
use crate::answer::{self, RevisionHeaders};
use crate::audit::AuditTarget;
use crate::extract::request;
use crate::route::{Content, Route, Success, failure};
use crate::rule::Rule;
use crate::{Api, Error};

/// Longest wait of a removal for the leader to choose another store.
const REPLACED_WITHIN: Duration = Duration::from_secs(2);

const RESCUE: &str = "To bring them back from a sound disk, stop that node, run `switchboard messages save --data-dir \
                      DIR FILE` on its machine, and then `switchboard messages restore FILE`";

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.move"),
        description: "The messages and their positions go along. If they can't, `message` says so.",
        body: Some(Content::of::<MessageStoreBody>(r#"{"node":2}"#)),
        answers: &[Success::json::<MessageStoreMoved>(200, "The node has the store.")],
        failures: &[failure::NOT_FOUND, failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/message-store", |request, api| move_store.call(request, api))
            .named("moveMessageStore", "Move the embedded message store to another directory node")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.compact"),
        description: "Afterwards the file has no text of a message that was deleted or had expired before the request.",
        answers: &[Success::json::<MessageStoreCompacted>(200, "The file is rewritten.")],
        failures: &[failure::CONFLICT],
        ..Route::new("POST", "/v1/message-store/compact", |request, api| compact.call(request, api))
            .named("compactMessageStore", "Rewrite the file of the embedded message store")
    },
];

/// Change that has taken the embedded store along, if it had to.
pub(super) struct ChangeWithStore {
    pub(super) revision: Revision,
    /// Embedded store before the change, as this process knew it.
    pub(super) former: Option<StoreChoice>,
    /// Cause of a loss of the messages that the leader has reported.
    pub(super) loss: Option<String>,
}

impl ChangeWithStore {
    /// Requests a change from the leader, for as long as the leader copies the store.
    pub(super) async fn request(api: &Api, request: DirectoryRequest) -> Result<Self, Error> {
        let former = api.backend.view().store_choice().filter(|store| !store.is_external);
        loop {
            let (revision, loss) = match api.ask(request.clone()).await? {
                Answer::Store(StoreAnswer::Moving) => continue,
                Answer::Store(StoreAnswer::Lost { revision, why }) => (revision, Some(why)),
                Answer::Changed(changed) => (changed.map_err(members::refused)?, None),
                other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
            };
            return Ok(Self { revision, former, loss });
        }
    }

    /// New node of the store that had to leave the node `left`, or a sentence on the loss of its
    /// messages. This process has had time to show the change.
    pub(super) fn fate(&self, api: &Api, left: u64) -> Result<u64, String> {
        let is_moved = |store: &StoreChoice| {
            store.node != left && self.former.is_some_and(|former| former.generation == store.generation)
        };
        // A leader of an earlier release reports no loss, and the answer of another may get lost.
        let loss = match (&self.loss, api.backend.view().store_choice().filter(is_moved)) {
            (None, Some(store)) => return Ok(store.node),
            (Some(why), _) => format!("could not go along, so clients see a gap: {why}"),
            (None, None) => String::from("are not known to have gone along; the log of the leader tells"),
        };
        Err(format!("the stored messages of node {left} {loss}. {RESCUE}"))
    }
}

/// Sentence on a loss that the first removal of a node may have reported, if this one repeats it.
/// The directory records that a store began empty, but not which node had the former one.
pub(super) async fn earlier_loss(api: &Api, node: u64) -> Option<String> {
    api.backend.view().store_choice().filter(|store| !store.is_external && store.generation > 0)?;
    let Ok(Answer::Cluster(cluster)) = api.backend.ask(DirectoryRequest::Cluster).await else { return None };
    cluster.members.iter().all(|member| member.id != node).then(|| {
        format!(
            "node {node} was removed earlier, and the cluster has begun an empty message store at some time. If that \
             node had the former one, its stored messages have not gone along. {RESCUE}"
        )
    })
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
async fn move_store(State(api): State<Api>, target: AuditTarget, request: Request) -> Result<Response, Error> {
    let MessageStoreBody { node } = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    target.set(node.to_string());
    members::check_id("node", node)?;
    let change = ChangeWithStore::request(&api, DirectoryRequest::Rule(RuleRequest::MoveStore(node))).await?;
    message_rules::until_in_force(&api, change.revision).await;
    let left = change.former.map(|former| former.node).filter(|left| *left != node);
    let message = left.and_then(|left| change.fate(&api, left).err());
    let answer = MessageStoreMoved { engine: StoreEngine::Embedded, node, message };
    Ok(RevisionHeaders::revision(change.revision).json(StatusCode::OK, &answer))
}

/// `POST /v1/message-store/compact`
async fn compact(State(api): State<Api>) -> Result<Response, Error> {
    let refused = |why: &str| Error::new(ErrorCode::Conflict, why).applied(Applied::No);
    let of_redis = "the cluster keeps its messages in Redis; there, BGREWRITEAOF and BGSAVE rewrite the files";
    let compacted = match api.backend.view().store_choice() {
        None => return Err(refused("there is no message store yet; the first rule chooses one")),
        Some(store) if store.is_external => None,
        Some(_) => api.backend.store().compact().await,
    };
    let compacted = compacted.ok_or_else(|| refused(of_redis))?.map_err(|error| Error::of_store(&error))?;
    Ok(answer::json(StatusCode::OK, &compacted))
}
