//! Set whose leaves leave out the start that a name shares with the name before it.
//!
//! The name in such a record is [`MARK`], the number of omitted bytes, and the remaining bytes. The
//! first record of a leaf is whole, so branches are those of any [`NameSet`]. The price is that
//! readers get copies of the names.

use std::cmp::Ordering;
use std::ops::Range;

use super::{NameSet, Neighbours, Pair, prefetch_block, records};
use crate::packed::{put_varint, text};
use crate::page::{replace, shrink};

/// First byte of an abbreviated name. UTF-8 has no such byte.
const MARK: u8 = 0xff;

/// Size of the mark and the number.
const HEAD_BYTES: usize = 2;

/// Set of pairs, ordered by name and then by number. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct AbbreviatedSet(NameSet);

/// Copy of a pair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnedPair {
    pub(crate) name: String,
    pub(crate) number: u64,
}

impl OwnedPair {
    pub(crate) fn as_pair(&self) -> Pair<'_> {
        Pair::new(&self.name, self.number)
    }
}

/// Place of a pair in a leaf.
struct Place {
    /// Length of the start that the pair shares with the name before it.
    shared: usize,
    /// Bytes of the pair. If the leaf lacks it, this is an empty range where the pair belongs.
    record: Range<usize>,
}

impl AbbreviatedSet {
    /// Adds a pair, and lets `inspect` judge its neighbours. Returns `None` if the set had it.
    pub(crate) fn insert_with<T>(
        &mut self,
        pair: Pair<'_>,
        inspect: impl FnOnce(Neighbours<'_>) -> T,
    ) -> Option<T> {
        let judged = self.0.edit(pair, |leaf, _| {
            let place = find(leaf, pair);
            let is_new = place.record.is_empty();
            is_new.then(|| toggle(leaf, place, pair, inspect))
        })?;

        self.0.len += 1;
        self.0.bytes += pair.record_bytes();
        Some(judged)
    }

    /// Removes a pair, and lets `inspect` judge its neighbours. Returns `None` if it was missing.
    pub(crate) fn remove_with<T>(
        &mut self,
        pair: Pair<'_>,
        inspect: impl FnOnce(Neighbours<'_>) -> T,
    ) -> Option<T> {
        let judged = self.0.edit(pair, |leaf, _| {
            let place = find(leaf, pair);
            let is_present = !place.record.is_empty();
            is_present.then(|| toggle(leaf, place, pair, inspect))
        })?;

        self.0.len -= 1;
        self.0.bytes -= pair.record_bytes();
        Some(judged)
    }

    pub(crate) fn insert(&mut self, pair: Pair<'_>) {
        self.insert_with(pair, |_| ());
    }

    pub(crate) fn remove(&mut self, pair: Pair<'_>) {
        self.remove_with(pair, |_| ());
    }

    /// Pairs from this one on, in order.
    pub(crate) fn from(&self, first: Pair<'_>) -> impl Iterator<Item = OwnedPair> + use<'_> {
        let (leaf, later) = self.0.leaves_from(first);
        let offset = find(leaf, first).record.start;

        let blocks = std::iter::once(&leaf[offset..]).chain(later);
        copies(blocks.flat_map(records), first.bytes.to_vec())
    }

    pub(crate) fn last(&self) -> Option<OwnedPair> {
        copies(records(self.0.last_leaf()), Vec::new()).last()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Estimated memory, in bytes. Names count whole, so that equal sets have equal estimates.
    pub(crate) fn state_bytes(&self) -> usize {
        self.0.state_bytes()
    }

    /// Checks the order, the bounds and the counts.
    pub(crate) fn check(&self) -> Result<(), String> {
        self.0.check()
    }
}

/// Number of the bytes that a stored name omits, and its remaining bytes.
fn parts(stored: &[u8]) -> (usize, &[u8]) {
    match stored {
        [MARK, omitted, rest @ ..] => (usize::from(*omitted), rest),
        whole => (0, whole),
    }
}

/// Turns a name into the one that is stored after it.
fn advance(name: &mut Vec<u8>, stored: &[u8]) {
    let (omitted, rest) = parts(stored);
    name.truncate(omitted);
    name.extend_from_slice(rest);
}

/// Whole pairs of records. `name` begins with what the first of them omits.
fn copies<'a>(
    records: impl Iterator<Item = (Range<usize>, Pair<'a>)>,
    mut name: Vec<u8>,
) -> impl Iterator<Item = OwnedPair> {
    records.map(move |(_, stored)| {
        advance(&mut name, stored.bytes);
        OwnedPair {
            name: text(&name).to_owned(),
            number: stored.number,
        }
    })
}

/// Writes a pair whose name shares this many bytes with the name before it.
fn write(pair: Pair<'_>, shared: usize, out: &mut Vec<u8>) {
    if shared <= HEAD_BYTES {
        return pair.write(out);
    }

    let omitted = u8::try_from(shared).unwrap_or(u8::MAX);
    let rest = &pair.bytes[usize::from(omitted)..];
    put_varint(out, (HEAD_BYTES + rest.len()) as u64);
    out.extend_from_slice(&[MARK, omitted]);
    out.extend_from_slice(rest);
    put_varint(out, pair.number);
}

fn shared_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

fn find(leaf: &[u8], wanted: Pair<'_>) -> Place {
    prefetch_block(leaf);

    let mut shared = 0;
    for (place, stored) in records(leaf) {
        // Such a name has the byte at which the name before it is below the wanted one.
        let (omitted, rest) = parts(stored.bytes);
        if omitted > shared {
            continue;
        }

        let wanted_rest = &wanted.bytes[omitted..];
        let equal = shared_bytes(rest, wanted_rest);
        let by_name = rest.get(equal).cmp(&wanted_rest.get(equal));
        let record = match by_name.then(stored.number.cmp(&wanted.number)) {
            Ordering::Less => {
                shared = omitted + equal;
                continue;
            }
            Ordering::Equal => place,
            Ordering::Greater => place.start..place.start,
        };
        return Place { shared, record };
    }

    let record = leaf.len()..leaf.len();
    Place { shared, record }
}

/// Adds a pair that the leaf lacks, or removes one that it has, and abbreviates the next record
/// anew. Of the name before the pair, `inspect` sees only the start that both share.
fn toggle<T>(
    leaf: &mut Vec<u8>,
    place: Place,
    pair: Pair<'_>,
    inspect: impl FnOnce(Neighbours<'_>) -> T,
) -> T {
    let Place { shared, record } = place;
    let next = records(&leaf[record.end..]).next();
    let next_name = next.as_ref().map(|(_, stored)| {
        let (omitted, rest) = parts(stored.bytes);
        [&pair.bytes[..omitted], rest].concat()
    });

    let mut previous = &pair.bytes[..shared];
    let judged = inspect(Neighbours {
        previous: (record.start > 0).then_some(previous),
        next: next_name.as_deref(),
    });

    let mut new = Vec::with_capacity(2 * pair.record_bytes());
    if record.is_empty() {
        write(pair, shared, &mut new);
        previous = pair.bytes;
    }

    let mut old = record;
    if let Some(((place, stored), bytes)) = next.zip(next_name.as_deref()) {
        let whole = Pair { bytes, ..stored };
        write(whole, shared_bytes(previous, bytes), &mut new);
        old.end += place.len();
    }

    replace(leaf, old, &new);
    shrink(leaf);
    judged
}

/// Makes the record at this offset whole, so that a leaf can begin with it.
pub(super) fn spell_out(block: &mut Vec<u8>, offset: usize) {
    let end = match records(&block[offset..]).next() {
        Some((place, stored)) if stored.bytes.first() == Some(&MARK) => offset + place.len(),
        _ => return,
    };

    let whole = spelled_out(&block[..end]);
    let (last, _) = records(&whole).last().expect("the record is among them");
    replace(block, offset..end, &whole[last]);
}

/// Copy of a block in which all records are whole.
pub(super) fn spelled_out(block: &[u8]) -> Vec<u8> {
    let mut whole = Vec::with_capacity(2 * block.len());
    let mut name = Vec::new();
    for (_, stored) in records(block) {
        advance(&mut name, stored.bytes);
        let bytes = &name[..];
        Pair { bytes, ..stored }.write(&mut whole);
    }
    whole
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    type Key = (String, u64);

    fn key_of(pair: OwnedPair) -> Key {
        (pair.name, pair.number)
    }

    /// Name that may begin with another one, differ inside a character, or share a long start.
    fn random_name(rng: &mut fastrand::Rng) -> String {
        let mut name = "x".repeat([0, 2, 20, 20, 254, 600][rng.usize(0..6)]);
        for _ in 0..rng.usize(0..5) {
            name.push(['\u{1f}', 'é', 'è'][rng.usize(0..3)]);
        }
        name
    }

    #[test]
    fn random_changes_agree_with_a_tree() {
        let mut rng = fastrand::Rng::with_seed(76);
        let mut set = AbbreviatedSet::default();
        let mut model = BTreeSet::<Key>::new();

        for percent_added in [90, 50, 10, 90, 0] {
            for _ in 0..2000 {
                let key = (random_name(&mut rng), 200 * rng.u64(0..3));
                let pair = Pair::new(&key.0, key.1);
                let mut of_name = model.range((key.0.clone(), 0)..(key.0.clone(), u64::MAX));
                let is_shared = of_name.any(|other| *other != key);
                let judge = |near: Neighbours<'_>| {
                    let name_use = near.use_of(|name| name == pair.bytes);
                    name_use.is_shared(|| is_shared)
                };

                let (judged, is_changed) = if rng.u8(0..100) < percent_added {
                    (set.insert_with(pair, judge), model.insert(key.clone()))
                } else {
                    (set.remove_with(pair, judge), model.remove(&key))
                };
                assert_eq!(judged, is_changed.then_some(is_shared));
                let later = set.from(pair).take(2).map(key_of);
                assert!(later.eq(model.range(key..).take(2).cloned()));
            }

            set.check().unwrap();
            assert!(set.from(Pair::FIRST).map(key_of).eq(model.iter().cloned()));
            assert_eq!(set.last().map(key_of).as_ref(), model.last());
        }
    }

    #[test]
    fn the_members_of_a_room_share_its_name() {
        let mut rng = fastrand::Rng::with_seed(76);
        let mut set = AbbreviatedSet::default();
        for n in 0..2000 {
            let name = format!("{:-<40}{:016x}", n % 200, rng.u64(..));
            set.insert(Pair::new(&name, 1));
        }

        let (first, later) = set.0.leaves_from(Pair::FIRST);
        let bytes = first.len() + later.map(<[u8]>::len).sum::<usize>();
        assert!(bytes < set.0.bytes / 2, "{bytes} of {}", set.0.bytes);
    }
}
