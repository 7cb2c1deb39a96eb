//! Key set from a file or URL. It is read again at intervals, when a token names an unknown key,
//! and when its file changes.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use bytes::Bytes;
use jsonwebtoken::Algorithm;
use metrics::counter;
use sha2::{Digest, Sha256};
use switchboard_deadline::Deadline;
use switchboard_runtime::file_changes::Contents;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::http::{Client, ClientError, without_secrets};
use switchboard_runtime::net::{LogThrottle, NoText, TextFileError, decode_document, load_text};
use switchboard_runtime::{random, threads};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::keys::{KeyError, KeySet, is_symmetric};

/// Maximum size of a set, in bytes. A key takes less than 2 KiB, its certificates some more.
const SET_BYTES_MAX: usize = 256 << 10;

/// Maximum wait for a set.
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Minimum pause between two reads, whatever tokens name: strangers must not make this process
/// overload the issuer.
const PAUSE_MIN: Duration = Duration::from_secs(5);

/// Maximum pause between attempts after a failure. A token that names an unknown key causes an
/// earlier one.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Maximum tokens with an unknown key that are remembered. A forgotten one waits for another read.
const UNKNOWN_TOKENS_MAX: usize = 16_384;

/// Source of a key set that can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwksSource {
    /// File or URL.
    pub at: JwksLocation,
    /// Interval between regular reads.
    pub refresh: Duration,
}

/// Location of a JSON Web Key Set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JwksLocation {
    /// File, which may contain secrets, too.
    File(PathBuf),
    /// URL with `http` or `https`.
    Url(String),
}

