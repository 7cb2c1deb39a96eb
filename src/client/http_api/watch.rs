//! Watch: a stream of changes that resumes by itself.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, stream};
use serde::Deserialize;
use switchboard_deadline::Backoff;
use tokio::time::sleep;

use super::change::{Change, ChangeKind};
use super::{AnswerStream, Client, Error, query};
use crate::random;
use switchboard_wire::http::ErrorCode;

/// First and longest pause before a broken watch is opened again.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Item of a watch.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WatchItem {
    /// A change. Every change comes once and in order. Boxed, because the other items are small.
    Change(Box<Change>),
    /// Everything up to this revision was shown, including changes that the filter leaves out.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// The changes between the last mark and this revision are no longer retained. Read the current
    /// state, for example with [`Client::connections`]. The watch goes on after the revision.
    Compacted {
        /// The following items are later than this revision.
        oldest_revision: u64,
    },
}

/// Stream of changes. A broken stream goes on after the last item, at another process if
/// necessary.
///
/// ```no_run
/// # use switchboard_client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// use switchboard_client::{ChangeKind, WatchItem};
///
/// let mut watch = client.watch().only([ChangeKind::UserOnline, ChangeKind::UserOffline]);
/// loop {
///     match watch.next().await? {
///         WatchItem::Change(change) => println!("{:?} {}", change.user, change.kind.name()),
///         WatchItem::Compacted { .. } => println!("read everything anew"),
///         _ => {}
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watch {
    client: Client,
    types: String,
    user: Option<String>,
    prefix: Option<String>,
    topic: Option<String>,
    offline_after: Option<Duration>,
    /// Mark of the last item.
    mark: Option<String>,
    lines: Option<AnswerStream>,
    /// Whether a stream was open before, so that errors are no mistake of the caller.
    was_open: bool,
    backoff: Backoff,
}

/// Line of a stream about the position alone.
#[derive(Debug, Deserialize)]
struct Progress {
    revision: u64,
    #[serde(rename = "type")]
    kind: String,
    mark: Option<String>,
}

impl Client {
    /// Watches all changes from now on, which is the first call of [`Watch::next`].
    pub fn watch(&self) -> Watch {
        Watch {
            client: self.clone(),
            types: String::new(),
            user: None,
            prefix: None,
            topic: None,
            offline_after: None,
            mark: None,
            lines: None,
            was_open: false,
            backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX),
        }
    }
}

impl Watch {
    /// Shows only changes of these kinds.
    #[must_use]
    pub fn only(mut self, kinds: impl IntoIterator<Item = ChangeKind>) -> Self {
        self.types = kinds
            .into_iter()
            .map(|kind| kind.name().to_owned())
            .collect::<Vec<_>>()
            .join(",");
        self
    }

