//! Requests that change the message store as a whole: its engine, and compactions.

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use switchboard_directory::Role;
use switchboard_wire::http::{
    Applied, ErrorCode, MessageStoreBody, MessageStoreCompacted, MessageStoreDetails, StoreEngine,
};
use switchboard_wire::peer::Answer;
use switchboard_wire::request::{DirectoryRequest, RuleRequest};

use super::admin_changes;
use super::message_rules::store_details;
use crate::answer::{self, RevisionHeaders};
use crate::audit::AuditTarget;
use crate::extract::request;
use crate::route::{Content, Route, Success, failure};
use crate::rule::Rule;
use crate::{Api, Error};

pub(crate) const ROUTES: &[Route] = &[
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.engine"),
        description: "Messages do not move, so every stream begins anew with a gap. The present engine changes nothing.",
        body: Some(Content::of::<MessageStoreBody>(r#"{"engine":"embedded"}"#)),
        answers: &[Success::json::<MessageStoreDetails>(
            200,
            "The cluster uses the engine.",
        )],
        failures: &[failure::CONFLICT, failure::TIMEOUT],
        ..Route::new("PUT", "/v1/message-store", |request, api| {
            use_engine.call(request, api)
        })
        .named("setMessageStore", "Change the engine of the message store")
    },
    Route {
        rule: Rule::of_cluster(Role::Admin).audited("store.compact"),
        description: "Afterwards no directory node has the text of a message that was deleted or had expired before the request.",
        answers: &[Success::json::<MessageStoreCompacted>(
            200,
            "All nodes have rewritten their files.",
        )],
        failures: &[failure::CONFLICT],
        ..Route::new("POST", "/v1/message-store/compact", |request, api| {
            compact.call(request, api)
        })
        .named(
            "compactMessageStore",
            "Erase deleted messages from the files of all nodes",
        )
    },
];

/// `PUT /v1/message-store`
async fn use_engine(
    State(api): State<Api>,
    target: AuditTarget,
    request: Request,
) -> Result<Response, Error> {
    let MessageStoreBody {
        engine,
        accept_loss,
    } = request::json(request, api.limits.body_bytes_max, &api.limits).await?;
    let is_external = engine == StoreEngine::Redis;
    target.set(String::from(if is_external { "redis" } else { "embedded" }));

    let request = RuleRequest::UseEngine {
        is_external,
        accepts_loss: accept_loss,
    };
    let revision = match api.ask(DirectoryRequest::Rule(request)).await? {
        Answer::Changed(changed) => changed.map_err(admin_changes::refused)?,
        other => return Err(crate::unexpected(&other).applied(Applied::Unknown)),
    };
    admin_changes::until_in_force(&api, revision).await;

    let details = store_details(api.backend.view().store_choice());
    Ok(RevisionHeaders::revision(revision).json(StatusCode::OK, &details))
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
