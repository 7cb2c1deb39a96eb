//! Steps of a move or a compaction on the store's thread. Errors are sentences for the operator.

use std::fmt::Display;
use std::fs;

use redb::Database;
use switchboard_wire::store_copy::CopyPiece;
use switchboard_wire::store_link::FirstAppend;

use super::copy::{IncomingCopy, OutgoingCopy};
use super::file::{DAMAGED, NAME, StoreFile, guarded};
use super::folder::{self, ARRIVED, Handover, INCOMING};
use super::worker::Worker;

/// State of the thread towards moves.
#[derive(Default)]
pub(super) struct Custody {
    /// Whether the thread may open the file and answer requests.
    pub(super) serves: bool,
    incoming: Option<IncomingCopy>,
    /// Complete copy, which needs no check while it stays open.
    pub(super) arrived: Option<Database>,
}

fn of_file(error: impl Display) -> String {
    format!("the message store can't use its file: {error}")
}

fn of_copy(error: impl Display) -> String {
    format!("the copy can't be written: {error}")
}

impl Worker {
    fn open_file(&mut self) -> Result<&mut StoreFile, String> {
        let why = self
            .failure
            .as_ref()
            .map_or("the message store is not open", |(_, why)| why);
        self.file.as_mut().ok_or_else(|| why.to_owned())
    }

    /// Opens the store: the file that is there, or else a complete copy, or else an empty one.
    pub(super) fn admit(&mut self) -> Result<(), String> {
        let dir = &self.settings.dir;
        if !dir.join(NAME).exists() && dir.join(ARRIVED).exists() {
            folder::rename(dir, ARRIVED, NAME).map_err(of_file)?;
            tracing::info!("the message store has moved to this node");
        } else {
            self.discard_copies()?;
        }
        self.custody.serves = true;
        self.round(Vec::new());
        Ok(())
    }

    pub(super) fn discard_copies(&mut self) -> Result<(), String> {
        (self.custody.incoming, self.custody.arrived) = (None, None);
        [INCOMING, ARRIVED]
            .iter()
            .try_for_each(|name| folder::remove(&self.settings.dir, name))
            .map_err(of_file)
    }

    /// Closes and removes a store that the cluster no longer uses here.
    pub(super) fn remove_former_store(&mut self) -> Result<(), String> {
        self.close();
        folder::remove_former_store(&self.settings.dir).map_err(of_file)
    }

    /// Makes room for another store. A file that was never handed over has the only copy of its
    /// messages, and stays for their rescue.
    pub(super) fn clear_folder(&mut self) -> Result<(), String> {
        if !self.settings.dir.join(NAME).exists() {
            return self.remove_former_store();
        }
        self.close();
        self.discard_copies()?;
        let (dir, to) = (&self.settings.dir, self.settings.former_dir.display());
        folder::set_aside(dir, &self.settings.former_dir).map_err(|error| {
            format!("it has a former store, which can't be moved to {to}: {error}; rescue its messages, and delete it")
        })?;
        tracing::warn!(
            %to,
            "a former message store was set aside for the one that arrives; `switchboard messages save --data-dir` \
             rescues its messages"
        );
        Ok(())
    }

    /// Begins to read a copy, and returns the size of the records.
    pub(super) fn begin_copy(&mut self, id: u64) -> Result<u64, String> {
        let file = self.open_file()?;
        file.copy = Some(OutgoingCopy::new(id));
        Ok(file.state.bytes)
    }

    /// Reads the next piece. From the last one on, and maybe earlier, the store pauses.
    pub(super) fn next_piece(&mut self) -> Result<CopyPiece, String> {
        let file = self.open_file()?;
        let table = file.snapshot().map_err(of_file)?;
        let copy = file
            .copy
            .as_mut()
            .ok_or("the file of the message store has failed during the copy")?;
        let piece = guarded(|| copy.next(&table)).map_err(of_file)?;
        self.custody.serves = !copy.needs_pause;
        Ok(piece)
    }

    /// Gives a copy up, and serves again.
    pub(super) fn abandon_copy(&mut self) -> Result<(), String> {
        self.file.iter_mut().for_each(|file| file.copy = None);
        self.custody.serves = true;
        self.discard_copies()
    }

    /// Ends the service of this node, also for the time after a restart.
    pub(super) fn hand_over(&mut self, handover: Handover) -> Result<(), String> {
        if let Err(error) = folder::rename(&self.settings.dir, NAME, &handover.name()) {
            // Only the sync may have failed.
            let _ = self.take_back(handover);
            return Err(of_file(error));
        }
        self.close();
        Ok(())
    }

    pub(super) fn take_back(&mut self, handover: Handover) -> Result<(), String> {
        folder::rename(&self.settings.dir, &handover.name(), NAME).map_err(of_file)
    }

    /// Begins to write a copy of records with this size.
    pub(super) fn expect_copy(&mut self, id: u64, bytes: u64) -> Result<(), String> {
        self.custody.incoming = None;
        self.check_disk(bytes)?;
        self.custody.incoming =
            Some(guarded(|| IncomingCopy::create(&self.settings.dir, id)).map_err(of_copy)?);
        Ok(())
    }

    /// Writes a piece. After the last one, the copy is complete on the disk.
    pub(super) fn write_piece(&mut self, piece: &CopyPiece) -> Result<(), String> {
        let incoming = self
            .custody
            .incoming
            .take_if(|incoming| incoming.is_next(piece));
        let mut incoming = incoming.ok_or("the node has restarted or given the copy up")?;
        self.check_disk(0)?;
        guarded(|| incoming.write(piece)).map_err(of_copy)?;
        if piece.is_last {
            folder::rename(&self.settings.dir, INCOMING, ARRIVED).map_err(of_copy)?;
            self.custody.arrived = Some(incoming.database);
        } else {
            self.custody.incoming = Some(incoming);
        }
        Ok(())
    }

    /// Checks that a copy leaves the log as much room as a full store does.
    fn check_disk(&self, bytes: u64) -> Result<(), String> {
        let disk = (self.settings.disk)();
        let needed = disk
            .reserve
            .saturating_add(disk.reserve / 2)
            .saturating_add(bytes);
        if disk.free < needed {
            return Err(format!(
                "its disk has {} bytes free, and the copy needs {needed}; free some space",
                disk.free
            ));
        }
        Ok(())
    }

    /// Serves from the complete copy instead of the file. Returns the lengths of both.
    pub(super) fn replace_file(&mut self) -> Result<(u64, u64), String> {
        let dir = self.settings.dir.clone();
        let length = || {
            fs::metadata(dir.join(NAME))
                .map(|file| file.len())
                .map_err(of_file)
        };
        let before = length()?;
        // A failure may leave either file under the name, so the next round opens that name.
        let _former = self.file.take();
        folder::rename(&dir, ARRIVED, NAME).map_err(of_file)?;
        self.custody.serves = true;
        self.round(Vec::new());
        folder::remove(&dir, DAMAGED).map_err(of_file)?;
        Ok((before, length()?))
    }

    pub(super) fn first_append(&self, key: &str, after: u64) -> FirstAppend {
        let follows = |file: &&StoreFile| {
            file.state
                .checkpoints
                .get(1)
                .is_some_and(|checkpoint| checkpoint.incarnation == after)
        };
        self.file
            .as_ref()
            .filter(follows)
            .map_or(FirstAppend::Unknown, |file| file.first_appends.of(key))
    }
}
