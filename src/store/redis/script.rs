//! Calls of the scripts, and their answers.

use std::sync::LazyLock;
use std::time::Duration;

use bytes::{Buf, Bytes};
use redis::{Cmd, Value};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use switchboard_directory::Stream;
use switchboard_runtime::random;
use switchboard_wire::inbox::{Confirmed, OverdueMessages};
use switchboard_wire::stored::{
    Append, AppendedMessage, Entry, Link, Page, Position, Read, ReadFrom, StoreError,
};

use super::info::Eviction;
use super::keys::{KeyKind, StreamKeys, era_mark, era_state, timers};
use super::shares::{Room, Share};
use crate::generation::is_inbox;

/// Script for a stream.
static STREAM: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("era.lua"),
        include_str!("index.lua"),
        include_str!("list.lua"),
        include_str!("inbox.lua"),
        include_str!("stream.lua")
    ))
});

/// Script for a connection.
static SESSION: LazyLock<Script> = LazyLock::new(|| {
    Script::new(concat!(
        include_str!("era.lua"),
        include_str!("session.lua")
    ))
});

struct Script {
    source: &'static str,
    /// Name in the cache of a server.
    sha1: String,
}

impl Script {
    fn new(source: &'static str) -> Self {
        let sha1 = digest(&SHA1_FOR_LEGACY_USE_ONLY, source.as_bytes());
        Self {
            source,
            sha1: sha1
                .as_ref()
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect(),
        }
    }

    /// First words of a call.
    fn invocation(&self, lacks_script: bool) -> [&str; 2] {
        if lacks_script {
            ["EVAL", self.source]
        } else {
            ["EVALSHA", &self.sha1]
        }
    }
}

/// Sources of the scripts that know an era.
#[cfg(test)]
pub(super) fn sources() -> [&'static str; 2] {
    [STREAM.source, SESSION.source]
}

/// Length of the record before each body, in bytes.
const HEADER_BYTES: usize = 36;

/// Capacity of a command without its bodies, in bytes.
const COMMAND_BYTES: usize = 896;

/// Work of one call.
#[derive(Clone, Copy)]
pub(super) enum Operation<'a> {
    /// Messages of one stream. In one call, no retry or redirection can change their order.
    Append(&'a [Append]),
    Read(&'a Read),
    Delete,
    DeleteMessage(Position),
    Confirm(Position),
    /// Search for the overdue messages of an inbox.
    Overdue,
    /// Note that the messages up to this offset have been reported.
    MarkReported(u64),
    /// Removal of the messages beyond the limits, for a key that a walk has found.
    Sweep {
        found: KeyKind,
        drops_idle: bool,
    },
}

impl Operation<'_> {
    /// Name in the script.
    fn name(self) -> &'static str {
        match self {
            Self::Append(_) => "append",
            Self::Read(_) => "read",
            Self::Delete => "delete",
            Self::DeleteMessage(_) => "delete_message",
            Self::Confirm(_) => "confirm",
            Self::Overdue => "overdue",
            Self::MarkReported(_) => "mark_reported",
            Self::Sweep { .. } => "sweep",
        }
    }

    /// Whether the operation can start or stop a timer.
    pub(super) fn needs_timers(self, stream: &Stream) -> bool {
        match self {
            Self::Append(appends) => delay_s(appends) > 0,
            Self::Delete => is_inbox(&stream.key),
            Self::Confirm(_) | Self::MarkReported(_) => true,
            Self::Read(_) | Self::DeleteMessage(_) | Self::Overdue | Self::Sweep { .. } => false,
        }
    }

    /// Adds the own arguments.
    fn add_arguments(self, command: &mut Cmd) {
        match self {
            Self::Append(appends) => {
                command.arg(delay_s(appends));
                for Append { body, key, .. } in appends {
                    command.arg(&body[..]).arg(tag());
                    match key {
                        Some(key) => command
                            .arg(format!("{:016x}", key.digest))
                            .arg(key.memory_s.max(1)),
                        None => command.arg("").arg(""),
                    };
                }
            }
            Self::Read(read) => {
                match read.from {
                    ReadFrom::After(offset) => command.arg("after").arg(offset),
                    ReadFrom::Before(offset) => command.arg("before").arg(offset),
                    ReadFrom::Last(count) => command.arg("last").arg(count),
                    ReadFrom::Confirmed => command.arg("confirmed").arg(0),
                };
                command.arg(read.count_max).arg(read.bytes_max);
            }
            Self::DeleteMessage(position) | Self::Confirm(position) => {
                command.arg(position.offset).arg(position.tag);
            }
            Self::MarkReported(offset) => {
                command.arg(offset);
            }
            Self::Sweep { found, drops_idle } => {
                let kind = if found == KeyKind::Head {
                    "head"
                } else {
                    "list"
                };
                command.arg(kind).arg(u8::from(drops_idle));
            }
            Self::Delete | Self::Overdue => {}
        }
    }
}

