//! Search for the names with the most pairs, which skips whole subtrees.
//!
//! The search leaves a summary in each node, and a change drops the summaries on its path. So a
//! change costs nothing more, and the next search reads only the leaves that have changed.

use std::ops::ControlFlow;

use super::{NameSet, Node, Pair, records};

/// Upper bounds for the number of pairs with one name, in a sequence of pairs.
///
/// Checksums stand for the names at the ends. Two names with one checksum only loosen a bound.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Repeats {
    first: Run,
    last: Run,
    longest: u16,
    is_one_run: bool,
}

/// Neighbouring pairs with one name. The count saturates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Run {
    checksum: u16,
    count: u16,
}

impl Repeats {
    fn of(pair: Pair<'_>) -> Self {
        let run = Run {
            checksum: crc32fast::hash(pair.bytes) as u16,
            count: 1,
        };
        Self {
            first: run,
            last: run,
            longest: 1,
            is_one_run: true,
        }
    }

    fn followed_by(self, next: Self) -> Self {
        let mut both = Self {
            first: self.first,
            last: next.last,
            longest: self.longest.max(next.longest),
            is_one_run: false,
        };
        if self.last.checksum != next.first.checksum {
            return both;
        }

        let count = self.last.count.saturating_add(next.first.count);
        both.longest = both.longest.max(count);
        both.is_one_run = self.is_one_run && next.is_one_run;
        if self.is_one_run {
            both.first.count = count;
        }
        if next.is_one_run {
            both.last.count = count;
        }
        both
    }
}

/// State of a search.
struct Search<'a, F> {
    first: Pair<'a>,
    prefix: &'a [u8],
    /// Number of pairs that a name has to exceed.
    to_beat: u16,
    /// Summary of the pairs so far, of which only the last run matters.
    passed: Repeats,
    visited: Option<&'a [u8]>,
    visit: F,
}

impl<const WORDS: usize> NameSet<WORDS> {
    /// Visits names from `first` on that begin with `prefix`, in order. `visit` returns the number
    /// of pairs that a later name needs to exceed, or ends the search. It may also get other names.
    pub(in super::super) fn visit_repeated<'a>(
        &'a self,
        first: &'a str,
        prefix: &'a str,
        visit: impl FnMut(&'a str) -> ControlFlow<(), usize>,
    ) {
        let mut search = Search {
            first: Pair::new(first, 0),
            prefix: prefix.as_bytes(),
            to_beat: 0,
            passed: Repeats::default(),
            visited: None,
            visit,
        };
        let _ = search.enter(&self.root);
    }
}

impl<'a, F: FnMut(&'a str) -> ControlFlow<(), usize>> Search<'a, F> {
    fn enter<const WORDS: usize>(&mut self, node: &'a Node<WORDS>) -> ControlFlow<()> {
        if node.children.is_empty() {
            return records(&node.block).try_for_each(|(_, pair)| self.pass(pair));
        }

        for (offset, child) in &node.children[node.child_for(self.first)..] {
            self.end_at(node.bound(*offset))?;
            if !self.skips(child) {
                self.enter(child)?;
            }
        }
        ControlFlow::Continue(())
    }

    /// Passes a subtree if none of its names has enough pairs.
    fn skips<const WORDS: usize>(&mut self, node: &Node<WORDS>) -> bool {
        if self.to_beat == 0 {
            return false;
        }

        self.passed.longest = 0;
        let passed = self.passed.followed_by(node.repeats());
        let is_skipped = passed.longest <= self.to_beat;
        if is_skipped {
            self.passed = passed;
        }
        is_skipped
    }

    fn pass(&mut self, pair: Pair<'a>) -> ControlFlow<()> {
        if pair < self.first {
            return ControlFlow::Continue(());
        }
        self.end_at(pair)?;

        self.passed = self.passed.followed_by(Repeats::of(pair));
        if self.passed.last.count > self.to_beat && self.visited != Some(pair.bytes) {
            self.visited = Some(pair.bytes);
            let to_beat = (self.visit)(pair.name())?;
            // A saturated count has to exceed every limit.
            self.to_beat = to_beat.min(usize::from(u16::MAX - 1)) as u16;
        }
        ControlFlow::Continue(())
    }

    /// Ends the search at a pair behind all names with the prefix.
    fn end_at(&self, pair: Pair<'_>) -> ControlFlow<()> {
        if pair > self.first && !pair.bytes.starts_with(self.prefix) {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

impl<const WORDS: usize> Node<WORDS> {
    fn repeats(&self) -> Repeats {
        *self.repeats.get_or_init(|| {
            let all = if self.children.is_empty() {
                let pairs = records(&self.block).map(|(_, pair)| Repeats::of(pair));
                pairs.reduce(Repeats::followed_by)
            } else {
                let children = self.children.iter().map(|(_, child)| child.repeats());
                children.reduce(Repeats::followed_by)
            };
            all.unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unsummarized(node: &Node<0>) -> usize {
        let below = node.children.iter().map(|(_, child)| unsummarized(child));
        usize::from(node.repeats.get().is_none()) + below.sum::<usize>()
    }

    fn names_with_more_than(set: &NameSet, count: usize) -> Vec<&str> {
        let mut names = Vec::new();
        set.visit_repeated("", "", |name| {
            names.push(name);
            ControlFlow::Continue(count)
        });
        names
    }

    #[test]
    fn a_search_reads_only_what_has_changed_since_the_one_before() {
        let mut set = NameSet::default();
        for n in 0..50_000 {
            set.insert(Pair::new(&format!("user:{n:05}"), 1));
        }
        assert!(unsummarized(&set.root) > 500);
        assert!(names_with_more_than(&set, 1).len() < 10);

        // The pairs of this name fill several leaves.
        for number in 2..=300 {
            set.insert(Pair::new("user:40000", number));
        }
        assert!(unsummarized(&set.root) < 20);
        assert_eq!(
            names_with_more_than(&set, 299),
            ["user:00000", "user:40000"]
        );
        assert_eq!(names_with_more_than(&set, 300), ["user:00000"]);
    }
}
