//! Connections by id: ordered pages of consecutive serials, shared with frozen copies until one of
//! them changes.
//!
//! A page keeps its number while it exists, and so a connection keeps its [`Location`], which the
//! index of users stores. Locations depend on the history of changes. So they stay in memory, and
//! no visible order depends on them.

use std::hint::black_box;
use std::sync::Arc;

use imbl::{OrdMap, Vector};

use super::ids::{ConnectionId, Epoch, Serial};
use super::interner::Interner;
use super::outcome::Connection;
use super::packed::{ConnectionNames, ConnectionRef, PackedConnection};
use super::page::{PAGE_BITS, Page, PageKey, low_of};

/// Position of a connection: the number of its page, and its index within the page. It stays the
/// same while the connection exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location(u64);

impl Location {
    /// Maximum bits of a location: 2^33 pages are more than fit into memory.
    pub(super) const BITS: u32 = 39;

    fn new(page: usize, low: u8) -> Self {
        Self(((page as u64) << PAGE_BITS) | u64::from(low))
    }

    pub(super) fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    pub(super) fn bits(self) -> u64 {
        self.0
    }

    fn page(self) -> usize {
        (self.0 >> PAGE_BITS) as usize
    }

    fn low(self) -> u8 {
        low_of(self.0)
    }
}

/// Locations of the connections of one page.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageLocations(usize);

impl PageLocations {
    pub(super) fn of(self, id: ConnectionId) -> Location {
        Location::new(self.0, low_of(id.serial))
    }
}

/// All connections in memory, including those of ended sessions until they are reclaimed. Cloning
/// is O(1).
#[derive(Clone, Default)]
pub(super) struct Pages {
    /// Pages by number; unused numbers are `None`.
    table: Vector<Option<Arc<Page>>>,
    /// Numbers of the existing pages.
    numbers: OrdMap<PageKey, usize>,
    free: Vector<usize>,
    devices: Interner,
    /// Total size of the records of all pages, in bytes.
    bytes: u64,
}

