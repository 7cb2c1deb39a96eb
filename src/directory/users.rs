//! Index from users to the positions of their connections, without the names. The index is derived
//! from the connections, so snapshots do not contain it, and no output depends on its order.

use std::hash::Hasher;
use std::sync::Arc;

use imbl::OrdMap;

use super::pages::{Location, Pages};
use super::user_connections::{ConnectionSet, ConnectionsOfUser};

/// Number of rows in the index, and of shards in each row. A frozen copy shares all rows. The first
/// change after a freeze copies one row (128 pointers) and one shard (at ten million users about
/// 600 slots of 8 bytes, without strings).
const ROWS: usize = 1 << ROW_BITS;
const ROW_BITS: u32 = 7;

/// A user with more connections than this gets a separate set. The set is dissolved below half of
/// this number.
const FEW: usize = 8;

/// Hash of a user id. Its keys are fixed, so that a run can be repeated. Collisions are hard to
/// construct with this function.
pub(super) fn hash_of(user: &str) -> u64 {
    // `new` has fixed keys, unlike the `RandomState` of the standard maps.
    let mut hasher = std::hash::DefaultHasher::new();
    hasher.write(user.as_bytes());
    hasher.finish()
}

/// Slot for one connection, or the marker of a user with many connections. The high bits are those
/// bits of the hash that follow the ones for the shard, then comes the marker bit, then the
/// position. Several users can share these hash bits; the connection names its user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Slot(u64);

impl Slot {
    const MANY: u64 = 1 << Location::BITS;
    const TAG: u64 = !(Self::MANY | (Self::MANY - 1));

    fn at(hash: u64, location: Location) -> Self {
        Self(Self::tag(hash) | location.bits())
    }

    fn many(hash: u64) -> Self {
        Self(Self::tag(hash) | Self::MANY)
    }

    fn tag(hash: u64) -> u64 {
        (hash << (2 * ROW_BITS)) & Self::TAG
    }

    /// Position of the connection; `None` for a marker.
    fn location(self) -> Option<Location> {
        (self.0 & Self::MANY == 0).then(|| Location::from_bits(self.0 & !Self::TAG))
    }
}

/// Sorted slots.
type Shard = Vec<Slot>;

/// Shards of one row; empty ones are `None`.
type Row = Vec<Option<Arc<Shard>>>;

/// Index of users. Cloning copies 128 pointers.
#[derive(Clone)]
pub(super) struct UserIndex {
    rows: Vec<Option<Arc<Row>>>,
    many: OrdMap<Arc<str>, ConnectionSet>,
    count: usize,
    slots: usize,
    /// Connections of users with a separate set.
    in_many: usize,
}

impl Default for UserIndex {
    fn default() -> Self {
        Self {
            rows: vec![None; ROWS],
            many: OrdMap::new(),
            count: 0,
            slots: 0,
            in_many: 0,
        }
    }
}

impl UserIndex {
    /// Builds the index from the hash of the user and the location of every connection in `pages`.
    /// Calls `on_further` for all connections but one of each user.
    pub(super) fn build(
        mut connections: Vec<(u64, Location)>,
        pages: &Pages,
        mut on_further: impl FnMut(Location),
    ) -> Self {
        let mut index = Self::default();
        connections.sort_unstable_by_key(|(hash, _)| *hash);

        for of_shard in
            connections.chunk_by(|one, next| row_and_column(one.0) == row_and_column(next.0))
        {
            let by_tag = of_shard.chunk_by(|one, next| Slot::tag(one.0) == Slot::tag(next.0));

            // Different tags belong to different users, so the first slot of each needs no page.
            let shard = shard_mut(&mut index.rows, of_shard[0].0);
            shard.reserve_exact(by_tag.clone().count());
            shard.extend(
                by_tag
                    .clone()
                    .map(|of_tag| Slot::at(of_tag[0].0, of_tag[0].1)),
            );
            index.count += shard.len();
            index.slots += shard.len();

            for &(hash, location) in by_tag.flat_map(|of_tag| &of_tag[1..]) {
                let users_before = index.count;
                index.insert(hash, location, pages);
                if index.count == users_before {
                    on_further(location);
                }
            }
        }
        index
    }

