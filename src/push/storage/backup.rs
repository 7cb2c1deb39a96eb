//! Backup of stored messages: a file that is independent of the engine and of the cluster.
//!
//! ```text
//! file:  "SWBMSGS", format (1 byte), frames with streams, an empty frame
//! frame: length (u32), checksum (u64), postcard of a list of `SavedStream`
//! ```
//!
//! Numbers are little-endian. The checksum is SipHash-1-3 with the number of the frame as its key,
//! so a frame that is missing, repeated or moved shows, too.

use std::collections::HashMap;
use std::io::{self, Read};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use switchboard_directory::limits::{is_app_id, is_user};
use switchboard_directory::{MessageRules, Stream, StreamKind, scope};
use switchboard_runtime::random::Hashing;
use switchboard_wire::peer::FRAME_BYTES_MAX;
use switchboard_wire::store_backup::StreamPart;

/// First bytes of a backup of messages.
pub const MAGIC: &[u8; 7] = b"SWBMSGS";

/// First bytes of a backup of the directory.
const SNAPSHOT_MAGIC: &[u8] = b"SWBSNAP";

const FORMAT: u8 = 1;

/// Length of the part of a frame before its streams.
const FRAME_HEAD_BYTES: usize = 12;

/// Bound of offsets and times. Stores count on from them, and JSON has to show them exactly.
const NUMBER_LIMIT: u64 = 1 << 53;

/// Messages of one stream. A long stream goes on in the next frames, with older messages.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedStream {
    /// Id of the app, which is empty for the default app. `None` if a stopped node did not know it.
    pub app: Option<Arc<str>>,
    /// Number of the app in the keys of its streams. It finds an app without an id.
    pub app_generation: u64,
    /// Whether the name is that of a topic. Otherwise it is a user's.
    pub is_topic: bool,
    /// User or topic, without its app.
    pub name: Arc<str>,
    /// Head and messages.
    pub part: StreamPart,
}

impl SavedStream {
    fn is_valid(&self) -> bool {
        let StreamPart { head, entries } = &self.part;
        let has_valid_app = self
            .app
            .as_deref()
            .is_none_or(|app| app.is_empty() || is_app_id(app));
        let has_valid_entries = entries
            .iter()
            .all(|entry| entry.link.position.offset <= head.offset && entry.at_ms < NUMBER_LIMIT);

        is_user(&self.name) && has_valid_app && head.offset < NUMBER_LIMIT && has_valid_entries
    }
}

/// Translation of the names in a backup into the keys of a cluster's streams.
#[derive(Debug)]
pub struct StreamNames {
    rules: Arc<MessageRules>,
    /// Ids of apps by their generations.
    apps: HashMap<u64, Arc<str>, Hashing>,
}

impl StreamNames {
    /// Indexes the apps that have or had rules.
    pub fn new(rules: Arc<MessageRules>) -> Self {
        let apps = rules
            .apps()
            .map(|of_app| (of_app.generation, Arc::clone(&of_app.app)))
            .collect();
        Self { rules, apps }
    }

    /// Stream that takes saved messages, if a rule covers their name.
    pub fn stream(&self, saved: &SavedStream) -> Option<Stream> {
        let app = saved
            .app
            .as_ref()
            .or_else(|| self.apps.get(&saved.app_generation))?;
        let kind = if saved.is_topic {
            StreamKind::Topic
        } else {
            StreamKind::Inbox
        };

        let app = Some(&**app).filter(|app| !app.is_empty());
        self.rules.stream(kind, &scope::stored(app, &saved.name))
    }
}

/// Numbers of the streams and messages in a backup.
#[derive(Debug, Clone, Default)]
pub struct BackupTotals {
    /// Streams with at least one message.
    pub streams: u64,
    /// Messages.
    pub messages: u64,
    /// Latest stream, which may go on in the next frame.
    latest: Option<StreamIdentity>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct StreamIdentity {
    app_generation: u64,
    is_topic: bool,
    name: Arc<str>,
}

impl BackupTotals {
    /// Counts a frame.
    pub fn add(&mut self, frame: &[SavedStream]) {
        for saved in frame {
            let stream = StreamIdentity {
                app_generation: saved.app_generation,
                is_topic: saved.is_topic,
                name: Arc::clone(&saved.name),
            };
            if self.latest.as_ref() != Some(&stream) {
                self.streams += 1;
                self.latest = Some(stream);
            }
            self.messages += saved.part.entries.len() as u64;
        }
    }
}

fn checksum(number: u64, payload: &[u8]) -> u64 {
    SipHasher13::new_with_keys(number, 0).hash(payload)
}

/// Encoder of a backup. The caller writes the returned bytes in order.
#[derive(Debug, Default)]
pub struct BackupEncoder {
    frames: u64,
}

impl BackupEncoder {
    /// Encodes the streams of one page of the store.
    pub fn frame(&mut self, streams: &[SavedStream]) -> Vec<u8> {
        self.next(&postcard::to_allocvec(streams).expect("every stream has a postcard form"))
    }

