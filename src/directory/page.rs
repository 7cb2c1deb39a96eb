//! Page of up to 64 connections with consecutive serials, packed into one block of bytes that is
//! copied as a whole.

use std::ops::Range;

use super::ids::{ConnectionId, Epoch, Serial};
use super::interner::Interner;
use super::packed::{ConnectionRef, PackedConnection, TimeBase};

/// A page holds `2^PAGE_BITS` serials, one for each bit of its bitmap. Smaller pages take more
/// memory: the fixed cost of a page is shared by the connections that are left when most have gone.
/// The first change after a freeze copies one page, about 3 KB.
pub(super) const PAGE_BITS: u32 = 6;

const LOW_MAX: u8 = (1 << PAGE_BITS) - 1;

/// Initial capacity of the buffer for one record. Most records need less than half of it.
const RECORD_BYTES_USUAL: usize = 128;

/// Bytes of the end offset of a record. 64 records of maximum length take less than 2^24 bytes.
const END_BYTES: usize = 3;

/// Session and number of a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PageKey {
    pub(super) epoch: Epoch,
    pub(super) number: u64,
}

impl PageKey {
    pub(super) fn of(id: ConnectionId) -> Self {
        Self {
            epoch: id.epoch,
            number: id.serial >> PAGE_BITS,
        }
    }

    /// Id of the connection of this page whose serial has these low bits.
    pub(super) fn id(self, low: u8) -> ConnectionId {
        ConnectionId {
            epoch: self.epoch,
            serial: (self.number << PAGE_BITS) | Serial::from(low),
        }
    }
}

/// Low bits of a serial: its index within the page.
pub(super) fn low_of(serial: Serial) -> u8 {
    (serial & Serial::from(LOW_MAX)) as u8
}

/// Splits connections into runs: ascending connections of one page.
pub(super) fn runs<T>(
    connections: &[(ConnectionId, T)],
) -> impl Iterator<Item = &[(ConnectionId, T)]> {
    connections
        .chunk_by(|(one, _), (next, _)| one < next && PageKey::of(*one) == PageKey::of(*next))
}

/// Page of connections. Bit *i* of `present` says that the serial with the low bits *i* exists.
/// `bytes` holds the records of these connections in order, followed by the end offset of each
/// record.
#[derive(Debug, Clone)]
pub(super) struct Page {
    pub(super) key: PageKey,
    present: u64,
    base: TimeBase,
    bytes: Vec<u8>,
}

impl Page {
    /// Creates a page with a run of connections. Its records store times relative to those of the
    /// first one.
    pub(super) fn new(run: &[(ConnectionId, ConnectionRef<'_>)], devices: &mut Interner) -> Self {
        let (first_id, first) = run[0];
        let mut page = Self {
            key: PageKey::of(first_id),
            present: 0,
            base: TimeBase::of(first),
            bytes: Vec::new(),
        };

        let mut records = Vec::with_capacity(run.len() * RECORD_BYTES_USUAL);
        let mut ends = Vec::with_capacity(run.len() * END_BYTES);
        for (id, connection) in run {
            PackedConnection::pack(connection, page.base, devices, &mut records);
            ends.extend(encode_end(records.len()));
            page.present |= 1 << low_of(id.serial);
        }

        make_room(&mut page.bytes, records.len() + ends.len());
        page.bytes.extend(records);
        page.bytes.extend(ends);
        page
    }

    pub(super) fn len(&self) -> usize {
        self.present.count_ones() as usize
    }

    /// Size of the records with their offsets, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn holds(&self, low: u8) -> bool {
        self.present & (1 << low) != 0
    }

    /// Reads an existing connection.
    pub(super) fn get<'a>(&'a self, low: u8, devices: &'a Interner) -> PackedConnection<'a> {
        PackedConnection::read(self.record_of(low), self.base, devices)
    }

    /// Bytes of an existing connection.
    pub(super) fn record_of(&self, low: u8) -> &[u8] {
        self.record(self.rank(low))
    }

    /// Whether an existing connection belongs to a user.
    pub(super) fn user_is(&self, low: u8, user: &str) -> bool {
        PackedConnection::user_bytes(self.record_of(low)) == user.as_bytes()
    }

    /// All connections of the page, in order.
    pub(super) fn iter<'a>(
        &'a self,
        devices: &'a Interner,
    ) -> impl Iterator<Item = (ConnectionId, PackedConnection<'a>)> {
        self.records()
            .map(|(id, record)| (id, PackedConnection::read(record, self.base, devices)))
    }

    /// Bytes of all connections of the page, in order.
    pub(super) fn records(&self) -> impl Iterator<Item = (ConnectionId, &[u8])> {
        let (ends, _) = self.bytes[self.end_field(0)..].as_chunks::<END_BYTES>();
        let mut left = self.present;
        let mut start = 0;
        ends.iter().map(move |end| {
            // Each record belongs to the lowest bit that is still set.
            let low = left.trailing_zeros() as u8;
            left &= left - 1;

            let end = decode_end(end);
            let record = &self.bytes[std::mem::replace(&mut start, end)..end];
            (self.key.id(low), record)
        })
    }

