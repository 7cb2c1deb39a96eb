//! Limits beyond which a node deletes changes, audit records and backups.
//!
//! A start without a setting must not delete what the setting has kept. So the data directory
//! records each limit above its default, and only a lower setting lowers it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;

/// Name of the file in the data directory.
const FILE: &str = "retention";

/// Version of that file.
const FORMAT: u32 = 1;

const DAY_S: u64 = 24 * 3600;

/// Limits as the operator has set them. `None` is a setting that was left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetentionSettings {
    /// Maximum changes retained for watches and histories.
    pub retain_events: Option<usize>,
    /// Maximum memory of these changes, in estimated bytes. The first limit reached applies.
    pub retain_bytes: Option<u64>,
    /// Maximum age of these changes.
    pub retain_age: Option<Duration>,
    /// Time for which audit records are retained.
    pub audit_keep: Option<Duration>,
    /// Number of scheduled backups that stay.
    pub backup_keep: Option<usize>,
}

/// Content of the file.
#[derive(Serialize, Deserialize)]
struct Record {
    format: u32,
    #[serde(flatten)]
    limits: RetentionSettings,
}

impl RetentionSettings {
    /// Maximum changes in effect.
    pub fn retain_events(&self) -> usize {
        self.retain_events.unwrap_or(1_000_000)
    }

    /// Maximum memory of changes in effect.
    pub fn retain_bytes(&self) -> u64 {
        self.retain_bytes.unwrap_or(256 << 20)
    }

    /// Maximum age of changes in effect.
    pub fn retain_age(&self) -> Duration {
        self.retain_age.unwrap_or(Duration::from_secs(30 * DAY_S))
    }

    /// Maximum age of audit records in effect.
    pub fn audit_keep(&self) -> Duration {
        self.audit_keep.unwrap_or(Duration::from_secs(30 * DAY_S))
    }

    /// Number of backups in effect.
    pub fn backup_keep(&self) -> usize {
        self.backup_keep.unwrap_or(24)
    }

    /// Completes these settings with the limits that earlier starts have recorded in `data_dir`.
    pub(super) fn or_recorded(self, data_dir: &Path) -> io::Result<Self> {
        let recorded = read(data_dir)?;
        let limits = Self {
            retain_events: self.retain_events.or(recorded.retain_events),
            retain_bytes: self.retain_bytes.or(recorded.retain_bytes),
            retain_age: self.retain_age.or(recorded.retain_age),
            audit_keep: self.audit_keep.or(recorded.audit_keep),
            backup_keep: self.backup_keep.or(recorded.backup_keep),
        };

        if limits != self {
            tracing::info!(
                retain_events = limits.retain_events(),
                retain_bytes = limits.retain_bytes(),
                retain_age_s = limits.retain_age().as_secs(),
                audit_keep_s = limits.audit_keep().as_secs(),
                backup_keep = limits.backup_keep(),
                "a limit that is not set keeps the higher value of an earlier start; set it to lower it"
            );
        }
        Ok(limits)
    }

    /// Records the limits that exceed their defaults. The caller holds the lock of `data_dir`.
    pub(super) fn record(self, data_dir: &Path) -> io::Result<()> {
        let limits = self.above_defaults();
        if limits == read(data_dir)? {
            return Ok(());
        }

        let mut draft = NamedTempFile::new_in(data_dir)?;
        draft.write_all(&limits.to_file())?;
        draft.as_file().sync_all()?;
        draft.persist(data_dir.join(FILE))?;
        File::open(data_dir)?.sync_all()
    }

    fn above_defaults(self) -> Self {
        fn above<T: PartialOrd>(limit: Option<T>, default: &T) -> Option<T> {
            limit.filter(|limit| limit > default)
        }

        let defaults = Self::default();
        Self {
            retain_events: above(self.retain_events, &defaults.retain_events()),
            retain_bytes: above(self.retain_bytes, &defaults.retain_bytes()),
            retain_age: above(self.retain_age, &defaults.retain_age()),
            audit_keep: above(self.audit_keep, &defaults.audit_keep()),
            backup_keep: above(self.backup_keep, &defaults.backup_keep()),
        }
    }

    pub(super) fn to_file(self) -> Vec<u8> {
        let record = Record {
            format: FORMAT,
            limits: self,
        };
        serde_json::to_vec(&record).expect("numbers have a JSON form")
    }

    pub(super) fn from_file(bytes: &[u8]) -> Result<Self, String> {
        let record: Record = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
        if record.format != FORMAT {
            return Err(format!("format {}, not {FORMAT}", record.format));
        }
        Ok(record.limits)
    }
}

fn read(data_dir: &Path) -> io::Result<RetentionSettings> {
    let path = data_dir.join(FILE);
    let limits = match fs::read(&path) {
        Ok(bytes) => RetentionSettings::from_file(&bytes),
        // The log names a data directory that is none.
        Err(_) if !path.exists() => Ok(RetentionSettings::default()),
        Err(error) => Err(error.to_string()),
    };

    limits.map_err(|why| {
        io::Error::other(format!(
            "{} can't be read: {why}; delete it, and give the node its limits of retention again",
            path.display()
        ))
    })
}
