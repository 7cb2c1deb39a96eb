//! `switchboard check`: compares the nodes of a cluster, or checks a data directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use axum::http::StatusCode;
use clap::Args;
use futures_util::future::join_all;
use serde::Serialize;
use switchboard_api::diagnosis::with_hosts;
use switchboard_client::apis::NoAnswer;
use switchboard_node::offline::{self, DirectoryFacts};
use switchboard_wire::http::{
    Cluster, ErrorBody, ErrorCode, INVARIANTS_HOLD, Member, PushResults, StateHash, Stats,
};

use super::http::ApiClient;
use super::print::{self, or_none};
use super::snapshot::{failed, store_place};
use super::{ApiOptions, CommandError, Exit, OutputOptions};

/// Time limit for the status of a node.
const STATUS_WITHIN: Duration = Duration::from_secs(5);

/// Time limit for a node to check its state, which takes seconds for millions of connections.
const CHECK_WITHIN: Duration = Duration::from_secs(120);

/// Attempts until different answers about the leader count as a disagreement. An election takes
/// less than two attempts.
const ATTEMPTS_MAX: usize = 8;

/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(400);

/// Distances of the common revision from that of the newest node. The nodes are compared at a
/// revision that none of them may have passed when it is asked. Without changes that is the present
/// revision, under load a later one.
const REVISIONS_AHEAD: [u64; 9] = [0, 16, 0, 128, 0, 1024, 8192, 65_536, 0];

/// Maximum wait of a node for the common revision.
const REVISION_WAIT: Duration = Duration::from_secs(3);

/// Examples in the help.
const EXAMPLES: &str = r#"Examples:
  switchboard check
  switchboard check --data-dir /data/node    # of a stopped node"#;

/// Arguments of `check`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct CheckArgs {
    /// Check this data directory of a stopped node instead of a running cluster. The files are not
    /// changed
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// API and output format.
    #[command(flatten)]
    pub api: ApiOptions,
}

pub(super) async fn run(args: &CheckArgs) -> Result<(), CommandError> {
    match &args.data_dir {
        Some(dir) => offline_check(dir, args.api.output).await,
        None => live_check(&args.api).await,
    }
}

async fn offline_check(dir: &Path, output: OutputOptions) -> Result<(), CommandError> {
    super::paths::check_data_dir("--data-dir", dir)?;
    let found = offline::check(dir).await.map_err(failed)?;

    if output.is_text() {
        show_data_dir(&found)?;
    } else {
        output.value(&found)?;
    }

    if found.state.is_sound() {
        return Ok(());
    }
    Err(CommandError::new(
        Exit::Failed,
        format!(
            "{}: the state is not sound: {}",
            dir.display(),
            found.state.invariants
        ),
    ))
}

fn show_data_dir(found: &DirectoryFacts) -> Result<(), CommandError> {
    let node = format!(
        "{} of cluster {} ({})",
        found.node, found.cluster, found.cluster_id
    );
    let snapshot = found
        .snapshot
        .map(|(revision, bytes)| format!("revision {revision}, {bytes} bytes"));
    let log = found
        .log
        .map(|(first, last)| format!("{first} to {last}, no gap"));
    let torn = match found.torn_bytes {
        0 => "none".to_owned(),
        torn => format!("{torn}: a write that was never acknowledged; the next start cuts it off"),
    };

    print::facts([
        ("node", node),
        ("snapshot", or_none(snapshot)),
        ("log", or_none(log)),
        ("committed up to", found.committed.to_string()),
        ("last term", found.term.to_string()),
        ("torn bytes at the end", torn),
        ("revision", found.state.revision.to_string()),
        ("connections", found.state.connections.to_string()),
        ("sessions", found.state.sessions.to_string()),
        ("message store", store_place(found.state.message_store)),
        ("sha256", found.state.sha256.clone()),
        ("invariants", found.state.invariants.clone()),
    ])
}

