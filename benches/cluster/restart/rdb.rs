//! Redis with an RDB file of the same pairs: a hash of connections for each user, and a set of
//! sessions for each topic.

use switchboard::directory::Op;
use switchboard_test_kit::{RedisServer, cpu_seconds};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::cost::Cost;
use crate::floors::connect;
use crate::processes::Cluster;
use crate::realistic::servers::{Rooms, SESSIONS};
use crate::redis;

/// RDB file, and the server that runs only to load it.
pub(super) struct RdbFile {
    server: RedisServer,
    address: String,
    /// Answer to `DBSIZE` when the file was written.
    keys: String,
}

impl RdbFile {
    /// Writes the file; `None` if there is no `redis-server`.
    pub(super) async fn write(cluster: &Cluster, rooms: Rooms) -> Option<Self> {
        let address = redis::address(&cluster.host(99));
        let mut server = RedisServer::start(&cluster.file("redis"), Some(&address), "").await?;
        let mut stream = BufReader::new(connect(&address).await);

        for session in 0..SESSIONS {
            let arrivals = rooms
                .batches()
                .map(|serials| rooms.arrivals(session, serials));
            for ops in arrivals.chain([rooms.large_joins()]) {
                let lines: String = ops.iter().map(|op| commands(session, op)).collect();
                ask(&mut stream, &lines).await;
            }
        }

        let keys = ask(&mut stream, "SAVE\nDBSIZE\n").await;
        server.process.kill().await.expect("Redis can be killed");
        Some(Self {
            server,
            address,
            keys,
        })
    }

    /// Starts the server, and returns the cost until it answers with all keys.
    pub(super) async fn load(&mut self) -> Cost {
        let began = Instant::now();
        self.server.restart().await;
        let cost = Cost {
            cpu: cpu_seconds(self.server.process.pid().expect("Redis runs")),
            wait: began.elapsed().as_secs_f64(),
        };

        let mut stream = BufReader::new(connect(&self.address).await);
        assert_eq!(ask(&mut stream, "DBSIZE\n").await, self.keys);
        self.server
            .process
            .kill()
            .await
            .expect("Redis can be killed");
        cost
    }
}

/// Inline commands with the effect of an operation, one in a line.
fn commands(session: usize, op: &Op) -> String {
    match op {
        Op::Register(new) => format!(
            "HSET {} c-{session}-{} {},{},{}\n",
            new.user,
            new.serial,
            new.device,
            new.connected_at_ms,
            new.remote.as_deref().unwrap_or_default()
        ),
        Op::Join { topics } => topics
            .iter()
            .map(|topic| format!("SADD {topic} {session}\n"))
            .collect(),
        other => unreachable!("a fill has no {other:?}"),
    }
}

/// Sends inline commands whose answers have one line each. Returns the last answer.
async fn ask(stream: &mut BufReader<TcpStream>, commands: &str) -> String {
    stream
        .write_all(commands.as_bytes())
        .await
        .expect("Redis reads");

    let mut answer = String::new();
    for command in commands.lines() {
        answer.clear();
        stream.read_line(&mut answer).await.expect("Redis answers");
        assert!(answer.starts_with(['+', ':']), "{command}: {answer}");
    }
    answer
}
