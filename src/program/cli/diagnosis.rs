//! Diagnoses and the list of processes, as the server reports them.

use std::time::Duration;

use switchboard_api::diagnosis::{Diagnosis, ProcessList, UserDiagnosis};

use super::CommandError;
use super::details::Details;
use super::http::encoded;

/// Time limit of a diagnosis, which may wait twice for silent processes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

const WHAT: &str = "diagnosis";

pub(super) async fn of_cluster(details: Details<'_>) -> Result<Diagnosis, CommandError> {
    let patient = details.within(ANSWER_TIMEOUT);
    patient.read(WHAT, "/v1/diagnosis").await
}

pub(super) async fn of_user(
    details: Details<'_>,
    user: &str,
) -> Result<UserDiagnosis, CommandError> {
    let path = format!("/v1/users/{}/diagnosis", encoded(user));
    details.within(ANSWER_TIMEOUT).read(WHAT, &path).await
}

/// Versions and reports of all processes. The list is empty for the key of an app, and without an
/// answer.
pub(super) async fn processes(details: Details<'_>) -> ProcessList {
    let read = details.read(WHAT, "/v1/cluster/processes");
    read.await.unwrap_or_default()
}