    /// Number of users with at least one connection in memory, live or ended.
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Reads the slots of these users into the cache. The reads do not wait for each other, as
    /// those of one lookup after the other would. Returns the hashes of the users.
    pub(super) fn prefetch<'a>(&self, users: impl Iterator<Item = &'a str>) -> Vec<u64> {
        let hashes: Vec<u64> = users.map(hash_of).collect();
        let shards: Vec<&[Slot]> = hashes.iter().map(|hash| self.shard(*hash)).collect();
        for (shard, &hash) in shards.into_iter().zip(&hashes) {
            std::hint::black_box(shard.get(guess(shard, Slot(Slot::tag(hash)))).copied());
        }
        hashes
    }

    /// Connections of each of these users. Each step is taken for all of them before the next, so
    /// that their reads of memory overlap.
    pub(super) fn get_all<'a>(
        &'a self,
        users: &'a [&'a str],
        pages: &'a Pages,
    ) -> impl Iterator<Item = Option<ConnectionsOfUser<'a>>> {
        let hashes = self.prefetch(users.iter().copied());
        let slots = hashes
            .iter()
            .flat_map(|&hash| tagged(self.shard(hash), hash));
        pages.prefetch(slots.filter_map(|slot| slot.location()));

        let hashed = hashes.into_iter().zip(users);
        hashed.map(|(hash, user)| self.get(hash, user, pages))
    }

    /// Connections of a user; `hash` is [`hash_of`] the user.
    pub(super) fn get(
        &self,
        hash: u64,
        user: &str,
        pages: &Pages,
    ) -> Option<ConnectionsOfUser<'_>> {
        let tagged = tagged(self.shard(hash), hash);
        // The marker may be that of another user with the same tag.
        if tagged.last() == Some(&Slot::many(hash))
            && let Some(many) = self.many.get(user)
        {
            return Some(ConnectionsOfUser::Many(many));
        }

        let mut found =
            locations_of(tagged, user, pages).map(|location| (pages.id_at(location), location));
        let first = found.next()?;
        // A single connection needs no allocation.
        let Some(second) = found.next() else {
            return Some(ConnectionsOfUser::One(first));
        };

        let mut few: Vec<_> = [first, second].into_iter().chain(found).collect();
        few.sort_unstable();
        Some(ConnectionsOfUser::Few(few))
    }

    /// Adds a connection that is already in `pages`.
    pub(super) fn insert(&mut self, hash: u64, location: Location, pages: &Pages) {
        let shard = shard_mut(&mut self.rows, hash);
        let others = tagged(shard, hash);
        if others.is_empty() {
            // No slot has this tag, so the user is new, and the page need not be read.
            self.count += 1;
        } else {
            let user = pages.at(location).user;
            if others.last() == Some(&Slot::many(hash))
                && let Some(many) = self.many.get_mut(user)
            {
                many.insert(location, pages);
                self.in_many += 1;
                return;
            }

            let of_user: Vec<Location> = locations_of(others, user, pages).collect();
            if of_user.len() == FEW {
                // One marker replaces the slots of the user, which keeps searches short.
                let mut many = ConnectionSet::default();
                many.insert(location, pages);
                for location in of_user {
                    many.insert(location, pages);
                    remove_slot(shard, Slot::at(hash, location));
                }

                self.many.insert(user.into(), many);
                insert_slot(shard, Slot::many(hash));
                self.slots = self.slots + 1 - FEW;
                self.in_many += FEW + 1;
                return;
            }
            if of_user.is_empty() {
                self.count += 1;
            }
        }

        insert_slot(shard, Slot::at(hash, location));
        self.slots += 1;
    }

    /// Removes a connection that is still in `pages`.
    pub(super) fn remove(&mut self, hash: u64, location: Location, pages: &Pages) {
        let shard = shard_mut(&mut self.rows, hash);
        if remove_slot(shard, Slot::at(hash, location)) {
            self.slots -= 1;
            let others = tagged(shard, hash);
            let is_last = others.is_empty()
                || locations_of(others, pages.at(location).user, pages)
                    .next()
                    .is_none();
            if is_last {
                self.count -= 1;
            }

            if shard.is_empty() {
                // Frees the empty shard. Small blocks all over the memory would keep the allocator
                // from returning what is between them.
                *shard_slot(&mut self.rows, hash) = None;
            }
            return;
        }

        // A connection without a slot is in the separate set of its user.
        let user = pages.at(location).user;
        let Some(many) = self.many.get_mut(user) else {
            return;
        };
        many.remove(location, pages);
        self.in_many -= 1;

        // The gap to `FEW` keeps a user at the limit from changing forms with each connection.
        if many.len() < FEW / 2 {
            let locations: Vec<Location> = many.ids().filter_map(|id| pages.location(id)).collect();
            self.many.remove(user);
            remove_slot(shard, Slot::many(hash));
            self.slots = self.slots + locations.len() - 1;
            self.in_many -= locations.len();
            for location in locations {
                insert_slot(shard, Slot::at(hash, location));
            }
        }
    }

    /// Estimated memory use, in bytes.
    pub(super) fn state_bytes(&self) -> u64 {
        // Measured by the benchmark `directory`: a shard with the overhead of its allocation; a
        // slot with its share of the unused capacity; an id in two sets with the overhead of nodes.
        const SHARD_BYTES: usize = 72;
        const SLOT_BYTES: usize = 9;
        const ID_BYTES: usize = 72;
        let shards = self.count.min(ROWS * ROWS);
        (shards * SHARD_BYTES + self.slots * SLOT_BYTES + self.in_many * ID_BYTES) as u64
    }

    /// Checks that each slot is in its shard, unique, and points to a connection of its user, and
    /// that the counts match.
    pub(super) fn check(&self, pages: &Pages) -> Result<(), String> {
        let mut users = self.many.len();
        let mut slots = 0;
        let mut in_many = 0;
        let mut markers = 0;
        let rows = self.rows.iter().flatten();
        for shard in rows.flat_map(|row| row.iter().flatten()) {
            slots += shard.len();
            markers += shard
                .iter()
                .filter(|slot| slot.location().is_none())
                .count();
            users += self.check_shard(shard, pages)?;
        }

        for (user, many) in &self.many {
            many.check(pages)?;
            in_many += many.len();
            let is_theirs = |id| {
                pages
                    .get(id)
                    .is_some_and(|connection| connection.user == &**user)
            };
            let hash = hash_of(user);
            if many.len() < FEW / 2
                || !many.ids().all(is_theirs)
                || !self.shard(hash).contains(&Slot::many(hash))
            {
                return Err(format!("the index holds {many:?} for {user}"));
            }
        }

        let counts = (users, slots, in_many, markers);
        if counts != (self.count, self.slots, self.in_many, self.many.len()) {
            return Err(format!(
                "the index holds {counts:?}, counted as {:?}",
                (self.count, self.slots, self.in_many)
            ));
        }
        Ok(())
    }

    /// Checks the slots of one shard, and returns the number of users with slots of connections.
    fn check_shard(&self, shard: &[Slot], pages: &Pages) -> Result<usize, String> {
        // Only the markers of users with the same tag are equal.
        if !shard.is_sorted_by(|one, next| one < next || (one == next && one.location().is_none()))
        {
            return Err(format!("a shard of the index is not in order: {shard:?}"));
        }

        let mut users = 0;
        let mut names = Vec::new();
        // All slots of a user have the same tag.
        for same_tag in shard.chunk_by(|one, next| one.0 & Slot::TAG == next.0 & Slot::TAG) {
            names.clear();
            for slot in same_tag {
                let Some(location) = slot.location() else {
                    continue;
                };
                let user = pages.at(location).user;
                let hash = hash_of(user);
                if *slot != Slot::at(hash, location) || !std::ptr::eq(self.shard(hash), shard) {
                    return Err(format!("the index holds {slot:?}, which belongs to {user}"));
                }
                names.push(user);
            }

            names.sort_unstable();
            for of_user in names.chunk_by(|one, next| one == next) {
                if of_user.len() > FEW || self.many.contains_key(of_user[0]) {
                    return Err(format!("{} has too many slots in the index", of_user[0]));
                }
                users += 1;
            }
        }
        Ok(users)
    }

    fn shard(&self, hash: u64) -> &[Slot] {
        let (row, column) = row_and_column(hash);
        let shard = self.rows[row].as_ref().and_then(|row| row[column].as_ref());
        shard.map_or(&[], |shard| shard)
    }
}

