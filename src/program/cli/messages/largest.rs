//! `switchboard messages streams`: the largest streams, and the room of each app.

use bytesize::ByteSize;
use clap::Args;
use switchboard_wire::http::{AppStreams, StreamDetails, StreamList};

use crate::cli::http::{ApiClient, query};
use crate::cli::print::{self, or_none};
use crate::cli::{ApiOptions, CommandError, OutputOptions};

/// Arguments of `messages streams`.
#[derive(Debug, Clone, Args)]
pub(super) struct StreamsArgs {
    /// Maximum number of streams in the list
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: u32,
    /// List the sums of each app instead
    #[arg(long)]
    by_app: bool,
    /// API and output format.
    #[command(flatten)]
    api: ApiOptions,
}

/// Lists streams or apps, the largest first.
pub(super) async fn run(
    StreamsArgs { limit, by_app, api }: &StreamsArgs,
) -> Result<(), CommandError> {
    let path = format!(
        "/v1/message-streams{}",
        query(&[("limit", Some(limit.to_string().as_str()))])
    );
    let answer = ApiClient::new(api)?.get(&path).await?;
    api.output.body(&answer.body)?;

    let StreamList {
        streams,
        apps,
        complete,
    } = answer.parse("messages streams")?;
    if !complete {
        print::note(
            "switchboard: warning: the time was too short to look at all streams; select one app with --app",
        );
    }

    if !api.output.is_text() {
        Ok(())
    } else if *by_app {
        show_apps(apps, api.output)
    } else {
        show_streams(streams, api.output)
    }
}

fn show_streams(streams: Vec<StreamDetails>, output: OutputOptions) -> Result<(), CommandError> {
    let mut table = output.table(&["app", "user", "topic", "rule", "messages", "size"], &[]);
    for stream in streams {
        let cells = [
            stream.app,
            or_none(stream.user),
            or_none(stream.topic),
            or_none(stream.rule),
            stream.messages.to_string(),
            ByteSize(stream.bytes).to_string(),
        ];
        table.row(cells, []);
    }
    table.show()
}

fn show_apps(apps: Vec<AppStreams>, output: OutputOptions) -> Result<(), CommandError> {
    let mut table = output.table(&["app", "streams", "messages", "size"], &[]);
    for sums in apps {
        let cells = [
            sums.app.unwrap_or_else(|| String::from("(removed)")),
            sums.streams.to_string(),
            sums.messages.to_string(),
            ByteSize(sums.bytes).to_string(),
        ];
        table.row(cells, []);
    }
    table.show()
}
