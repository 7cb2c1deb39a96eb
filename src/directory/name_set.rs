//! Ordered set of names, each with a number, in a tree of packed blocks.
//!
//! A record is the length of the name, the name and the number; both numbers are varints. Clones
//! share their nodes, so the first change after a freeze copies one path. The bounds in a branch
//! are packed like the pairs in a leaf: a general map would follow a pointer for each comparison,
//! and with millions of names most of those miss the cache.

pub(super) mod abbreviated;
mod number_filter;
mod repeats;

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use super::packed::{RecordReader, put_varint, text, varint_bytes};
use super::page::{make_room, replace, shrink};
use number_filter::NumberFilter;
use repeats::Repeats;

/// Size above which a block is split. A search reads half a leaf, and a node costs about 120 bytes
/// beside its records.
const BLOCK_BYTES_MAX: usize = 1024;

/// Size below which a block joins its neighbour.
const BLOCK_BYTES_MIN: usize = BLOCK_BYTES_MAX / 4;

/// Size up to which a run of pairs fills a leaf. Both halves then have room for later pairs.
const FILLED_BYTES: usize = BLOCK_BYTES_MAX * 3 / 2;

/// Size of a leaf that a run of pairs gets for itself, which has room for later pairs, too.
const NEW_LEAF_BYTES: usize = FILLED_BYTES / 2;

/// Size of a line of the processor's cache.
const LINE_BYTES: usize = 64;

/// Record of the smallest pair, which is the first bound of the root.
const SMALLEST: &[u8] = &[0, 0];

/// Set of pairs, ordered by name and then by number. Cheap to clone.
///
/// `WORDS` is the size of a filter in each leaf, for sets that are searched by number, too.
#[derive(Debug, Clone, Default)]
pub(super) struct NameSet<const WORDS: usize = 0> {
    root: Arc<Node<WORDS>>,
    len: usize,
    bytes: usize,
}

/// Leaf or branch. Only the root can be empty, and a branch has two children or more.
#[derive(Debug, Clone, Default)]
struct Node<const WORDS: usize> {
    /// Pairs of a leaf, or the lower bound of each child.
    block: Vec<u8>,
    /// Children, each after the offset of its bound.
    children: Vec<(usize, Arc<Self>)>,
    /// Numbers of a leaf; empty in a branch.
    numbers: NumberFilter<WORDS>,
    /// Summary of all pairs below, from a search until the next change.
    repeats: OnceLock<Repeats>,
}

/// Pair in a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Pair<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) number: u64,
}

impl<'a> Pair<'a> {
    /// Smallest possible pair.
    pub(super) const FIRST: Self = Self::new("", 0);

    pub(super) const fn new(name: &'a str, number: u64) -> Self {
        Self {
            bytes: name.as_bytes(),
            number,
        }
    }

    pub(super) fn name(self) -> &'a str {
        text(self.bytes)
    }

    #[inline(always)]
    fn read(rest: &mut RecordReader<'a>) -> Self {
        let length = rest.varint() as usize;
        Self {
            bytes: rest.take(length),
            number: rest.varint(),
        }
    }

    /// Appends the record, which is also the postcard form of the name and the number.
    #[inline]
    pub(super) fn write(self, out: &mut Vec<u8>) {
        put_varint(out, self.bytes.len() as u64);
        out.extend_from_slice(self.bytes);
        put_varint(out, self.number);
    }

    fn record_bytes(self) -> usize {
        varint_bytes(self.bytes.len() as u64) + self.bytes.len() + varint_bytes(self.number)
    }
}

impl Ord for Pair<'_> {
    /// Compares eight bytes at a time. Most names differ so early that a call of `memcmp` would
    /// cost more than the comparison.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let mut ours = self.bytes;
        let mut theirs = other.bytes;
        while let Some((our_word, our_rest)) = ours.split_first_chunk()
            && let Some((their_word, their_rest)) = theirs.split_first_chunk()
        {
            if our_word != their_word {
                return u64::from_be_bytes(*our_word).cmp(&u64::from_be_bytes(*their_word));
            }
            ours = our_rest;
            theirs = their_rest;
        }
        ours.iter().cmp(theirs).then(self.number.cmp(&other.number))
    }
}

