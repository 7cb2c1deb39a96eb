//! Settings of scheduled backups.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use switchboard_node::{BackupSchedule, RetentionSettings};

use super::ConfigError;
use super::limits::{check_range, number};
use super::units::{duration, time_text};

/// Heading of these settings in `--help`.
const HEADING: &str = "Backups";

const EVERY_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(30 * 24 * 3600);

/// Each backup lists the whole directory.
const KEEP_RANGE: RangeInclusive<usize> = 1..=10_000;

/// Scheduled backups of a directory node.
#[derive(Debug, Clone, Args)]
pub struct BackupArgs {
    /// Directory for scheduled backups, outside of --data-dir. Nodes may share one
    #[arg(long, help_heading = HEADING, value_name = "DIR", env = "SWITCHBOARD_BACKUP_DIR")]
    pub backup_dir: Option<PathBuf>,

    /// Time between two scheduled backups
    #[arg(long, help_heading = HEADING, value_name = "TIME", env = "SWITCHBOARD_BACKUP_EVERY", default_value = time_text(BackupSchedule::EVERY), value_parser = duration)]
    pub backup_every: Duration,

    /// Number of backups of this cluster that stay in --backup-dir. Without the setting, a higher
    /// value of an earlier start stays [default: 24]
    #[arg(long, help_heading = HEADING, value_name = "N", env = "SWITCHBOARD_BACKUP_KEEP")]
    pub backup_keep: Option<usize>,
}

impl BackupArgs {
    /// Checks the settings for a node with this data directory. `None` means no backups.
    ///
    /// # Errors
    /// The first invalid setting, with the reason.
    pub fn schedule(&self, data_dir: &Path) -> Result<Option<BackupSchedule>, ConfigError> {
        let every = self.backup_every;
        check_range("backup-every", every, EVERY_RANGE, time_text)?;
        if let Some(keep) = self.backup_keep {
            check_range("backup-keep", keep, KEEP_RANGE, number)?;
        }

        let Some(dir) = self.backup_dir.clone() else {
            let usual = RetentionSettings::default().backup_keep();
            if every == BackupSchedule::EVERY && self.backup_keep.is_none_or(|keep| keep == usual) {
                return Ok(None);
            }
            return Err(ConfigError(String::from(
                "--backup-every and --backup-keep have no effect without --backup-dir; name a directory for the backups",
            )));
        };
        if is_inside(&dir, data_dir) {
            return Err(ConfigError(format!(
                "--backup-dir {} is inside --data-dir, which a restore needs empty; give a directory beside it, or better \
                 one on another disk",
                dir.display()
            )));
        }

        Ok(Some(BackupSchedule { dir, every }))
    }
}

/// Whether a path is below a directory, by their texts. The file system is not asked, because a
/// volume that hangs must not keep a node from starting.
fn is_inside(path: &Path, dir: &Path) -> bool {
    let [Ok(path), Ok(dir)] = [path, dir].map(std::path::absolute) else {
        return false;
    };
    path.strip_prefix(dir)
        .is_ok_and(|rest| !rest.starts_with(".."))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: BackupArgs,
    }

    fn schedule(flags: &str) -> Result<Option<BackupSchedule>, ConfigError> {
        Line::parse_from(["node"].into_iter().chain(flags.split_whitespace()))
            .args
            .schedule(Path::new("data"))
    }

    #[test]
    fn settings_that_would_make_no_lasting_backups_are_refused() {
        assert_eq!(schedule(""), Ok(None));
        for dir in ["data-backups", "data/../backups", "."] {
            let expected = BackupSchedule {
                dir: dir.into(),
                every: Duration::from_secs(3600),
            };
            assert_eq!(schedule(&format!("--backup-dir {dir}")), Ok(Some(expected)));
        }
        for (flags, why) in [
            ("--backup-every 5m", "without --backup-dir"),
            ("--backup-dir b --backup-keep 0", "--backup-keep is 1 to"),
            (
                "--backup-dir b --backup-every 0s",
                "--backup-every is 1s to",
            ),
            ("--backup-dir ./data/backups", "inside --data-dir"),
            ("--backup-dir data/", "inside --data-dir"),
        ] {
            let refused = schedule(flags).unwrap_err();
            assert!(refused.0.contains(why), "{flags}: {refused}");
        }
    }
}
