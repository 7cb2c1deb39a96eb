//! Workload `membership`: writers and watchers during membership changes. At the end, all remaining
//! members must agree on the membership.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use super::last_look;
use super::watch::spawn_watchers;
use super::writers::{Writer, WriterSettings};
use crate::check;
use crate::history::{Client, Outcome};
use crate::run::client::pause;
use crate::run::cluster::Host;
use crate::run::context::Context;

/// All guarantees hold during membership changes.
pub(super) const MEMBERSHIP: Workload = Workload {
    name: "membership",
    about: "writes and watches while members are added and removed, and compares their lists of members",
    proves: &["I11", "I6", "I12"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(settle(context)),
    },
    checkers: &[
        check::agreement::members,
        check::watch::check,
        check::agreement::hashes,
    ],
};

const WRITERS: usize = 3;

const STYLE: WriterSettings = WriterSettings {
    users: 60,
    topics: 6,
    every: Duration::from_millis(80),
};

/// Maximum wait for an answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);

/// Maximum time until all members show the same configuration.
const AGREE_WITHIN: Duration = Duration::from_secs(15);

async fn act(context: Context) {
    let mut clients = JoinSet::new();
    for nth in 1..=WRITERS {
        clients.spawn(Writer::new(&context, &format!("writer-{nth}"), STYLE).write());
    }
    spawn_watchers(&mut clients, &context, 2, 2);
    clients.spawn(last_look::compare_hashes(context.clone()));
    clients.spawn(ask_around(context));
    while let Some(ended) = clients.join_next().await {
        ended.expect("no client panics");
    }
}

/// Repeatedly asks all processes for the members.
async fn ask_around(context: Context) {
    let mut client = context.recorder.client();
    let mut known = known_processes(&context);
    while pause(Duration::from_millis(500), &context.stop).await {
        ask_all(&context, &mut client, &mut known, false).await;
    }
}

/// Waits until all members agree or [`AGREE_WITHIN`] is over, and then records their final answers.
async fn settle(context: Context) {
    let mut client = context.recorder.client();
    let mut known = known_processes(&context);
    let give_up = tokio::time::Instant::now() + AGREE_WITHIN;
    loop {
        let said = ask_all(&context, &mut client, &mut known, false).await;
        let one = said
            .windows(2)
            .all(|two| two[0]["members"] == two[1]["members"]);
        let settled = said
            .iter()
            .all(|said| said["changing"] == false && said["leader"].is_u64());
        if (one && settled && !said.is_empty()) || tokio::time::Instant::now() > give_up {
            break;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    ask_all(&context, &mut client, &mut known, true).await;
    let place = |(api, name)| Host {
        name,
        api,
        ip: String::new(),
        peer: String::new(),
        clients: String::new(),
    };
    last_look::at(context, known.into_iter().map(place).collect()).await;
}

/// Names of the known processes, by the base URLs of their APIs.
fn known_processes(context: &Context) -> BTreeMap<String, String> {
    let places = context
        .addresses
        .nodes
        .iter()
        .chain(&context.addresses.gateways);
    places
        .map(|place| (place.api.clone(), place.name.clone()))
        .collect()
}

/// Asks all known processes for the members, including nodes that joined later. Returns the answers
/// without the parts that differ between nodes and over time.
async fn ask_all(
    context: &Context,
    client: &mut Client,
    known: &mut BTreeMap<String, String>,
    is_final: bool,
) -> Vec<Value> {
    let mut said = Vec::new();
    for (api, name) in known.clone() {
        let asking = ask(context, &api);
        let Outcome::Ok(mut body) = client
            .perform(
                ("cluster", &name),
                json!({ "final": is_final }),
                ANSWER_WITHIN * 2,
                asking,
            )
            .await
        else {
            continue;
        };
        for member in body["members"].as_array_mut().into_iter().flatten() {
            if let Some((api, id)) = member["api"].as_str().zip(member["id"].as_u64()) {
                known
                    .entry(api.to_owned())
                    .or_insert_with(|| format!("node-{id}"));
            }
            *member = json!([member["id"], member["role"], member["peer"]]);
        }
        if body["members"].is_array() {
            said.push(body);
        }
    }
    said
}

/// Reads the membership from a process. The answer of a removed node contains its error status.
async fn ask(context: &Context, api: &str) -> Outcome {
    let url = format!("{api}/v1/cluster");
    match context
        .http
        .json(Method::GET, &url, &[], None, ANSWER_WITHIN)
        .await
    {
        Ok(answer) if answer.status == 200 => Outcome::Ok(answer.body),
        Ok(answer) => Outcome::Ok(
            json!({ "status": answer.status, "temporary": answer.body["error"]["temporary"] }),
        ),
        Err(error) => Outcome::Fail(error.to_string()),
    }
}
