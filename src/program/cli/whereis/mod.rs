//! `switchboard whereis`: connections of a user, and the reason why the user gets no pushes.
//!
//! Scripts read the table, so the diagnosis for people goes to stderr.

mod diagnosis;
mod lines;
mod next_step;

use clap::Args;
use serde_json::json;
use switchboard_wire::http::UserBody;

use self::diagnosis::Diagnosis;
use super::details::{Details, with_field};
use super::http::{ApiClient, encoded};
use super::{ApiOptions, CommandError, Exit, connections, print};

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard whereis alice  # why does she get no pushes?
  switchboard whereis alice --app shop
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

/// Shows the connections and the diagnosis of a user. If the user is offline, the error is "not
/// found".
pub(super) async fn run(args: &WhereisArgs) -> Result<(), CommandError> {
    let output = args.api.output;
    let client = ApiClient::new(&args.api)?;
    let answer = client
        .get(&format!("/v1/users/{}", encoded(&args.user)))
        .await?;
    let user: UserBody = match answer.parse(&format!("whereis {}", args.user)) {
        Ok(user) => user,
        Err(error) => {
            output.body(&answer.body)?;
            return Err(error);
        }
    };
    if user.online && output.is_text() {
        connections::show(&user.connections, Some(&args.user), output)?;
    }

    let diagnosis = Diagnosis::of(&user, Details::at(&client, answer.url())).await;
    let next_step = next_step::of(&user, &diagnosis);
    let mut fields = json!(diagnosis);
    fields["next_step"] = json!(next_step);
    output.body(&with_field(&answer.body, "diagnosis", &fields))?;

    let explanation = output
        .is_text()
        .then(|| format!("\n{}", lines::of(&diagnosis, &next_step)));
    if !user.online {
        let message = offline(&user) + explanation.as_deref().unwrap_or_default();
        return Err(CommandError::new(Exit::NotFound, message));
    }
    if let Some(explanation) = explanation {
        print::note(&explanation);
    }
    Ok(())
}

fn offline(user: &UserBody) -> String {
    let as_of = user
        .revision
        .map(|revision| format!(" as of revision {revision}"));
    format!("{} is offline{}", user.user, as_of.unwrap_or_default())
}
