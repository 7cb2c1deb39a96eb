//! Workload `leaders`: each host of a directory node has its own writer, so a second leader gets
//! writes wherever it arises. Every write bans a new user.

use std::time::Duration;

use serde_json::{Value, json};
use switchboard_test_kit::http::Method;
use tokio::task::JoinSet;

use super::definition::{Course, Workload};
use crate::check::{enough, leaders};
use crate::history::Outcome;
use crate::run::client::{Failure, Service, pause};
use crate::run::cluster::Host;
use crate::run::context::Context;

/// One leader acknowledges at a time.
pub(super) const LEADERS: Workload = Workload {
    name: "leaders",
    about: "bans new users through every directory node, and lists the bans at the end",
    proves: &["I1", "I10", "I11"],
    plan: |_| {},
    course: Course::UnderFaults {
        act: |context| Box::pin(act(context)),
        settle: |context| Box::pin(settle(context)),
    },
    checkers: &[leaders::check, |history| {
        let lists = history
            .of(leaders::LIST)
            .into_iter()
            .filter(|list| list.result().is_some())
            .count();
        enough::check(history, &[(leaders::BAN, 100)]).at_end(leaders::LIST, 3, lists)
    }],
};

/// Delay between two writes of a writer.
const PACE: Duration = Duration::from_millis(100);

/// Maximum wait for an answer. It is short, so that a writer soon reaches a node that has started.
const WITHIN: Duration = Duration::from_secs(1);

/// Bans per page of a list.
const PAGE: usize = 1_000;
const LIST_WITHIN: Duration = Duration::from_secs(10);

async fn act(context: Context) {
    let mut writers = JoinSet::new();
    for host in context
        .addresses
        .nodes
        .iter()
        .chain(&context.addresses.spares)
    {
        writers.spawn(write(context.clone(), host.clone()));
    }
    while let Some(ended) = writers.join_next().await {
        ended.expect("a client does not panic");
    }
}

async fn write(context: Context, host: Host) {
    let (service, mut client, mut nth) = (Service::new(&context), context.recorder.client(), 0);
    while pause(PACE, &context.stop).await {
        nth += 1;
        let user = format!("{}-{nth}", host.name);
        let url = format!("{}/v1/bans/{user}", host.api);
        let banning = async {
            match service
                .send(Method::PUT, &url, &[], Some(&json!({})), WITHIN)
                .await
            {
                Ok(reply) => Outcome::Ok(json!({ "revision": reply.body["revision"] })),
                Err(failure) => failure.of_write(),
            }
        };
        client
            .perform(
                (leaders::BAN, &user),
                json!({ "node": host.name }),
                WITHIN * 2,
                banning,
            )
            .await;
    }
}

/// Lists the bans on each node that never leaves.
async fn settle(context: Context) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    for host in &context.addresses.nodes {
        let listing = async {
            list(&service, &host.api)
                .await
                .map_or_else(Failure::of_read, |users| Outcome::Ok(json!(users)))
        };
        client
            .perform(
                (leaders::LIST, &host.name),
                Value::Null,
                LIST_WITHIN,
                listing,
            )
            .await;
    }
}

async fn list(service: &Service, api: &str) -> Result<Vec<Value>, Failure> {
    let (mut users, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = service
            .get(
                &format!("{api}/v1/bans?limit={PAGE}&cursor={cursor}"),
                LIST_WITHIN,
            )
            .await?
            .body;
        users.extend(
            page["bans"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|ban| ban["user"].clone()),
        );
        match page["next_cursor"].as_str() {
            Some(next) => cursor = next.to_owned(),
            None => return Ok(users),
        }
    }
}
