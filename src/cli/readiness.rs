//! `switchboard status --wait`: the wait for a cluster that is ready.

use std::time::Duration;

use axum::http::StatusCode;
use clap::ValueEnum;
use switchboard_deadline::Deadline;
use switchboard_runtime::net::http::{ClientError, Response};
use switchboard_wire::http::{ErrorBody, Gateways};
use tokio::time::sleep;

use super::http::{Answer, ApiClient, explain};
use super::{ApiOptions, CommandError, Exit};

/// Time limit for an answer. A process without a quorum answers after 2 s.
const WITHIN: Duration = Duration::from_secs(5);

/// Interval between two attempts.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Time for which a refused key is tried again. A new cluster is ready a moment before its leader
/// has stored the first key.
const FIRST_KEY_WITHIN: Duration = Duration::from_secs(2);

/// State to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Readiness {
    /// The process at --api is ready, and a majority of the directory nodes confirms it
    Ready,
    /// The same, and a gateway accepts clients
    Clients,
}

/// Reason why the cluster is not ready.
enum NotReady {
    /// The next attempt may succeed.
    Yet(String),
    /// The key is unknown, perhaps only for a moment.
    Key(CommandError),
    /// No attempt will succeed.
    Ever(CommandError),
}

/// Waits until the cluster is in this state, and returns its client.
pub(super) async fn wait(
    api: &ApiOptions,
    wanted: Readiness,
    limit: Duration,
) -> Result<ApiClient, CommandError> {
    let deadline = Deadline::after(limit);
    let caller = client(api, deadline).await?.with_timeout(None);
    let mut why = String::from("no process has answered yet");
    let mut refusal: Option<(Deadline, CommandError)> = None;
    while !deadline.has_passed() {
        match deadline.limit(look(&caller, wanted)).await {
            Ok(Ok(())) => return Ok(caller),
            Ok(Err(NotReady::Ever(failed))) => return Err(failed),
            Ok(Err(NotReady::Key(failed))) => {
                if refusal
                    .get_or_insert((Deadline::after(FIRST_KEY_WITHIN), failed))
                    .0
                    .has_passed()
                {
                    break;
                }
            }
            Ok(Err(NotReady::Yet(reason))) => (why, refusal) = (reason, None),
            Err(_) => break,
        }
        sleep(LOOK_EVERY.min(deadline.left())).await;
    }
    if let Some((_, failed)) = refusal {
        return Err(failed);
    }
    let advice = "start the missing processes, or wait longer with --timeout";
    Err(CommandError::new(
        Exit::Timeout,
        format!("the cluster is not ready after {limit:?}: {why}; {advice}"),
    ))
}

/// Creates the client as soon as its key file exists: `standalone` writes that at its first start.
async fn client(api: &ApiOptions, deadline: Deadline) -> Result<ApiClient, CommandError> {
    loop {
        // In this order, so that a file which appears in between fails no attempt.
        match (api.missing_key_file(), ApiClient::new(api)) {
            (Some(file), Err(_)) if deadline.has_passed() => {
                let advice = "correct the path, or start the process that writes the file";
                let message = format!(
                    "the key file {} has not appeared in time; {advice}",
                    file.display()
                );
                return Err(CommandError::new(Exit::Timeout, message));
            }
            (Some(_), Err(_)) => sleep(LOOK_EVERY.min(deadline.left())).await,
            (_, created) => return created,
        }
    }
}

/// Looks at the first API that answers.
async fn look(caller: &ApiClient, wanted: Readiness) -> Result<(), NotReady> {
    let mut silent = Vec::new();
    for api in caller.apis() {
        match caller.get_at(api, "/readyz", WITHIN).await {
            Ok(answer) => return look_at(caller, api, answer, wanted).await,
            Err(error @ ClientError::Url { .. }) => {
                return Err(NotReady::Ever(CommandError::new(
                    Exit::Usage,
                    format!("--api: {error}"),
                )));
            }
            Err(error) => silent.push(explain(&error).await),
        }
    }
    if silent.is_empty() {
        return Err(NotReady::Ever(CommandError::new(
            Exit::Usage,
            "--api: name at least one URL",
        )));
    }
    Err(NotReady::Yet(silent.join("; ")))
}

async fn look_at(
    caller: &ApiClient,
    api: &str,
    process: Response,
    wanted: Readiness,
) -> Result<(), NotReady> {
    // Without this route, as behind some proxies, the directory alone decides.
    if process.status.is_server_error() {
        return Err(NotReady::Yet(reason(api, &process)));
    }
    // A linearizable read proves that a majority confirms the process.
    let answer = caller.get_at(api, "/v1/gateways", WITHIN).await;
    let answer = answer.map_err(|error| NotReady::Yet(error.to_string()))?;
    if matches!(
        answer.status,
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
    ) {
        let not_ready = if answer.status == StatusCode::UNAUTHORIZED {
            NotReady::Key
        } else {
            NotReady::Ever
        };
        return Err(not_ready(CommandError::of_answer(
            "status",
            &Answer::new(api, answer),
        )));
    }
    let Some(list) = serde_json::from_slice::<Gateways>(&answer.body)
        .ok()
        .filter(|_| answer.status.is_success())
    else {
        return Err(NotReady::Yet(reason(api, &answer)));
    };
    if wanted == Readiness::Clients && list.gateways.iter().all(|gateway| gateway.draining) {
        return Err(NotReady::Yet(String::from("no gateway accepts clients")));
    }
    Ok(())
}

/// Reason in an answer, or else its status.
fn reason(api: &str, answer: &Response) -> String {
    match serde_json::from_slice::<ErrorBody>(&answer.body) {
        Ok(body) => format!("{api} says: {}", body.error.message),
        Err(_) => format!("{api} answered {}", answer.status),
    }
}