/// Result of the check of a running cluster.
#[derive(Debug, Serialize)]
struct Findings {
    ok: bool,
    cluster_id: Option<String>,
    leader: Option<u64>,
    term: u64,
    /// Common revision of all hashes.
    revision: Option<u64>,
    nodes: Vec<NodeFindings>,
    problems: Vec<String>,
    /// Findings that leave the cluster itself sound.
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct NodeFindings {
    id: u64,
    api: String,
    sha256: Option<String>,
    connections: Option<u64>,
    sessions: Option<u64>,
    invariants: Option<String>,
}

async fn live_check(options: &ApiOptions) -> Result<(), CommandError> {
    let client = ApiClient::new(options)?;
    let cluster: Cluster = client.get("/v1/cluster").await?.parse("check")?;
    let check = LiveCheck {
        client,
        members: cluster.members,
    };
    let findings = check.run().await;

    if options.output.is_text() {
        show(&findings, options.output)?;
    } else {
        options.output.value(&findings)?;
    }
    for warning in &findings.warnings {
        print::note(&format!("warning: {warning}"));
    }

    if findings.ok {
        Ok(())
    } else {
        Err(CommandError::new(
            Exit::Failed,
            findings.problems.join("\nswitchboard: "),
        ))
    }
}

struct LiveCheck {
    client: ApiClient,
    members: Vec<Member>,
}

impl LiveCheck {
    async fn run(&self) -> Findings {
        let mut problems = Vec::new();
        let seen = self.check_agreement(&mut problems).await;
        let first = seen.iter().flatten().next().cloned().unwrap_or_default();
        let hashes = if problems.is_empty() {
            self.hashes(&mut problems).await
        } else {
            Vec::new()
        };
        let checked = self.invariants(&mut problems).await;
        self.stats(hashes.first(), &mut problems).await;

        let nodes = self
            .members
            .iter()
            .enumerate()
            .map(|(at, member)| NodeFindings {
                id: member.id,
                api: member.api.clone(),
                sha256: hashes.get(at).map(|hash| hash.sha256.clone()),
                connections: hashes.get(at).map(|hash| hash.connections),
                sessions: hashes.get(at).map(|hash| hash.sessions),
                invariants: Some(checked[at].clone()),
            });
        Findings {
            ok: problems.is_empty(),
            cluster_id: first.cluster_id,
            leader: first.leader,
            term: first.term,
            revision: hashes.first().map(|hash| hash.revision),
            nodes: nodes.collect(),
            problems: problems
                .iter()
                .map(|it| with_hosts(it, &self.members))
                .collect(),
            warnings: self.warnings().await,
        }
    }

    /// Faults in the setup of custom gateways.
    async fn warnings(&self) -> Vec<String> {
        let answers = self
            .ask_all::<PushResults>("/v1/cluster/pushes?local=true", STATUS_WITHIN)
            .await;
        let shared = answers
            .into_iter()
            .flatten()
            .map(|results| results.shared_deliver_url)
            .find(|of| !of.is_empty());

        let warning = |names: Vec<String>| {
            format!(
                "{} share a deliver_url, so pushes may reach the wrong process; give each its own, or use session \
                 streams",
                names.join(", ")
            )
        };
        shared.map(warning).into_iter().collect()
    }

    /// Checks that all nodes report the same cluster, leader, term and members.
    async fn check_agreement(&self, problems: &mut Vec<String>) -> Vec<Option<Cluster>> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let seen = self.ask_all("/v1/cluster", STATUS_WITHIN).await;
            let found = disagreements(&self.members, &seen);
            if found.is_empty() || attempts == ATTEMPTS_MAX {
                problems.extend(found);
                return seen.into_iter().map(Result::ok).collect();
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Hashes of all nodes at one revision; empty if there is no common revision.
    async fn hashes(&self, problems: &mut Vec<String>) -> Vec<StateHash> {
        let mut last_error = String::new();
        for ahead in REVISIONS_AHEAD {
            let seen: Vec<Cluster> = self
                .ask_all("/v1/cluster", STATUS_WITHIN)
                .await
                .into_iter()
                .flatten()
                .collect();
            let newest = seen.iter().map(|cluster| cluster.applied).max();
            let target = newest.unwrap_or(0) + ahead;
            let path = format!(
                "/v1/cluster/hash?revision={target}&timeout_ms={}",
                REVISION_WAIT.as_millis()
            );

            let mut hashes: Vec<StateHash> = Vec::new();
            let answers = self.ask_all(&path, CHECK_WITHIN).await;
            for (member, answer) in self.members.iter().zip(answers) {
                match answer {
                    Ok(hash) => hashes.push(hash),
                    Err(why) => last_error = format!("node {}: {why}", member.id),
                }
            }

            if hashes.len() == self.members.len() {
                let differ = hashes.iter().any(|hash| hash.sha256 != hashes[0].sha256);
                if differ {
                    problems.push(format!(
                        "the states differ at revision {target}: a defect, or broken hardware. Stop the nodes that are in the \
                         minority and keep their data directories for inspection"
                    ));
                }
                return hashes;
            }
        }

        problems.push(format!(
            "can't get the hashes of all nodes at one revision: {last_error}; try again"
        ));
        Vec::new()
    }

    /// Result of each node's check of its own state.
    async fn invariants(&self, problems: &mut Vec<String>) -> Vec<String> {
        let answers = self
            .ask_all::<StateHash>("/v1/cluster/hash?check=true", CHECK_WITHIN)
            .await;

        let mut results = Vec::new();
        for (member, answer) in self.members.iter().zip(answers) {
            let result = match answer {
                Ok(hash) => hash.invariants.unwrap_or_default(),
                Err(why) => why.to_string(),
            };
            if result != INVARIANTS_HOLD {
                problems.push(format!(
                    "node {}: its state could not be checked or is not sound: {result}",
                    member.id
                ));
            }
            results.push(result);
        }
        results
    }

    /// Checks that the connection count of `/v1/stats` matches the hashed state, if the revision is
    /// still the same.
    async fn stats(&self, hashed: Option<&StateHash>, problems: &mut Vec<String>) {
        let Some(hashed) = hashed else { return };

        let path = format!(
            "/v1/stats?all_apps=true&consistency=cached&min_revision={}",
            hashed.revision
        );
        let answers = self.ask_all::<Stats>(&path, STATUS_WITHIN).await;

        for (member, answer) in self.members.iter().zip(answers) {
            match answer {
                Ok(stats)
                    if stats.revision != hashed.revision
                        || stats.connections == hashed.connections => {}
                Ok(stats) => problems.push(format!(
                    "node {} reports {} connections at revision {}, but its state contains {}",
                    member.id, stats.connections, stats.revision, hashed.connections
                )),
                Err(why) => problems.push(format!("node {}: /v1/stats: {why}", member.id)),
            }
        }
    }

    /// Sends a request to every member.
    async fn ask_all<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        within: Duration,
    ) -> Vec<Result<T, NodeError>> {
        join_all(
            self.members
                .iter()
                .map(|member| self.ask(member, path, within)),
        )
        .await
    }