    /// Adds a connection, or replaces its data.
    pub(super) fn put(&mut self, low: u8, connection: &ConnectionRef<'_>, devices: &mut Interner) {
        let mut record = Vec::with_capacity(RECORD_BYTES_USUAL);
        PackedConnection::pack(connection, self.base, devices, &mut record);

        let rank = self.rank(low);
        if self.holds(low) {
            self.set_record(rank, self.start(rank)..self.end(rank), &record);
            shrink(&mut self.bytes);
            return;
        }

        // Adds an empty record first, then its contents.
        make_room(&mut self.bytes, record.len() + END_BYTES);
        let field = self.end_field(rank);
        let start = self.start(rank);
        replace(&mut self.bytes, field..field, &encode_end(start));
        self.present |= 1 << low;
        self.set_record(rank, start..start, &record);
    }

    /// Removes an existing connection.
    pub(super) fn remove(&mut self, low: u8) {
        let rank = self.rank(low);
        self.set_record(rank, self.start(rank)..self.end(rank), &[]);

        // The offsets are found by the number of set bits, so the bit is cleared last.
        let field = self.end_field(rank);
        replace(&mut self.bytes, field..field + END_BYTES, &[]);
        self.present &= !(1 << low);
        shrink(&mut self.bytes);
    }

    /// Checks that the records are in order and fill the space before the offsets.
    pub(super) fn check(&self) -> Result<(), String> {
        let ends: Vec<usize> = (0..self.len()).map(|rank| self.end(rank)).collect();
        if ends.is_empty()
            || !ends.is_sorted_by(|a, b| a < b)
            || ends.last() != Some(&self.end_field(0))
        {
            return Err(format!(
                "page {:?} has {} bytes and records that end at {ends:?}",
                self.key,
                self.bytes.len()
            ));
        }
        Ok(())
    }

    /// Number of connections before this one, which need not exist.
    fn rank(&self, low: u8) -> usize {
        (self.present & ((1 << low) - 1)).count_ones() as usize
    }

    fn record(&self, rank: usize) -> &[u8] {
        &self.bytes[self.start(rank)..self.end(rank)]
    }

    fn start(&self, rank: usize) -> usize {
        rank.checked_sub(1).map_or(0, |before| self.end(before))
    }

    fn end(&self, rank: usize) -> usize {
        let field = self.end_field(rank);
        decode_end(&self.bytes[field..field + END_BYTES])
    }

    /// Position of the end offset of a record.
    fn end_field(&self, rank: usize) -> usize {
        self.bytes.len() - (self.len() - rank) * END_BYTES
    }

    /// Replaces the bytes of a record, and adjusts its end offset and all later ones.
    fn set_record(&mut self, rank: usize, old: Range<usize>, new: &[u8]) {
        let before = old.len();
        let after = new.len();
        replace(&mut self.bytes, old, new);

        for rank in rank..self.len() {
            let field = self.end_field(rank);
            let end = self.end(rank) + after - before;
            self.bytes[field..field + END_BYTES].copy_from_slice(&encode_end(end));
        }
    }
}

#[inline]
fn decode_end(bytes: &[u8]) -> usize {
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], 0]) as usize
}

fn encode_end(end: usize) -> [u8; END_BYTES] {
    debug_assert!(end < 1 << (8 * END_BYTES), "texts are within their limits");
    let [a, b, c, ..] = (end as u64).to_le_bytes();
    [a, b, c]
}

/// Replaces a range of bytes, and moves the bytes after it.
pub(super) fn replace(bytes: &mut Vec<u8>, old: Range<usize>, new: &[u8]) {
    let before = bytes.len();
    let end = old.start + new.len();
    let after = before - old.len() + new.len();
    if after > before {
        make_room(bytes, after - before);
        bytes.resize(after, 0);
    }

    bytes.copy_within(old.end..before, end);
    bytes[old.start..end].copy_from_slice(new);
    bytes.truncate(after);
}

pub(super) fn make_room(bytes: &mut Vec<u8>, more: usize) {
    if bytes.capacity() - bytes.len() < more {
        bytes.reserve_exact(capacity_for(bytes.len() + more) - bytes.len());
    }
}

/// Shrinks the block by moving it to a smaller one. Shrinking in place would leave a hole after it,
/// too small for a growing page: after some hours of connects and disconnects such holes can take
/// twice as much memory as the connections.
pub(super) fn shrink(bytes: &mut Vec<u8>) {
    let fitting = capacity_for(bytes.len());
    if bytes.capacity() > fitting + fitting / 4 {
        let mut smaller = Vec::with_capacity(fitting);
        smaller.extend_from_slice(bytes);
        *bytes = smaller;
    }
}

/// Rounds up to one of a few sizes, so that another page can reuse a freed block. There are 16
/// sizes for each doubling, because unused capacity costs as much as used.
fn capacity_for(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 16).max(16);
    // Includes the header that an allocator puts before the block.
    (bytes + size_of::<usize>()).next_multiple_of(step) - size_of::<usize>()
}
