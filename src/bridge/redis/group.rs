//! Consumer group of a stream, as every bridge observes it: its position, its lag and its losses.
//!
//! Redis loses a group with its data. Then the reader creates it again at the position that this
//! bridge saw last, whether it was the reader at that time or not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use metrics::gauge;
use redis::{RedisResult, Value, cmd};
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;

use super::server::{Connection, RedisServer};
use crate::delivery::Outcome;

/// Name of all bridges in a consumer group.
pub(super) const CONSUMER: &str = "switchboard-bridge";

/// Time without a confirmation after which an entry of another consumer is claimed.
const CLAIM_AFTER: Duration = Duration::from_secs(60);

/// Id of an entry: time and sequence number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EntryId {
    ms: u64,
    n: u64,
}

impl EntryId {
    const ZERO: Self = Self { ms: 0, n: 0 };

    fn parse(text: &str) -> Self {
        let (ms, n) = text.split_once('-').unwrap_or_default();
        Self {
            ms: ms.parse().unwrap_or(0),
            n: n.parse().unwrap_or(0),
        }
    }

    /// Largest id before this one.
    fn previous(self) -> Self {
        match self.n.checked_sub(1) {
            Some(n) => Self { n, ..self },
            None => Self {
                ms: self.ms.saturating_sub(1),
                n: u64::MAX,
            },
        }
    }
}

/// Answer of `survey.lua`.
#[derive(Debug)]
struct Survey {
    /// Last entry that was added.
    last: EntryId,
    /// Number of entries that were ever added.
    added: i64,
    /// Id up to which all entries are confirmed; `None` without the group.
    confirmed: Option<EntryId>,
}

/// Position at which a missing group begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Position {
    after: EntryId,
    added: i64,
}

impl Position {
    fn next(known: Option<Self>, survey: &Survey, from_start: bool) -> Self {
        let after = match (survey.confirmed, known) {
            (Some(confirmed), _) => confirmed,
            (None, None) if !from_start => survey.last,
            (None, Some(known)) if known.added <= survey.added && known.after <= survey.last => {
                known.after
            }
            // The stream is another one with the same name.
            (None, _) => EntryId::ZERO,
        };
        Self {
            after,
            added: survey.added,
        }
    }
}

/// Stream and consumer group.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) stream: Arc<str>,
    pub(super) name: String,
    /// Key with the numbers of settled entries.
    counts: String,
    /// Whether a new group begins with the oldest entry instead of the next.
    from_start: bool,
    position: Lock<Option<Position>>,
    /// Whether this bridge reads the stream.
    pub(super) is_read: AtomicBool,
    /// Whether the bridges' consumer may have entries that the reader has not seen.
    pub(super) has_claimed: AtomicBool,
    refusals: LogThrottle,
    losses: LogThrottle,
}

impl Group {
    pub(super) fn new(stream: &str, name: &str, from_start: bool) -> Self {
        Self {
            stream: stream.into(),
            name: name.to_owned(),
            counts: format!("{{switchboard:{name}}}:settled"),
            from_start,
            position: Lock::default(),
            is_read: AtomicBool::new(false),
            has_claimed: AtomicBool::new(false),
            refusals: LogThrottle::default(),
            losses: LogThrottle::default(),
        }
    }

    fn script(&self, text: &str) -> redis::Cmd {
        let mut script = cmd("EVAL");
        script
            .arg(text)
            .arg(2)
            .arg(&*self.stream)
            .arg(&self.counts)
            .arg(&self.name);
        script
    }