    async fn ask<T: serde::de::DeserializeOwned>(
        &self,
        member: &Member,
        path: &str,
        within: Duration,
    ) -> Result<T, NodeError> {
        let answer = self.client.get_at_node(member, path, within).await?;
        if answer.status.is_success() {
            return Ok(serde_json::from_slice(&answer.body)?);
        }

        Err(match serde_json::from_slice::<ErrorBody>(&answer.body) {
            Ok(body) if body.error.code == ErrorCode::NotImplemented => {
                NodeError::NoDirectoryNode {
                    api: member.api.clone(),
                }
            }
            Ok(body) => NodeError::Refused {
                message: body.error.message,
            },
            Err(_) => NodeError::Status(answer.status),
        })
    }
}

/// Reason why a node gave no usable answer.
#[derive(Debug, thiserror::Error)]
enum NodeError {
    #[error(transparent)]
    Request(#[from] NoAnswer),
    #[error(transparent)]
    Body(#[from] serde_json::Error),
    #[error("{api} is no directory node")]
    NoDirectoryNode { api: String },
    #[error("{message}")]
    Refused { message: String },
    #[error("it answered {0}")]
    Status(StatusCode),
}

/// Disagreements between the nodes, and nodes that do not answer.
fn disagreements(members: &[Member], seen: &[Result<Cluster, NodeError>]) -> Vec<String> {
    let mut found = Vec::new();
    let Some(first) = seen.iter().flatten().next() else {
        return vec!["no node answers".to_owned()];
    };
    if first.leader.is_none() {
        found.push(format!("node {} knows of no leader", or_none(first.node)));
    }

    let membership = |cluster: &Cluster| -> Vec<(u64, String)> {
        cluster
            .members
            .iter()
            .map(|member| (member.id, member.role.clone()))
            .collect()
    };

    for (member, seen) in members.iter().zip(seen) {
        let id = member.id;
        let seen = match seen {
            Ok(seen) => seen,
            Err(why) => {
                found.push(format!("node {id} does not answer: {why}"));
                continue;
            }
        };

        if seen.cluster_id != first.cluster_id {
            found.push(format!(
                "node {id} belongs to cluster {}, others to {}: a node of an old cluster still runs",
                or_none(seen.cluster_id.clone()),
                or_none(first.cluster_id.clone())
            ));
        }
        if (seen.leader, seen.term) != (first.leader, first.term) {
            let leader = or_none(seen.leader);
            let term = seen.term;
            found.push(format!(
                "node {id} follows leader {leader} in term {term}, others {} in {}",
                or_none(first.leader),
                first.term
            ));
        }
        if membership(seen) != membership(first) {
            found.push(format!(
                "node {id} has a different list of members: {:?}",
                membership(seen)
            ));
        }
    }
    found
}

fn show(findings: &Findings, output: OutputOptions) -> Result<(), CommandError> {
    print::line(
        format!(
            "cluster {}   leader {}   term {}   revision {}",
            or_none(findings.cluster_id.clone()),
            or_none(findings.leader),
            findings.term,
            or_none(findings.revision)
        )
        .as_bytes(),
    )?;

    let mut table = output.table(
        &[
            "node",
            "connections",
            "sessions",
            "invariants",
            "sha256",
            "api",
        ],
        &[],
    );
    for node in &findings.nodes {
        let cells = [
            node.id.to_string(),
            or_none(node.connections),
            or_none(node.sessions),
            or_none(node.invariants.clone()),
            or_none(node.sha256.clone()),
            node.api.clone(),
        ];
        table.row(cells, []);
    }
    table.show()
}