impl PartialOrd for Pair<'_> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Whether other pairs have the name of an added or removed pair, as far as its leaf shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NameUse {
    Unique,
    Shared,
    /// The pair is at an edge of its leaf.
    Unknown,
}

impl NameUse {
    /// Whether another pair has the name. `search` decides if the leaf does not show it.
    pub(super) fn is_shared(self, search: impl FnOnce() -> bool) -> bool {
        match self {
            Self::Unique => false,
            Self::Shared => true,
            Self::Unknown => search(),
        }
    }
}

/// Names beside an added or removed pair in its leaf.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbours<'a> {
    previous: Option<&'a [u8]>,
    next: Option<&'a [u8]>,
}

impl Neighbours<'_> {
    /// Use of a range of names around the pair, such as those with one prefix.
    pub(super) fn use_of(self, is_within: impl Fn(&[u8]) -> bool + Copy) -> NameUse {
        match (self.previous.map(is_within), self.next.map(is_within)) {
            (Some(true), _) | (_, Some(true)) => NameUse::Shared,
            (Some(false), Some(false)) => NameUse::Unique,
            _ => NameUse::Unknown,
        }
    }
}

/// Place of a pair in a leaf.
struct Place {
    /// Offset of the record before the pair.
    previous: Option<usize>,
    /// Bytes of the pair. If the leaf lacks it, this is an empty range where the pair belongs.
    record: Range<usize>,
}

impl Place {
    fn neighbours<'a>(&self, leaf: &'a [u8]) -> Neighbours<'a> {
        let name_at = |offset: usize| first_pair(&leaf[offset..]).map(|pair| pair.bytes);
        Neighbours {
            previous: self.previous.and_then(name_at),
            next: name_at(self.record.end),
        }
    }
}

fn first_pair(block: &[u8]) -> Option<Pair<'_>> {
    (!block.is_empty()).then(|| Pair::read(&mut RecordReader(block)))
}

