//! Free space for the data directory, and what stops when it runs out.
//!
//! A log that meets a full disk has to end its process. To prevent that, a part of the space is a
//! reserve:
//!
//! | free space below | what stops |
//! |---|---|
//! | the reserve | ordinary proposals; leading and standing for election, if others have space |
//! | a quarter of it | entries that end or free something, entries of a leader, all snapshots |
//! | a sixteenth of it | the log's writer, before entries that were accepted already |
//!
//! Reads, heartbeats and votes go on, and with them the leases. Only a vote behind waiting entries
//! waits with them, because the log has one order. Everything resumes by itself once there is space
//! again. If something else fills the disk faster than that, a write fails, and the process ends as
//! with any broken disk.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{error, info, warn};

/// Interval at which the free space is checked. A disk takes a good part of a second to write the
/// default reserve.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Divisor of the reserve: that much more than the reserve must be free before proposals are
/// accepted again, which prevents flapping.
const RELIEF_PARTS: u64 = 4;

/// Divisor of the reserve: entries that end or free something, entries of a leader and snapshots
/// leave that much of it free.
const ESSENTIAL_PART: u64 = 4;

/// Divisor of the reserve: entries that the log has accepted leave that much of it free. At the
/// default, this holds one append of the largest size.
const LOG_PART: u64 = 16;

/// Free space at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    /// The data directory.
    pub dir: PathBuf,
    /// Bytes that are free there.
    pub free: u64,
    /// Bytes that are kept free.
    pub reserve: u64,
    /// Whether proposals are refused because of that.
    pub short: bool,
}

/// Monitor of the free space, for everything that writes.
pub(crate) struct SpaceMonitor {
    dir: PathBuf,
    reserve: u64,
    free: watch::Sender<u64>,
    short: AtomicBool,
    /// Whether waits for space have ended, because the replica stops.
    closed: Mutex<bool>,
    changed: Condvar,
}

impl SpaceMonitor {
    pub(crate) fn new(dir: &Path, reserve: u64) -> SpaceMonitor {
        let monitor = SpaceMonitor {
            dir: dir.to_owned(),
            reserve,
            free: watch::Sender::new(u64::MAX),
            short: AtomicBool::new(false),
            closed: Mutex::new(false),
            changed: Condvar::new(),
        };
        monitor.refresh();
        monitor
    }

    /// Asks the file system for the free space. An error counts as enough space: a write will show
    /// the truth.
    pub(crate) fn refresh(&self) -> u64 {
        let free = match fs2::available_space(&self.dir) {
            Ok(free) => free,
            Err(e) => {
                // A failure leaves `u64::MAX` behind, so it is logged once.
                if *self.free.borrow() != u64::MAX {
                    error!(
                        dir = %self.dir.display(),
                        error = %e,
                        "can't determine the free space; check the disk"
                    );
                }
                u64::MAX
            }
        };

        let enough = self.reserve.saturating_add(self.reserve / RELIEF_PARTS);
        let short = free < self.reserve || (free < enough && self.short.load(Relaxed));
        if self.short.swap(short, Relaxed) != short {
            let dir = self.dir.display();
            let reserve = self.reserve;
            if short {
                warn!(
                    %dir,
                    free,
                    reserve,
                    "the disk is nearly full: new writes are refused; free some space there"
                );
            } else {
                info!(%dir, free, reserve, "there is space again: new writes are accepted");
            }
        }

        self.free
            .send_if_modified(|known| std::mem::replace(known, free) != free);
        free
    }

    /// Free space, as last checked.
    pub(crate) fn last_checked(&self) -> Space {
        let free = *self.free.borrow();
        Space {
            dir: self.dir.clone(),
            free,
            reserve: self.reserve,
            short: self.is_short(),
        }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.short.load(Relaxed)
    }

    /// Whether only entries that the log has accepted already may still be written.
    pub(crate) fn is_exhausted(&self) -> bool {
        *self.free.borrow() < self.reserve / ESSENTIAL_PART
    }

    /// Whether `bytes` of a snapshot may still be written.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        self.refresh() >= bytes.saturating_add(self.reserve / ESSENTIAL_PART)
    }

    /// Waits until `bytes` of a snapshot may be written. Returns false if the replica stops before.
    pub(crate) async fn wait_for_room(&self, bytes: u64) -> bool {
        let mut free = self.free.subscribe();
        let enough = bytes.saturating_add(self.reserve / ESSENTIAL_PART);
        let woken = free
            .wait_for(|free| *free >= enough || self.is_closed())
            .await
            .is_ok();
        woken && !self.is_closed()
    }

    /// Bytes of entries that the log may write now.
    pub(crate) fn log_room(&self) -> u64 {
        self.refresh().saturating_sub(self.reserve / LOG_PART)
    }

    /// Blocks the log's thread until `bytes` of entries fit, or the replica stops. Returns the
    /// available room.
    pub(crate) fn wait_for_log_room(&self, bytes: u64) -> u64 {
        let mut room = self.log_room();
        if room >= bytes {
            return room;
        }

        warn!(dir = %self.dir.display(), bytes, "the log waits for space; free some there");
        let mut closed = self
            .closed
            .lock()
            .expect("nothing panics while it holds this");
        while !*closed && room < bytes {
            closed = self
                .changed
                .wait_timeout(closed, CHECK_INTERVAL)
                .expect("nothing panics while it holds this")
                .0;
            room = self.log_room();
        }
        room
    }

    fn is_closed(&self) -> bool {
        *self
            .closed
            .lock()
            .expect("nothing panics while it holds this")
    }

    /// Ends all waits for space.
    pub(crate) fn close(&self) {
        *self
            .closed
            .lock()
            .expect("nothing panics while it holds this") = true;
        self.changed.notify_all();
        // Wakes the tasks in `wait_for_room`.
        self.free.send_modify(|_| ());
    }

    /// Writer that fails before the reserve is used up.
    pub(crate) fn checked<W: Write>(&self, to: W) -> SpaceCheckedWriter<'_, W> {
        SpaceCheckedWriter { to, monitor: self }
    }
}

/// Writer that checks the free space before each write. See [`SpaceMonitor::checked`].
pub(crate) struct SpaceCheckedWriter<'a, W> {
    to: W,
    monitor: &'a SpaceMonitor,
}

impl<W> SpaceCheckedWriter<'_, W> {
    pub(crate) fn into_inner(self) -> W {
        self.to
    }
}

impl<W: Write> Write for SpaceCheckedWriter<'_, W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.monitor.has_room_for(bytes.len() as u64) {
            return Err(io::Error::new(
                io::ErrorKind::StorageFull,
                "it would use up the space that is kept free",
            ));
        }
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}
