//! `switchboard messages store`: engine, state and room of the message store.

use std::time::Duration;

use axum::http::Method;
use clap::{Args, ValueEnum};
use switchboard_wire::http::{
    MessageStoreBody, MessageStoreDetails, MessageStoreReport, StoreEngine,
};

use crate::cli::http::ApiClient;
use crate::cli::{ApiOptions, CommandError, Exit, print, store_state};

const PATH: &str = "/v1/message-store";

/// Time limit for a change of the engine. A process waits 20 s for the leader.
const CHANGE_WITHIN: Duration = Duration::from_secs(25);

/// Arguments of `messages store`.
#[derive(Debug, Clone, Args)]
pub(super) struct StoreArgs {
    /// Begin an empty store with this engine. For redis, all processes need --message-store first
    #[arg(long, value_name = "ENGINE", ignore_case = true)]
    engine: Option<EngineName>,
    /// Give up the messages of the present store, which do not move
    #[arg(long, requires = "engine")]
    accept_loss: bool,
    #[command(flatten)]
    api: ApiOptions,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum EngineName {
    Embedded,
    Redis,
}

/// Shows the store, or changes its engine.
pub(super) async fn run(args: &StoreArgs) -> Result<(), CommandError> {
    let client = ApiClient::new(&args.api)?;
    let engine = match args.engine {
        None => return show(&client, &args.api).await,
        Some(EngineName::Embedded) => StoreEngine::Embedded,
        Some(EngineName::Redis) => StoreEngine::Redis,
    };

    let accept_loss = args.accept_loss;
    change(
        &MessageStoreBody {
            engine,
            accept_loss,
        },
        &client,
        &args.api,
    )
    .await
}

/// Shows the store. The exit code says whether its place is known, whatever its state.
async fn show(client: &ApiClient, api: &ApiOptions) -> Result<(), CommandError> {
    let answer = client.get(PATH).await?;

    match answer.parse::<MessageStoreReport>("messages store") {
        Ok(report) if api.output.is_text() => {
            print::sentence(sentence(&report.place))?;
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

fn sentence(place: &MessageStoreDetails) -> &'static str {
    match place.engine {
        Some(StoreEngine::Redis) => "messages are stored in Redis",
        Some(StoreEngine::Embedded) => "messages are stored on every directory node",
        None => "there is no message store yet; the first rule chooses one",
    }
}

async fn change(
    body: &MessageStoreBody,
    client: &ApiClient,
    api: &ApiOptions,
) -> Result<(), CommandError> {
    let body = serde_json::to_vec(body).expect("a body of ours has a JSON form");
    let answer = client
        .send(Method::PUT, PATH, body.into(), None, CHANGE_WITHIN)
        .await?;
    api.output.body(&answer.body)?;

    let place = answer.parse("messages store")?;
    if api.output.is_text() {
        print::sentence(sentence(&place))?;
    }
    Ok(())
}
