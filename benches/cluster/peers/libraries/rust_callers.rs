//! Callers of the Rust SDK and of the crate `redis`, as tasks of tokio's default runtime.
//! `service.rs` describes the protocol.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncCommands, AsyncConnectionConfig};
use switchboard_client::{Client, Error, Push, To};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::crowd::PATIENCE;

/// Argument with which this program runs as these callers.
pub(crate) const ROLE: &str = "library-callers";

struct Turn {
    method: String,
    end: Instant,
    expected: u64,
    data: String,
    lists: Vec<Vec<String>>,
    calls: AtomicUsize,
}

#[derive(Clone)]
struct Caller {
    client: Client,
    redis: MultiplexedConnection,
}

pub(super) async fn connect_to_redis(url: &str) -> MultiplexedConnection {
    // The default timeouts are too short for a busy machine.
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(PATIENCE))
        .set_response_timeout(Some(PATIENCE));
    let client = redis::Client::open(url).expect("it is a URL of Redis");
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    connection.await.expect("Redis listens")
}

/// Takes turns until the input ends.
pub(crate) async fn take_turns() {
    let variable = |name| std::env::var(name).expect("the benchmark sets the variable");
    let builder = Client::builder(&variable("SWITCHBOARD_API")).key(variable("SWITCHBOARD_KEY"));
    let caller = Caller {
        client: builder.build().expect("the settings are valid"),
        redis: connect_to_redis(&variable("REDIS_URL")).await,
    };

    println!("ready");
    // Blocks only the main thread, which is no worker of the runtime.
    for line in std::io::stdin().lines() {
        let calls = take_turn(&caller, &line.expect("the input is text")).await;
        println!("{calls}");
    }
}

async fn take_turn(caller: &Caller, line: &str) -> usize {
    let words = Vec::from_iter(line.split(' '));
    let number = |at: usize| words[at].parse::<u64>().expect("it is a number");
    let list = |word: &&str| word.split(',').map(str::to_owned).collect();
    let turn = Arc::new(Turn {
        method: words[0].to_owned(),
        expected: number(3),
        data: words[4].to_owned(),
        lists: words[5..].iter().map(list).collect(),
        end: Instant::now() + Duration::from_millis(number(2)),
        calls: AtomicUsize::new(0),
    });

    let callers = (0..number(1)).map(|_| caller.clone().run(Arc::clone(&turn)));
    JoinSet::from_iter(callers).join_all().await;
    turn.calls.load(Ordering::Relaxed)
}

impl Caller {
    async fn run(mut self, turn: Arc<Turn>) {
        loop {
            let names = &turn.lists[turn.calls.fetch_add(1, Ordering::Relaxed) % turn.lists.len()];
            let got = self.call(&turn.method, names, &turn.data).await;
            let got = got.expect("the call succeeds");
            assert_eq!(got, turn.expected, "{} of {}", turn.method, names[0]);
            if Instant::now() >= turn.end {
                return;
            }
        }
    }

    async fn call(&mut self, method: &str, names: &[String], data: &str) -> Result<u64, Error> {
        let client = &self.client;
        let name = names[0].as_str();
        Ok(match method {
            "get" => {
                let value: String = self.redis.get(name).await.expect("Redis answers");
                value.contains(r#""online":true"#).into()
            }
            "user" => client.user(name).await?.connections.len() as u64,
            "users" => {
                let users = client.users(names).await?;
                users.values().map(|it| it.connections.len() as u64).sum()
            }
            "connection" => {
                let found = client.connection(name).await?;
                found.is_some_and(|it| it.id == name).into()
            }
            "pushToUser" => {
                client
                    .push(To::User(name), &Push::text(data))
                    .await?
                    .delivered
            }
            "pushToTopic" => {
                client
                    .push(To::Topic(name), &Push::text(data))
                    .await?
                    .delivered
            }
            "pushToUsers" => {
                let answer = client.push_to_users(names, &Push::text(data)).await?;
                answer.results.iter().map(|it| it.delivered).sum()
            }
            _ => panic!("no method {method}"),
        })
    }
}
