//! Versions and applied revisions of directory nodes. Each node knows only its own.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use switchboard_api::diagnosis::ProcessList;
use switchboard_deadline::Deadline;
use switchboard_wire::http::{Cluster, Info, Member};

use super::details::{self, Details};
use super::http::ApiClient;

/// Longest delay of a table by a frozen node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Versions of the members that answer, by their ids.
pub(super) struct Versions(BTreeMap<u64, String>);

impl Versions {
    /// Takes the versions from `processes`, and asks the members that this list lacks.
    pub(super) async fn read(
        cluster: &Cluster,
        processes: &ProcessList,
        client: &ApiClient,
    ) -> Self {
        let of_member = async |member: &Member| {
            let version = match processes.node(member.id) {
                Some(process) => process.version.clone(),
                None => ask_version(member, client).await,
            };
            Some((member.id, version?))
        };

        let versions = join_all(cluster.members.iter().map(of_member)).await;
        Self(versions.into_iter().flatten().collect())
    }

    pub(super) fn of(&self, id: u64) -> Option<&str> {
        self.0.get(&id).map(String::as_str)
    }

    /// Adds the versions to the body of `GET /v1/cluster`.
    pub(super) fn added_to(&self, body: &[u8]) -> Vec<u8> {
        details::with_versions(body, "members", |member| self.of(member["id"].as_u64()?))
    }
}

async fn ask_version(member: &Member, client: &ApiClient) -> Option<String> {
    let request = client.get_at(&member.api, "/v1/info", ANSWER_TIMEOUT);
    let answer = Deadline::after(ANSWER_TIMEOUT).limit(request).await.ok()?;
    let info: Info = serde_json::from_slice(&answer.ok()?.body).ok()?;
    (info.id == member.id.to_string()).then_some(info.version)
}

/// Returns the group with the log positions of all members that answer.
pub(super) async fn with_positions(cluster: &Cluster, details: Details<'_>) -> Cluster {
    let mut cluster = cluster.clone();
    let members = cluster.members.iter_mut();
    let lacking = members.filter(|member| member.applied.is_none());
    join_all(lacking.map(|member| complete(member, details))).await;
    cluster
}

async fn complete(member: &mut Member, details: Details<'_>) {
    let path = format!("/v1/cluster?directory_node={}", member.id);
    let read = details
        .within(ANSWER_TIMEOUT)
        .read::<Cluster>("members", &path);
    let Ok(report) = read.await else {
        return;
    };

    if report.node == Some(member.id)
        && let Some(own) = report.members.iter().find(|own| own.id == member.id)
    {
        member.applied = own.applied;
        member.last_log = own.last_log;
    }
}
