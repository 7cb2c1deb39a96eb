//! `switchboard messages list` and `delete`: stored messages of a user or a topic.

use clap::Args;
use switchboard_wire::http::{MessagePage, MessagesDeleted, StoredMessageBody};
use switchboard_wire::stored::Position;

use crate::cli::http::{ApiClient, encoded, query};
use crate::cli::print::{self, or_none};
use crate::cli::{ApiOptions, CommandError, OutputOptions};

/// Maximum length of a payload in a table, in characters.
const PAYLOAD_CHARS_MAX: usize = 100;

/// User or topic with stored messages.
#[derive(Debug, Clone, Args)]
#[group(required = true, multiple = false)]
pub(super) struct StreamArgs {
    /// Messages in the inbox of this user
    #[arg(long)]
    user: Option<String>,
    /// Messages of this topic
    #[arg(long)]
    topic: Option<String>,
}

impl StreamArgs {
    fn name(&self) -> &str {
        let name = self.user.as_deref().or(self.topic.as_deref());
        name.expect("the group of the flags is required")
    }

    /// Path of the messages in the API.
    fn path(&self) -> String {
        let kind = if self.user.is_some() {
            "users"
        } else {
            "topics"
        };
        format!("/v1/{kind}/{}/messages", encoded(self.name()))
    }
}

/// Arguments of `messages list`.
#[derive(Debug, Clone, Args)]
pub(super) struct ListMessagesArgs {
    /// User or topic.
    #[command(flatten)]
    stream: StreamArgs,
    /// Only messages after this position, or in an inbox after `confirmed`. By default, the list
    /// starts at the oldest message
    #[arg(long, value_name = "POSITION")]
    since: Option<String>,
    /// Only the newest messages before this position
    #[arg(long, value_name = "POSITION", conflicts_with = "since")]
    before: Option<String>,
    /// Only this many newest messages; 0 prints the current position
    #[arg(long, value_name = "N", conflicts_with = "since")]
    last: Option<u32>,
    /// Maximum number of messages in the list [default: 100, or --last]
    #[arg(long, value_name = "N")]
    limit: Option<u32>,
    /// API and output format.
    #[command(flatten)]
    api: ApiOptions,
}

/// Arguments of `messages delete`.
#[derive(Debug, Clone, Args)]
pub(super) struct DeleteMessagesArgs {
    /// User or topic.
    #[command(flatten)]
    stream: StreamArgs,
    /// Delete only the message with this position or ID, without a gap for readers
    #[arg(long, value_name = "POSITION", value_parser = Position::of_message)]
    position: Option<Position>,
    /// API and output format.
    #[command(flatten)]
    api: ApiOptions,
}

/// Shows one page of messages.
pub(super) async fn list(args: &ListMessagesArgs) -> Result<(), CommandError> {
    let ListMessagesArgs {
        stream, since, api, ..
    } = args;
    let last = args.last.map(|last| last.to_string());
    let limit = args.limit.map(|limit| limit.to_string());
    let query = query(&[
        ("since", since.as_deref()),
        ("before", args.before.as_deref()),
        ("last", last.as_deref()),
        ("limit", limit.as_deref()),
    ]);
    let answer = ApiClient::new(api)?.get(&(stream.path() + &query)).await?;
    api.output.body(&answer.body)?;

    let page: MessagePage = answer.parse("messages list")?;
    if !api.output.is_text() {
        Ok(())
    } else if args.last == Some(0) {
        print::sentence(&page.position)
    } else {
        show(page, api.output, args.before.is_some())
    }
}

fn show(page: MessagePage, output: OutputOptions, is_backwards: bool) -> Result<(), CommandError> {
    let mut table = output.table(&["position", "when", "event", "data"], &["devices", "id"]);
    for message in page.messages {
        let data = payload(&message);
        let devices = Some(message.devices.join(",")).filter(|devices| !devices.is_empty());
        table.row(
            [message.position, message.at, or_none(message.event), data],
            [or_none(devices), message.id],
        );
    }
    table.show()?;

    if !page.recovered {
        print::note(
            "switchboard: warning: messages are missing: they have expired, or were deleted or lost",
        );
    }
    if let Some((confirmed, count)) = page.confirmed.zip(page.unconfirmed) {
        print::note(&format!(
            "confirmed up to {confirmed}; unconfirmed: {count}"
        ));
    }

    let position = page.position;
    match (is_backwards, page.more) {
        (true, true) => print::note(&format!("there are more: --before {position}")),
        (true, false) => {}
        (false, true) => print::note(&format!("there are more: --since {position}")),
        (false, false) => print::note(&format!("later messages: --since {position}")),
    }
    Ok(())
}

/// Start of a payload.
fn payload(message: &StoredMessageBody) -> String {
    let text = match &message.data {
        Some(json) => json.0.get().to_owned(),
        None => format!("base64:{}", message.data_b64.as_deref().unwrap_or_default()),
    };

    match text.char_indices().nth(PAYLOAD_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Deletes all messages of a user or a topic, or one of them.
pub(super) async fn delete(
    DeleteMessagesArgs {
        stream,
        position,
        api,
    }: &DeleteMessagesArgs,
) -> Result<(), CommandError> {
    let name = stream.name();
    let only = position.map(|position| format!("/{position}"));
    let path = stream.path() + &only.unwrap_or_default();
    let answer = ApiClient::new(api)?.delete(&path).await?;
    api.output.body(&answer.body)?;

    let MessagesDeleted { deleted } = answer.parse("messages delete")?;
    let noun = if deleted == 1 { "message" } else { "messages" };
    if api.output.is_text() {
        print::sentence(&format!("deleted {deleted} {noun} of {name}"))
    } else {
        Ok(())
    }
}