impl Pages {
    /// Reads a connection in place.
    pub(super) fn get(&self, id: ConnectionId) -> Option<PackedConnection<'_>> {
        let location = self.location(id)?;
        Some(self.page(location).get(location.low(), &self.devices))
    }

    /// Location of a connection.
    pub(super) fn location(&self, id: ConnectionId) -> Option<Location> {
        let number = *self.numbers.get(&PageKey::of(id))?;
        let location = Location::new(number, low_of(id.serial));
        self.page(location)
            .holds(location.low())
            .then_some(location)
    }

    /// Reads the connection at a location, which must be in use.
    pub(super) fn at(&self, location: Location) -> PackedConnection<'_> {
        self.page(location).get(location.low(), &self.devices)
    }

    /// Reads the records at these locations into the cache: all pages, then all offsets, then all
    /// records.
    pub(super) fn prefetch(&self, locations: impl Iterator<Item = Location>) {
        let pages = Vec::from_iter(locations.map(|at| (self.page(at), at.low())));
        for (page, _) in &pages {
            black_box(page.len());
        }

        let records = Vec::from_iter(pages.iter().map(|(page, low)| page.record_of(*low)));
        for record in records {
            black_box([record.first().copied(), record.last().copied()]);
        }
    }

    /// Id of the connection at a location.
    pub(super) fn id_at(&self, location: Location) -> ConnectionId {
        self.page(location).key.id(location.low())
    }

    /// Whether the connection at a location belongs to a user.
    pub(super) fn user_is(&self, location: Location, user: &str) -> bool {
        self.page(location).user_is(location.low(), user)
    }

    /// Name of a device, shared with other connections if it is a common one.
    pub(super) fn share_device(&mut self, device: &Arc<str>) -> Arc<str> {
        self.devices.share(device)
    }

    /// Adds a connection, or replaces its data.
    pub(super) fn put(&mut self, id: ConnectionId, connection: &Connection) -> Location {
        self.put_run(&[(id, connection.into())]).of(id)
    }

    /// Like [`Self::put`], for one of the [`runs`](super::page::runs). Packs a new page at once.
    pub(super) fn put_run(&mut self, run: &[(ConnectionId, ConnectionRef<'_>)]) -> PageLocations {
        let Some(&number) = self.numbers.get(&PageKey::of(run[0].0)) else {
            let page = Page::new(run, &mut self.devices);
            return PageLocations(self.add_page(page));
        };

        let page = page_mut(&mut self.table, number);
        let before = page.bytes();
        for (id, connection) in run {
            page.put(low_of(id.serial), connection, &mut self.devices);
        }
        self.bytes = self.bytes - before as u64 + page.bytes() as u64;
        PageLocations(number)
    }

    /// Whether the page for this id exists.
    pub(super) fn has_page(&self, id: ConnectionId) -> bool {
        self.numbers.contains_key(&PageKey::of(id))
    }

    /// Removes the connection at a location, which must be in use.
    pub(super) fn remove(&mut self, location: Location) {
        let number = location.page();
        let page = page_mut(&mut self.table, number);
        let before = page.bytes();
        page.remove(location.low());
        self.bytes = self.bytes - before as u64 + page.bytes() as u64;

        if page.len() == 0 {
            // The page was emptied and is removed, so that empty pages never accumulate.
            self.numbers.remove(&page.key);
            self.table[number] = None;
            self.free.push_back(number);
        }
        if self.numbers.is_empty() {
            self.table = Vector::new();
            self.free = Vector::new();
        }
    }

    /// Connections of one session ordered by serial, starting after the serial `after`.
    pub(super) fn scan(
        &self,
        epoch: Epoch,
        after: Option<Serial>,
    ) -> impl Iterator<Item = (ConnectionId, PackedConnection<'_>)> {
        self.pages_from(epoch, after)
            .flat_map(|page| page.iter(&self.devices))
            .skip_while(move |(id, _)| Some(id.serial) <= after)
    }

    /// Like [`Self::scan`], with only the names of each connection.
    pub(super) fn scan_names(
        &self,
        epoch: Epoch,
        after: Option<Serial>,
    ) -> impl Iterator<Item = (ConnectionId, ConnectionNames<'_>)> {
        self.pages_from(epoch, after)
            .flat_map(Page::records)
            .skip_while(move |(id, _)| Some(id.serial) <= after)
            .map(|(id, record)| (id, PackedConnection::names(record, &self.devices)))
    }

    /// Pages of a session, from the first one that may have a serial above `after`.
    fn pages_from(&self, epoch: Epoch, after: Option<Serial>) -> impl Iterator<Item = &Page> {
        let start = PageKey::of(ConnectionId {
            epoch,
            serial: after.map_or(0, |serial| serial.saturating_add(1)),
        });
        let end = PageKey {
            epoch,
            number: u64::MAX,
        };

        let numbers = self.numbers.range(start..=end);
        numbers.map(|(_, number)| self.numbered(*number))
    }

    /// All connections in memory, ordered by id.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnectionId, PackedConnection<'_>)> {
        self.numbers
            .iter()
            .flat_map(|(_, number)| self.numbered(*number).iter(&self.devices))
    }

    /// Estimated memory use, in bytes.
    pub(super) fn state_bytes(&self) -> u64 {
        // Measured by the benchmark `directory`: the fields of a page, its entries in the table and
        // in the order, and the overhead of the allocation. Unused capacity, in the blocks and
        // between them, is an eighth of the used memory.
        const PAGE_BYTES: u64 = 176;
        self.bytes + self.bytes / 8 + self.numbers.len() as u64 * PAGE_BYTES
    }

    /// Checks that the numbers, the table and the pages agree.
    pub(super) fn check(&self) -> Result<(), String> {
        let mut bytes = 0;
        for (key, number) in &self.numbers {
            let page = self.table.get(*number).and_then(Option::as_ref);
            let page = page
                .filter(|page| page.key == *key)
                .ok_or_else(|| format!("page {number} is not {key:?}"))?;
            page.check()?;
            bytes += page.bytes() as u64;
        }

        let pages = self.table.iter().flatten().count();
        let is_free = |number: &usize| self.table.get(*number).is_some_and(Option::is_none);
        if pages != self.numbers.len()
            || pages + self.free.len() != self.table.len()
            || !self.free.iter().all(is_free)
        {
            let known = self.numbers.len();
            let free = self.free.len();
            let all = self.table.len();
            return Err(format!(
                "{pages} pages are counted as {known}; {free} of {all} are free"
            ));
        }

        if bytes != self.bytes {
            return Err(format!(
                "{bytes} bytes of pages are counted as {}",
                self.bytes
            ));
        }
        Ok(())
    }

    fn add_page(&mut self, page: Page) -> usize {
        let key = page.key;
        self.bytes += page.bytes() as u64;

        let page = Some(Arc::new(page));
        let number = if let Some(number) = self.free.pop_back() {
            self.table[number] = page;
            number
        } else {
            self.table.push_back(page);
            self.table.len() - 1
        };

        self.numbers.insert(key, number);
        number
    }

    fn page(&self, location: Location) -> &Page {
        self.numbered(location.page())
    }

    fn numbered(&self, number: usize) -> &Page {
        self.table
            .get(number)
            .and_then(Option::as_deref)
            .expect("a number is held for as long as its page is there")
    }
}

fn page_mut(table: &mut Vector<Option<Arc<Page>>>, number: usize) -> &mut Page {
    let page = table.get_mut(number).and_then(Option::as_mut);
    Arc::make_mut(page.expect("a number is held for as long as its page is there"))
}

#[cfg(test)]
mod tests;
