//! Keys of services, as received by watches.

use std::collections::VecDeque;
use std::sync::Arc;

use switchboard_directory::{ApiKey, ApiKeys, KeyHash};

use switchboard_runtime::lock::ReadMostly;
use switchboard_wire::watch::{KeyChange, KeyChanges};

/// Most revoked keys whose names are kept.
const REVOKED_MAX: usize = 256;

/// All keys of the directory. Without a connection to the directory, the latest known keys stay.
#[derive(Debug, Default)]
pub struct KeyRing(ReadMostly<KnownKeys>);

#[derive(Debug, Default)]
struct KnownKeys {
    /// `None` until a watch has sent all keys.
    keys: Option<ApiKeys>,
    /// Keys of a new watch that has not sent all of them yet.
    incomplete: Option<ApiKeys>,
    /// Hashes and names of the keys that this process has seen go, the newest first.
    revoked: VecDeque<(KeyHash, Arc<str>)>,
}

impl KeyRing {
    /// Applies changes from a watch, or replaces all keys.
    pub fn learn(&self, frame: KeyChanges) {
        let mut known = self.0.write();
        let KnownKeys {
            keys,
            incomplete,
            revoked,
        } = &mut *known;
        let mut note_revoked = |key: &ApiKey| {
            revoked.truncate(REVOKED_MAX - 1);
            revoked.push_front((key.hash, Arc::clone(&key.name)));
        };

        if frame.anew {
            *incomplete = Some(ApiKeys::default());
        }

        let changed = match incomplete {
            Some(incomplete) => incomplete,
            None => keys.get_or_insert_default(),
        };
        for change in frame.changes {
            match change {
                KeyChange::Put(key) => changed.put(key),
                KeyChange::Removed(name) => {
                    if let Some(key) = changed.named(&name) {
                        note_revoked(key);
                    }
                    changed.remove(&name);
                }
            }
        }

        if !frame.more
            && let Some(complete) = incomplete.take()
        {
            for key in keys.iter().flat_map(ApiKeys::iter) {
                if complete.get(&key.hash).is_none() {
                    note_revoked(key);
                }
            }
            *keys = Some(complete);
        }
    }

    /// Key with this hash.
    ///
    /// # Errors
    /// A sentence that says why no keys are known yet.
    pub fn key(&self, hash: &KeyHash) -> Result<Option<Arc<ApiKey>>, String> {
        self.read(|keys| keys.get(hash).cloned())
    }

    /// Name of a key that was revoked since the start of this process.
    pub fn revoked(&self, hash: &KeyHash) -> Option<Arc<str>> {
        let known = self.0.read();
        let (_, name) = known.revoked.iter().find(|(revoked, _)| revoked == hash)?;
        Some(Arc::clone(name))
    }

    /// All keys, ordered by name.
    ///
    /// # Errors
    /// A sentence that says why no keys are known yet.
    pub fn keys(&self) -> Result<Vec<Arc<ApiKey>>, String> {
        self.read(|keys| keys.iter().cloned().collect())
    }

    fn read<T>(&self, read: impl FnOnce(&ApiKeys) -> T) -> Result<T, String> {
        let known = self.0.read();
        known.keys.as_ref().map(read).ok_or_else(|| {
            String::from(
                "this process does not know the keys yet, because it has not reached a directory node since its start",
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use switchboard_directory::Role;

    fn key(name: &str) -> Arc<ApiKey> {
        Arc::new(ApiKey {
            name: name.into(),
            hash: KeyHash::of(name),
            roles: vec![Role::Read],
            users: Vec::new(),
            topics: Vec::new(),
            rate_per_s: 0,
            until_ms: None,
            created_ms: 1,
        })
    }

    fn learn(ring: &KeyRing, anew: bool, more: bool, names: &[&str]) {
        ring.learn(KeyChanges {
            anew,
            more,
            changes: names.iter().map(|name| KeyChange::Put(key(name))).collect(),
        });
    }

    fn names(ring: &KeyRing) -> Option<String> {
        let names = |keys: Vec<Arc<ApiKey>>| {
            keys.iter()
                .map(|key| &*key.name)
                .collect::<Vec<_>>()
                .join(" ")
        };
        ring.keys().ok().map(names)
    }

    #[test]
    fn keys_are_known_once_all_of_them_have_arrived() {
        let ring = KeyRing::default();
        assert!(
            ring.key(&KeyHash::of("a"))
                .unwrap_err()
                .contains("not reached a directory node")
        );
        learn(&ring, true, true, &["a", "b"]);
        assert_eq!(names(&ring), None);
        learn(&ring, false, false, &["c"]);
        assert_eq!(names(&ring).as_deref(), Some("a b c"));

        // The next watch replaces them at once, too.
        learn(&ring, true, true, &["b"]);
        assert_eq!(names(&ring).as_deref(), Some("a b c"));
        learn(&ring, false, false, &["d"]);
        assert_eq!(names(&ring).as_deref(), Some("b d"));
        assert_eq!(ring.key(&KeyHash::of("d")), Ok(Some(key("d"))));
        assert_eq!(ring.key(&KeyHash::of("a")), Ok(None));
        assert_eq!(ring.revoked(&KeyHash::of("a")).as_deref(), Some("a"));
        assert_eq!(ring.revoked(&KeyHash::of("b")), None);
    }

    #[test]
    fn changes_take_effect_in_order() {
        let ring = KeyRing::default();
        learn(&ring, true, false, &["a"]);
        let changes = vec![
            KeyChange::Removed("a".into()),
            KeyChange::Put(key("b")),
            KeyChange::Removed("b".into()),
        ];
        ring.learn(KeyChanges {
            anew: false,
            more: false,
            changes,
        });
        assert_eq!(names(&ring).as_deref(), Some(""));
    }
}