/// Row and column of the shard, from the top bits of the hash.
fn row_and_column(hash: u64) -> (usize, usize) {
    let shard = (hash >> (u64::BITS - 2 * ROW_BITS)) as usize;
    (shard / ROWS, shard % ROWS)
}

fn shard_mut(rows: &mut [Option<Arc<Row>>], hash: u64) -> &mut Shard {
    Arc::make_mut(shard_slot(rows, hash).get_or_insert_default())
}

fn shard_slot(rows: &mut [Option<Arc<Row>>], hash: u64) -> &mut Option<Arc<Shard>> {
    let (row, column) = row_and_column(hash);
    let row = rows[row].get_or_insert_with(|| Arc::new(vec![None; ROWS]));
    &mut Arc::make_mut(row)[column]
}

/// Slots with the tag of a hash: those of its users, and seldom of another user. Markers come last.
fn tagged(shard: &[Slot], hash: u64) -> &[Slot] {
    let tag = Slot::tag(hash);
    let start = first_from(shard, Slot(tag));
    let count = shard[start..]
        .iter()
        .take_while(|slot| slot.0 & Slot::TAG == tag)
        .count();
    &shard[start..start + count]
}

/// Index of the first slot that is not below `slot`. Hashes are evenly distributed, so the search
/// starts at the proportional index and seldom leaves its cache line.
fn first_from(shard: &[Slot], slot: Slot) -> usize {
    let mut at = guess(shard, slot);
    while at > 0 && shard[at - 1] >= slot {
        at -= 1;
    }
    while at < shard.len() && shard[at] < slot {
        at += 1;
    }
    at
}

