//! Messages of a Redis stream, read as a consumer group and confirmed after their outcome.
//!
//! All bridges have the same name in the group, because only one of them reads the stream. So the
//! entries that a dead bridge has taken are its successor's own, which reads them first.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use redis::{RedisError, RedisResult, Value, cmd};
use tokio_util::sync::CancellationToken;

use super::group::{CONSUMER, Group};
use super::server::{ANSWER_TIMEOUT, Connection, RedisServer};
use crate::backoff::{self, BACKOFF};
use crate::delivery::Deliveries;
use crate::error::explained;
use crate::health::PartHealth;
use crate::message::{Content, Message};

/// Entries of one read.
const READ_MAX: usize = 100;

/// Time for which a read waits for new entries.
const READ_FOR: Duration = Duration::from_secs(2);

/// Maximum entries that are confirmed at once.
const CONFIRM_MAX: usize = 500;

/// Entry of a stream. Its fields are missing if it was deleted after it had been taken.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    id: String,
    fields: Option<Vec<(String, Vec<u8>)>>,
}

/// Entries of one read.
struct EntryBatch {
    entries: Vec<Entry>,
    /// Whether the consumer gets them for the first time.
    are_new: bool,
}

/// Entries that the reader has taken and not confirmed.
struct InFlight {
    deliveries: Deliveries<String>,
    ids: HashSet<String>,
    /// Entries with an outcome.
    settled: Vec<String>,
    /// Entries that were confirmed since the last read, which the next one may still return.
    confirmed: Vec<String>,
}

/// Reading position of the consumer.
enum Cursor {
    /// After this id among the entries that the consumer has already: from a predecessor, from
    /// another consumer, or from a read whose answer was lost.
    Pending(String),
    New,
}

/// Reads a stream until `stop`, and then settles all messages that were read.
pub(super) async fn run(
    server: RedisServer,
    group: Arc<Group>,
    deliveries: Deliveries<String>,
    health: PartHealth,
    stop: CancellationToken,
) {
    let mut in_flight = InFlight {
        deliveries,
        ids: HashSet::new(),
        settled: Vec::new(),
        confirmed: Vec::new(),
    };
    let mut backoff = BACKOFF;

    loop {
        let works = || {
            health.works();
            backoff.reset();
        };
        match forward(&server, &group, &mut in_flight, works, &stop).await {
            Ok(()) => return,
            Err(error) => health.fails(&explained(&error)),
        }

        let pause = backoff::pause(&mut backoff);
        tokio::pin!(pause);
        // Deliveries go on meanwhile.
        loop {
            tokio::select! {
                () = &mut pause => break,
                id = in_flight.deliveries.settled() => in_flight.settled.push(id),
            }
        }
    }
}

/// Passes on entries until `stop`, or until the connection breaks.
async fn forward(
    server: &RedisServer,
    group: &Group,
    in_flight: &mut InFlight,
    mut works: impl FnMut(),
    stop: &CancellationToken,
) -> RedisResult<()> {
    let confirming = server.connect().await?;
    let reading = server.connect_for(READ_FOR + ANSWER_TIMEOUT).await?;
    group.survey(&confirming, true).await?;

    // A read that has begun is never given up, because its entries would wait for a restart.
    let reads = stream::unfold(
        (Cursor::start(), reading),
        |(mut cursor, reading)| async move {
            let read = cursor.read(group, &reading).await;
            Some((read, (cursor, reading)))
        },
    );
    tokio::pin!(reads);

    loop {
        while !in_flight.settled.is_empty() {
            let count = in_flight.settled.len().min(CONFIRM_MAX);
            group
                .confirm(&confirming, &in_flight.settled[..count])
                .await?;
            in_flight.confirmed.extend(in_flight.settled.drain(..count));
        }
        if stop.is_cancelled() && in_flight.deliveries.count() == 0 {
            return Ok(());
        }

        tokio::select! {
            id = in_flight.deliveries.settled() => {
                in_flight.settled.push(id);
                while in_flight.settled.len() < CONFIRM_MAX
                    && let Some(id) = in_flight.deliveries.settled().now_or_never()
                {
                    in_flight.settled.push(id);
                }
            }
            Some(read) = reads.next(),
                if in_flight.deliveries.has_room() && !stop.is_cancelled() =>
            {
                in_flight.add_batch(group, read?);
                works();
            }
            () = stop.cancelled(), if !stop.is_cancelled() => {}
        }
    }
}