/// Number of these ascending pairs that are below `limit`.
pub(super) fn count_below(pairs: &[Pair<'_>], limit: Option<Pair<'_>>) -> usize {
    limit.map_or(pairs.len(), |limit| {
        pairs.partition_point(|pair| *pair < limit)
    })
}

/// Inserts the records of pairs at an offset. Returns their size.
fn insert_records(leaf: &mut Vec<u8>, offset: usize, pairs: &[Pair<'_>]) -> usize {
    let bytes = pairs.iter().map(|pair| pair.record_bytes()).sum();
    make_room(leaf, bytes);

    for pair in pairs {
        pair.write(leaf);
    }
    leaf[offset..].rotate_right(bytes);
    bytes
}

/// First of these pairs, and the further ones that fit into `room` bytes.
fn fitting<'a>(pairs: &'a [Pair<'a>], room: usize) -> &'a [Pair<'a>] {
    let mut bytes = 0;
    for (count, pair) in pairs.iter().enumerate() {
        bytes += pair.record_bytes();
        if bytes > room {
            return &pairs[..count.max(1)];
        }
    }
    pairs
}

/// Pairs of a block, each with its place.
fn records(block: &[u8]) -> impl Iterator<Item = (Range<usize>, Pair<'_>)> {
    let mut rest = RecordReader(block);
    std::iter::from_fn(move || {
        let start = block.len() - rest.0.len();
        if start == block.len() {
            return None;
        }

        let pair = Pair::read(&mut rest);
        Some((start..block.len() - rest.0.len(), pair))
    })
}

/// Reads values into the cache. These reads do not wait for each other, as those of a search would.
fn prefetch(values: impl Iterator<Item = usize>) {
    std::hint::black_box(values.fold(0, |all, value| all ^ value));
}

fn prefetch_block(block: &[u8]) {
    prefetch(
        block
            .iter()
            .step_by(LINE_BYTES)
            .map(|byte| usize::from(*byte)),
    );
}

fn find(block: &[u8], wanted: Pair<'_>) -> Place {
    prefetch_block(block);

    let mut previous = None;
    for (place, pair) in records(block) {
        let record = match pair.cmp(&wanted) {
            Ordering::Less => {
                previous = Some(place.start);
                continue;
            }
            Ordering::Equal => place,
            Ordering::Greater => place.start..place.start,
        };
        return Place { previous, record };
    }

    let record = block.len()..block.len();
    Place { previous, record }
}

impl<const WORDS: usize> NameSet<WORDS> {
    /// Adds a pair. Returns `None` if the set had it.
    pub(super) fn insert(&mut self, pair: Pair<'_>) -> Option<NameUse> {
        let name_use = self.edit(pair, |leaf, _| {
            let place = find(leaf, pair);
            if !place.record.is_empty() {
                return None;
            }

            let name_use = place.neighbours(leaf).use_of(|name| name == pair.bytes);
            insert_records(leaf, place.record.start, &[pair]);
            Some(name_use)
        })?;

        self.len += 1;
        self.bytes += pair.record_bytes();
        Some(name_use)
    }

    /// Adds strictly ascending pairs, unless the set has them. Pairs that become neighbours share
    /// one search.
    pub(super) fn extend(&mut self, mut pairs: &[Pair<'_>]) {
        while let Some(&first) = pairs.first() {
            let (count, bytes) = self.edit(first, |leaf, later_bounds| {
                let offset = find(leaf, first).record.start;
                let limit = first_pair(&leaf[offset..]).or_else(|| first_pair(later_bounds));
                let room = FILLED_BYTES.saturating_sub(leaf.len());
                let count = count_below(fitting(pairs, room), limit);
                (count, insert_records(leaf, offset, &pairs[..count]))
            });

            self.len += count;
            self.bytes += bytes;
            // The run is empty if the set has its first pair.
            pairs = &pairs[count.max(1)..];

            if !self.root.children.is_empty() && self.last() < pairs.first().copied() {
                pairs = self.push_leaves(pairs);
            }
        }
    }

    /// Adds whole leaves behind the last pair, below a root that is a branch. Returns the pairs
    /// that don't fill another leaf.
    fn push_leaves<'a, 'b>(&mut self, mut pairs: &'a [Pair<'b>]) -> &'a [Pair<'b>] {
        while let Some((run, rest)) = pairs.split_at_checked(fitting(pairs, NEW_LEAF_BYTES).len())
            && !rest.is_empty()
        {
            let mut leaf = Node {
                numbers: NumberFilter::of(run.iter().map(|pair| pair.number)),
                ..Node::default()
            };
            self.bytes += insert_records(&mut leaf.block, 0, run);
            self.len += run.len();

            Arc::make_mut(&mut self.root).push_leaf(leaf);
            self.mend_root();
            pairs = rest;
        }
        pairs
    }

    /// Removes a pair. Returns `None` if the set lacked it.
    pub(super) fn remove(&mut self, pair: Pair<'_>) -> Option<NameUse> {
        let name_use = self.edit(pair, |leaf, _| {
            let place = find(leaf, pair);
            if place.record.is_empty() {
                return None;
            }

            let name_use = place.neighbours(leaf).use_of(|name| name == pair.bytes);
            replace(leaf, place.record, &[]);
            shrink(leaf);
            Some(name_use)
        })?;

        self.len -= 1;
        self.bytes -= pair.record_bytes();
        Some(name_use)
    }

    /// Changes the leaf in which a pair belongs, and adds or removes a level if necessary. `change`
    /// also gets records that begin with the bound of the next leaf, if there is one.
    fn edit<T>(&mut self, pair: Pair<'_>, change: impl FnOnce(&mut Vec<u8>, &[u8]) -> T) -> T {
        let result = Arc::make_mut(&mut self.root).edit(pair, &[], change);
        self.mend_root();
        result
    }

    /// Adds or removes a level. That happens only at the root, so all leaves have the same depth.
    fn mend_root(&mut self) {
        let root = Arc::make_mut(&mut self.root);
        if let Some(upper) = root.split() {
            let lower = Arc::new(std::mem::take(root));
            *root = Node {
                block: SMALLEST.to_vec(),
                children: vec![(0, lower)],
                ..Node::default()
            };
            root.insert_child(1, upper);
        } else if let [(_, only)] = &root.children[..] {
            self.root = Arc::clone(only);
        }
    }

    /// Pairs from this one on, in order.
    pub(super) fn from(&self, first: Pair<'_>) -> impl Iterator<Item = Pair<'_>> + use<'_, WORDS> {
        let (leaf, later) = self.leaves_from(first);
        let offset = find(leaf, first).record.start;

        std::iter::once(&leaf[offset..])
            .chain(later)
            .flat_map(records)
            .map(|(_, pair)| pair)
    }

    /// Names that have the number of this pair, from the pair on and in order. The search visits
    /// each later leaf, and reads those whose filter may hold the number.
    pub(super) fn with_number(
        &self,
        first: Pair<'_>,
    ) -> impl Iterator<Item = &str> + use<'_, WORDS> {
        let mut node = &*self.root;
        let mut unvisited = Vec::new();
        while !node.children.is_empty() {
            let index = node.child_for(first);
            unvisited.push(node.children[index + 1..].iter());
            node = &node.children[index].1;
        }
        let offset = find(&node.block, first).record.start;

        let number = first.number;
        let wanted = NumberFilter::of([number]);
        let later = std::iter::from_fn(move || {
            loop {
                let siblings = unvisited.last_mut()?;
                let next = siblings
                    .find(|(_, node)| !node.children.is_empty() || node.numbers.covers(&wanted));
                match next {
                    Some((_, leaf)) if leaf.children.is_empty() => return Some(&leaf.block[..]),
                    Some((_, branch)) => unvisited.push(branch.children.iter()),
                    None => drop(unvisited.pop()),
                }
            }
        });

        std::iter::once(&node.block[offset..])
            .chain(later.inspect(|leaf| prefetch_block(leaf)))
            .flat_map(records)
            .filter(move |(_, pair)| pair.number == number)
            .map(|(_, pair)| pair.name())
    }

    /// Block in which a pair belongs, and all later ones.
    fn leaves_from(
        &self,
        first: Pair<'_>,
    ) -> (&[u8], impl Iterator<Item = &[u8]> + use<'_, WORDS>) {
        let (leaf, mut next) = self.leaf_of(first);

        // Leaves have no links, so each further one is found from the root, by its bound.
        let later = std::iter::from_fn(move || {
            let (leaf, next_bound) = self.leaf_of(next?);
            next = next_bound;
            Some(leaf)
        });
        (leaf, later)
    }

    /// Block in which a pair belongs, and the bound of the next one.
    fn leaf_of(&self, pair: Pair<'_>) -> (&[u8], Option<Pair<'_>>) {
        let mut node = &*self.root;
        let mut next = None;
        while !node.children.is_empty() {
            let index = node.child_for(pair);
            // The deepest level with a right neighbour has the nearest bound.
            if let Some((offset, _)) = node.children.get(index + 1) {
                next = Some(node.bound(*offset));
            }
            node = &node.children[index].1;
        }
        (&node.block, next)
    }

    pub(super) fn last(&self) -> Option<Pair<'_>> {
        records(self.last_leaf()).last().map(|(_, pair)| pair)
    }

    fn last_leaf(&self) -> &[u8] {
        let mut node = &self.root;
        while let Some((_, last)) = node.children.last() {
            node = last;
        }
        &node.block
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Estimated memory, in bytes.
    pub(super) fn state_bytes(&self) -> usize {
        size_of::<Node<WORDS>>() + self.bytes + self.bytes / 4
    }

    /// Checks the order, the bounds and the counts.
    pub(super) fn check(&self) -> Result<(), String> {
        let (len, bytes) = self.root.check(Pair::FIRST, None)?;
        if (len, bytes) == (self.len, self.bytes) {
            Ok(())
        } else {
            Err(format!("{len} names count as {}", self.len))
        }
    }
}

impl<const WORDS: usize> Node<WORDS> {
    #[inline]
    fn bound(&self, offset: usize) -> Pair<'_> {
        Pair::read(&mut RecordReader(&self.block[offset..]))
    }

    fn child_for(&self, pair: Pair<'_>) -> usize {
        prefetch(
            self.children
                .iter()
                .step_by(LINE_BYTES / size_of::<(usize, Arc<Self>)>())
                .map(|child| child.0),
        );
        prefetch_block(&self.block);

        // The first bound is never above the pair.
        let mut low = 0;
        let mut high = self.children.len();
        while high - low > 1 {
            let middle = low.midpoint(high);
            if self.bound(self.children[middle].0) <= pair {
                low = middle;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Fewest records of a node below the root.
    fn records_min(&self) -> usize {
        if self.children.is_empty() { 1 } else { 2 }
    }

    /// Filter that belongs to the present block.
    fn filter(&self) -> NumberFilter<WORDS> {
        let pairs = if self.children.is_empty() {
            &self.block[..]
        } else {
            &[]
        };
        NumberFilter::of(records(pairs).map(|(_, pair)| pair.number))
    }

    /// Changes a leaf, and mends the sizes of the nodes between it and this one.
    fn edit<T>(
        &mut self,
        pair: Pair<'_>,
        later_bounds: &[u8],
        change: impl FnOnce(&mut Vec<u8>, &[u8]) -> T,
    ) -> T {
        self.repeats.take();
        if self.children.is_empty() {
            let result = change(&mut self.block, later_bounds);
            self.numbers = self.filter();
            return result;
        }

        let mut index = self.child_for(pair);
        let next = self.children.get(index + 1);
        let later_bounds = next.map_or(later_bounds, |(offset, _)| &self.block[*offset..]);
        let mut child = Arc::make_mut(&mut self.children[index].1);
        let result = child.edit(pair, later_bounds, change);

        // A small child merges with a neighbour. The result may need a split again.
        if child.block.len() < BLOCK_BYTES_MIN || child.children.len() == 1 {
            index = index.saturating_sub(1);
            let upper = self.remove_child(index + 1);
            child = Arc::make_mut(&mut self.children[index].1);
            child.append(&upper);
        }

        if let Some(upper) = child.split() {
            self.insert_child(index + 1, upper);
        }
        result
    }

    /// Adds a leaf behind all others of this branch.
    fn push_leaf(&mut self, leaf: Self) {
        self.repeats.take();
        let count = self.children.len();
        let (_, last) = &mut self.children[count - 1];
        if last.children.is_empty() {
            return self.insert_child(count, leaf);
        }

        let last = Arc::make_mut(last);
        last.push_leaf(leaf);
        if let Some(upper) = last.split() {
            self.insert_child(count, upper);
        }
    }

    /// Adds a child, whose first record becomes its bound.
    fn insert_child(&mut self, index: usize, child: Self) {
        let at = self
            .children
            .get(index)
            .map_or(self.block.len(), |(offset, _)| *offset);
        let (first, _) = records(&child.block)
            .next()
            .expect("both halves of a split have records");

        for (offset, _) in &mut self.children[index..] {
            *offset += first.len();
        }
        replace(&mut self.block, at..at, &child.block[first]);
        self.children.insert(index, (at, Arc::new(child)));
    }

    fn remove_child(&mut self, index: usize) -> Arc<Self> {
        let (start, child) = self.children.remove(index);
        let end = self
            .children
            .get(index)
            .map_or(self.block.len(), |(offset, _)| *offset);

        replace(&mut self.block, start..end, &[]);
        self.locate_bounds();
        child
    }

    fn append(&mut self, upper: &Self) {
        self.repeats.take();
        let end = self.block.len();
        replace(&mut self.block, end..end, &upper.block);
        self.children.extend_from_slice(&upper.children);
        self.locate_bounds();
        self.numbers = self.filter();
    }

    /// Takes the upper half out of a node that is too large.
    #[inline]
    fn split(&mut self) -> Option<Self> {
        if self.block.len() <= BLOCK_BYTES_MAX {
            return None;
        }

        let (index, offset) = self.middle()?;
        Some(self.split_off(index, offset))
    }

    fn split_off(&mut self, index: usize, offset: usize) -> Self {
        self.repeats.take();
        abbreviated::spell_out(&mut self.block, offset);

        // A leaf has records, but no children to divide.
        let children = self.children.split_off(index.min(self.children.len()));
        let mut upper = Self {
            block: self.block.split_off(offset),
            children,
            ..Self::default()
        };

        upper.locate_bounds();
        upper.numbers = upper.filter();
        self.numbers = self.filter();
        shrink(&mut self.block);
        self.children.shrink_to_fit();
        upper
    }

    /// Index and offset of the record at which the node can be split. The cut is at the middle of
    /// the bytes, because names differ in length.
    fn middle(&self) -> Option<(usize, usize)> {
        let min = self.records_min();
        let mut middle = None;
        for (index, (place, _)) in records(&self.block).enumerate() {
            if index < min {
                continue;
            }

            middle = Some((index, place.start));
            if place.end > self.block.len() / 2 || index + min == self.children.len() {
                break;
            }
        }
        middle.filter(|_| self.children.is_empty() || self.children.len() >= 2 * min)
    }

    fn locate_bounds(&mut self) {
        for ((offset, _), (place, _)) in self.children.iter_mut().zip(records(&self.block)) {
            *offset = place.start;
        }
    }

    /// Checks a node between these bounds. Returns the number and the bytes of its pairs.
    fn check(&self, low: Pair<'_>, high: Option<Pair<'_>>) -> Result<(usize, usize), String> {
        let block = abbreviated::spelled_out(&self.block);
        let (places, pairs): (Vec<_>, Vec<_>) = records(&block)
            .map(|(place, pair)| (place.start, pair))
            .unzip();

        let is_root = low == Pair::FIRST && high.is_none();
        let is_within = pairs
            .iter()
            .all(|pair| low <= *pair && high.is_none_or(|high| *pair < high));
        if !is_within
            || !pairs.is_sorted_by(|one, next| one < next)
            || (pairs.len() < self.records_min() && !is_root)
        {
            return Err(format!(
                "the block of names from {:?} is out of order",
                low.name()
            ));
        }

        if self.numbers != self.filter() {
            return Err(format!(
                "the names from {:?} have a wrong filter",
                low.name()
            ));
        }
        if self.children.is_empty() {
            return Ok((pairs.len(), block.len()));
        }

        if pairs.first() != Some(&low)
            || !self.children.iter().map(|(offset, _)| offset).eq(&places)
        {
            return Err(format!(
                "the branch of names from {:?} has wrong bounds",
                low.name()
            ));
        }

        let mut len = 0;
        let mut bytes = 0;
        for (index, (_, child)) in self.children.iter().enumerate() {
            let child_high = pairs.get(index + 1).copied().or(high);
            let (child_len, child_bytes) = child.check(pairs[index], child_high)?;
            len += child_len;
            bytes += child_bytes;
        }
        Ok((len, bytes))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    type Key = (String, u64);

    fn pair_of((name, number): &Key) -> Pair<'_> {
        Pair::new(name, *number)
    }

    fn pairs(set: &NameSet<4>) -> Vec<Key> {
        set.from(Pair::FIRST)
            .map(|pair| (pair.name().into(), pair.number))
            .collect()
    }

    /// Numbers of the nodes and of the levels.
    fn shape(node: &Node<4>) -> (usize, usize) {
        let below = node.children.iter().map(|(_, child)| shape(child));
        below.fold((1, 1), |(nodes, levels), of_child| {
            (nodes + of_child.0, levels.max(of_child.1 + 1))
        })
    }

    /// Changes a set of this many names at random. Returns the most levels that it had.
    fn agrees_with_a_tree(names: usize, name: fn(usize) -> String) -> usize {
        let mut rng = fastrand::Rng::with_seed(52);
        let mut set = NameSet::default();
        let mut model = BTreeSet::<Key>::new();
        let mut levels = 0;
        for round in 0..12 {
            if round % 3 == 2 {
                set = NameSet::default();
                set.extend(&Vec::from_iter(model.iter().map(pair_of)));
                set.check().unwrap();
            }
            let frozen = set.clone();
            let before = Vec::from_iter(model.iter().cloned());
            for _ in 0..10 * names {
                let key = (
                    name(rng.usize(0..names)),
                    [0, 1, 200, u64::MAX][rng.usize(0..4)],
                );
                // The set grows in two rounds, and shrinks in the next two.
                if rng.u8(0..100) < [90, 90, 10, 0][round % 4] {
                    assert_eq!(
                        set.insert(pair_of(&key)).is_some(),
                        model.insert(key.clone())
                    );
                } else {
                    assert_eq!(set.remove(pair_of(&key)).is_some(), model.remove(&key));
                }
                assert_eq!(
                    set.from(pair_of(&key)).next(),
                    model.range(key..).next().map(pair_of)
                );
                assert_eq!(
                    (set.len(), set.last()),
                    (model.len(), model.last().map(pair_of))
                );
            }
            set.check().unwrap();
            assert_eq!(pairs(&set), Vec::from_iter(model.iter().cloned()));
            assert_eq!(pairs(&frozen), before);
            for number in [0, 5, 200] {
                let first = (name(rng.usize(0..names)), number);
                let found = set.with_number(pair_of(&first));
                let expected = model.range(first..).filter(|key| key.1 == number);
                assert!(found.eq(expected.map(|key| &*key.0)));
            }
            assert!(
                shape(&set.root).0 <= 1 + 3 * set.bytes / BLOCK_BYTES_MIN,
                "sparse blocks are merged"
            );
            levels = levels.max(shape(&set.root).1);
        }
        assert!(model.iter().all(|key| set.remove(pair_of(key)).is_some()));
        assert_eq!((shape(&set.root), set.last(), set.bytes), ((1, 1), None, 0));
        levels
    }

    #[test]
    fn random_changes_agree_with_a_tree_and_leave_clones_alone() {
        let odd = |n: usize| match n % 50 {
            0 => "é".repeat(n * 20),
            1 => format!("room\0{n}"),
            _ => format!("room:{n}"),
        };
        assert!(agrees_with_a_tree(150, odd) >= 2);
        assert!((4..=5).contains(&agrees_with_a_tree(400, |n| format!("{n:-<100}"))));
    }

    #[test]
    fn pairs_are_ordered_like_their_names_and_numbers() {
        let mut keys = Vec::<Key>::new();
        for length in 0..18 {
            for end in ["", "\0", "az", "ba", "é"] {
                keys.extend([0, 300].map(|number| ("a".repeat(length) + end, number)));
            }
        }

        for one in &keys {
            for other in &keys {
                assert_eq!(pair_of(one).cmp(&pair_of(other)), one.cmp(other));
            }
        }
    }

    #[test]
    fn names_longer_than_a_block_keep_the_tree_low() {
        assert!((4..=9).contains(&agrees_with_a_tree(100, |n| format!("{n:-<2000}"))));
    }
}
