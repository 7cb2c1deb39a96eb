//! Ordered set of names, each with a number, packed into blocks of bytes.
//!
//! A record is the length of the name, the name and the number; both numbers are varints. Clones
//! share their blocks, so the first change after a freeze copies one block.

use std::ops::Range;
use std::sync::Arc;

use imbl::OrdMap;

use super::packed::{RecordReader, put_text, put_varint, text};
use super::page::{give_back, replace};

/// Size above which a block is split. A search reads half a block, and a block costs about 150
/// bytes beside its records.
const BLOCK_BYTES_MAX: usize = 1024;

/// Size below which a block joins the one before it.
const BLOCK_BYTES_MIN: usize = BLOCK_BYTES_MAX / 4;

/// Size at which a block of a sorted load is complete. The rest is room for later pairs.
const BLOCK_BYTES_LOADED: usize = BLOCK_BYTES_MAX * 5 / 8;

/// Name and number, in the order of the set.
pub(super) type Key = (Arc<str>, u64);

/// Set of pairs, ordered by name and then by number. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct NameSet {
    /// Blocks by the lower bound of their pairs. The first bound is the smallest possible pair, and
    /// only that block can be empty.
    blocks: OrdMap<Key, Arc<Vec<u8>>>,
    len: usize,
    bytes: usize,
}

/// Pair in a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) number: u64,
}

impl<'a> Pair<'a> {
    fn of((name, number): &'a Key) -> Self {
        Self { bytes: name.as_bytes(), number: *number }
    }

    pub(super) fn name(self) -> &'a str {
        text(self.bytes)
    }
}

/// Pairs of a block, each with its place.
fn records(block: &[u8]) -> impl Iterator<Item = (Range<usize>, Pair<'_>)> {
    let mut rest = RecordReader(block);
    std::iter::from_fn(move || {
        let start = Some(block.len() - rest.0.len()).filter(|start| *start < block.len())?;
        let length = rest.varint() as usize;
        let pair = Pair { bytes: rest.take(length), number: rest.varint() };
        Some((start..block.len() - rest.0.len(), pair))
    })
}

/// Place of a pair in a block. The error is the offset at which the pair belongs.
fn find(block: &[u8], wanted: Pair<'_>) -> Result<Range<usize>, usize> {
    match records(block).find(|(_, pair)| *pair >= wanted) {
        Some((place, pair)) if pair == wanted => Ok(place),
        other => Err(other.map_or(block.len(), |(place, _)| place.start)),
    }
}

impl NameSet {
    /// Adds a pair. Returns whether the set lacked it.
    pub(super) fn insert(&mut self, key: &Key) -> bool {
        if self.blocks.is_empty() {
            self.blocks.insert(Key::default(), Arc::default());
        }
        let (_, block) = self.blocks.get_prev_mut(key).expect("no pair is below the first bound");
        let Err(offset) = find(block, Pair::of(key)) else { return false };
        let (block, mut record) = (Arc::make_mut(block), Vec::with_capacity(key.0.len() + 16));
        put_text(&mut record, &key.0);
        put_varint(&mut record, key.1);
        replace(block, offset..offset, &record);
        (self.len, self.bytes) = (self.len + 1, self.bytes + record.len());
        if let Some((bound, upper)) = split(block) {
            self.blocks.insert(bound, Arc::new(upper));
        }
        true
    }

    /// Removes a pair. Returns whether the set had it.
    pub(super) fn remove(&mut self, key: &Key) -> bool {
        let Some((bound, block)) = self.blocks.get_prev_mut(key) else { return false };
        let Ok(place) = find(block, Pair::of(key)) else { return false };
        (self.len, self.bytes) = (self.len - 1, self.bytes - place.len());
        let block = Arc::make_mut(block);
        replace(block, place, &[]);
        give_back(block);
        if block.len() < BLOCK_BYTES_MIN && *bound != Key::default() {
            let bound = bound.clone();
            self.merge(&bound);
        }
        true
    }

    /// Moves the pairs of a block to the one before it.
    fn merge(&mut self, bound: &Key) {
        let small = self.blocks.remove(bound).expect("the caller has just seen it");
        let block = Arc::make_mut(self.blocks.get_prev_mut(bound).expect("the first block stays").1);
        replace(block, block.len()..block.len(), &small);
        if let Some((bound, upper)) = split(block) {
            self.blocks.insert(bound, Arc::new(upper));
        }
    }

    /// Pairs from this one on, in order.
    pub(super) fn from(&self, first: &Key) -> impl Iterator<Item = Pair<'_>> + use<'_> {
        let start = self.blocks.get_prev(first).map(|(bound, block)| {
            let offset = find(block, Pair::of(first)).map_or_else(|offset| offset, |place| place.start);
            (bound, &block[offset..])
        });
        // Most callers stop within the first block, so the search for the next one waits.
        let later = start.into_iter().flat_map(|(bound, _)| self.blocks.range::<_, Key>(bound..).skip(1));
        let blocks = start.map(|(_, rest)| rest).into_iter().chain(later.map(|(_, block)| &block[..]));
        blocks.flat_map(records).map(|(_, pair)| pair)
    }

