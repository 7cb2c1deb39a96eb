//! `switchboard status`: state of the cluster.

use std::time::Duration;

use axum::http::StatusCode;
use clap::Args;
use futures_util::future::join_all;
use serde_json::{Value, json};
use switchboard_api::diagnosis::{Diagnosis, NO_WRITES, ProcessList, with_hosts};
use switchboard_api::nodes::X_NODE;
use switchboard_client::apis::NoAnswer;
use switchboard_wire::http::{
    Cluster, ErrorBody, ErrorCode, Member, MessageStoreReport, ServerList, Stats,
};

use super::answer::Answer;
use super::details::{Details, with_field};
use super::http::{ApiClient, explain};
use super::member_details::{self, Versions};
use super::phrases::counted;
use super::print::{self, or_none};
use super::readiness::{self, Readiness};
use super::sessions::Sessions;
use super::{
    ApiOptions, CommandError, Exit, OutputOptions, diagnosis, findings, members, store_state,
};

/// Time limit for an answer. A process without a quorum answers after 2 s.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Default time limit of `--wait`.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Route with a linearizable read. A success proves that a majority confirms the process.
const LINEARIZABLE_PATH: &str = "/v1/stats";

/// Query for the numbers of all apps. Cached ones are useful even without a quorum.
const CACHED_OF_ALL_APPS: &str = "?all_apps=true&consistency=cached";

/// Examples in the long help.
const EXAMPLES: &str = r#"Examples:
  switchboard status
  switchboard status --wait --timeout 30s       # for scripts: wait until the cluster is ready
  switchboard status --wait=clients             # the same, and a gateway accepts clients
  switchboard status --wait=nodes --timeout 1h  # before the next restart: every node serves
  switchboard status --api https://a.example --key-file ops.key -o yaml"#;

/// Arguments of `status`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct StatusArgs {
    /// Wait until the cluster is ready, at most for --timeout, or for 60s. After that, the exit
    /// code is 5
    #[arg(long, value_name = "STATE", value_enum, num_args = 0..=1, require_equals = true, default_missing_value = "ready")]
    pub wait: Option<Readiness>,
    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

/// Shows the directory nodes, the leader, the totals, the message store, and the diagnosis. It
/// is an error if there is no quorum for reads or for writes. Other findings change no exit code.
pub(super) async fn run(args: &StatusArgs) -> Result<(), CommandError> {
    let client = match args.wait {
        Some(wanted) => {
            readiness::wait(&args.api, wanted, args.api.timeout.unwrap_or(WAIT_MAX)).await?
        }
        None => ApiClient::new(&args.api)?,
    };

    let mut found = first_report(&client, args.api.output).await?;
    let mut probe = None;
    if !found.is_confirmed {
        let probed = MemberProbe::run(&client, &found.cluster).await;
        match probed.confirmed_by {
            // Only the first process is cut off from the majority.
            Some(api) => found = fetch_report(&client, &api, true).await?,
            None => probe = Some(probed),
        }
    }

    let details = Details::at(&client, &found.api);
    let servers_path = format!("/v1/servers{CACHED_OF_ALL_APPS}");
    let (store, servers, diagnosis) = tokio::join!(
        store_state::ask(&client, &found.api),
        details.read::<ServerList>("servers", &servers_path),
        diagnosis::of_cluster(details),
    );
    let unlisted = ProcessList::default();
    let processes = diagnosis.as_ref().map_or(&unlisted, |it| &it.processes);
    let versions = Versions::read(&found.cluster, processes, &client).await;

    let mut body = store_state::added_to(&versions.added_to(&found.body), &store);
    body = with_field(&body, "servers", &servers.as_ref().ok().map(summary));
    body = with_field(&body, "diagnosis", &diagnosis.as_ref().ok());

    let mut leads = format!("leader {}", or_none(found.cluster.leader));
    if let Some(probe) = &probe {
        probe.correct(&mut found.cluster);
        found.cluster.loading.clone_from(&probe.loading);
        body = probe.json(&body, &found.cluster);
        leads = probe.count(&found.cluster);
    }

    args.api.output.body(&body)?;
    if args.api.output.is_text() {
        show(&found, &store, &versions, &leads, details, args.api.output).await?;
        show_problems(&diagnosis)?;
    }

    if let Some(probe) = probe {
        let obstacle = probe.obstacle(&client, &found.cluster).await;
        let sentence = probe.sentence(&found.cluster, obstacle.as_deref());
        return Err(CommandError::new(Exit::NoQuorum, sentence));
    }
    let mut findings = diagnosis.iter().flat_map(|it| &it.findings);
    if let Some(finding) = findings.find(|it| it.kind == NO_WRITES) {
        let sentence = format!("no quorum for writes. {}", finding.text);
        return Err(CommandError::new(Exit::NoQuorum, sentence));
    }
    if found.cluster.leader.is_none() {
        return Err(CommandError::new(
            Exit::NoQuorum,
            "no node leads: an election is under way; ask again in a second",
        ));
    }
    Ok(())
}