/// Reason why a key set can't be read.
#[derive(Debug, thiserror::Error)]
pub enum JwksError {
    /// The file can't be read.
    #[error(transparent)]
    File(#[from] TextFileError),
    /// The request got no answer.
    #[error(transparent)]
    Request(#[from] ClientError),
    /// The answer has another status than 200.
    #[error("the answer was {0}")]
    Status(StatusCode),
    /// The answer is not text.
    #[error("the answer is {NoText}")]
    Encoding,
    /// The text is no usable key set.
    #[error(transparent)]
    Keys(#[from] KeyError),
}

/// Key set that is kept up to date.
#[derive(Debug)]
pub(super) struct JwksCache {
    source: JwksSource,
    http: Client,
    process: Arc<str>,
    keys: ArcSwapOption<KeySet>,
    wanted: Notify,
    /// End of the last attempt to read the set; `None` before the first.
    read: watch::Sender<Option<Instant>>,
    reads: Lock<Reads>,
    pause_min: Duration,
    failures: LogThrottle,
}

/// Reads of the set by their numbers, and the tokens that wait for one.
#[derive(Debug, Default)]
struct Reads {
    begun: u64,
    succeeded: u64,
    /// Digests of tokens with an unknown key, each with the last read that began before it came.
    unknown: HashMap<[u8; 32], u64>,
}

impl JwksCache {
    pub(super) fn new(source: JwksSource, process: &Arc<str>) -> Self {
        Self {
            source,
            http: Client::new().answer_bytes_max(SET_BYTES_MAX),
            process: Arc::clone(process),
            keys: ArcSwapOption::empty(),
            wanted: Notify::new(),
            read: watch::Sender::new(None),
            reads: Lock::default(),
            pause_min: PAUSE_MIN,
            failures: LogThrottle::default(),
        }
    }

    #[cfg(test)]
    pub(super) fn pausing(self, pause_min: Duration) -> Self {
        Self { pause_min, ..self }
    }

    /// Keys from the last successful read; `None` before it.
    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        self.keys.load_full()
    }

    /// Keeps the key set up to date.
    pub(super) async fn keep(&self) {
        let mut retry = self.pause_min;
        loop {
            let contents = self.source.at.contents().await;
            let number = self.begin_read();
            let is_read = self.read().await;
            if is_read {
                self.reads.lock().succeeded = number;
            }
            self.read.send_replace(Some(Instant::now()));
            sleep(self.pause_min).await;

            let rest = if is_read { self.source.refresh } else { retry };
            retry = if is_read {
                self.pause_min
            } else {
                (retry * 2).min(RETRY_MAX)
            };

            tokio::select! {
                () = sleep(random::jittered(rest, 0.1)) => {}
                () = self.wanted.notified() => {}
                () = self.file_changed(&contents), if contents.is_some() => {}
            }
        }
    }

    async fn file_changed(&self, former: &Option<Contents>) {
        while self.source.at.contents().await == *former {
            sleep(self.pause_min).await;
        }
    }

    fn begin_read(&self) -> u64 {
        let mut reads = self.reads.lock();
        reads.begun += 1;
        reads.begun
    }

    /// Whether the set may have a key for this algorithm. A published set has no secrets.
    pub(super) fn may_have(&self, algorithm: Algorithm) -> bool {
        !is_symmetric(algorithm) || matches!(self.source.at, JwksLocation::File(_))
    }

    /// Requests a read for a token with an unknown key, and waits for it unless the last one is too
    /// recent. Returns whether a read has succeeded that began after the token first came.
    pub(super) async fn look_up(&self, token: &str) -> bool {
        let mut read = self.read.subscribe();
        let is_pausing = read
            .borrow_and_update()
            .is_some_and(|last| last.elapsed() < self.pause_min);

        let before_token = {
            let Reads { begun, unknown, .. } = &mut *self.reads.lock();
            if unknown.len() >= UNKNOWN_TOKENS_MAX {
                unknown.clear();
            }
            *unknown
                .entry(Sha256::digest(token).into())
                .or_insert(*begun)
        };

        self.wanted.notify_one();
        if !is_pausing {
            // After a timeout the token stays unsettled.
            let _ = Deadline::after(FETCH_TIMEOUT).limit(read.changed()).await;
        }
        self.reads.lock().succeeded > before_token
    }

    /// Reads the key set. After a failure the previous keys stay valid.
    async fn read(&self) -> bool {
        let read = self.source.at.read(&self.http).await;
        let result = if read.is_ok() { "ok" } else { "failed" };
        counter!(
            "switchboard_client_jwks_reads_total",
            "process" => Arc::clone(&self.process),
            "result" => result
        )
        .increment(1);

        match read {
            Ok(keys) => {
                tracing::debug!(
                    jwks = %self.source.at,
                    keys = keys.len(),
                    "the key set for client tokens was read"
                );
                self.keys.store(Some(Arc::new(keys)));
                true
            }
            Err(why) => {
                let kept = self.keys().map_or(0, |keys| keys.len());
                if self.failures.is_due() {
                    tracing::warn!(
                        jwks = %self.source.at,
                        kept,
                        %why,
                        "the key set for client tokens can't be read; retrying, with the previous keys"
                    );
                }
                false
            }
        }
    }
}

impl std::fmt::Display for JwksLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(url) => f.write_str(&without_secrets(url)),
        }
    }
}

impl JwksLocation {
    /// Reads the current key set.
    ///
    /// # Errors
    /// The reason why there is none.
    pub async fn load(&self) -> Result<KeySet, JwksError> {
        self.read(&Client::new().answer_bytes_max(SET_BYTES_MAX))
            .await
    }

    /// Contents of a file; `None` for a URL.
    async fn contents(&self) -> Option<Contents> {
        let Self::File(path) = self.clone() else {
            return None;
        };
        threads::run_blocking(move || Contents::of(&path))
            .await
            .ok()
    }

    async fn read(&self, http: &Client) -> Result<KeySet, JwksError> {
        match self {
            Self::File(path) => {
                let text = load_text(path).await?;
                Ok(KeySet::jwks(text.as_bytes(), true)?)
            }
            Self::Url(url) => {
                let accept = [(header::ACCEPT, HeaderValue::from_static("application/json"))];
                let asked = http.request(
                    Method::GET,
                    url,
                    HeaderMap::from_iter(accept),
                    Bytes::new(),
                    FETCH_TIMEOUT,
                );
                let answer = asked.await?;
                if answer.status != StatusCode::OK {
                    return Err(JwksError::Status(answer.status));
                }

                let text = decode_document(&answer.body).map_err(|NoText| JwksError::Encoding)?;
                Ok(KeySet::jwks(text.as_bytes(), false)?)
            }
        }
    }
}