    pub(super) fn last(&self) -> Option<Pair<'_>> {
        records(self.blocks.get_max()?.1.as_slice()).last().map(|(_, pair)| pair)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Estimated memory, in bytes.
    pub(super) fn state_bytes(&self) -> usize {
        const BLOCK_OVERHEAD: usize = 200;
        self.bytes + self.blocks.len() * BLOCK_OVERHEAD
    }

    /// Checks the order, the bounds and the counts.
    pub(super) fn check(&self) -> Result<(), String> {
        let (mut last, mut len, mut bytes) = (None, 0, 0);
        for (bound, block) in &self.blocks {
            let pairs: Vec<_> = records(block).map(|(_, pair)| pair).collect();
            let fits = pairs.first().map_or(last.is_none(), |first| Pair::of(bound) <= *first);
            if !fits || last >= Some(Pair::of(bound)) || !pairs.is_sorted_by(|one, next| one < next) {
                return Err(format!("the block of names from {bound:?} is out of order"));
            }
            (last, len, bytes) = (pairs.last().copied(), len + pairs.len(), bytes + block.len());
        }
        if (len, bytes) == (self.len, self.bytes) { Ok(()) } else { Err(format!("{len} names count as {}", self.len)) }
    }
}

/// Set that is built from ascending pairs, without a search.
#[derive(Debug, Default)]
pub(super) struct SortedNames {
    set: NameSet,
    /// Last block and its bound, which the set lacks.
    block: Vec<u8>,
    bound: Key,
}

impl SortedNames {
    /// Adds a pair that is above all others.
    pub(super) fn push(&mut self, name: &Arc<str>, number: u64) {
        if self.block.len() >= BLOCK_BYTES_LOADED {
            self.close_block((Arc::clone(name), number));
        }
        put_text(&mut self.block, name);
        put_varint(&mut self.block, number);
        self.set.len += 1;
    }

    pub(super) fn finish(mut self) -> NameSet {
        if !self.block.is_empty() {
            self.close_block(Key::default());
        }
        self.set
    }

    fn close_block(&mut self, next_bound: Key) {
        let mut block = Vec::new();
        replace(&mut block, 0..0, &self.block);
        self.block.clear();
        self.set.bytes += block.len();
        self.set.blocks.insert(std::mem::replace(&mut self.bound, next_bound), Arc::new(block));
    }
}

/// Takes the upper half out of a block that is too large. Returns that half with its bound.
fn split(block: &mut Vec<u8>) -> Option<(Key, Vec<u8>)> {
    if block.len() <= BLOCK_BYTES_MAX {
        return None;
    }
    let (place, first) = records(block).skip(1).find(|(place, _)| place.end > block.len() / 2)?;
    let bound = (first.name().into(), first.number);
    let upper = block[place.start..].to_vec();
    block.truncate(place.start);
    give_back(block);
    Some((bound, upper))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn pairs(set: &NameSet, first: &Key) -> Vec<Key> {
        set.from(first).map(|pair| (pair.name().into(), pair.number)).collect()
    }

    #[test]
    fn random_changes_agree_with_a_tree_and_leave_clones_alone() {
        let mut rng = fastrand::Rng::with_seed(52);
        let (mut set, mut model) = (NameSet::default(), BTreeSet::<Key>::new());
        for round in 0..12 {
            if round % 3 == 0 {
                let mut sorted = SortedNames::default();
                model.iter().for_each(|(name, number)| sorted.push(name, *number));
                set = sorted.finish();
                set.check().unwrap();
            }
            let (frozen, before) = (set.clone(), Vec::from_iter(model.iter().cloned()));
            for _ in 0..1500 {
                let n = rng.usize(0..150);
                let name = match n % 50 {
                    0 => "é".repeat(n * 20),
                    1 => format!("room\0{n}"),
                    _ => format!("room:{n}"),
                };
                let key = (name.into(), [0, 1, 200, u64::MAX][rng.usize(0..4)]);
                // The set grows in two rounds, and shrinks in the next two.
                if rng.u8(0..100) < [90, 90, 10, 0][round % 4] {
                    assert_eq!(set.insert(&key), model.insert(key.clone()));
                } else {
                    assert_eq!(set.remove(&key), model.remove(&key));
                }
                assert_eq!(set.from(&key).next(), model.range(key..).next().map(Pair::of));
                assert_eq!((set.len(), set.last()), (model.len(), model.last().map(Pair::of)));
            }
            set.check().unwrap();
            assert_eq!(pairs(&set, &Key::default()), Vec::from_iter(model.iter().cloned()));
            assert_eq!(pairs(&frozen, &Key::default()), before);
            assert!(set.blocks.len() <= 1 + 2 * set.bytes / BLOCK_BYTES_MIN, "sparse blocks are merged");
        }
    }
}
