//! `switchboard whereis`: connections of a user, and the reason why the user gets no pushes.
//!
//! Scripts read the table, so the diagnosis for people goes to stderr.

mod lines;

use clap::Args;
use switchboard_api::diagnosis::UserDiagnosis;
use switchboard_wire::http::UserBody;

use super::details::{Details, with_field};
use super::http::{ApiClient, encoded};
use super::{ApiOptions, CommandError, Exit, connections, diagnosis, print};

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
    let details = Details::at(&client, answer.url());
    let lookup = answer.parse::<UserBody>(&format!("whereis {}", args.user));
    match &lookup {
        Ok(user) if user.online && output.is_text() => {
            connections::show(&user.connections, Some(&args.user), output)?;
        }
        // The diagnosis needs no majority.
        Err(error) if error.exit != Exit::NoQuorum => {
            output.body(&answer.body)?;
            return lookup.map(drop);
        }
        _ => {}
    }

    let diagnosis = diagnosis::of_user(details, &args.user).await;
    let diagnosis = diagnosis.unwrap_or_else(|error| UserDiagnosis {
        online: lookup.as_ref().is_ok_and(|user| user.online),
        unknown: vec![error.message],
        next_step: String::from("See `switchboard status`."),
        ..UserDiagnosis::default()
    });
    output.body(&with_field(&answer.body, "diagnosis", &diagnosis))?;

    let explanation = output
        .is_text()
        .then(|| format!("\n{}", lines::of(&diagnosis)));
    let error = match lookup {
        Ok(user) if user.online => {
            if let Some(explanation) = explanation {
                print::note(&explanation);
            }
            return Ok(());
        }
        Ok(user) => CommandError::new(Exit::NotFound, offline(&user)),
        Err(error) => error,
    };
    let message = error.message + explanation.as_deref().unwrap_or_default();
    Err(CommandError::new(error.exit, message))
}

fn offline(user: &UserBody) -> String {
    let as_of = user
        .revision
        .map(|revision| format!(" as of revision {revision}"));
    format!("{} is offline{}", user.user, as_of.unwrap_or_default())
}
