//! Packed queue of ended connections, with indexes by user and by id. An end takes 40 bytes, the
//! name of its user, and at most 16 bytes in the indexes.
//!
//! Every end has a *position* that only grows. An index is a table of chains: a bucket names the
//! latest end with its hash, and each end names the one before it. Ends leave only at the front, so
//! a chain stops at the first position before the front, and no index needs a removal.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::sync::Arc;

use switchboard_directory::{ConnectionId, Epoch, Revision};
use switchboard_runtime::random::Hashing;

/// Ends in a chunk, the unit in which memory is taken and freed.
const CHUNK: u64 = 1024;

/// Ends for each bucket at which the indexes grow, and the factor by which they do.
const LOAD_MAX: usize = 2;
const GROWTH: usize = 4;

/// Fewest buckets of an index.
const BUCKETS_MIN: usize = 256;

/// Most buckets of an index. With more of them, a rebuild would keep readers waiting for too long.
const BUCKETS_MAX: usize = 1 << 20;

const BY_USER: usize = 0;
const BY_ID: usize = 1;

/// Ended connections in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct Ring {
    chunks: VecDeque<Chunk>,
    /// Position of the oldest end, and the one after the newest.
    front: u64,
    back: u64,
    /// Latest position of each bucket plus 1, in both indexes; 0 if there is none.
    buckets: Vec<[u64; 2]>,
    hashing: Hashing,
}

#[derive(Debug, Default)]
struct Chunk {
    rows: Vec<Row>,
    /// Names of the users, one after the other.
    users: String,
    gateways: BTreeMap<Epoch, Arc<str>>,
    /// Revision that shows all of these ends.
    revision: Revision,
}

#[derive(Debug)]
struct Row {
    id: ConnectionId,
    notified_from: Revision,
    /// Distance to the previous end of the same bucket, in both indexes; 0 if there is none.
    previous: [u32; 2],
    user_end: u32,
    expiry_s: u32,
}

/// Ended connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct End<'a> {
    pub(super) id: ConnectionId,
    pub(super) user: &'a str,
    pub(super) gateway: &'a Arc<str>,
    pub(super) notified_from: Revision,
    /// Revision that shows the end. It may be later than the first one that does.
    pub(super) revision: Revision,
    pub(super) expiry_s: u32,
}

impl Ring {
    pub(super) fn len(&self) -> usize {
        (self.back - self.front) as usize
    }

    pub(super) fn push(&mut self, end: End<'_>) {
        if self.len() >= LOAD_MAX * self.buckets.len() && self.buckets.len() < BUCKETS_MAX {
            self.rebuild((self.buckets.len() * GROWTH).max(BUCKETS_MIN));
        }
        if self.back.is_multiple_of(CHUNK) {
            if let Some(full) = self.chunks.back_mut() {
                full.users.shrink_to_fit();
            }
            self.chunks.push_back(Chunk::default());
        }

        let chunk = self.chunks.back_mut().expect("the last chunk has room");
        chunk.users.push_str(end.user);
        chunk
            .gateways
            .entry(end.id.epoch)
            .or_insert_with(|| Arc::clone(end.gateway));
        chunk.revision = chunk.revision.max(end.revision);
        chunk.rows.push(Row {
            id: end.id,
            notified_from: end.notified_from,
            previous: [0; 2],
            user_end: chunk.users.len() as u32,
            expiry_s: end.expiry_s,
        });

        self.back += 1;
        self.link(self.back - 1);
    }