    /// Observes the group. A server that refuses this can be read all the same.
    pub(super) async fn survey(&self, connection: &Connection, is_reader: bool) -> RedisResult<()> {
        type Answer = (String, i64, Option<String>, Option<String>, i64, u64, u64);
        let mut script = self.script(include_str!("survey.lua"));
        script
            .arg(CONSUMER)
            .arg(u8::from(is_reader))
            .arg(CLAIM_AFTER.as_millis().to_string());

        let answer = connection.send::<Answer>(&script).await;
        let (last, added, delivered, oldest_pending, lag, trimmed, claimed) = match answer {
            Ok(answer) => answer,
            Err(error) if error.code().is_some() => {
                if self.refusals.is_due() {
                    tracing::warn!(
                        stream = %self.stream,
                        %error,
                        "lag and trimmed entries of the stream are unknown"
                    );
                }
                return Ok(());
            }
            Err(error) => {
                // The script may have claimed entries before its answer was lost.
                self.has_claimed.store(true, Ordering::Relaxed);
                return Err(error);
            }
        };

        let confirmed = match oldest_pending {
            Some(id) => Some(EntryId::parse(&id).previous()),
            None => delivered.as_deref().map(EntryId::parse),
        };
        let survey = Survey {
            last: EntryId::parse(&last),
            added,
            confirmed,
        };
        let mut position = self.position.lock();
        *position = Some(Position::next(*position, &survey, self.from_start));

        if lag >= 0 {
            gauge!("switchboard_bridge_lag", "source" => Arc::clone(&self.stream))
                .set(u32::try_from(lag).unwrap_or(u32::MAX));
        }
        if claimed > 0 {
            tracing::info!(
                stream = %self.stream,
                claimed,
                "the bridge takes entries that other consumers have left"
            );
            self.has_claimed.store(true, Ordering::Relaxed);
        }
        self.count_trimmed(trimmed);
        Ok(())
    }

    /// Counts entries that left the stream before they had an outcome.
    pub(super) fn count_trimmed(&self, count: u64) {
        if count > 0 {
            Outcome::Trimmed.count(count);
            if self.losses.is_due() {
                tracing::warn!(
                    stream = %self.stream,
                    count,
                    "entries were trimmed or deleted before they were pushed"
                );
            }
        }
    }

    /// Notes that the group exists, for a server that refuses surveys.
    pub(super) fn exists(&self) {
        self.position.lock().get_or_insert(Position {
            after: EntryId::ZERO,
            added: 0,
        });
    }

    /// Creates the group, unless it exists.
    pub(super) async fn create(&self, connection: &Connection) -> RedisResult<()> {
        self.survey(connection, true).await?;
        let begin = match *self.position.lock() {
            Some(Position { after, .. }) => format!("{}-{}", after.ms, after.n),
            None => String::from(if self.from_start { "0" } else { "$" }),
        };

        let mut command = cmd("XGROUP");
        command
            .arg("CREATE")
            .arg(&*self.stream)
            .arg(&self.name)
            .arg(&begin)
            .arg("MKSTREAM");
        match connection.send::<Value>(&command).await {
            Ok(_) => {
                tracing::info!(
                    stream = %self.stream,
                    after = begin,
                    "the bridge has created its consumer group"
                );
            }
            Err(error) if error.code() == Some("BUSYGROUP") => {}
            Err(error) => return Err(error),
        }

        self.survey(connection, true).await
    }

    /// Confirms settled entries.
    pub(super) async fn confirm(&self, connection: &Connection, ids: &[String]) -> RedisResult<()> {
        connection
            .send::<Value>(self.script(include_str!("confirm.lua")).arg(ids))
            .await
            .map(drop)
    }
}

/// Observes all groups once.
pub(super) async fn survey_all(
    server: &RedisServer,
    open: &mut Option<Connection>,
    groups: &[Arc<Group>],
) -> RedisResult<()> {
    for group in groups {
        let connection = server.reuse(open).await?;
        group
            .survey(&connection, group.is_read.load(Ordering::Relaxed))
            .await?;
        *open = Some(connection);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_group_begins_where_the_bridge_knew_it() {
        let missing = |last, added| Survey {
            last: EntryId { ms: last, n: 0 },
            added,
            confirmed: None,
        };
        let known = Some(Position {
            after: EntryId { ms: 50, n: 0 },
            added: 10,
        });
        for (known, survey, from_start, after, why) in [
            (None, missing(70, 12), false, 70, "new"),
            (None, missing(70, 12), true, 0, "new, with --from-start"),
            (known, missing(70, 12), true, 50, "destroyed"),
            (
                known,
                missing(70, 2),
                false,
                0,
                "a new stream has fewer entries",
            ),
            (
                known,
                missing(20, 20),
                false,
                0,
                "a new stream has lower ids",
            ),
        ] {
            assert_eq!(
                Position::next(known, &survey, from_start).after,
                EntryId { ms: after, n: 0 },
                "{why}"
            );
        }
    }
}
