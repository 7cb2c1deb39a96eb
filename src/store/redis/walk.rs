//! Walk over the keys of all masters, for sweeps and surveys.

use std::sync::Arc;

use futures_util::future::join_all;
use redis::cmd;
use switchboard_deadline::Deadline;
use switchboard_directory::{Retention, Stream};
use switchboard_wire::stored::StoreError;
use switchboard_wire::survey::{AppSize, StreamSize, Survey, SurveyQuery, app_part};

use super::client::Client;
use super::errors::CommandError;
use super::keys::{self, KeyKind};
use super::master::Master;
use super::script::{self, Call, Operation, StreamStats};
use crate::generation::is_inbox;

/// Keys that a server looks at for one page. The calls for a page take a few milliseconds.
const PAGE_KEYS: u32 = 256;

/// Memory of the record of an idempotency key beside its name, in bytes.
const RECORD_BYTES: u64 = 150;

/// Limits that remove no message.
pub(super) const UNLIMITED: Retention = Retention {
    count: u32::MAX,
    age_s: u32::MAX,
    bytes: u32::MAX,
};

/// Key that a walk has found.
pub(super) struct FoundKey {
    pub(super) key: String,
    pub(super) stream: Arc<str>,
    pub(super) kind: KeyKind,
}

/// Keys of streams with this start of their names, and the next cursor, which is 0 at the end.
pub(super) async fn page(
    master: &Master,
    start: &str,
    cursor: u64,
    deadline: Deadline,
) -> Result<(Vec<FoundKey>, u64), StoreError> {
    let scan = cmd("SCAN")
        .arg(cursor)
        .arg("MATCH")
        .arg(keys::pattern(start))
        .arg("COUNT")
        .arg(PAGE_KEYS)
        .take();
    let (next, keys): (u64, Vec<Vec<u8>>) = master
        .ask(&scan, deadline)
        .await
        .map_err(|error| scan_failure(&error))?;

    let found = |key| {
        let key = String::from_utf8(key).ok()?;
        let (stream, kind) = keys::parse(&key)?;
        Some(FoundKey {
            key,
            stream: stream.into(),
            kind,
        })
    };
    Ok((keys.into_iter().filter_map(found).collect(), next))
}

fn scan_failure(error: &CommandError) -> StoreError {
    let needs = "lists of streams, and the removal of messages from idle streams and removed apps, need +scan";
    match error.code() {
        Some("NOPERM") => StoreError::Unavailable(format!("{error}; {needs}")),
        _ => StoreError::Unavailable(error.to_string()),
    }
}

impl FoundKey {
    /// Memory of the key, if it counts for its app and not for its stream.
    pub(super) fn own_bytes(&self) -> u64 {
        if self.kind == KeyKind::Idempotency {
            self.key.len() as u64 + RECORD_BYTES
        } else {
            0
        }
    }

    /// Applies limits to the stream and measures it, if this key stands for the stream. `owner` is
    /// the cluster that has the timer of the stream.
    pub(super) async fn sweep(
        &self,
        client: &Client,
        retention: Retention,
        drops_idle: bool,
        owner: Option<u64>,
        deadline: Deadline,
    ) -> Result<Option<StreamStats>, StoreError> {
        if !matches!(self.kind, KeyKind::Head | KeyKind::List) {
            return Ok(None);
        }

        let stream = Stream {
            key: Arc::clone(&self.stream),
            retention,
        };
        let operation = Operation::Sweep {
            found: self.kind,
            drops_idle,
        };
        let call = Call {
            timers_of: owner.filter(|_| is_inbox(&stream.key)),
            ..Call::new(&stream, operation)
        };
        Ok(script::measure(&client.run(&call, deadline).await?))
    }
}

/// Measures one page. A cursor has the place of a master, and the cursor of that master.
pub(super) async fn survey(
    client: &Client,
    query: &SurveyQuery,
    deadline: Deadline,
) -> Result<Survey, StoreError> {
    let parse = |text: &str| {
        text.split_once(':')
            .and_then(|(place, at)| place.parse().ok().zip(at.parse().ok()))
    };
    let (place, cursor): (usize, u64) = query.cursor.as_deref().and_then(parse).unwrap_or_default();

    let masters = client.masters(deadline).await?;
    let mut survey = Survey::default();
    let Some(master) = masters.get(place) else {
        return Ok(survey);
    };

    let (found, cursor) = page(master, &query.prefix, cursor, deadline).await?;
    let calls: Vec<_> = found
        .iter()
        .map(|key| key.sweep(client, UNLIMITED, false, None, deadline))
        .collect();
    let measures = join_all(calls).await;

    for (key, measure) in found.iter().zip(measures) {
        if let Some(measure) = measure? {
            let size = StreamSize {
                key: key.stream.to_string(),
                messages: measure.messages,
                bytes: measure.bytes,
            };
            survey.add(size, query.count_max);
        }

        let size = AppSize {
            bytes: key.own_bytes(),
            ..AppSize::default()
        };
        survey
            .apps
            .entry(app_part(&key.stream).to_owned())
            .or_default()
            .add(size);
    }

    let place = place + usize::from(cursor == 0);
    survey.next = (place < masters.len()).then(|| format!("{place}:{cursor}"));
    Ok(survey)
}