    /// Encodes the end.
    pub fn end(mut self) -> Vec<u8> {
        self.next(&[])
    }

    fn next(&mut self, payload: &[u8]) -> Vec<u8> {
        let start = if self.frames == 0 {
            [&MAGIC[..], &[FORMAT]].concat()
        } else {
            Vec::new()
        };
        let length = payload.len() as u32;
        let sum = checksum(self.frames, payload);
        self.frames += 1;

        [
            &start,
            &length.to_le_bytes()[..],
            &sum.to_le_bytes(),
            payload,
        ]
        .concat()
    }
}

/// Reason why bytes are no complete backup of messages.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// There are no bytes.
    #[error("it is empty")]
    Empty,
    /// The bytes are a backup of the directory.
    #[error("it is a backup of a whole cluster; `switchboard snapshot restore` takes it")]
    Snapshot,
    /// The bytes are something else.
    #[error(
        "it is no backup of messages, as releases up to 0.6.0 wrote them. Unpack a compressed one first"
    )]
    Foreign,
    /// A later release has written the backup.
    #[error(
        "it has format {0}, and this release reads format {FORMAT}; use the release that wrote it"
    )]
    Format(u8),
    /// The end is missing.
    #[error("it is cut off after {0} bytes")]
    Cut(u64),
    /// The frame at this position is wrong.
    #[error("it is damaged in the block that begins at byte {0}")]
    Damaged(u64),
    /// Bytes follow the end.
    #[error("more bytes follow its end at byte {0}")]
    Trailing(u64),
    /// The source has failed.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Reader of a backup, which holds one frame at a time.
#[derive(Debug)]
pub struct BackupReader<R> {
    from: R,
    frames: u64,
    position: u64,
}

impl<R: Read> BackupReader<R> {
    /// Reads the magic and the format.
    ///
    /// # Errors
    /// If the bytes are no backup of messages that this release reads.
    pub fn new(from: R) -> Result<Self, BackupError> {
        let mut reader = Self {
            from,
            frames: 0,
            position: 0,
        };

        let start = reader.up_to(MAGIC.len() + 1)?;
        match start.strip_prefix(MAGIC) {
            Some([FORMAT]) => return Ok(reader),
            Some([format]) => return Err(BackupError::Format(*format)),
            _ => {}
        }

        if start.is_empty() {
            Err(BackupError::Empty)
        } else if MAGIC.starts_with(&start) {
            Err(BackupError::Cut(reader.position))
        } else if start.starts_with(SNAPSHOT_MAGIC) {
            Err(BackupError::Snapshot)
        } else {
            Err(BackupError::Foreign)
        }
    }

    /// Reads and checks the next frame. `None` is the end, after which no call may follow.
    ///
    /// # Errors
    /// If the backup is damaged or cut off, or goes on after its end.
    pub fn next_frame(&mut self) -> Result<Option<Vec<SavedStream>>, BackupError> {
        let start = self.position;
        let head = self.exactly(FRAME_HEAD_BYTES)?;
        let (length, sum) = head.split_first_chunk().expect("the head is complete");
        let length = u32::from_le_bytes(*length) as usize;
        // A damaged length must not decide the size of an allocation.
        if length > FRAME_BYTES_MAX {
            return Err(BackupError::Damaged(start));
        }

        let payload = self.exactly(length)?;
        if checksum(self.frames, &payload).to_le_bytes() != sum {
            return Err(BackupError::Damaged(start));
        }
        self.frames += 1;

        if payload.is_empty() {
            let end = self.position;
            return if self.up_to(1)?.is_empty() {
                Ok(None)
            } else {
                Err(BackupError::Trailing(end))
            };
        }

        match postcard::take_from_bytes::<Vec<SavedStream>>(&payload) {
            Ok((streams, [])) if streams.iter().all(SavedStream::is_valid) => Ok(Some(streams)),
            _ => Err(BackupError::Damaged(start)),
        }
    }

    /// Checks all further frames, and counts their contents.
    ///
    /// # Errors
    /// As for [`Self::next_frame`].
    pub fn verify(mut self) -> Result<BackupTotals, BackupError> {
        let mut totals = BackupTotals::default();
        while let Some(frame) = self.next_frame()? {
            totals.add(&frame);
        }
        Ok(totals)
    }

    fn exactly(&mut self, length: usize) -> Result<Vec<u8>, BackupError> {
        let bytes = self.up_to(length)?;
        if bytes.len() == length {
            Ok(bytes)
        } else {
            Err(BackupError::Cut(self.position))
        }
    }

    fn up_to(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(length);
        let count = self
            .from
            .by_ref()
            .take(length as u64)
            .read_to_end(&mut bytes)?;
        self.position += count as u64;
        Ok(bytes)
    }
}
