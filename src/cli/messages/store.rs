//! `switchboard messages store`: place of the stored messages.

use axum::http::Method;
use clap::Args;
use switchboard_wire::http::{MessageStoreBody, MessageStoreDetails, StoreEngine};

use crate::cli::completion::Name;
use crate::cli::http::{ApiClient, WITHIN};
use crate::cli::{ApiOptions, CommandError, print};

const PATH: &str = "/v1/message-store";

/// Arguments of `messages store`.
#[derive(Debug, Clone, Args)]
pub(super) struct StoreArgs {
    /// Move the embedded store to this directory node. The messages do not move, so clients see a
    /// gap
    #[arg(long, value_name = "ID", add = Name::Node)]
    node: Option<u64>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Shows or moves the store.
pub(super) async fn run(StoreArgs { node, api }: &StoreArgs) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    let answer = match *node {
        None => client.get(PATH).await?,
        Some(node) => {
            let body = serde_json::to_vec(&MessageStoreBody { node }).expect("a body of ours has a JSON form");
            client.send(Method::PUT, PATH, body.into(), None, WITHIN).await?
        }
    };
    api.output.body(&answer.body)?;
    let sentence = match print::body("messages store", &answer)? {
        MessageStoreDetails { engine: Some(StoreEngine::Redis), .. } => String::from("messages are stored in Redis"),
        MessageStoreDetails { node: Some(node), .. } => format!("messages are stored on directory node {node}"),
        MessageStoreDetails { .. } => String::from("there is no message store yet; the first rule chooses one"),
    };
    if api.output.is_text() { print::sentence(&sentence) } else { Ok(()) }
}
