//! Old copies of data directories from an earlier membership, with a partition at their start.

use std::time::Duration;

use fastrand::Rng;
use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use tokio::time::Instant;

use super::{Fault, FaultError, Need, members, network};
use crate::run::cluster::{BlockedLinks, Cluster, HarnessError, Membership, OldCopy};

/// Name of the fault, and its claim on nodes.
pub const NAME: &str = "old-copy";

/// A minority of the nodes on old copies.
pub(super) const OLD_COPY: Fault = Fault {
    name: NAME,
    about: "starts a minority of the nodes on copies of their data from an earlier membership, mostly cut off",
    colour: "#C9A0E9",
    family: members::FAMILY,
    needs: &[Need::Namespaces, Need::OldCopies],
    start: |cluster, rng| Box::pin(start(cluster, rng)),
    stop: |cluster| Box::pin(stop(cluster)),
};

/// Time for which copies run before the fault may end, which is enough to elect a leader.
const LEAST: Duration = Duration::from_secs(2);

/// Maximum time from the end of the partition until a copy has caught up or names the remedy.
const GIVES_WAY_WITHIN: Duration = Duration::from_secs(20);

const ANSWER_WITHIN: Duration = Duration::from_secs(1);

/// Delay between two looks at a node.
const PAUSE: Duration = Duration::from_millis(100);

type Choice = (Membership, Vec<(String, OldCopy)>);

async fn start(cluster: &mut Cluster, rng: &mut Rng) -> Result<Value, FaultError> {
    members::settled(cluster).await?;
    if !cluster.claims.is_empty() {
        // A copy forgets entries, which only a whole cluster is sure to have elsewhere.
        return Err(FaultError::Skipped("another fault is active".to_owned()));
    }
    let (membership, copies) = choose(cluster, rng)
        .ok_or_else(|| FaultError::Skipped("no earlier membership has a copy".to_owned()))?;
    let hosts: Vec<String> = copies.iter().map(|(name, _)| name.clone()).collect();
    cluster.claims.take(NAME, hosts.clone());
    for name in &hosts {
        cluster.process(name).kill().await?;
    }
    let mut unreachable = cluster.members();
    unreachable.retain(|name| !hosts.contains(name));
    rng.shuffle(&mut unreachable);
    if rng.u8(..3) == 0 {
        unreachable.truncate(rng.usize(..unreachable.len()));
    }
    cluster
        .network()?
        .cut(&network::apart(&hosts, &unreachable))?;
    for (name, copy) in &copies {
        cluster.start_on_copy(name, copy).await?;
    }
    tokio::time::sleep(LEAST).await;
    let Membership { voters, learners } = membership;
    Ok(
        json!({ "copies": hosts, "voters": voters, "learners": learners, "unreachable": unreachable }),
    )
}

/// Chooses an earlier membership, and as many of its voters as may fail. Three times in four these
/// are a majority of that membership.
fn choose(cluster: &Cluster, rng: &mut Rng) -> Option<Choice> {
    let (hosts, mut current) = (cluster.members(), cluster.member_ids());
    current.sort_unstable();
    let mut choices: Vec<Choice> = Vec::new();
    for (membership, copies) in cluster
        .copies()
        .iter()
        .filter(|(membership, _)| membership.voters != current)
    {
        let copies = copies
            .clone()
            .into_iter()
            .filter(|(name, _)| hosts.contains(name));
        choices.push((
            membership.clone(),
            rng.choose_multiple(copies, cluster.spare()),
        ));
    }
    choices.retain(|(_, copies)| !copies.is_empty());
    let is_majority = |(membership, copies): &Choice| copies.len() > membership.voters.len() / 2;
    if rng.u8(..4) > 0 && choices.iter().any(is_majority) {
        choices.retain(is_majority);
    }
    rng.choice(choices)
}

/// Heals the partition, and replaces each node that has not caught up by an empty one.
async fn stop(cluster: &mut Cluster) -> Result<(), HarnessError> {
    let hosts = cluster.claims.of(NAME);
    if hosts.is_empty() {
        return Ok(());
    }
    cluster.network()?.cut(&BlockedLinks::new())?;
    for name in hosts {
        let outcome = await_outcome(cluster, &name).await;
        if outcome == Some(Outcome::CaughtUp) {
            cluster.reconfigure(&name)?;
            continue;
        }
        if outcome.is_none() {
            cluster.violation(format!(
                "{name} on an old copy neither caught up nor asked for an empty directory"
            ));
        }
        cluster.claims.take(members::REPLACED, [name.clone()]);
        cluster.process(&name).kill().await?;
        cluster.want_new(&name);
    }
    cluster.claims.release(NAME);
    // The next change of the members, or the end of the run, completes a replacement that fails.
    let _ = members::regroup(cluster).await;
    Ok(())
}

/// End of a node on an old copy.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    CaughtUp,
    /// The node has ended, or asks for an empty data directory.
    GaveUp,
}

async fn await_outcome(cluster: &mut Cluster, name: &str) -> Option<Outcome> {
    let give_up = Instant::now() + GIVES_WAY_WITHIN;
    loop {
        let outcome = outcome(cluster, name).await;
        if outcome.is_some() || Instant::now() > give_up {
            return outcome;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn outcome(cluster: &mut Cluster, name: &str) -> Option<Outcome> {
    if let Some(what) = cluster.process(name).ended_by_itself() {
        cluster.violation(format!("{name}: {what}"));
    }
    if !cluster.process(name).runs() {
        return Some(Outcome::GaveUp);
    }
    let (status, readiness) = cluster
        .ask(Method::GET, name, "/readyz", &Value::Null, ANSWER_WITHIN)
        .await?;
    if status != 200 {
        let why = readiness["error"]["message"].as_str()?;
        return ["is an old copy:", "was removed"]
            .iter()
            .any(|words| why.contains(words))
            .then_some(Outcome::GaveUp);
    }
    let (_, known) = cluster
        .ask(
            Method::GET,
            name,
            "/v1/cluster",
            &Value::Null,
            ANSWER_WITHIN,
        )
        .await?;
    let votes = |id: &u64| {
        known["members"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|member| member["id"] == *id && member["role"] == "voter")
    };
    cluster
        .member_ids()
        .iter()
        .all(votes)
        .then_some(Outcome::CaughtUp)
}
