//! `switchboard status --wait`: the wait for a cluster that is ready.

use std::time::Duration;

use axum::http::StatusCode;
use clap::ValueEnum;
use switchboard_api::diagnosis::with_hosts;
use switchboard_client::apis::Response;
use switchboard_deadline::Deadline;
use switchboard_wire::http::{Cluster, ErrorBody};
use tokio::time::sleep;

use super::answer::Answer;
use super::details::Details;
use super::http::{ApiClient, explain};
use super::sessions::Sessions;
use super::{ApiOptions, CommandError, Exit, diagnosis};

/// Time limit for an answer. A process without a quorum answers after 2 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Interval between two attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Time for which a refused key is tried again. A new cluster is ready a moment before its leader
/// has stored the first key.
const FIRST_KEY_WITHIN: Duration = Duration::from_secs(2);

/// State to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Readiness {
    /// The process at --api is ready, and a majority of the directory nodes confirms it
    Ready,
    /// The same, and a gateway accepts clients. Your own servers don't count
    Clients,
    /// As `ready`, and every directory node has loaded its state, has caught up, and can store
    Nodes,
}

/// Reason why the cluster is not ready.
enum NotReady {
    /// The next attempt may succeed.
    Transient(String),
    /// The key is unknown, perhaps only for a moment.
    KeyRefused(CommandError),
    /// No attempt will succeed.
    Permanent(CommandError),
}

/// Refusal of the key that has lasted since its first occurrence.
struct KeyRefusal {
    retry_until: Deadline,
    error: CommandError,
}

/// Waits until the cluster is in this state, and returns its client.
pub(super) async fn wait(
    api: &ApiOptions,
    wanted: Readiness,
    limit: Duration,
) -> Result<ApiClient, CommandError> {
    let deadline = Deadline::after(limit);
    let client = create_client(api, deadline).await?.with_timeout(None);

    let mut why = String::from("no process has answered yet");
    let mut refusal: Option<KeyRefusal> = None;
    while !deadline.has_passed() {
        match deadline.limit(check(&client, wanted)).await {
            Ok(Ok(())) => return Ok(client),
            Ok(Err(NotReady::Permanent(failed))) => return Err(failed),
            Ok(Err(NotReady::KeyRefused(error))) => {
                let retry_until = Deadline::after(FIRST_KEY_WITHIN);
                let first = refusal.get_or_insert(KeyRefusal { retry_until, error });
                if first.retry_until.has_passed() {
                    break;
                }
            }
            Ok(Err(NotReady::Transient(reason))) => {
                why = reason;
                refusal = None;
            }
            Err(_) => break,
        }
        sleep(POLL_INTERVAL.min(deadline.left())).await;
    }

    if let Some(refusal) = refusal {
        return Err(refusal.error);
    }
    let advice = "start the missing processes, or wait longer with --timeout";
    Err(CommandError::new(
        Exit::Timeout,
        format!("the cluster is not ready after {limit:?}: {why}; {advice}"),
    ))
}

/// Creates the client as soon as its key file exists: `serve` writes that at its first start.
async fn create_client(api: &ApiOptions, deadline: Deadline) -> Result<ApiClient, CommandError> {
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
            (Some(_), Err(_)) => sleep(POLL_INTERVAL.min(deadline.left())).await,
            (_, created) => return created,
        }
    }
}

/// Checks the first API that answers.
async fn check(client: &ApiClient, wanted: Readiness) -> Result<(), NotReady> {
    let mut errors = Vec::new();
    for api in client.apis() {
        match client.get_at(api, "/readyz", ANSWER_TIMEOUT).await {
            Ok(answer) => return check_at(client, api, answer, wanted).await,
            Err(error) => errors.push(explain(&error).await),
        }
    }
    Err(NotReady::Transient(errors.join("; ")))
}

async fn check_at(
    client: &ApiClient,
    api: &str,
    process: Response,
    wanted: Readiness,
) -> Result<(), NotReady> {
    // Without this route, as behind some proxies, the directory alone decides.
    if process.status.is_server_error() {
        return Err(NotReady::Transient(reason(api, &process)));
    }

    // A linearizable read proves that a majority confirms the process.
    let answer = client.get_at(api, "/v1/gateways", ANSWER_TIMEOUT).await;
    let answer = answer.map_err(|error| NotReady::Transient(error.to_string()))?;
    let refused = |answer| CommandError::of_answer("status", &Answer::new(api, answer));
    match answer.status {
        StatusCode::UNAUTHORIZED => return Err(NotReady::KeyRefused(refused(answer))),
        StatusCode::FORBIDDEN => return Err(NotReady::Permanent(refused(answer))),
        _ => {}
    }

    let list = match serde_json::from_slice::<Sessions>(&answer.body) {
        Ok(list) if answer.status.is_success() => list,
        _ => return Err(NotReady::Transient(reason(api, &answer))),
    };
    if wanted == Readiness::Clients && list.gateways().all(|gateway| gateway.draining) {
        return Err(NotReady::Transient(String::from(
            "no gateway accepts clients",
        )));
    }
    if wanted == Readiness::Nodes {
        check_nodes(client, api, list.revision).await?;
    }
    Ok(())
}

/// Checks that every member serves `revision`. Each speaks for itself, which also proves that its
/// API answers.
async fn check_nodes(client: &ApiClient, api: &str, revision: u64) -> Result<(), NotReady> {
    let members = cluster_at(client, api, "/v1/cluster").await?.members;
    let processes = diagnosis::processes(Details::at(client, api)).await;

    for member in &members {
        let id = member.id;
        let path = format!("/v1/cluster?directory_node={id}");
        let group = cluster_at(client, api, &path).await?;

        let obstacle = if group.node != Some(id) {
            "does not answer at its address"
        } else if group.loading.contains(&id) {
            "loads its state"
        } else if group.leader.is_none() || group.applied < revision {
            "has not caught up"
        } else if member.short_of_space.is_some() {
            "has a full disk"
        } else if processes.stall_of(id).is_some() {
            "makes no progress"
        } else {
            continue;
        };
        let why = with_hosts(&format!("node {id} {obstacle}"), &members);
        return Err(NotReady::Transient(why));
    }
    Ok(())
}

async fn cluster_at(client: &ApiClient, api: &str, path: &str) -> Result<Cluster, NotReady> {
    let answer = client.get_at(api, path, ANSWER_TIMEOUT).await;
    let answer = answer.map_err(|error| NotReady::Transient(error.to_string()))?;
    serde_json::from_slice(&answer.body).map_err(|_| NotReady::Transient(reason(api, &answer)))
}

/// Reason in an answer, or else its status.
fn reason(api: &str, answer: &Response) -> String {
    match serde_json::from_slice::<ErrorBody>(&answer.body) {
        Ok(body) => format!("{api} says: {}", body.error.message),
        Err(_) => format!("{api} answered {}", answer.status),
    }
}