    /// Shows only changes of this user.
    #[must_use]
    pub fn user(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Shows only changes of users whose ID starts with this text.
    #[must_use]
    pub fn prefix(mut self, prefix: impl Into<String>) -> Self {
        self.prefix = Some(prefix.into());
        self
    }

    /// Shows only changes of this topic, or of the topics that fit a pattern such as `room:*`.
    /// With a key that is limited to users, also call [`Self::after`] or name the users.
    #[must_use]
    pub fn topic(mut self, pattern: impl Into<String>) -> Self {
        self.topic = Some(pattern.into());
        self
    }

    /// Reports that a user is offline only after this time, and not at all if the user returns
    /// sooner.
    #[must_use]
    pub fn offline_after(mut self, grace: Duration) -> Self {
        self.offline_after = Some(grace);
        self
    }

    /// Starts after a revision, or after a [`Self::mark`] that was stored.
    #[must_use]
    #[expect(
        clippy::needless_pass_by_value,
        reason = "a caller has a number or a text"
    )]
    pub fn after(mut self, mark: impl ToString) -> Self {
        self.mark = Some(mark.to_string());
        self
    }

    /// Mark of the last item. A watch [`after`](Self::after) it goes on without a gap or a
    /// repetition, also in another process.
    pub fn mark(&self) -> Option<&str> {
        self.mark.as_deref()
    }

    /// Waits for the next item. Cancel-safe.
    ///
    /// # Errors
    /// If the cluster refuses the watch, and if no process answers the first request. Later
    /// failures only delay the next item. After an error, another call tries again.
    pub async fn next(&mut self) -> Result<WatchItem, Error> {
        loop {
            let Some(lines) = &mut self.lines else {
                if let Some(compacted) = self.open().await? {
                    return Ok(compacted);
                }
                continue;
            };

            match lines.line().await {
                Ok(Some(line)) if line.is_empty() => {}
                Ok(Some(line)) => return self.read(&line),
                Ok(None) | Err(_) => {
                    self.lines = None;
                    self.wait().await;
                }
            }
        }
    }

    /// The items as a [`Stream`], which does not end.
    pub fn into_stream(self) -> impl Stream<Item = Result<WatchItem, Error>> + Send {
        stream::unfold(self, |mut watch| async move {
            let item = watch.next().await;
            Some((item, watch))
        })
    }

    fn read(&mut self, line: &Bytes) -> Result<WatchItem, Error> {
        let unreadable = |error| {
            Error::without_answer(format!("a line of the watch can't be read: {error}"), false)
        };
        let progress: Progress = serde_json::from_slice(line).map_err(unreadable)?;
        self.backoff.reset();

        if progress.kind == "progress" {
            self.mark = Some(
                progress
                    .mark
                    .unwrap_or_else(|| progress.revision.to_string()),
            );
            return Ok(WatchItem::Progress {
                revision: progress.revision,
            });
        }

        let change: Change = serde_json::from_slice(line).map_err(unreadable)?;
        let plain = || format!("{}.{}", change.revision, change.n);
        self.mark = Some(change.mark.clone().unwrap_or_else(plain));
        Ok(WatchItem::Change(Box::new(change)))
    }

    /// Opens a stream. Returns an item if changes were missed.
    async fn open(&mut self) -> Result<Option<WatchItem>, Error> {
        let opened = match &self.mark {
            Some(_) => {
                self.client
                    .apis
                    .watch(self.path(), self.client.within)
                    .await
            }
            // With a mark from the beginning, also the first reconnect is without a gap.
            None => match self.revision().await {
                Ok(revision) => {
                    self.mark = Some(revision.to_string());
                    return Ok(None);
                }
                Err(error) => Err(error),
            },
        };

        match opened {
            Ok(lines) => {
                self.lines = Some(lines);
                self.was_open = true;
                Ok(None)
            }
            Err(Error::Refused { body, .. }) if body.error.code == ErrorCode::Compacted => {
                let oldest = body
                    .more
                    .get("oldest_revision")
                    .and_then(serde_json::Value::as_u64);
                let oldest_revision = oldest.unwrap_or_default();
                self.mark = Some(oldest_revision.to_string());
                Ok(Some(WatchItem::Compacted { oldest_revision }))
            }
            Err(Error::Unavailable { .. }) if self.was_open => {
                self.wait().await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Current revision. The look-up names a user that the key of this service may see.
    async fn revision(&self) -> Result<u64, Error> {
        let user = self
            .user
            .as_deref()
            .or(self.prefix.as_deref())
            .filter(|user| !user.is_empty())
            .unwrap_or("-");
        let uncached = Client {
            freshness: Vec::new(),
            ..self.client.clone()
        };

        let found = uncached.user(user).await?;
        found.revision.ok_or_else(|| {
            Error::without_answer("a look-up came without its revision".to_owned(), false)
        })
    }

    fn path(&self) -> String {
        let offline_after = self
            .offline_after
            .map(|grace| grace.as_millis().to_string());
        let query = query(&[
            ("from_revision", self.mark.as_deref()),
            (
                "types",
                Some(&*self.types).filter(|types| !types.is_empty()),
            ),
            ("user", self.user.as_deref()),
            ("prefix", self.prefix.as_deref()),
            ("topic", self.topic.as_deref()),
            ("offline_after_ms", offline_after.as_deref()),
        ]);
        format!("/v1/watch{query}")
    }

    async fn wait(&mut self) {
        sleep(random::jittered(self.backoff.next_pause())).await;
    }
}
