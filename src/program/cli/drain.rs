//! `switchboard gateways drain` and `undrain`: maintenance of gateways.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use switchboard_runtime::clock::millis;
use switchboard_wire::http::{DrainAnswer, DrainBody, Gateways};
use tokio::time::{Instant, sleep};

use super::http::{ANSWER_TIMEOUT, ApiClient, encoded};
use super::name_kind::NameKind;
use super::times::duration;
use super::{ApiOptions, CommandError, Exit, print};

/// Interval between checks of the remaining clients.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Additional wait after the deadline, for the last close frames and unregistrations.
const SLACK: Duration = Duration::from_secs(10);

/// Arguments of `gateways drain`.
#[derive(Debug, Clone, Args)]
pub struct DrainArgs {
    /// Name of the gateway
    #[arg(add = NameKind::Gateway)]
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
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', add = NameKind::Gateway)]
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

    let client = ApiClient::new(&args.api)?;
    let path = format!("/v1/gateways/{}/drain", encoded(&args.name));
    let answer = client
        .post(&path, body.into(), None, ANSWER_TIMEOUT)
        .await?;
    args.api.output.body(&answer.body)?;

    let drain: DrainAnswer = answer.parse("gateways drain")?;
    let name = &drain.gateway;
    let left = if args.no_wait || !drain.live {
        None
    } else {
        Some(wait(&client, &drain, args.deadline).await?)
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
        None if drain.live => format!("{name} sends its clients to other gateways"),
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
    client: &ApiClient,
    drain: &DrainAnswer,
    deadline: Duration,
) -> Result<u64, CommandError> {
    let shows_progress = io::stderr().is_terminal();
    let until = Instant::now() + deadline + SLACK;
    let path = format!("/v1/gateways?all_apps=true&min_revision={}", drain.revision);
    let mut left = drain.connections;

    loop {
        // The request fails during a change of leader, which is temporary.
        let list = client
            .get(&path)
            .await
            .and_then(|answer| answer.parse::<Gateways>("gateways drain"));
        if let Ok(list) = &list {
            // A gateway without a session has no clients.
            let mut gateways = list.gateways.iter();
            let gateway = gateways.find(|gateway| gateway.id == drain.gateway);
            left = Some(gateway.map_or(0, |gateway| gateway.connections));
        }

        let is_over = Instant::now() >= until;
        if shows_progress {
            show(&drain.gateway, drain.connections, left);
            if is_over || left == Some(0) {
                print::note("");
            }
        }

        match (left, is_over) {
            (Some(0), _) => return Ok(0),
            (Some(left), true) => return Ok(left),
            (None, true) => return list.map(|_| 0),
            (_, false) => sleep(POLL_INTERVAL).await,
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
    let answer = ApiClient::new(api)?.delete(&path).await?;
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