/// Time after which the messages of a call are overdue; 0 for never.
fn delay_s(appends: &[Append]) -> u32 {
    let delays = appends
        .iter()
        .filter_map(|append| append.unconfirmed_after_s);
    delays.min().unwrap_or(0)
}

/// Stream as a sweep has left it.
#[derive(Clone, Copy)]
pub(super) struct StreamStats {
    pub(super) messages: u64,
    pub(super) bytes: u64,
    /// Whether the stream has only its position.
    pub(super) is_idle: bool,
}

/// Call of the script for one stream.
pub(super) struct Call<'a> {
    pub(super) keys: StreamKeys,
    pub(super) operation: Operation<'a>,
    pub(super) stream: &'a Stream,
    /// Whether several apps share the store.
    pub(super) is_shared: bool,
    /// Whether a server that can lose messages has to refuse the call.
    pub(super) needs_safety: bool,
    /// Id of the cluster, if the call can change one of its timers.
    pub(super) timers_of: Option<u64>,
}

/// Facts about the server that a command goes to.
#[derive(Clone, Copy)]
pub(super) struct Target<'a> {
    /// Name of the server, as of the start of the connection.
    pub(super) server: &'a str,
    /// Latest state that the caller has seen there; empty in a Cluster.
    pub(super) sighting: &'a [u8],
    /// Configuration epoch of a node of a Cluster.
    pub(super) epoch: Option<u32>,
    pub(super) eviction: Eviction,
    pub(super) lacks_script: bool,
}

impl Target<'_> {
    /// Adds the arguments of `era.lua`.
    fn add_arguments(self, operation: &str, command: &mut Cmd) {
        command.arg(operation);
        match self.epoch {
            Some(epoch) => command.arg(format!("{}{epoch:08x}", self.server)),
            None => command.arg(self.server),
        };

        let eviction = match self.eviction {
            Eviction::Never => "never",
            Eviction::Possible => "possible",
            Eviction::Happened => "happened",
        };
        command.arg(tag()).arg(self.sighting).arg(eviction);
    }
}

/// Random tag. Lua's generator starts from the same seed in some versions.
fn tag() -> u32 {
    random::number() as u32
}

impl<'a> Call<'a> {
    pub(super) fn new(stream: &'a Stream, operation: Operation<'a>) -> Self {
        Self {
            keys: StreamKeys::of(&stream.key),
            operation,
            stream,
            is_shared: false,
            needs_safety: false,
            timers_of: None,
        }
    }

    pub(super) fn is_read(&self) -> bool {
        matches!(self.operation, Operation::Read(_) | Operation::Overdue)
    }

    /// Size of the bodies, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let Operation::Append(appends) = self.operation else {
            return 0;
        };
        appends.iter().map(|append| append.body.len()).sum()
    }

    pub(super) fn command(&self, target: Target<'_>, room: Room) -> Cmd {
        let appends = match self.operation {
            Operation::Append(appends) => appends,
            _ => &[],
        };
        let mut command = Cmd::with_capacity(24 + 5 * appends.len(), COMMAND_BYTES + self.bytes());
        command.arg(&STREAM.invocation(target.lacks_script));

        // The script's KEYS.
        let keys = appends.iter().filter_map(|append| append.key.as_ref());
        let head = self.keys.head();
        let key_count = keys.clone().count();
        command.arg(7 + key_count);
        match target.epoch {
            Some(_) => command.arg(&head).arg(&head),
            None => command.arg(era_mark()).arg(era_state()),
        };
        command.arg(&head).arg(self.keys.list());
        // A slot that is being moved refuses a call with a key that does not exist.
        let is_sweep = matches!(self.operation, Operation::Sweep { .. });
        let spares_pages = target.epoch.is_some() && key_count == 0 && !is_sweep;
        let pages = (!spares_pages).then(|| self.keys.pages());
        let inbox = is_inbox(&self.stream.key).then(|| self.keys.inbox());
        let slot = target.epoch.map_or(0, |_| self.keys.slot());
        let timers = self.timers_of.map(|cluster| timers(cluster, slot));
        for key in [pages, inbox, timers] {
            command.arg(key.as_ref().unwrap_or(&head));
        }
        for key in keys {
            command.arg(self.keys.idempotency(&key.id));
        }

        // The script's ARGV.
        target.add_arguments(self.operation.name(), &mut command);
        let limits = self.stream.retention;
        command
            .arg(limits.count)
            .arg(limits.age_s)
            .arg(limits.bytes);
        let share = match room.share {
            Share::Free => "free",
            Share::Used => "used",
            Share::Exceeded => "exceeded",
        };
        command.arg(share).arg(u8::from(room.has_overdraft));

        self.operation.add_arguments(&mut command);
        command
    }
}

/// Call of `session.lua`.
#[derive(Clone, Copy)]
pub(super) enum SessionCall {
    /// First call of a connection, with the time since the end of the former one.
    Join {
        absence: Duration,
        is_former_deposed: bool,
    },
    Check,
    /// Last call at a server that another one has replaced.
    Leave,
}

