//! Redis as the peer in memory, with the same connections and nothing on disk. Skipped if Redis is
//! not installed.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

use switchboard_test_kit::RedisServer;

use super::{BATCH, address, user};

/// Measures the memory of a connection in Redis, with two data models.
pub(super) fn compare(count: u64) {
    let Some(mut redis) = Redis::start() else {
        println!("{:>52} no redis-server is installed", "Redis with the same");
        return;
    };
    redis.measure(
        "Redis, a hash a user: connection -> its fields",
        count,
        |n| {
            let fields = format!(
                "gw-{} web {n} {} {}",
                n % 4,
                1_700_000_000_000 + n / 50,
                address(n)
            );
            vec![command(&["HSET", &user(n), &connection(n), &fields])]
        },
    );
    redis.ask(&command(&["FLUSHALL", "SYNC"]));
    redis.measure(
        "Redis as goim keeps it: two keys, and a TTL on each",
        count,
        |n| {
            let (of_user, of_connection) =
                (format!("mid_{}", user(n)), format!("key_{}", connection(n)));
            let gateway = format!("gw-{}", n % 4);
            vec![
                command(&["HSET", &of_user, &connection(n), &gateway]),
                command(&["EXPIRE", &of_user, "1800"]),
                command(&["SET", &of_connection, &gateway, "EX", "1800"]),
            ]
        },
    );
}

/// Redis process of this benchmark. Killed when dropped.
struct Redis {
    _server: RedisServer,
    stream: BufReader<UnixStream>,
    _dir: tempfile::TempDir,
}

impl Redis {
    /// Starts Redis; `None` if there is no `redis-server`.
    fn start() -> Option<Self> {
        let dir = tempfile::tempdir().expect("there is a place for temporary files");
        let runtime = tokio::runtime::Runtime::new().expect("the system gives threads");
        let server = runtime.block_on(RedisServer::start(dir.path(), None, ""))?;
        let stream =
            BufReader::new(UnixStream::connect(server.socket()).expect("it has answered there"));
        Some(Self {
            _server: server,
            stream,
            _dir: dir,
        })
    }

    /// Stores all connections, and prints how much memory they take according to Redis.
    fn measure(&mut self, what: &str, count: u64, commands: impl Fn(u64) -> Vec<String>) {
        let before = self.used_memory();
        for first in (0..count).step_by(BATCH as usize) {
            let all: Vec<String> = (first..(first + BATCH).min(count))
                .flat_map(&commands)
                .collect();
            self.send(&all.concat());
            for _ in all.iter() {
                assert!(
                    matches!(self.answer().as_bytes()[0], b'+' | b':'),
                    "Redis refuses"
                )
            }
        }
        let bytes = self.used_memory().saturating_sub(before);
        let beyond = bytes / count - user(0).len() as u64;
        println!(
            "{what:>52} {:>10} B, {beyond} B beyond the user",
            bytes / count
        );
    }

    fn used_memory(&mut self) -> u64 {
        let header = self.ask(&command(&["INFO", "memory"]));
        let length: usize = header[1..].parse().expect("INFO answers with a text");
        let mut info = vec![0; length + 2];
        self.stream.read_exact(&mut info).expect("Redis answers");
        let info = String::from_utf8(info).expect("INFO is text");
        let used = info
            .lines()
            .find_map(|line| line.strip_prefix("used_memory:"));
        used.and_then(|bytes| bytes.parse().ok())
            .expect("INFO memory tells it")
    }

    fn ask(&mut self, command: &str) -> String {
        self.send(command);
        self.answer()
    }

    fn send(&mut self, commands: &str) {
        self.stream
            .get_mut()
            .write_all(commands.as_bytes())
            .expect("Redis reads");
    }

    /// Reads one line of an answer.
    fn answer(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).expect("Redis answers");
        line.trim_end().to_owned()
    }
}

fn connection(n: u64) -> String {
    format!("c-{}-{n}", 1 + n % 4)
}

fn command(words: &[&str]) -> String {
    let texts: String = words
        .iter()
        .map(|word| format!("${}\r\n{word}\r\n", word.len()))
        .collect();
    format!("*{}\r\n{texts}", words.len())
}