impl InFlight {
    /// Adds the entries of a read, except for pending ones that this reader has seen.
    fn add_batch(&mut self, group: &Group, batch: EntryBatch) {
        let mut confirmed = HashSet::new();
        for id in self.confirmed.drain(..) {
            if self.ids.remove(&id) {
                confirmed.insert(id);
            }
        }

        for entry in batch.entries {
            if batch.are_new || !(self.ids.contains(&entry.id) || confirmed.contains(&entry.id)) {
                self.add(group, entry);
            }
        }
    }

    fn add(&mut self, group: &Group, Entry { id, fields }: Entry) {
        self.ids.insert(id.clone());
        let Some(fields) = fields else {
            group.count_trimmed(1);
            self.settled.push(id);
            return;
        };

        let message = Message {
            channel: Arc::clone(&group.stream),
            place: id.clone(),
            identity: format!("redis\n{}\n{}\n{id}", group.name, group.stream),
            key: None,
            headers: Vec::new(),
            content: Content::Fields(fields),
        };
        self.deliveries.add(message, id);
    }
}

impl Cursor {
    fn start() -> Self {
        Self::Pending(String::from("0-0"))
    }

    /// Next entries in order: pending ones come first. Without any it returns after [`READ_FOR`].
    async fn read(&mut self, group: &Group, connection: &Connection) -> RedisResult<EntryBatch> {
        if group.has_claimed.swap(false, Ordering::Relaxed) {
            *self = Self::start();
        }
        let after = if let Self::Pending(after) = self {
            after.as_str()
        } else {
            ">"
        };

        let mut command = cmd("XREADGROUP");
        command
            .arg("GROUP")
            .arg(&group.name)
            .arg(CONSUMER)
            .arg("COUNT")
            .arg(READ_MAX);
        command
            .arg("BLOCK")
            .arg(READ_FOR.as_millis().to_string())
            .arg("STREAMS")
            .arg(&*group.stream)
            .arg(after);

        let entries = match connection.send(&command).await {
            Ok(answer) => entries(answer)?,
            Err(error) if error.code() == Some("NOGROUP") => {
                group.create(connection).await?;
                Vec::new()
            }
            Err(error) => return Err(error),
        };
        group.exists();

        let are_new = matches!(self, Self::New);
        *self = match entries.last() {
            Some(last) if !are_new => Self::Pending(last.id.clone()),
            _ => Self::New,
        };
        Ok(EntryBatch { entries, are_new })
    }
}

/// Entries of one stream in the answer to a read.
fn entries(answer: Value) -> RedisResult<Vec<Entry>> {
    let malformed = || {
        RedisError::from((
            redis::ErrorKind::UnexpectedReturnType,
            "entries of another form",
        ))
    };
    let array = |value: Value| match value {
        Value::Array(items) => Ok(items),
        Value::Nil => Ok(Vec::new()),
        _ => Err(malformed()),
    };

    let Some(stream) = array(answer)?.into_iter().next() else {
        return Ok(Vec::new());
    };
    let listed = array(stream)?.into_iter().nth(1).ok_or_else(malformed)?;

    let entry = |entry: Value| {
        let mut parts = array(entry)?.into_iter();
        let id = redis::from_redis_value(parts.next().ok_or_else(malformed)?)?;
        let fields = match parts.next().ok_or_else(malformed)? {
            Value::Nil => None,
            fields => {
                let flat: Vec<Vec<u8>> = redis::from_redis_value(fields)?;
                let field = |pair: &[Vec<u8>]| {
                    let name = String::from_utf8_lossy(&pair[0]).into_owned();
                    (name, pair[1].clone())
                };
                Some(flat.chunks_exact(2).map(field).collect())
            }
        };
        Ok(Entry { id, fields })
    };
    array(listed)?.into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_read_with_their_fields_and_deleted_ones_without() {
        let text = |text: &str| Value::BulkString(text.into());
        let fields = Value::Array(vec![text("user"), text("ann"), text("n"), text("1")]);
        let listed = vec![
            Value::Array(vec![text("5-0"), fields]),
            Value::Array(vec![text("6-0"), Value::Nil]),
        ];
        let answer = Value::Array(vec![Value::Array(vec![
            text("orders"),
            Value::Array(listed),
        ])]);
        let read = entries(answer).unwrap();
        let fields = vec![
            (String::from("user"), b"ann".to_vec()),
            (String::from("n"), b"1".to_vec()),
        ];
        assert_eq!(
            read,
            [
                Entry {
                    id: "5-0".into(),
                    fields: Some(fields)
                },
                Entry {
                    id: "6-0".into(),
                    fields: None
                }
            ]
        );
        assert_eq!(entries(Value::Nil).unwrap(), []);
        assert!(entries(Value::Int(1)).is_err());
    }
}