impl SessionCall {
    pub(super) fn command(self, target: Target<'_>) -> Cmd {
        let start = |name| {
            let mut command = Cmd::new();
            command
                .arg(&SESSION.invocation(target.lacks_script))
                .arg(2)
                .arg(era_mark())
                .arg(era_state());
            target.add_arguments(name, &mut command);
            command
        };

        match self {
            Self::Join {
                absence,
                is_former_deposed,
            } => start("join")
                .arg(absence.as_micros().to_string())
                .arg(u8::from(is_former_deposed))
                .take(),
            Self::Check => start("check"),
            Self::Leave => start("leave"),
        }
    }
}

/// Sighting and result in the answer of a script.
pub(super) fn parts(answer: Value) -> Option<(Bytes, Value)> {
    match <[Value; 2]>::try_from(answer.into_sequence().ok()?).ok()? {
        [Value::BulkString(sighting), result] => Some((sighting.into(), result)),
        _ => None,
    }
}

/// Result of an operation on a stream, and the growth of the stream in bytes.
pub(super) fn with_growth(answer: Value) -> Option<(Value, i64)> {
    match <[Value; 2]>::try_from(answer.into_sequence().ok()?).ok()? {
        [result, Value::Int(growth)] => Some((result, growth)),
        _ => None,
    }
}

/// Result of a sweep; `None` if another key stands for the stream.
pub(super) fn measure(answer: &Value) -> Option<StreamStats> {
    let [messages, bytes, is_idle] = answer.as_sequence()? else {
        return None;
    };
    Some(StreamStats {
        messages: number(messages)?,
        bytes: number(bytes)?,
        is_idle: number(is_idle)? == 1,
    })
}

fn position(offset: &Value, tag: &Value) -> Option<Position> {
    Some(Position {
        offset: number(offset)?,
        tag: number(tag)?.try_into().ok()?,
    })
}

/// Integer in an answer.
pub(super) fn number(value: &Value) -> Option<u64> {
    if let Value::Int(number) = value {
        (*number).try_into().ok()
    } else {
        None
    }
}

/// Results in the answer to an append.
pub(super) fn links(answer: &Value) -> Option<Vec<Result<AppendedMessage, StoreError>>> {
    let link = |value: &Value| match value.as_sequence()? {
        [] => Some(Err(StoreError::KeyReused)),
        [offset, tag, previous, time @ ..] => Some(Ok(AppendedMessage {
            link: Link {
                position: position(offset, tag)?,
                previous_tag: number(previous)?.try_into().ok()?,
            },
            at_ms: time.first().and_then(number),
        })),
        _ => None,
    };
    answer.as_sequence()?.iter().map(link).collect()
}

/// Position and number in an answer; the inner `None` stands for an empty answer.
fn counted<T>(answer: &Value, of: fn(Position, u64) -> T) -> Option<Option<T>> {
    match answer.as_sequence()? {
        [] => Some(None),
        [offset, tag, count] => Some(Some(of(position(offset, tag)?, number(count)?))),
        _ => None,
    }
}

/// State in the answer to a confirmation.
pub(super) fn confirmed(answer: &Value) -> Option<Option<Confirmed>> {
    counted(answer, |position, unconfirmed| Confirmed {
        position,
        unconfirmed,
    })
}

/// Messages in the answer to a search for overdue ones.
pub(super) fn overdue(answer: &Value) -> Option<Option<OverdueMessages>> {
    counted(answer, |position, count| OverdueMessages {
        position,
        count,
    })
}

/// Page in the answer to a read.
pub(super) fn page(answer: Value) -> Option<Page> {
    let [
        oldest,
        oldest_tag,
        head,
        head_tag,
        elements,
        deletions,
        inbox,
    ] = <[Value; 7]>::try_from(answer.into_sequence().ok()?).ok()?;

    let mut elements = elements.into_sequence().ok()?.into_iter();
    let mut entries = Vec::new();
    while let Some(header) = elements.next() {
        let (Value::BulkString(header), Value::BulkString(body)) = (header, elements.next()?)
        else {
            return None;
        };
        entries.push(entry(&header, body.into())?);
    }

    Some(Page {
        oldest: position(&oldest, &oldest_tag)?,
        head: position(&head, &head_tag)?,
        entries,
        deletions: number(&deletions)?.try_into().ok()?,
        confirmed: confirmed(&inbox)?,
    })
}

fn entry(mut header: &[u8], body: Bytes) -> Option<Entry> {
    if header.len() != HEADER_BYTES {
        return None;
    }

    let position = Position {
        offset: header.get_f64() as u64,
        tag: header.get_u32(),
    };
    let link = Link {
        position,
        previous_tag: header.get_u32(),
    };
    Some(Entry {
        link,
        at_ms: header.get_f64() as u64,
        body,
    })
}
