//! `switchboard gateways drain` and `undrain`: maintenance of gateways.

use std::io::{self, IsTerminal};
use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use clap::Args;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{DrainAnswer, DrainBody, Gateways};
use tokio::time::{Instant, sleep};

use super::completion::Name;
use super::http::{ApiClient, WITHIN, encoded};
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, print};

/// Interval between checks of the remaining clients.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// Additional wait after the deadline, for the last close frames and unregistrations.
const SLACK: Duration = Duration::from_secs(10);

/// Arguments of `gateways drain`.
#[derive(Debug, Clone, Args)]
pub struct DrainArgs {
    /// Name of the gateway
    #[arg(add = Name::Gateway)]
    pub name: String,
    /// Clients per second that are told to leave. 0 tells all at once
    #[arg(long, value_name = "N", default_value_t = DrainBody::default().rate_per_s)]
    pub rate: u32,
    /// Time after which the remaining clients are closed
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = duration)]
    pub deadline: Duration,
    /// Time over which the reconnects of clients are spread at random
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = duration)]
    pub jitter: Duration,
    /// Gateways to which clients are sent, in turn. By default, all others that accept clients
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', add = Name::Gateway)]
    pub redirect: Vec<String>,
    /// Return without waiting until all clients have left
    #[arg(long)]
    pub no_wait: bool,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Drains a gateway, and waits until its clients have left.
pub(super) async fn drain(args: &DrainArgs) -> Result<(), CommandError> {
    let body = DrainBody {
        rate_per_s: args.rate,
        deadline_ms: millis(args.deadline),
        redirect_to: args.redirect.clone(),
        jitter_ms: millis(args.jitter.min(args.deadline)),
    };
    let body = serde_json::to_vec(&body).expect("a body of ours has a JSON form");
    let caller = ApiClient::new(&args.api)?;
    let path = format!("/v1/gateways/{}/drain", encoded(&args.name));
    let answer = caller.post(&path, body.into(), None, WITHIN).await?;
    args.api.output.body(&answer.body)?;
    let begun: DrainAnswer = print::body("gateways drain", &answer)?;
    let name = &begun.gateway;
    let left = if args.no_wait || !begun.live {
        None
    } else {
        Some(wait(&caller, &begun, args.deadline).await?)
    };
    let sentence = match left {
        Some(0) => format!("{name} is drained: all clients have left"),
        Some(left) => {
            let why = "see its log; its lease may be over, it can't reach the directory, or it is a server of your \
                       own that closes no sockets at a drain";
            return Err(CommandError::new(
                Exit::Failed,
                format!("{name} still has {left} clients after the deadline: {why}"),
            ));
        }
        None if begun.live => format!("{name} sends its clients to other gateways"),
        None => format!("{name} has no session now, and will accept no clients when it is back"),
    };
    if args.api.output.is_text() {
        print::line(
            format!(
                "{sentence}; to let it take clients again: switchboard gateways undrain {name}"
            )
            .as_bytes(),
        )?;
    }
    Ok(())
}

/// Waits until all clients have left or the deadline has passed, and shows the progress on a
/// terminal. Returns the number of remaining clients.
async fn wait(
    caller: &ApiClient,
    begun: &DrainAnswer,
    deadline: Duration,
) -> Result<u64, CommandError> {
    let shows = io::stderr().is_terminal();
    let until = Instant::now() + deadline + SLACK;
    let path = format!("/v1/gateways?all_apps=true&min_revision={}", begun.revision);
    let mut left = begun.connections;
    loop {
        // The request fails during a change of leader, which is temporary.
        let list = caller
            .get(&path)
            .await
            .and_then(|answer| print::body::<Gateways>("gateways drain", &answer));
        if let Ok(list) = &list {
            // A gateway without a session has no clients.
            left = Some(
                list.gateways
                    .iter()
                    .find(|gateway| gateway.id == begun.gateway)
                    .map_or(0, |gateway| gateway.connections),
            );
        }
        let over = Instant::now() >= until;
        if shows {
            show(&begun.gateway, begun.connections, left);
            if over || left == Some(0) {
                print::note("");
            }
        }
        match (left, over) {
            (Some(0), _) => return Ok(0),
            (Some(left), true) => return Ok(left),
            (None, true) => return list.map(|_| 0),
            (_, false) => sleep(LOOK_EVERY).await,
        }
    }
}

fn show(name: &str, of: Option<u64>, left: Option<u64>) {
    let left = left.map_or_else(
        || String::from("it is not known how many clients"),
        |left| format!("{left} clients"),
    );
    let of = of.map(|of| format!(" of {of}")).unwrap_or_default();
    print::progress(&format!("{name} is being drained: {left}{of} are left"));
}

/// Makes a drained gateway accept clients again.
pub(super) async fn undrain(name: &str, api: &ApiOptions) -> Result<(), CommandError> {
    let path = format!("/v1/gateways/{}/drain", encoded(name));
    let answer = ApiClient::new(api)?
        .send(Method::DELETE, &path, Bytes::new(), None, WITHIN)
        .await?;
    if !answer.status.is_success() {
        api.output.body(&answer.body)?;
        return Err(CommandError::of_answer("gateways undrain", &answer));
    }
    // The answer of this route has no body.
    if api.output.is_text() {
        print::sentence(&format!("{name} takes clients"))
    } else {
        Ok(())
    }
}