/// Expected index of a slot: its upper 32 bits, as a fraction, times the length of the shard.
fn guess(shard: &[Slot], slot: Slot) -> usize {
    (((slot.0 >> 32) * shard.len() as u64) >> 32) as usize
}

/// Positions among these slots that belong to the user.
fn locations_of(tagged: &[Slot], user: &str, pages: &Pages) -> impl Iterator<Item = Location> {
    tagged
        .iter()
        .filter_map(|slot| slot.location())
        .filter(move |location| pages.user_is(*location, user))
}

/// Inserts a slot. A full shard grows by an eighth and does not double: the unused capacity of
/// 16,384 shards is the main cost of the index.
fn insert_slot(shard: &mut Shard, slot: Slot) {
    if shard.len() == shard.capacity() {
        shard.reserve_exact((shard.len() / 8).max(2));
    }

    let at = first_from(shard, slot);
    shard.insert(at, slot);
}

/// Removes a slot if it exists. Shrinks a shard with more than a fifth of unused capacity.
fn remove_slot(shard: &mut Shard, slot: Slot) -> bool {
    let at = first_from(shard, slot);
    if shard.get(at) != Some(&slot) {
        return false;
    }

    shard.remove(at);
    if shard.capacity() > shard.len() + shard.len() / 4 + 2 {
        shard.shrink_to(shard.len() + shard.len() / 8);
    }
    true
}

#[cfg(test)]
mod tests;