/// Answer of one API about the group.
struct GroupReport {
    api: String,
    cluster: Cluster,
    body: Vec<u8>,
    /// Whether a majority has confirmed the answer.
    is_confirmed: bool,
}

/// Asks the APIs in order, until one answers.
async fn first_report(
    client: &ApiClient,
    output: OutputOptions,
) -> Result<GroupReport, CommandError> {
    let mut failures = Vec::new();
    for api in client.apis() {
        let read = match client.get_at(api, LINEARIZABLE_PATH, ANSWER_TIMEOUT).await {
            Err(error) => {
                failures.push(explain(&error).await);
                continue;
            }
            // The process may have a quorum, but not for this key.
            Ok(read)
                if matches!(
                    read.status,
                    StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN
                ) =>
            {
                return Err(CommandError::of_answer("status", &Answer::new(api, read)));
            }
            Ok(read) => read,
        };

        match fetch_report(client, api, read.status.is_success()).await {
            Err(failed) if failed.exit == Exit::NoQuorum => {
                let why = why_unready(client, api).await.unwrap_or(failed.message);
                failures.push(format!("{api}: {why}"));
            }
            found => return found,
        }
    }

    let message = format!(
        "no directory node answers ({}); start the cluster, or name one that runs with --api",
        failures.join("; ")
    );
    output.value(&json!({
        "error": {
            "code": ErrorCode::Unavailable,
            "message": message,
            "temporary": true,
        },
    }))?;
    Err(CommandError::new(Exit::NoQuorum, message))
}

async fn fetch_report(
    client: &ApiClient,
    api: &str,
    is_confirmed: bool,
) -> Result<GroupReport, CommandError> {
    let unreachable = |error: NoAnswer| CommandError::new(Exit::NoQuorum, error.to_string());
    let answer = client.get_at(api, "/v1/cluster", ANSWER_TIMEOUT).await;
    let answer = Answer::new(api, answer.map_err(unreachable)?);
    if let Some(why) = unavailable(&answer) {
        return Err(CommandError::new(Exit::NoQuorum, why));
    }

    let cluster: Cluster = answer.parse("status")?;
    // Between two leaders there is none, even if a majority confirmed the process before.
    let is_confirmed = is_confirmed && cluster.leader.is_some();
    Ok(GroupReport {
        api: api.to_owned(),
        cluster,
        body: answer.body.to_vec(),
        is_confirmed,
    })
}

/// Reason for which a process is not ready. Its other routes may only say that it lacks the keys.
async fn why_unready(client: &ApiClient, api: &str) -> Option<String> {
    let answer = client.get_at(api, "/readyz", ANSWER_TIMEOUT).await.ok()?;
    unavailable(&Answer::new(api, answer))
}

/// Message of a process that can't reach the directory.
fn unavailable(answer: &Answer) -> Option<String> {
    let refused = matches!(
        answer.status,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT
    );
    if !refused {
        return None;
    }

    let body: ErrorBody = serde_json::from_slice(&answer.body).ok()?;
    matches!(body.error.code, ErrorCode::Unavailable | ErrorCode::Timeout)
        .then_some(body.error.message)
}

