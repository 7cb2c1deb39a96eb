//! Changes of the directory for a log of a broker, so that a restart neither loses nor repeats any.
//!
//! The log holds its position, the mark after which the next change follows, and stores it together
//! with the changes. Each new writer reads the position first, and watches from there. If
//! the directory no longer has these changes, or is another one, the log gets a `gap`.

use std::collections::BTreeMap;
use std::future::Future;
use std::str::FromStr;

use bytes::Bytes;
use futures_util::FutureExt;
use metrics::counter;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use switchboard_api::marks;
use switchboard_client::apis::{AnswerStream, NoAnswer};
use switchboard_deadline::Backoff;
use switchboard_runtime::clock;
use tokio_util::sync::CancellationToken;

use crate::api::{Api, ApiError, WatchError, WatchFilter};
use crate::backoff::{self, BACKOFF};
use crate::error::{BrokerError, InvalidPosition};
use crate::health::PartHealth;

/// Maximum changes that are stored at once.
const BATCH_MAX: usize = 256;

/// Position in the changes of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position {
    /// Unique id of the cluster.
    pub cluster: String,
    /// Mark of the last change.
    pub mark: String,
}

impl std::fmt::Display for Position {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.cluster, self.mark)
    }
}

impl FromStr for Position {
    type Err = InvalidPosition;

    fn from_str(text: &str) -> Result<Self, InvalidPosition> {
        let (cluster, mark) = text
            .split_once(' ')
            .ok_or_else(|| InvalidPosition(text.to_owned()))?;
        Ok(Self {
            cluster: cluster.to_owned(),
            mark: mark.to_owned(),
        })
    }
}

/// Fields that identify a change within its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Deserialize)]
pub struct ChangeId {
    /// Revision of the directory.
    pub revision: u64,
    /// Number within the revision.
    pub n: u32,
}

/// Change of the directory, or a gap.
#[derive(Debug, Clone)]
pub struct Change {
    /// JSON object.
    pub json: Bytes,
    /// All zero for a gap.
    pub id: ChangeId,
    /// User, topic or gateway that the change is about. Changes with equal subjects stay in order.
    pub subject: Option<String>,
}

/// Line of a watch.
#[derive(Debug, Deserialize)]
struct Line {
    revision: u64,
    n: Option<u32>,
    mark: Option<String>,
    user: Option<String>,
    topic: Option<String>,
    gateway: Option<String>,
}

impl Change {
    /// Fields of the change with their values: texts, or JSON for all others. Redis stores the
    /// names once for entries that have them in the same order.
    ///
    /// # Panics
    /// If the change is no JSON object, which its reader has checked.
    pub fn fields(&self) -> Vec<(String, String)> {
        let fields: BTreeMap<String, &RawValue> =
            serde_json::from_slice(&self.json).expect("a change is an object");
        let text = |value: &RawValue| {
            serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
        };
        fields
            .into_iter()
            .map(|(name, value)| (name, text(value)))
            .collect()
    }

    /// Record of changes that the log lacks.
    fn gap(after: &Position, now: &Position, reason: &'static str) -> Self {
        let gap = json!({
            "type": "gap",
            "reason": reason,
            "after": after.mark,
            "until": now.mark,
            "cluster": now.cluster,
            "at": clock::rfc3339(clock::wall_ms()),
        });

        tracing::warn!(
            %after,
            %now,
            reason,
            "changes are missing; readers have to read the current state"
        );
        counter!("switchboard_bridge_gaps_total").increment(1);
        Self {
            json: gap.to_string().into(),
            id: ChangeId { revision: 0, n: 0 },
            subject: None,
        }
    }
}

/// Log of a broker that holds changes and its position in them.
pub trait ChangeLog: Send {
    /// Reads the position; `None` if the log is new.
    fn position(&mut self) -> impl Future<Output = Result<Option<Position>, BrokerError>> + Send;

    /// Whether the log had entries when it was found without a position.
    fn has_entries(&self) -> bool;

    /// Stores changes and the new position. After an error, the position has to be read again.
    fn store(
        &mut self,
        changes: &[Change],
        position: &Position,
    ) -> impl Future<Output = Result<(), BrokerError>> + Send;

    /// Makes the position of the last changes durable, because no others follow for now.
    fn flush(
        &mut self,
        position: &Position,
    ) -> impl Future<Output = Result<(), BrokerError>> + Send;
}

/// Changes to copy, and their beginning in a new log.
#[derive(Debug, Clone, Default)]
pub struct ChangesRequest {
    /// Filters.
    pub filter: WatchFilter,
    /// Mark after which a new log begins; by default it begins now.
    pub from: Option<String>,
}

