//! Back end of redb that leaves its file as it is. The file of a node that was killed needs a
//! repair before it can be read, and the few pages of that repair stay in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

use redb::{BackendError, StorageBackend};
use switchboard_runtime::lock::Lock;

const BLOCK_BYTES: u64 = 4096;

/// File with changes in memory.
#[derive(Debug)]
pub(super) struct Overlay {
    file: File,
    changes: Lock<Changes>,
}

#[derive(Debug)]
struct Changes {
    length: u64,
    /// Bytes of the file that no change of the length has cut off.
    file_bytes: u64,
    /// Changed blocks by their offsets.
    blocks: BTreeMap<u64, Vec<u8>>,
}

impl Overlay {
    pub(super) fn new(file: File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self {
            file,
            changes: Lock::new(Changes {
                length,
                file_bytes: length,
                blocks: BTreeMap::new(),
            }),
        })
    }

    /// Reads from the file, and zeros beyond its first `file_bytes` bytes.
    fn read_file(&self, file_bytes: u64, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (stored, beyond) =
            out.split_at_mut(file_bytes.saturating_sub(offset).min(out.len() as u64) as usize);
        beyond.fill(0);
        self.file.read_exact_at(stored, offset)
    }
}

/// Overlap of a buffer with one block.
struct Overlap {
    /// Offset of the block in the file.
    block: u64,
    in_block: Range<usize>,
    in_buffer: Range<usize>,
}

/// Blocks that a buffer at this offset touches.
fn blocks_of(offset: u64, length: usize) -> impl Iterator<Item = Overlap> {
    let end = offset + length as u64;
    (offset - offset % BLOCK_BYTES..end)
        .step_by(BLOCK_BYTES as usize)
        .map(move |block| {
            let from = offset.max(block);
            let to = end.min(block + BLOCK_BYTES);
            Overlap {
                block,
                in_block: (from - block) as usize..(to - block) as usize,
                in_buffer: (from - offset) as usize..(to - offset) as usize,
            }
        })
}

impl StorageBackend for Overlay {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.changes.lock().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let changes = self.changes.lock();
        if offset.saturating_add(out.len() as u64) > changes.length {
            return Err(BackendError::Io(io::ErrorKind::UnexpectedEof.into()));
        }

        self.read_file(changes.file_bytes, offset, out)
            .map_err(BackendError::Io)?;
        for overlap in blocks_of(offset, out.len()) {
            if let Some(changed) = changes.blocks.get(&overlap.block) {
                out[overlap.in_buffer].copy_from_slice(&changed[overlap.in_block]);
            }
        }
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut changes = self.changes.lock();
        changes.length = length;
        changes.file_bytes = changes.file_bytes.min(length);

        changes.blocks.retain(|block, _| *block < length);
        if let Some(last) = changes.blocks.get_mut(&(length - length % BLOCK_BYTES)) {
            last[(length % BLOCK_BYTES) as usize..].fill(0);
        }
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let changes = &mut *self.changes.lock();
        for overlap in blocks_of(offset, data.len()) {
            let changed = match changes.blocks.entry(overlap.block) {
                Entry::Occupied(changed) => changed.into_mut(),
                Entry::Vacant(place) => {
                    let mut stored = vec![0; BLOCK_BYTES as usize];
                    self.read_file(changes.file_bytes, overlap.block, &mut stored)
                        .map_err(BackendError::Io)?;
                    place.insert(stored)
                }
            };
            changed[overlap.in_block].copy_from_slice(&data[overlap.in_buffer]);
        }

        changes.length = changes.length.max(offset + data.len() as u64);
        Ok(())
    }
}
