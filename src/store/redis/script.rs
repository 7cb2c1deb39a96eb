//! Calls of `stream.lua`, and its answers.

use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use redis::{Cmd, Value};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use switchboard_directory::Stream;
use switchboard_runtime::chance;
use switchboard_wire::stored::{Append, Entry, Link, Page, Position, Read, ReadFrom, StoreError};

use super::keys::{StreamKeys, era_mark};

const SOURCE: &str = include_str!("stream.lua");

/// Name of the script in the cache of a server.
static SHA1: LazyLock<String> = LazyLock::new(|| {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, SOURCE.as_bytes()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
});

/// Length of the record before each body, in bytes.
const HEADER_BYTES: usize = 36;

/// Capacity of a command without its bodies, in bytes.
const COMMAND_BYTES: usize = 512;

/// Work of one call.
#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    /// Messages of one stream. In one call, no retry or redirection can change their order.
    Append(&'a [Append]),
    Read(&'a Read),
    Delete,
}

/// Call of the script for one stream.
pub(super) struct Call<'a> {
    pub(super) keys: StreamKeys,
    pub(super) operation: Operation<'a>,
    stream: &'a Stream,
}

/// Facts about the server that a command goes to.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    /// First 8 characters of the run id.
    pub(super) run_id: &'a str,
    /// Configuration epoch of a node of a Cluster.
    pub(super) epoch: Option<u32>,
    pub(super) lacks_script: bool,
}

/// Random tag. Lua's generator starts from the same seed in some versions.
fn tag() -> u32 {
    chance::number() as u32
}

impl<'a> Call<'a> {
    pub(super) fn new(stream: &'a Stream, operation: Operation<'a>) -> Self {
        Self { keys: StreamKeys::of(&stream.key), operation, stream }
    }

    pub(super) fn command(&self, target: Target<'_>) -> Cmd {
        let (name, appends) = match self.operation {
            Operation::Append(appends) => ("append", appends),
            Operation::Read(_) => ("read", &[][..]),
            Operation::Delete => ("delete", &[][..]),
        };
        let bodies: usize = appends.iter().map(|append| append.body.len()).sum();
        let mut command = Cmd::with_capacity(17 + 5 * appends.len(), COMMAND_BYTES + bodies);
        match target.lacks_script {
            true => command.arg("EVAL").arg(SOURCE),
            false => command.arg("EVALSHA").arg(SHA1.as_str()),
        };
        let keys = appends.iter().filter_map(|append| append.key.as_ref());
        command.arg(3 + keys.clone().count()).arg(self.keys.head()).arg(self.keys.list());
        command.arg(if target.epoch.is_some() { self.keys.head() } else { era_mark() });
        for key in keys {
            command.arg(self.keys.idempotency(&key.id));
        }
        let limits = self.stream.retention;
        match target.epoch {
            Some(epoch) => command.arg(name).arg(format!("{}{epoch:08x}", target.run_id)),
            None => command.arg(name).arg(target.run_id),
        };
        command.arg(tag()).arg(limits.count).arg(limits.age_s).arg(limits.bytes);
        for Append { body, key, .. } in appends {
            command.arg(&body[..]).arg(tag());
            match key {
                Some(key) => command.arg(format!("{:016x}", key.digest)).arg(key.memory_s.max(1)),
                None => command.arg("").arg(""),
            };
        }
        if let Operation::Read(read) = self.operation {
            match read.from {
                ReadFrom::After(offset) => command.arg("after").arg(offset),
                ReadFrom::Last(count) => command.arg("last").arg(count),
            };
            command.arg(read.count_max).arg(read.bytes_max);
        }
        command
    }
}

/// Command that begins a new era for all streams of a server. The deletion lets it pass on a full
/// server.
pub(super) fn new_era() -> Cmd {
    let mut command = redis::cmd("EVAL");
    command.arg("redis.call('DEL', KEYS[1]) redis.call('SET', KEYS[1], ARGV[1])");
    command.arg(1).arg(era_mark()).arg(format!("{:08x}", tag()));
    command
}

fn position(offset: &Value, tag: &Value) -> Option<Position> {
    Some(Position { offset: number(offset)?, tag: number(tag)?.try_into().ok()? })
}

/// Integer in an answer.
pub(super) fn number(value: &Value) -> Option<u64> {
    if let Value::Int(number) = value { (*number).try_into().ok() } else { None }
}

/// Results in the answer to an append.
pub(super) fn links(answer: &Value) -> Option<Vec<Result<Link, StoreError>>> {
    let link = |value: &Value| match value.as_sequence()? {
        [] => Some(Err(StoreError::KeyReused)),
        [offset, tag, previous] => {
            Some(Ok(Link { position: position(offset, tag)?, previous_tag: number(previous)?.try_into().ok()? }))
        }
        _ => None,
    };
    answer.as_sequence()?.iter().map(link).collect()
}

/// Page in the answer to a read.
pub(super) fn page(answer: Value) -> Option<Page> {
    let [oldest, oldest_tag, head, head_tag, elements] = <[Value; 5]>::try_from(answer.into_sequence().ok()?).ok()?;
    let (mut elements, mut entries) = (elements.into_sequence().ok()?.into_iter(), Vec::new());
    while let Some(header) = elements.next() {
        let (Value::BulkString(header), Value::BulkString(body)) = (header, elements.next()?) else { return None };
        entries.push(entry(&header, body.into())?);
    }
    Some(Page { oldest: position(&oldest, &oldest_tag)?, head: position(&head, &head_tag)?, entries })
}

fn entry(mut header: &[u8], body: Bytes) -> Option<Entry> {
    (header.len() == HEADER_BYTES).then(|| {
        let position = Position { offset: header.get_f64() as u64, tag: header.get_u32() };
        Entry { link: Link { position, previous_tag: header.get_u32() }, at_ms: header.get_f64() as u64, body }
    })
}