/// Copies changes into a log until `stop`.
pub async fn copy(
    log: impl ChangeLog,
    api: &Api,
    request: &ChangesRequest,
    health: PartHealth,
    stop: CancellationToken,
) {
    let mut copier = Copier {
        log,
        api,
        request,
        health,
        last: None,
        has_broker_failed: false,
    };

    let mut backoff = BACKOFF;
    while !stop.is_cancelled() {
        if let Err(error) = copier.follow(&stop, &mut backoff).await {
            copier.has_broker_failed |= matches!(error, CopyError::Broker(_));
            copier.health.fails(&error.to_string());
        }
        if stop
            .run_until_cancelled(backoff::pause(&mut backoff))
            .await
            .is_none()
        {
            return;
        }
    }
}

/// Reason why the copy of changes has to begin again.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    BrokenWatch(#[from] NoAnswer),
    #[error("a change can't be read: {0}")]
    UnreadableChange(#[from] serde_json::Error),
    #[error(transparent)]
    Broker(#[from] BrokerError),
}

struct Copier<'a, L> {
    log: L,
    api: &'a Api,
    request: &'a ChangesRequest,
    health: PartHealth,
    /// Last stored position. A broker that has lost its data gets the changes after it.
    last: Option<Position>,
    /// Whether the broker has failed since its last write. A broker can refuse only the writes.
    has_broker_failed: bool,
}

impl<L: ChangeLog> Copier<'_, L> {
    /// Copies changes until the watch ends.
    async fn follow(
        &mut self,
        stop: &CancellationToken,
        backoff: &mut Backoff,
    ) -> Result<(), CopyError> {
        let mut position = self.begin().await?;
        let mut stream = match self.api.watch(&self.request.filter, &position.mark).await {
            Ok(stream) => stream,
            Err(WatchError::Unavailable(error)) => return Err(error.into()),
            Err(WatchError::Compacted { oldest }) => {
                let now = Position {
                    mark: retained_part(&position.mark, oldest),
                    ..position.clone()
                };
                return self
                    .store(&[Change::gap(&position, &now, "compacted")], &now)
                    .await;
            }
        };
        if !self.has_broker_failed {
            self.health.works();
        }

        // Storing is never cancelled in the middle.
        let end = loop {
            let ChangeBatch { changes, mark } =
                match stop.run_until_cancelled(batch(&mut stream)).await {
                    Some(Ok(Some(batch))) => batch,
                    Some(Err(error)) => break Err(error),
                    Some(Ok(None)) | None => break Ok(()),
                };
            if mark == position.mark && changes.is_empty() {
                self.health.expect_answer(self.log.flush(&position)).await?;
            } else {
                position.mark = mark;
                self.store(&changes, &position).await?;
            }

            self.has_broker_failed = false;
            self.health.works();
            backoff.reset();
        };

        // A watch from an earlier mark may hide a return whose `user.offline` the log has already.
        self.health.expect_answer(self.log.flush(&position)).await?;
        end
    }

    /// Position from which to go on in the present cluster.
    async fn begin(&mut self) -> Result<Position, CopyError> {
        let cluster = self.api.cluster().await?;
        let now = Position {
            mark: cluster.revision.to_string(),
            cluster: cluster.id,
        };

        let stored = self.log.position().await?;
        let (position, gap) = match stored.clone().or_else(|| self.last.clone()) {
            Some(position) if position.cluster == now.cluster => (position, None),
            Some(other) => {
                let gap = Change::gap(&other, &now, "other_cluster");
                (now, Some(gap))
            }
            // Kafka deletes the offsets of a group that has been idle for a week.
            None if self.log.has_entries() && self.request.from.is_none() => {
                let lost = Position {
                    mark: String::new(),
                    ..now.clone()
                };
                let gap = Change::gap(&lost, &now, "position_lost");
                (now, Some(gap))
            }
            None => {
                let mark = self.request.from.clone().unwrap_or(now.mark);
                (Position { mark, ..now }, None)
            }
        };

        if stored.as_ref() != Some(&position) {
            self.store(gap.as_slice(), &position).await?;
        }
        Ok(position)
    }

    async fn store(&mut self, changes: &[Change], position: &Position) -> Result<(), CopyError> {
        self.health
            .expect_answer(self.log.store(changes, position))
            .await?;
        self.last = Some(position.clone());
        counter!("switchboard_bridge_changes_total").increment(changes.len() as u64);
        Ok(())
    }
}

