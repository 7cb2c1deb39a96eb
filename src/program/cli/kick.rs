//! `switchboard kick`: disconnects clients.

use clap::Args;
use switchboard_directory::ConnectionId;
use switchboard_wire::http::{DisconnectAnswer, DisconnectBody};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded, query};
use super::phrases::counted;
use super::{ApiOptions, CommandError, Exit, print};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard kick alice --device web --reason "signed out"
  switchboard kick --connection c-812-7"#;

/// Arguments of `kick`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct KickArgs {
    /// User whose connections are closed
    #[arg(required_unless_present = "connection", conflicts_with = "connection")]
    pub user: Option<String>,
    /// Only connections of this device; without the flag, every device. Repeatable
    #[arg(long, value_name = "D", conflicts_with = "connection")]
    pub device: Vec<String>,
    /// Only this connection
    #[arg(long, value_name = "ID")]
    pub connection: Option<String>,
    /// Close code for the clients, 4000 to 4999
    #[arg(long, default_value_t = 4003)]
    pub code: u16,
    /// Reason sent to the clients
    #[arg(long)]
    pub reason: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Closes connections. If there are none, the error is "not found".
pub(super) async fn run(args: &KickArgs) -> Result<(), CommandError> {
    let client = ApiClient::new(&args.api)?;
    match (&args.user, &args.connection) {
        (_, Some(id)) => kick_one(args, &client, id).await,
        (Some(user), None) => kick_user(args, &client, user).await,
        (None, None) => Err(CommandError::new(
            Exit::Usage,
            "kick: name a user, or --connection ID",
        )),
    }
}

async fn kick_one(args: &KickArgs, client: &ApiClient, id: &str) -> Result<(), CommandError> {
    let query = query(&[
        ("code", Some(&args.code.to_string())),
        ("reason", args.reason.as_deref()),
    ]);
    let path = format!("/v1/connections/{}{query}", encoded(id));
    let answer = client.delete(&path).await?;
    if !answer.status.is_success() {
        args.api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("kick", &answer));
    }

    // The answer of this route has no body.
    if args.api.output.is_text() {
        print::line(format!("{id} is closed").as_bytes())
    } else {
        Ok(())
    }
}

async fn kick_user(args: &KickArgs, client: &ApiClient, user: &str) -> Result<(), CommandError> {
    let mut body = DisconnectBody::default();
    body.code = Some(args.code);
    body.reason.clone_from(&args.reason);
    body.devices = (!args.device.is_empty()).then(|| args.device.clone());
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");
    let path = format!("/v1/users/{}/disconnect", encoded(user));
    let answer = client
        .post(&path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    args.api.output.body(&answer.body)?;

    let DisconnectAnswer {
        disconnected,
        pending,
        revision,
        ..
    } = answer.parse("kick")?;
    if disconnected == 0 {
        let with = if args.device.is_empty() {
            ""
        } else {
            " with such a device"
        };
        let hint = if user.parse::<ConnectionId>().is_ok() {
            "; the id of a connection needs --connection"
        } else {
            ""
        };
        let message = format!(
            "{user} is not connected{with} as of revision {revision}: there is nothing to close{hint}"
        );
        return Err(CommandError::new(Exit::NotFound, message));
    }

    if args.api.output.is_text() {
        print::line(closed(disconnected, &pending).as_bytes())?;
    }
    Ok(())
}

/// Sentence about the result of closing connections.
pub(super) fn closed(disconnected: u64, pending: &[String]) -> String {
    match (disconnected, pending) {
        (1, []) => "1 connection is closed".to_owned(),
        (all, []) => format!("{all} connections are closed"),
        (all, left) => format!(
            "asked {} to close; {} did not yet and will when their gateway or server answers or its lease is over: {}",
            counted(all, "connection"),
            left.len(),
            left.join(", ")
        ),
    }
}