/// Whether this is the body of an error of a node that loads its state.
fn is_loading(body: &[u8]) -> bool {
    serde_json::from_slice::<Value>(body).is_ok_and(|body| body["loading"] == true)
}

async fn show(
    found: &GroupReport,
    store: &MessageStoreReport,
    versions: &Versions,
    leads: &str,
    details: Details<'_>,
    output: OutputOptions,
) -> Result<(), CommandError> {
    let cluster = &found.cluster;
    let head = format!(
        "cluster {}   {leads}   term {}   {}",
        cluster.cluster,
        cluster.term,
        members::votes(cluster)
    );
    print::line(head.as_bytes())?;

    let (totals, cluster) = tokio::join!(
        totals(details),
        member_details::with_positions(cluster, details)
    );
    if let Ok(totals) = totals {
        print::line(totals.as_bytes())?;
    }

    store_state::show(store)?;
    print::line(b"")?;
    members::show(&cluster, versions, output)
}

/// Line with the numbers of connections, users, gateways and servers.
async fn totals(details: Details<'_>) -> Result<String, CommandError> {
    let path = format!("/v1/stats{CACHED_OF_ALL_APPS}");
    let answer = details.get("status", &path).await?;
    let stats: Stats = answer.parse("status")?;
    let sessions: Sessions = answer.parse("status")?;

    let mut gateways = counted(sessions.gateways().count() as u64, "gateway");
    let drained = sessions
        .gateways()
        .filter(|gateway| gateway.draining)
        .count();
    if drained > 0 {
        gateways.push_str(&format!(" ({drained} drained)"));
    }

    let mut parts = vec![
        counted(stats.connections, "connection"),
        counted(stats.users, "user"),
        gateways,
    ];
    if sessions.server_count() > 0 {
        parts.push(counted(sessions.server_count(), "server"));
    }
    parts.push(format!("revision {}", stats.revision));
    Ok(parts.join("   "))
}

/// Totals and problems of servers, for programs.
fn summary(list: &ServerList) -> Value {
    let rows = || list.applications.iter();
    json!({
        "count": rows().map(|row| row.servers).sum::<u64>(),
        "connections": rows().map(|row| row.connections).sum::<u64>(),
        "findings": list.findings,
        "unknown": list.unknown,
    })
}

/// Prints the findings, or the reason why there is no diagnosis.
fn show_problems(diagnosis: &Result<Diagnosis, CommandError>) -> Result<(), CommandError> {
    match diagnosis {
        Ok(diagnosis) => findings::show(&diagnosis.findings),
        Err(error) => print::sentence(&format!("not known: {}", error.message)),
    }
}

/// Reason why the process at the address of a member is not that member, as after a lost disk.
async fn other_node(client: &ApiClient, member: &Member) -> Option<String> {
    let answer = client
        .get_at(&member.api, "/v1/cluster", ANSWER_TIMEOUT)
        .await;
    let answer = Answer::new(&member.api, answer.ok()?);

    // A member answers this route without a majority, too. An empty node lacks the keys for it.
    if let Some(why) = unavailable(&answer) {
        return Some(why);
    }

    let node = serde_json::from_slice::<Cluster>(&answer.body).ok()?.node?;
    (node != member.id).then(|| format!("node {node} runs in its place, without its data"))
}

/// Member that does not answer.
struct AbsentMember {
    id: u64,
    why: String,
}

/// Number of voters that answer, and of all voters.
struct VoterCount {
    answering: usize,
    voters: usize,
}

/// Result of a request of this command to every member.
struct MemberProbe {
    absentees: Vec<AbsentMember>,
    /// Members that answer, and load their state.
    loading: Vec<u64>,
    /// API of a member whose state a majority confirms.
    confirmed_by: Option<String>,
}

