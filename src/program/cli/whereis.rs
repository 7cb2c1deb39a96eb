//! `switchboard whereis`: connections of a user.

use clap::Args;
use switchboard_wire::http::UserBody;

use super::http::{ApiClient, encoded};
use super::{ApiOptions, CommandError, Exit, connections};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard whereis alice
  switchboard whereis alice -o json || echo offline"#;

/// Arguments of `whereis`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct WhereisArgs {
    /// The user
    pub user: String,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Shows the connections of a user. If the user is offline, the error is "not found".
pub(super) async fn run(args: &WhereisArgs) -> Result<(), CommandError> {
    let answer = ApiClient::new(&args.api)?
        .get(&format!("/v1/users/{}", encoded(&args.user)))
        .await?;
    args.api.output.body(&answer.body)?;

    let user: UserBody = answer.parse(&format!("whereis {}", args.user))?;
    if !user.online {
        let as_of = user.revision.map_or_else(String::new, |revision| {
            format!(" as of revision {revision}")
        });
        return Err(CommandError::new(
            Exit::NotFound,
            format!("{} is offline{as_of}", args.user),
        ));
    }

    if args.api.output.is_text() {
        connections::show(&user.connections, Some(&args.user), args.api.output)?;
    }
    Ok(())
}
