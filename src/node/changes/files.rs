//! Files with the retained changes that a snapshot covers. The log has the later ones, so the two
//! together bring all changes back after any stop.
//!
//! Each file is a [`Segment`], and its name has the cluster and the range of revisions. The state
//! never depends on these files: a node goes on without one that it can't write or read.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use switchboard_directory::Revision;
use switchboard_runtime::lock::Lock;
use switchboard_runtime::net::LogThrottle;

use super::hub::WatchHub;
use super::segment::Segment;

/// Folder of the files in a data directory.
pub(crate) const FOLDER: &str = "events";

const SUFFIX: &str = ".events";
const TEMPORARY: &str = "next.tmp";

/// Size below which a file is written again with the next changes. This limits the number of files
/// however frequent snapshots are.
const SMALL_FILE_BYTES: u64 = 32 << 10;

/// Files with the changes of a hub. All calls block.
#[derive(Debug)]
pub(crate) struct SegmentFiles {
    dir: PathBuf,
    hub: Arc<WatchHub>,
    /// Latest listing. The lock also keeps two writers apart.
    listing: Lock<Option<Listing>>,
    failures: LogThrottle,
}

/// Files of one cluster, by their last revision.
#[derive(Debug)]
struct Listing(BTreeMap<Revision, SegmentFile>);

#[derive(Debug, Clone)]
struct SegmentFile {
    after: Revision,
    until: Revision,
    path: PathBuf,
}

impl SegmentFiles {
    pub(crate) fn new(data_dir: &Path, hub: Arc<WatchHub>) -> Self {
        Self {
            dir: data_dir.join(FOLDER),
            hub,
            listing: Lock::default(),
            failures: LogThrottle::default(),
        }
    }

    /// Makes the retained changes up to `until` durable, with at most `room` new bytes, and removes
    /// the files of changes that are no longer retained.
    pub(crate) fn save(&self, cluster_id: u64, until: Revision, room: u64) {
        let mut listing = self.listing.lock();
        *listing = None;

        if let Err(error) = self.write_missing(cluster_id, until, room)
            && self.failures.is_due()
        {
            tracing::warn!(
                dir = %self.dir.display(),
                %error,
                "retained events can't be stored; the next snapshot tries again, and a restart before \
                 that has to get them from other nodes"
            );
        }
    }

    /// Removes the changes up to the floor of the hub from the files.
    pub(super) fn cut_at_floor(&self, cluster_id: u64) -> io::Result<()> {
        let mut cached = self.listing.lock();
        *cached = None;
        let Some(floor) = self.hub.final_floor() else {
            return Ok(());
        };

        let mut listing = Listing::of(&self.dir, cluster_id)?;
        listing.remove_within(0, floor)?;
        let Some(file) = listing.covering(floor) else {
            return Ok(());
        };

        let mut segment = file.segment()?;
        segment.changes.retain(|change| change.revision > floor);
        segment.after = floor;
        self.write(&file_name(cluster_id, &segment), &segment.encode())?;
        fs::remove_file(&file.path)
    }

    /// Erases the names and texts of removed apps from the files.
    pub(super) fn erase_removed_apps(&self, cluster_id: u64) -> io::Result<()> {
        // Each file has its own turn, so that a snapshot does not wait for all of them.
        let mut after = 0;
        loop {
            let _writer = self.listing.lock();
            let listing = Listing::of(&self.dir, cluster_id)?;
            let applied = self.hub.follow().borrow().applied;
            let next = listing.0.range(after + 1..).next();
            let Some((_, file)) = next.filter(|(until, _)| **until <= applied) else {
                return Ok(());
            };
            after = file.until;

            let mut segment = file.segment()?;
            if self
                .hub
                .live_apps()
                .is_some_and(|live| segment.erase(&live))
            {
                self.write(&file_name(cluster_id, &segment), &segment.encode())?;
            }
        }
    }

    /// Reads the changes up to `until` from the file that has this revision, if there is one.
    pub(crate) fn read(&self, cluster_id: u64, until: Revision) -> Option<Segment> {
        let mut listing = self.listing.lock();
        if listing.is_none() {
            *listing = Listing::of(&self.dir, cluster_id)
                .inspect_err(|error| report_unreadable(&self.dir, error))
                .ok();
        }

        let path = listing.as_ref()?.covering(until)?.path.clone();
        let decode = |bytes: Vec<u8>| Segment::decode_for(&bytes, until, Some(self.hub.key));
        let error = match fs::read(&path).and_then(decode) {
            Ok(segment) => return Some(segment),
            Err(error) => error,
        };

        report_unreadable(&path, &error);
        if error.kind() == io::ErrorKind::InvalidData {
            // Its name would keep the changes from being written again. A failure shows then.
            let _ = fs::remove_file(&path);
        }
        *listing = None;
        None
    }

