//! Steps of a move or a compaction on the store's thread.

use std::fs;

use switchboard_wire::store_copy::CopyPiece;
use switchboard_wire::store_link::FirstAppend;

use super::copy::{IncomingCopy, OutgoingCopy};
use super::error::EngineError;
use super::file::{StoreFile, catch_panic};
use super::folder::{self, ARRIVED, DAMAGED, Handover, INCOMING, NAME};
use super::worker::FileWorker;

/// Lengths of the file around a compaction.
pub(super) struct Compaction {
    pub(super) bytes_before: u64,
    pub(super) bytes_after: u64,
}

impl FileWorker {
    fn open_file(&mut self) -> Result<&mut StoreFile, EngineError> {
        match (&mut self.file, &self.failure) {
            (Some(file), _) => Ok(file),
            (None, Some(failure)) => Err(failure.error()),
            (None, None) => Err(EngineError::NotOpen),
        }
    }

    /// Opens the store: the file that is there, or else a complete copy, or else an empty one.
    pub(super) fn admit(&mut self) -> Result<(), EngineError> {
        let dir = &self.settings.dir;
        if !dir.join(NAME).exists() && dir.join(ARRIVED).exists() {
            folder::rename(dir, ARRIVED, NAME).map_err(EngineError::file)?;
            tracing::info!("the message store has moved to this node");
        } else {
            self.discard_copies()?;
        }

        self.move_state.serves = true;
        self.round(Vec::new());
        Ok(())
    }

    pub(super) fn discard_copies(&mut self) -> Result<(), EngineError> {
        self.move_state.incoming = None;
        self.move_state.arrived = None;

        for name in [INCOMING, ARRIVED] {
            folder::remove(&self.settings.dir, name).map_err(EngineError::file)?;
        }
        Ok(())
    }

    /// Closes and removes a store that the cluster no longer uses here.
    pub(super) fn remove_former_store(&mut self) -> Result<(), EngineError> {
        self.close();
        folder::remove_former_store(&self.settings.dir).map_err(EngineError::file)
    }

    /// Makes room for another store. A file that was never handed over has the only copy of its
    /// messages, and stays for their rescue.
    pub(super) fn clear_folder(&mut self) -> Result<(), EngineError> {
        if !self.settings.dir.join(NAME).exists() {
            return self.remove_former_store();
        }

        self.close();
        self.discard_copies()?;

        let to = &self.settings.former_dir;
        folder::set_aside(&self.settings.dir, to).map_err(|source| EngineError::FormerStore {
            to: to.clone(),
            source,
        })?;
        tracing::warn!(
            to = %to.display(),
            "a former message store was set aside for the one that arrives; `switchboard messages save --data-dir` \
             rescues its messages"
        );
        Ok(())
    }

    /// Begins to read a copy, and returns the size of the records.
    pub(super) fn begin_copy(&mut self, id: u64) -> Result<u64, EngineError> {
        let file = self.open_file()?;
        file.copy = Some(OutgoingCopy::new(id));
        Ok(file.state.bytes)
    }

    /// Reads the next piece. From the last one on, and maybe earlier, the store pauses.
    pub(super) fn next_piece(&mut self) -> Result<CopyPiece, EngineError> {
        let file = self.open_file()?;
        let table = file.snapshot().map_err(EngineError::file)?;
        let copy = file.copy.as_mut().ok_or(EngineError::ReopenedDuringCopy)?;

        let piece = catch_panic(|| copy.next(&table)).map_err(EngineError::file)?;
        self.move_state.serves = !copy.needs_pause;
        Ok(piece)
    }

    /// Gives a copy up, and serves again.
    pub(super) fn abandon_copy(&mut self) -> Result<(), EngineError> {
        if let Some(file) = &mut self.file {
            file.copy = None;
        }
        self.move_state.serves = true;
        self.discard_copies()
    }

    /// Ends the service of this node, also for the time after a restart.
    pub(super) fn hand_over(&mut self, handover: Handover) -> Result<(), EngineError> {
        if let Err(error) = folder::rename(&self.settings.dir, NAME, &handover.name()) {
            // Only the sync may have failed.
            let _ = self.take_back(handover);
            return Err(EngineError::file(error));
        }

        self.close();
        Ok(())
    }

    pub(super) fn take_back(&mut self, handover: Handover) -> Result<(), EngineError> {
        folder::rename(&self.settings.dir, &handover.name(), NAME).map_err(EngineError::file)
    }

    /// Begins to write a copy of records with this size.
    pub(super) fn expect_copy(&mut self, id: u64, bytes: u64) -> Result<(), EngineError> {
        self.move_state.incoming = None;
        self.check_disk(bytes)?;

        let incoming = catch_panic(|| IncomingCopy::create(&self.settings.dir, id));
        self.move_state.incoming = Some(incoming.map_err(EngineError::copy)?);
        Ok(())
    }

    /// Writes a piece. After the last one, the copy is complete on the disk.
    pub(super) fn write_piece(&mut self, piece: &CopyPiece) -> Result<(), EngineError> {
        let incoming = self
            .move_state
            .incoming
            .take_if(|incoming| incoming.is_next(piece));
        let mut incoming = incoming.ok_or(EngineError::UnexpectedPiece)?;

        self.check_disk(0)?;
        catch_panic(|| incoming.write(piece)).map_err(EngineError::copy)?;

        if piece.is_last {
            folder::rename(&self.settings.dir, INCOMING, ARRIVED).map_err(EngineError::copy)?;
            self.move_state.arrived = Some(incoming.database);
        } else {
            self.move_state.incoming = Some(incoming);
        }
        Ok(())
    }

    /// Checks that a copy leaves the log as much room as a full store does.
    fn check_disk(&self, bytes: u64) -> Result<(), EngineError> {
        let disk = (self.settings.disk)();
        let needed = disk
            .reserve
            .saturating_add(disk.reserve / 2)
            .saturating_add(bytes);
        if disk.free < needed {
            return Err(EngineError::NoRoomForCopy {
                free: disk.free,
                needed,
            });
        }
        Ok(())
    }

    /// Serves from the complete copy instead of the file.
    pub(super) fn replace_file(&mut self) -> Result<Compaction, EngineError> {
        let dir = self.settings.dir.clone();
        let length = || {
            fs::metadata(dir.join(NAME))
                .map(|file| file.len())
                .map_err(EngineError::file)
        };
        let bytes_before = length()?;

        // A failure may leave either file under the name, so the next round opens that name.
        let _former = self.file.take();
        folder::rename(&dir, ARRIVED, NAME).map_err(EngineError::file)?;
        self.move_state.serves = true;
        self.round(Vec::new());

        folder::remove(&dir, DAMAGED).map_err(EngineError::file)?;
        Ok(Compaction {
            bytes_before,
            bytes_after: length()?,
        })
    }

    /// First message of a stream, if the incarnation `after` directly precedes this one.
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
