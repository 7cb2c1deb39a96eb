//! `switchboard messages store`: place, state and room of the message store.

use axum::http::Method;
use clap::Args;
use switchboard_wire::http::{
    MessageStoreBody, MessageStoreDetails, MessageStoreMoved, MessageStoreReport, StoreEngine,
};

use crate::cli::http::{ApiClient, COPY_WITHIN};
use crate::cli::name_kind::NameKind;
use crate::cli::{ApiOptions, CommandError, Exit, members, print, store_state};

const PATH: &str = "/v1/message-store";

/// Arguments of `messages store`.
#[derive(Debug, Clone, Args)]
pub(super) struct StoreArgs {
    /// Move the embedded store to the node with this id, host name or peer address, with its
    /// messages and positions
    #[arg(long, value_name = "ID", add = NameKind::Node)]
    node: Option<String>,
    #[command(flatten)]
    api: ApiOptions,
}

/// Shows or moves the store.
pub(super) async fn run(StoreArgs { node, api }: &StoreArgs) -> Result<(), CommandError> {
    let client = ApiClient::new(api)?;
    match node {
        Some(name) => move_to(members::id_of(name, api).await?, &client, api).await,
        None => show(&client, api).await,
    }
}

/// Shows the store. The exit code says whether its place is known, whatever its state.
async fn show(client: &ApiClient, api: &ApiOptions) -> Result<(), CommandError> {
    let answer = client.get(PATH).await?;

    match answer.parse::<MessageStoreReport>("messages store") {
        Ok(report) if api.output.is_text() => {
            print::sentence(&sentence(&report.place))?;
            store_state::show_after("state", &report)
        }
        Ok(report) => api.output.value(&report),
        Err(error) if error.exit == Exit::NoQuorum && api.output.is_text() => {
            store_state::show(&store_state::ask(client, answer.url()).await)?;
            Err(error)
        }
        Err(error) => {
            api.output.body(&answer.body)?;
            Err(error)
        }
    }
}

fn sentence(place: &MessageStoreDetails) -> String {
    match place {
        MessageStoreDetails {
            engine: Some(StoreEngine::Redis),
            ..
        } => String::from("messages are stored in Redis"),
        MessageStoreDetails {
            node: Some(node), ..
        } => format!("messages are stored on directory node {node}"),
        MessageStoreDetails { .. } => {
            String::from("there is no message store yet; the first rule chooses one")
        }
    }
}

async fn move_to(node: u64, client: &ApiClient, api: &ApiOptions) -> Result<(), CommandError> {
    let body =
        serde_json::to_vec(&MessageStoreBody { node }).expect("a body of ours has a JSON form");
    let answer = client
        .send(Method::PUT, PATH, body.into(), None, COPY_WITHIN)
        .await?;
    api.output.body(&answer.body)?;

    let MessageStoreMoved { node, message, .. } = answer.parse("messages store")?;
    if api.output.is_text() {
        print::sentence(&format!("messages are stored on directory node {node}"))?;
        if let Some(loss) = &message {
            print::sentence(loss)?;
        }
    }

    store_state::warn_if_full(client, answer.url()).await;
    Ok(())
}
