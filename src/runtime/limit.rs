//! Limits that tests can shrink. No test fills a memory of a million entries, so the simulation and
//! the failure tests draw tiny values, and check that nothing is lost in silence.
//!
//! Only a build with the feature `simulation` reads these values. In the shipped program a limit is
//! a constant.

/// Maximum size of a memory or a queue that delivery depends on.
#[derive(Debug, Clone, Copy)]
pub struct Limit {
    #[cfg_attr(
        not(feature = "simulation"),
        expect(dead_code, reason = "only tests look a limit up")
    )]
    name: &'static str,
    value: usize,
}

impl Limit {
    /// Declares a limit. `docs/internals/bounds.md` and `jepsen/src/limits.rs` list it by `name`.
    pub const fn new(name: &'static str, value: usize) -> Self {
        Self { name, value }
    }

    /// Value of the limit in this process.
    #[inline]
    pub fn get(self) -> usize {
        #[cfg(feature = "simulation")]
        if let Some(shrunken) = crate::simulation::shrunken(self.name) {
            return shrunken.min(self.value);
        }
        self.value
    }
}
