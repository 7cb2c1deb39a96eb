//! Copy of the directory in Redis: a hash of connections for each user, and a set of sessions for
//! each topic.

use switchboard_directory::Op;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::floors::connect;
use crate::realistic::servers::{Rooms, SESSIONS};
use crate::registrations::registration;

/// Connection to a Redis.
pub(super) struct RedisCopy(BufReader<TcpStream>);

impl RedisCopy {
    pub(super) async fn connect(address: &str) -> Self {
        Self(BufReader::new(connect(address).await))
    }

    /// Stores the connections and topics of a full directory.
    pub(super) async fn fill(&mut self, rooms: Rooms) {
        for session in 0..SESSIONS {
            let arrivals = rooms
                .batches()
                .map(|serials| rooms.arrivals(session, serials));
            for ops in arrivals.chain([rooms.large_joins()]) {
                self.apply(session, &ops).await;
            }
        }
    }

    /// Sends the commands for a batch in one pipeline.
    pub(super) async fn apply(&mut self, session: usize, ops: &[Op]) {
        let lines: String = ops.iter().map(|op| commands(session, op)).collect();
        self.ask(&lines).await;
    }

    /// Sends inline commands whose answers have one line each. Returns the last answer.
    pub(super) async fn ask(&mut self, commands: &str) -> String {
        self.0
            .write_all(commands.as_bytes())
            .await
            .expect("Redis reads");

        let mut answer = String::new();
        for command in commands.lines() {
            answer.clear();
            self.0.read_line(&mut answer).await.expect("Redis answers");
            let has_effect = answer.starts_with(['+', ':']) && answer != ":0\r\n";
            assert!(has_effect, "{command}: {answer}");
        }
        answer
    }
}

/// Inline commands with the effect of an operation, one in a line.
fn commands(session: usize, op: &Op) -> String {
    let on_sets = |command: &str, topics: &[std::sync::Arc<str>]| {
        let lines = topics
            .iter()
            .map(|topic| format!("{command} {topic} {session}\n"));
        lines.collect()
    };

    match op {
        Op::Register(new) => format!(
            "HSET {} c-{session}-{} {},{},{}\n",
            new.user,
            new.serial,
            new.device,
            new.connected_at_ms,
            new.remote.as_deref().unwrap_or_default()
        ),
        Op::Unregister { serial, .. } => match registration(session, *serial) {
            Op::Register(old) => format!("HDEL {} c-{session}-{serial}\n", old.user),
            other => unreachable!("{other:?} is no registration"),
        },
        Op::Join { topics } => on_sets("SADD", topics),
        Op::Leave { topics } => on_sets("SREM", topics),
        other => unreachable!("the sessions send no {other:?}"),
    }
}