    pub(super) fn oldest(&self) -> Option<End<'_>> {
        (self.front < self.back).then(|| self.end(self.front))
    }

    /// Removes the oldest end, which must exist.
    pub(super) fn pop(&mut self) {
        self.front += 1;
        if self.front.is_multiple_of(CHUNK) {
            self.chunks.pop_front();
        }
        if self.buckets.len() > BUCKETS_MIN && self.len() < BUCKETS_MIN {
            self.rebuild(BUCKETS_MIN);
        }
    }

    /// Ends of a user, the newest first.
    pub(super) fn of_user(&self, user: &str) -> impl Iterator<Item = End<'_>> {
        self.chain(BY_USER, self.hashing.hash_one(user))
            .map(|at| self.end(at))
            .filter(move |end| end.user == user)
    }

    pub(super) fn get(&self, id: ConnectionId) -> Option<End<'_>> {
        self.position(id).map(|at| self.end(at))
    }

    pub(super) fn set_notified(&mut self, id: ConnectionId, from: Revision) {
        if let Some(at) = self.position(id) {
            self.row_mut(at).notified_from = from;
        }
    }

    fn position(&self, id: ConnectionId) -> Option<u64> {
        self.chain(BY_ID, self.hashing.hash_one(id))
            .find(|at| self.row(*at).id == id)
    }

    fn chain(&self, index: usize, hash: u64) -> impl Iterator<Item = u64> {
        let is_held = |at: &u64| *at >= self.front;
        let latest = self
            .buckets
            .get(self.bucket(hash))
            .and_then(|bucket| bucket[index].checked_sub(1));

        std::iter::successors(latest.filter(is_held), move |at| {
            match self.row(*at).previous[index] {
                0 => None,
                distance => Some(at - u64::from(distance)).filter(is_held),
            }
        })
    }

    fn bucket(&self, hash: u64) -> usize {
        // The number of buckets is a power of two, or 0 before the first end.
        hash as usize & self.buckets.len().saturating_sub(1)
    }

    /// Makes an end the latest one of its buckets.
    fn link(&mut self, at: u64) {
        let hashes = [
            self.hashing.hash_one(self.user(at)),
            self.hashing.hash_one(self.row(at).id),
        ];

        for (index, hash) in hashes.into_iter().enumerate() {
            let bucket = self.bucket(hash);
            let previous = self.buckets[bucket][index].checked_sub(1);
            self.buckets[bucket][index] = at + 1;

            let distance = previous
                .filter(|previous| *previous >= self.front)
                .map_or(0, |previous| at - previous);
            self.row_mut(at).previous[index] =
                u32::try_from(distance).expect("the ring has fewer than 2^32 ends");
        }
    }

    fn rebuild(&mut self, buckets: usize) {
        self.buckets = vec![[0; 2]; buckets];
        for at in self.front..self.back {
            self.link(at);
        }
    }

    /// Indexes of the chunk and of the row at a position.
    fn place(&self, at: u64) -> (usize, usize) {
        (
            (at / CHUNK - self.front / CHUNK) as usize,
            (at % CHUNK) as usize,
        )
    }

    fn row(&self, at: u64) -> &Row {
        let (chunk, row) = self.place(at);
        &self.chunks[chunk].rows[row]
    }

    fn row_mut(&mut self, at: u64) -> &mut Row {
        let (chunk, row) = self.place(at);
        &mut self.chunks[chunk].rows[row]
    }

    fn user(&self, at: u64) -> &str {
        let (chunk, row) = self.place(at);
        let Chunk { rows, users, .. } = &self.chunks[chunk];
        let start = row.checked_sub(1).map_or(0, |before| rows[before].user_end);
        &users[start as usize..rows[row].user_end as usize]
    }

    fn end(&self, at: u64) -> End<'_> {
        let (index, _) = self.place(at);
        let chunk = &self.chunks[index];
        let row = self.row(at);

        End {
            id: row.id,
            user: self.user(at),
            gateway: &chunk.gateways[&row.id.epoch],
            notified_from: row.notified_from,
            revision: chunk.revision,
            expiry_s: row.expiry_s,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_indexes_follow_the_queue_while_it_grows_and_shrinks() {
        let (mut ring, gateway) = (Ring::default(), Arc::from("gw-1"));
        let (id, user) = (
            |serial| ConnectionId {
                epoch: serial % 3,
                serial,
            },
            |serial: u64| format!("ü{}", serial % 701),
        );
        let mut held = 0..0;
        for (more, left) in [
            (5000, 4000),
            (9000, 10),
            (3000, 0),
            (2407, 2407),
            (0, 0),
            (1, 1),
        ] {
            for serial in held.end..held.end + more {
                let user = &user(serial);
                ring.push(End {
                    id: id(serial),
                    user,
                    gateway: &gateway,
                    notified_from: 0,
                    revision: 1,
                    expiry_s: 1,
                });
            }
            held = held.end + more - left..held.end + more;
            (left as usize..ring.len()).for_each(|_| ring.pop());
            for serial in (0..held.end + 9).step_by(7) {
                let found = ring.get(id(serial)).map(|end| end.user.to_owned());
                assert_eq!(found, held.contains(&serial).then(|| user(serial)));
            }
            let found: Vec<u64> = ring.of_user(&user(5)).map(|end| end.id.serial).collect();
            assert_eq!(
                found,
                Vec::from_iter(held.clone().rev().filter(|serial| serial % 701 == 5))
            );
            assert!(ring.chunks.len() as u64 <= left / CHUNK + 2);
        }
        assert_eq!((size_of::<Row>(), ring.buckets.len()), (40, BUCKETS_MIN));
    }
}
