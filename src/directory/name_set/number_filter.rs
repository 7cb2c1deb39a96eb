//! Bloom filter of the numbers in a leaf, which lets a search by number skip most leaves.

/// Filter in which a number sets one bit of each word. Without words, it holds every number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NumberFilter<const WORDS: usize>([u64; WORDS]);

impl<const WORDS: usize> Default for NumberFilter<WORDS> {
    fn default() -> Self {
        Self([0; WORDS])
    }
}

impl<const WORDS: usize> NumberFilter<WORDS> {
    pub(super) fn of(numbers: impl IntoIterator<Item = u64>) -> Self {
        let mut filter = Self::default();
        if WORDS > 0 {
            for number in numbers {
                filter.add(number);
            }
        }
        filter
    }

    /// Whether this filter may hold all numbers of another one.
    #[inline]
    pub(super) fn covers(&self, other: &Self) -> bool {
        let missing = self.0.iter().zip(other.0).map(|(own, other)| other & !own);
        missing.fold(0, |all, bits| all | bits) == 0
    }

    #[inline]
    fn add(&mut self, number: u64) {
        // The first steps of SplitMix64, because epochs are often consecutive.
        let spread = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut hash = (spread ^ (spread >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);

        for word in &mut self.0 {
            hash = hash.rotate_left(6);
            *word |= 1 << (hash % 64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_usual_leaf_seems_to_hold_few_other_numbers() {
        for step in [1, 2, 1000, 1 << 32] {
            let numbers = |range: std::ops::Range<u64>| range.map(move |n| 7 + n * step);
            let leaf = NumberFilter::<4>::of(numbers(0..35));
            let is_held = |number: &u64| leaf.covers(&NumberFilter::of([*number]));

            assert_eq!(numbers(0..35).filter(is_held).count(), 35);
            assert!(numbers(35..10_035).filter(is_held).count() < 600, "{step}");
        }
    }
}