/// Mark at which a compacted watch goes on. If only its waiting absences reach back too far, the
/// changes up to the mark are not repeated.
fn retained_part(mark: &str, oldest: u64) -> String {
    let floor = (oldest, None);
    match marks::read(mark) {
        Some((place, Some(settled)))
            if settled != floor && (settled.0..place.0).contains(&oldest) =>
        {
            marks::text_with_absences(place, Some(floor))
        }
        _ => marks::text(floor),
    }
}

/// Changes with the mark after them.
struct ChangeBatch {
    changes: Vec<Change>,
    mark: String,
}

/// Next changes of a watch; `None` after the last. Cancel-safe: nothing is waited for after the
/// first line.
async fn batch(stream: &mut AnswerStream) -> Result<Option<ChangeBatch>, CopyError> {
    let mut changes = Vec::new();
    let mut mark = None;
    let mut next = loop {
        match stream.line().await? {
            Some(line) if line.is_empty() => {}
            line => break line,
        }
    };

    while let Some(line) = next {
        if !line.is_empty() {
            mark = Some(read(line, &mut changes)?);
        }
        // An error comes again with the next batch.
        next = if changes.len() < BATCH_MAX {
            stream.line().now_or_never().and_then(Result::ok).flatten()
        } else {
            None
        };
    }
    Ok(mark.map(|mark| ChangeBatch { changes, mark }))
}

/// Reads a line of a watch, and returns the mark after it.
fn read(json: Bytes, changes: &mut Vec<Change>) -> Result<String, CopyError> {
    let Line {
        revision,
        n,
        mark,
        user,
        topic,
        gateway,
    } = serde_json::from_slice(&json)?;
    // A line without a number only reports progress.
    let Some(n) = n else {
        return Ok(mark.unwrap_or_else(|| revision.to_string()));
    };

    let mark = mark.unwrap_or_else(|| format!("{revision}.{n}"));
    // Only member events have both a topic and a user. They stay in order within their topic.
    let subject = topic.or(user).or(gateway);
    changes.push(Change {
        json,
        id: ChangeId { revision, n },
        subject,
    });
    Ok(mark)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_change_with_its_mark_or_progress() {
        let mut changes = Vec::new();
        let mut mark =
            |line: &'static str| read(Bytes::from_static(line.as_bytes()), &mut changes).unwrap();
        assert_eq!(
            mark(r#"{"revision":9,"n":1,"type":"user.online","user":"ann","at":"…"}"#),
            "9.1"
        );
        assert_eq!(
            mark(r#"{"revision":8,"n":0,"type":"user.offline","user":"bob","mark":"11~"}"#),
            "11~"
        );
        assert_eq!(mark(r#"{"revision":12,"type":"progress"}"#), "12");
        assert_eq!(
            mark(r#"{"revision":13,"type":"progress","mark":"13~9.1"}"#),
            "13~9.1"
        );
        let identities: Vec<_> = changes
            .iter()
            .map(|Change { id, subject, .. }| ((id.revision, id.n), subject.as_deref()))
            .collect();
        assert_eq!(identities, [((9, 1), Some("ann")), ((8, 0), Some("bob"))]);
        let fields = changes[1].fields();
        assert_eq!(fields[0], (String::from("mark"), String::from("11~")));
        assert_eq!(fields[2], (String::from("revision"), String::from("8")));
    }

    #[test]
    fn the_subject_of_a_member_event_is_its_topic() {
        for line in [
            r#"{"revision":9,"n":0,"type":"topic.occupied","topic":"room:7"}"#,
            r#"{"revision":9,"n":1,"type":"member.joined","user":"ann","topic":"room:7"}"#,
        ] {
            let mut changes = Vec::new();
            read(Bytes::from_static(line.as_bytes()), &mut changes).unwrap();
            assert_eq!(changes[0].subject.as_deref(), Some("room:7"));
        }
    }

    #[test]
    fn a_compacted_mark_keeps_its_retained_part() {
        for (mark, next) in [
            ("940.1~900.0", "940.1~920"),
            ("940~920.3", "940~920"),
            ("910~900", "920"),
            ("910.1", "920"),
            ("940~920", "920"),
            ("940~", "920"),
        ] {
            assert_eq!(retained_part(mark, 920), next, "{mark}");
        }
    }

    #[test]
    fn a_position_survives_its_text() {
        let position = Position {
            cluster: "60b3".into(),
            mark: "940.1~931.0".into(),
        };
        assert_eq!(position.to_string().parse(), Ok(position));
        assert!("940".parse::<Position>().is_err());
    }
}
