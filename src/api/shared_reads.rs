//! Reads that concurrent callers share.

use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;

use futures_util::future::{BoxFuture, FutureExt, Shared, WeakShared};
use switchboard_runtime::lock::Lock;

/// Running reads by their keys. A read lasts while any of its callers waits, and no result is kept.
pub(crate) struct SharedReads<K, V>(Lock<HashMap<K, WeakShared<BoxFuture<'static, V>>>>);

impl<K, V> Default for SharedReads<K, V> {
    fn default() -> Self {
        Self(Lock::default())
    }
}

impl<K, V> fmt::Debug for SharedReads<K, V> {
    /// Keys may have secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedReads")
    }
}

impl<K: Eq + Hash, V: Clone> SharedReads<K, V> {
    /// Joins the running read with this key, or begins this one.
    pub(crate) fn read(
        &self,
        key: K,
        read: impl Future<Output = V> + Send + 'static,
    ) -> Shared<BoxFuture<'static, V>> {
        let mut running = self.0.lock();
        let joined = running.get(&key).and_then(WeakShared::upgrade);
        if let Some(joined) = joined.filter(|joined| joined.peek().is_none()) {
            return joined;
        }

        running.retain(|_, other| other.upgrade().is_some());
        let read = read.boxed().shared();
        running.insert(key, read.downgrade().expect("it has not begun"));
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_share_a_read_with_their_key_only_while_it_runs() {
        let reads = SharedReads::default();
        let first = reads.read("a", async { 1 });
        let joined = reads.read("a", async { 2 });
        assert_eq!(reads.read("b", async { 3 }).await, 3);

        assert_eq!(first.await, 1);
        assert_eq!(reads.read("a", async { 4 }).await, 4);
        assert_eq!(joined.await, 1);

        drop(reads.read("c", async { 5 }));
        assert_eq!(reads.read("c", async { 6 }).await, 6);
        assert_eq!(reads.0.lock().len(), 1);
    }
}
