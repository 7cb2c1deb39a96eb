//! `switchboard logout`: revokes the tokens of a user.

use clap::Args;
use switchboard_wire::http::{LogoutAnswer, LogoutBody};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::{ApiOptions, CommandError, print};

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard logout alice"#;

/// Arguments of `logout`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct LogoutArgs {
    /// User whose tokens are revoked
    pub user: String,
    /// Only tokens issued before this time, such as 2030-01-31T12:00:00Z. By default, all tokens
    /// issued until now
    #[arg(long, value_name = "TIME")]
    pub issued_before: Option<String>,
    /// Time when the last of these tokens expires by itself. By default, in 400 days
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Revokes the tokens of a user.
pub(super) async fn run(args: &LogoutArgs) -> Result<(), CommandError> {
    let body = LogoutBody {
        issued_before: args.issued_before.clone(),
        until: args.until.clone(),
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");
    let path = format!("/v1/users/{}/logout", encoded(&args.user));
    let answer = ApiClient::new(&args.api)?
        .post(&path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    args.api.output.body(&answer.body)?;

    let LogoutAnswer {
        user,
        issued_before,
        ..
    } = answer.parse("logout")?;
    if args.api.output.is_text() {
        let line = format!(
            "{user} is logged out everywhere; tokens issued since {issued_before} are valid"
        );
        print::sentence(&line)?;
    }
    Ok(())
}