impl MemberProbe {
    async fn run(client: &ApiClient, cluster: &Cluster) -> Self {
        let asked = cluster
            .members
            .iter()
            .map(|member| client.get_at_node(member, LINEARIZABLE_PATH, ANSWER_TIMEOUT));
        let mut absentees = Vec::new();
        let mut loading = Vec::new();
        let mut confirmed_by = None;

        for (member, answer) in cluster.members.iter().zip(join_all(asked).await) {
            let id = member.id;
            match answer {
                Ok(answer) if is_loading(&answer.body) => loading.push(id),
                Ok(answer) if answer.headers.contains_key(X_NODE) => {}
                Ok(answer) if answer.status.is_success() => confirmed_by = Some(member.api.clone()),
                Ok(_) => {
                    if let Some(why) = other_node(client, member).await {
                        absentees.push(AbsentMember { id, why });
                    }
                }
                Err(error) => absentees.push(AbsentMember {
                    id,
                    why: error.to_string(),
                }),
            }
        }

        Self {
            absentees,
            loading,
            confirmed_by,
        }
    }

    fn answers(&self, id: u64) -> bool {
        self.absentees.iter().all(|absent| absent.id != id)
    }

    /// Removes claims that no majority confirms.
    fn correct(&self, cluster: &mut Cluster) {
        cluster.leader = None;
        for member in &mut cluster.members {
            if member.state == "leader" || !self.answers(member.id) {
                "unknown".clone_into(&mut member.state);
            }
        }
    }

    fn voters(&self, cluster: &Cluster) -> VoterCount {
        let voters = || {
            cluster
                .members
                .iter()
                .filter(|member| member.role == "voter")
        };
        VoterCount {
            answering: voters().filter(|member| self.answers(member.id)).count(),
            voters: voters().count(),
        }
    }

    fn count(&self, cluster: &Cluster) -> String {
        let VoterCount { answering, voters } = self.voters(cluster);
        format!("no quorum, {answering} of {voters} voters answer")
    }

    /// Body of the route with corrections and additional fields.
    fn json(&self, body: &[u8], cluster: &Cluster) -> Vec<u8> {
        let mut body: Value = serde_json::from_slice(body).unwrap_or_default();
        body["leader"] = Value::Null;
        body["loading"] = self.loading.clone().into();
        body["has_quorum"] = false.into();
        body["voters_answering"] = self.voters(cluster).answering.into();

        for (at, member) in cluster.members.iter().enumerate() {
            body["members"][at]["state"] = member.state.as_str().into();
            body["members"][at]["answers"] = self.answers(member.id).into();
        }
        body.to_string().into_bytes()
    }

    /// Reason that a voter gives at `/readyz`, if enough voters answer to elect a leader.
    async fn obstacle(&self, client: &ApiClient, cluster: &Cluster) -> Option<String> {
        if (self.voters(cluster).answering as u64) < cluster.quorum {
            return None;
        }

        let voter = cluster
            .members
            .iter()
            .find(|member| member.role == "voter" && self.answers(member.id))?;
        let answer = Answer::new(
            &voter.api,
            client
                .get_at_node(voter, "/readyz", ANSWER_TIMEOUT)
                .await
                .ok()?,
        );
        let sentence = format!("Node {} is not ready: {}", voter.id, unavailable(&answer)?);
        Some(with_hosts(&sentence, &cluster.members))
    }

    fn sentence(&self, cluster: &Cluster, obstacle: Option<&str>) -> String {
        if cluster.members.is_empty() {
            return String::from(
                "the cluster is not founded yet; /readyz of its directory nodes says what they wait for",
            );
        }

        let VoterCount { answering, voters } = self.voters(cluster);
        let why: Vec<String> = self
            .absentees
            .iter()
            .map(|AbsentMember { id, why }| format!("node {id}: {why}"))
            .collect();
        let why = if why.is_empty() {
            String::new()
        } else {
            format!(" ({})", why.join("; "))
        };

        let remedy = obstacle.unwrap_or(
            "Nothing can be registered until a majority of the voters runs and can be reached",
        );
        format!(
            "no quorum: {answering} of {voters} voters answer, {} must{why}. {remedy}",
            cluster.quorum
        )
    }
}