    /// Goes back from `until`, and writes each range that no file has.
    fn write_missing(&self, cluster_id: u64, mut until: Revision, mut room: u64) -> io::Result<()> {
        let mut listing = Listing::of(&self.dir, cluster_id)?;
        // A backfill still needs the files below the floor.
        if let Some(floor) = self.hub.final_floor() {
            listing.remove_within(0, floor)?;
        }

        loop {
            if let Some(file) = listing.covering(until) {
                until = file.after;
                continue;
            }
            let Some(mut segment) = self.hub.segment(listing.start_for(until)?, until) else {
                return Ok(());
            };

            if let Some(live) = self.hub.live_apps() {
                segment.erase(&live);
            }
            let bytes = segment.encode();
            room = room
                .checked_sub(bytes.len() as u64)
                .ok_or(io::ErrorKind::StorageFull)?;
            self.write(&file_name(cluster_id, &segment), &bytes)?;

            // A segment that reaches the floor also replaces a file that begins below the floor.
            let replaced_after = match self.hub.final_floor() {
                Some(floor) if segment.after <= floor => 0,
                _ => segment.after,
            };
            listing.remove_within(replaced_after, until)?;
            until = segment.after;
        }
    }

    fn write(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        if !self.dir.exists() {
            switchboard_raft::make_private(&self.dir)?;
            File::open(self.dir.join(".."))?.sync_all()?;
        }

        let temporary = self.dir.join(TEMPORARY);
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;

        fs::rename(temporary, self.dir.join(name))?;
        File::open(&self.dir)?.sync_all()
    }
}

impl SegmentFile {
    fn segment(&self) -> io::Result<Segment> {
        Segment::decode(&fs::read(&self.path)?, self.until)
    }
}

impl Listing {
    /// Lists a folder, and removes the files that a former cluster has left there.
    fn of(dir: &Path, cluster_id: u64) -> io::Result<Self> {
        let mut files = BTreeMap::new();
        if !dir.try_exists()? {
            return Ok(Self(files));
        }

        for entry in fs::read_dir(dir)? {
            let Some((cluster, file)) = parse_name(entry?.path()) else {
                continue;
            };
            if cluster == cluster_id {
                files.insert(file.until, file);
            } else {
                fs::remove_file(file.path)?;
            }
        }
        Ok(Self(files))
    }

    /// File that has a revision.
    fn covering(&self, revision: Revision) -> Option<&SegmentFile> {
        let (_, file) = self.0.range(revision..).next()?;
        (file.after < revision).then_some(file)
    }

    /// Revision after which a new file up to `until` begins, at the earliest.
    fn start_for(&self, until: Revision) -> io::Result<Revision> {
        let Some((_, previous)) = self.0.range(..until).next_back() else {
            return Ok(0);
        };

        if previous.path.metadata()?.len() < SMALL_FILE_BYTES {
            Ok(previous.after)
        } else {
            Ok(previous.until)
        }
    }

    /// Removes the files that have no revision outside of this range.
    fn remove_within(&mut self, after: Revision, until: Revision) -> io::Result<()> {
        for (_, file) in self.0.extract_if(..=until, |_, file| file.after >= after) {
            fs::remove_file(file.path)?;
        }
        Ok(())
    }
}

fn file_name(cluster_id: u64, segment: &Segment) -> String {
    let Segment { after, until, .. } = segment;
    format!("{cluster_id:016x}-{after:020}-{until:020}{SUFFIX}")
}

/// Cluster and range in the name of a file.
fn parse_name(path: PathBuf) -> Option<(u64, SegmentFile)> {
    let name = path.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    let (cluster, range) = name.split_once('-')?;
    let (after, until) = range.split_once('-')?;

    let cluster = u64::from_str_radix(cluster, 16).ok()?;
    let file = SegmentFile {
        after: after.parse().ok()?,
        until: until.parse().ok()?,
        path,
    };
    Some((cluster, file))
}

fn report_unreadable(path: &Path, error: &io::Error) {
    tracing::warn!(
        path = %path.display(),
        %error,
        "retained events can't be read; this node asks the others for them"
    );
}
