//! Lists of users and batches of pushes over HTTP, without a library. Only the servers count.

use std::time::Duration;

use futures_util::future::join_all;
use redis::AsyncCommands;
use serde_json::json;
use switchboard_test_kit::http::Method;
use tokio::time::Instant;

use super::setup::Setup;
use super::turns::{Contender, Plan, in_turns};
use crate::floors::connect;
use crate::peers::System;
use crate::peers::callers::{BATCH, Protocol, publish, requests};
use crate::push::{CALLERS, post_with};
use crate::registrations::{Caller, user};
use crate::table::{Table, Target, shown};

/// Users in a lookup.
const LIST: usize = 100;

/// Users in a request during the preparation.
const FILL_BATCH: usize = 1000;

const ONLINE: &str = r#""online":true"#;

/// NATS with this number of connections, each of which waits after a batch.
pub(super) fn publishers(nats: &System, callers: usize, batch: usize) -> Contender<'_> {
    Contender {
        name: nats.name.to_owned(),
        service: None,
        servers: nats.pids.clone(),
        receivers: Some((&nats.clients, 1)),
        work: Box::new(move |time| Box::pin(publish(&nats.entrance, callers, batch, time))),
    }
}

pub(super) async fn batches(table: &mut Table, setup: &Setup, plan: Plan) {
    let Some(nats) = &setup.nats else { return };
    let what = "a push in batches of 100 by 64 callers";
    let batches = requests(Protocol::Http, BATCH);
    let push = async |time| {
        let request = || batches[fastrand::usize(..batches.len())].clone();
        let answered = post_for(setup, time, request, (r#""outcome":"delivered""#, BATCH));
        answered.await * BATCH as u64
    };
    let own = Contender {
        name: what.to_owned(),
        service: None,
        servers: setup.pids.clone(),
        receivers: Some((&setup.clients, 1)),
        work: Box::new(|time| Box::pin(push(time))),
    };

    let costs = in_turns(plan, &[own, publishers(nats, CALLERS, BATCH)]).await;
    table.line(
        &format!("{what}: CPU time of the servers"),
        "us",
        Target::RatioAtMost(0.5),
        costs[0].servers_us,
        Some((nats.name, costs[1].servers_us)),
    );
}

/// Looks up lists of random users among `count` further ones, which have no sockets.
pub(super) async fn lists(table: &mut Table, setup: &Setup, plan: Plan, count: u64) {
    let users = Vec::from_iter((1..=count).map(|serial| user(0, serial)));
    let mut session = Caller::new(&setup.cluster, 0).await;
    session.register_exactly(count, FILL_BATCH as u64).await;
    copy_to_redis(setup, &users).await;

    let what = format!("100 users among {} by 64 callers", shown(count as f64));
    let request = || {
        let body = json!({"users": random_list(&users)});
        (String::from("/v1/users:lookup"), body.to_string())
    };
    let own = Contender {
        name: what.clone(),
        service: None,
        servers: setup.pids.clone(),
        receivers: None,
        work: Box::new(|time| Box::pin(post_for(setup, time, request, (ONLINE, LIST)))),
    };
    let redis = Contender {
        name: String::from("MGET"),
        service: None,
        servers: vec![setup.redis.pid()],
        receivers: None,
        work: Box::new(|time| Box::pin(get_lists(setup, &users, time))),
    };

    let costs = in_turns(plan, &[own, redis]).await;
    table.line(
        &format!("{what}: CPU time of the servers"),
        "us",
        Target::RatioAtMost(1.0),
        costs[0].servers_us,
        Some(("MGET of the same answers", costs[1].servers_us)),
    );
}

/// Different users from all over the list.
fn random_list(users: &[String]) -> Vec<&String> {
    let shares = users.chunks_exact(users.len() / LIST);
    Vec::from_iter(shares.take(LIST).filter_map(fastrand::choice))
}

async fn copy_to_redis(setup: &Setup, users: &[String]) {
    let mut redis = setup.connect_to_redis().await;
    for some in users.chunks(FILL_BATCH) {
        let body = json!({"users": some});
        let found = setup
            .ask(Method::POST, "/v1/users:lookup", Some(body))
            .await;
        let pair = |user: &String| (user.clone(), found["users"][user].to_string());
        let pairs = Vec::from_iter(some.iter().map(pair));
        let () = redis.mset(&pairs).await.expect("Redis answers");
    }
}

/// Posts paths and bodies from 64 connections, and returns the number of responses. Each response
/// must have the mark `count` times.
async fn post_for(
    setup: &Setup,
    time: Duration,
    request: impl Fn() -> (String, String),
    (mark, count): (&str, usize),
) -> u64 {
    let headers = format!("authorization: Bearer {}\r\n", setup.key);
    let began = Instant::now();
    let caller = async |_| {
        let mut stream = connect(&setup.api).await;
        let mut answered = 0;
        while answered == 0 || began.elapsed() < time {
            let (path, body) = request();
            let answer = post_with(&mut stream, &setup.api, &path, &headers, &body).await;
            assert_eq!(answer.matches(mark).count(), count, "{answer}");
            answered += 1;
        }
        answered
    };
    join_all((0..CALLERS).map(caller)).await.into_iter().sum()
}

/// Sends `MGET` from 64 connections, and returns the number of responses.
async fn get_lists(setup: &Setup, users: &[String], time: Duration) -> u64 {
    let began = Instant::now();
    let caller = async |_| {
        let mut redis = setup.connect_to_redis().await;
        let mut answered = 0;
        while answered == 0 || began.elapsed() < time {
            let values: Vec<String> = redis.mget(random_list(users)).await.expect("Redis answers");
            assert_eq!(values.iter().filter(|it| it.contains(ONLINE)).count(), LIST);
            answered += 1;
        }
        answered
    };
    join_all((0..CALLERS).map(caller)).await.into_iter().sum()
}
