//! Keys of services for the HTTP API, with their roles.
//!
//! The directory stores the hash of each key and never its text. The process that gets a request
//! finds the key by this hash, and checks its end, its rate and its patterns.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::changes::changes;
use super::limits::{FIRST_KEYS_MAX, KEY_PATTERNS_MAX, KEYS_MAX, is_name, is_user};
use super::scope;
use super::state::Directory;

/// Set of requests that a key allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Reads users, connections, topics, gateways and changes.
    Read,
    /// Pushes messages.
    Push,
    /// Disconnects and bans users, drains gateways, and manages webhooks.
    Control,
    /// Registers the connections of a custom gateway.
    Gateway,
    /// Manages keys, members and backups. Includes all other roles.
    Admin,
}

impl Role {
    /// All roles, in order.
    pub const ALL: [Self; 5] = [
        Self::Read,
        Self::Push,
        Self::Control,
        Self::Gateway,
        Self::Admin,
    ];

    /// Whether a key with this role may do what `other` allows.
    pub fn includes(self, other: Self) -> bool {
        self == other || self == Self::Admin
    }

    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Push => "push",
            Self::Control => "control",
            Self::Gateway => "gateway",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Parse error of a text that is not the name of a role.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a role is read, push, control, gateway or admin")]
pub struct NotARole;

impl FromStr for Role {
    type Err = NotARole;

    fn from_str(text: &str) -> Result<Self, NotARole> {
        Self::ALL
            .into_iter()
            .find(|role| role.name() == text)
            .ok_or(NotARole)
    }
}

/// SHA-256 of the text of a key. The texts are random, so that a hash reveals nothing about them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct KeyHash(pub [u8; 32]);

impl KeyHash {
    /// Hashes the text of a key.
    pub fn of(text: &str) -> Self {
        Self(Sha256::digest(text.as_bytes()).into())
    }
}

impl fmt::Debug for KeyHash {
    /// Omits the hash.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyHash")
    }
}

/// Key of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiKey {
    /// Unique name for operators and for the audit log, in the scope of the key's app.
    pub name: Arc<str>,
    /// Hash of the text that the service sends.
    pub hash: KeyHash,
    /// Allowed requests: at least one role, in order and without duplicates.
    pub roles: Vec<Role>,
    /// Patterns of user ids in their [stored form](Self::stored_patterns).
    pub users: Vec<Arc<str>>,
    /// Patterns of topics, in the same form.
    pub topics: Vec<Arc<str>>,
    /// Maximum requests per second at each process; 0: no limit.
    pub rate_per_s: u32,
    /// End of the key by the wall clock, in ms since 1970. The directory only stores this time.
    pub until_ms: Option<u64>,
    /// Time at which the key was made, in ms since 1970. For display only.
    pub created_ms: u64,
}

impl ApiKey {
    /// Creates a key with one role, for all users and topics, and without an end.
    pub fn unlimited(
        name: impl Into<Arc<str>>,
        hash: KeyHash,
        role: Role,
        created_ms: u64,
    ) -> Self {
        Self {
            name: name.into(),
            hash,
            roles: vec![role],
            users: Vec::new(),
            topics: Vec::new(),
            rate_per_s: 0,
            until_ms: None,
            created_ms,
        }
    }

    /// Stored form of the patterns of one kind in a limited key. An empty list stands for all names
    /// there, so a key without patterns gets the empty pattern, which no name fits.
    pub fn stored_patterns(patterns: Vec<Arc<str>>) -> Vec<Arc<str>> {
        if patterns.is_empty() {
            vec!["".into()]
        } else {
            patterns
        }
    }

    /// Patterns of users and of topics, as a request for this key would name them. A limited key
    /// has `*` for all names of a kind.
    pub fn full_patterns(&self) -> [Vec<String>; 2] {
        let is_limited = !self.users.is_empty() || !self.topics.is_empty();
        [&self.users, &self.topics].map(|stored| {
            if stored.is_empty() && is_limited {
                vec![String::from("*")]
            } else if fits_nothing(stored) {
                Vec::new()
            } else {
                stored.iter().map(ToString::to_string).collect()
            }
        })
    }

    /// Whether the key reaches no users or no topics.
    pub(super) fn lacks_a_kind(&self) -> bool {
        fits_nothing(&self.users) || fits_nothing(&self.topics)
    }

    /// Size of the texts, in bytes.
    pub fn bytes(&self) -> usize {
        let patterns = self.users.iter().chain(&self.topics);
        self.name.len() + patterns.map(|pattern| pattern.len()).sum::<usize>()
    }

    fn is_within_limits(&self) -> bool {
        scope::is_valid(&self.name, is_name)
            && !self.roles.is_empty()
            && self.roles.is_sorted_by(|one, next| one < next)
            && [&self.users, &self.topics]
                .iter()
                .all(|stored| fits_nothing(stored) || are_patterns(stored))
    }
}

fn fits_nothing(stored: &[Arc<str>]) -> bool {
    matches!(stored, [only] if only.is_empty())
}

/// Whether a list of patterns is within its limits.
pub(super) fn are_patterns(patterns: &[Arc<str>]) -> bool {
    patterns.len() <= KEY_PATTERNS_MAX && patterns.iter().all(|pattern| is_user(pattern))
}

/// Reason why a key was not stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum KeyRefused {
    /// Another key has the name.
    #[error("another key has this name; revoke it first, or choose another name")]
    NameTaken,
    /// A key with another name has the text.
    #[error("a key with another name has the same text; each key needs a text of its own")]
    TextTaken,
    /// The maximum number of keys exists.
    #[error("1,000 keys of this app, or 4,000 of all apps, exist already; revoke one first")]
    TooMany,
    /// A field is outside its limits.
    #[error(
        "a key has a name of 1 to 128 bytes, at least one role, and at most 32 patterns of users and 32 of topics, each of \
         1 to 255 bytes; control characters are not allowed"
    )]
    Invalid,
}

/// Keys, found by name and by hash. No two keys have the same name or the same hash.
#[derive(Debug, Clone, Default)]
pub struct ApiKeys {
    by_name: OrdMap<Arc<str>, Arc<ApiKey>>,
    by_hash: OrdMap<KeyHash, Arc<ApiKey>>,
}

impl ApiKeys {
    /// Adds a key in place of those with its name or its hash.
    pub fn put(&mut self, key: Arc<ApiKey>) {
        self.remove(&key.name);
        if let Some(former) = self.by_hash.get(&key.hash).cloned() {
            self.remove(&former.name);
        }

        self.by_hash.insert(key.hash, Arc::clone(&key));
        self.by_name.insert(Arc::clone(&key.name), key);
    }

    /// Removes a key, and returns whether it existed.
    pub fn remove(&mut self, name: &str) -> bool {
        let Some(key) = self.by_name.remove(name) else {
            return false;
        };
        self.by_hash.remove(&key.hash);
        true
    }

    /// Key with this hash.
    pub fn get(&self, hash: &KeyHash) -> Option<&Arc<ApiKey>> {
        self.by_hash.get(hash)
    }

    /// Key with this name.
    pub fn named(&self, name: &str) -> Option<&Arc<ApiKey>> {
        self.by_name.get(name)
    }

    /// Number of keys in the app of a name.
    fn count_in_app_of(&self, name: &str) -> usize {
        let app = scope::app_of(name);
        self.by_name
            .range(scope::lower_bound(app)..)
            .take_while(|(name, _)| scope::app_of(name) == app)
            .count()
    }

    /// All keys, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<ApiKey>> {
        self.by_name.values()
    }

    /// Names whose keys differ from those of `former`, each with its key; `None` if it was removed.
    pub fn changes_since<'a>(
        &'a self,
        former: &'a Self,
    ) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a Arc<ApiKey>>)> {
        changes(&former.by_name, &self.by_name)
    }

    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn last(&self) -> Option<&Arc<str>> {
        self.by_name.get_max().map(|(name, _)| name)
    }

    /// Checks that the two indexes agree, and that all keys are valid.
    pub(super) fn check(&self) -> Result<(), String> {
        let is_wrong = |(name, key): &(&Arc<str>, &Arc<ApiKey>)| {
            **name != key.name || !key.is_within_limits() || self.get(&key.hash) != Some(*key)
        };

        match self.by_name.iter().find(is_wrong) {
            Some((name, key)) => Err(format!("the key {name} is invalid: {key:?}")),
            None if self.by_hash.len() != self.len() => Err(format!(
                "there are {} keys, and {} are found by their hash",
                self.len(),
                self.by_hash.len()
            )),
            None => Ok(()),
        }
    }
}

impl Directory {
    /// Copy of all keys.
    pub fn api_keys(&self) -> ApiKeys {
        self.keys.clone()
    }

    /// Stores a new key, and returns whether this changed anything.
    pub(super) fn put_key(&mut self, key: &ApiKey) -> Result<bool, KeyRefused> {
        if !key.is_within_limits() || !self.has_app_of(&key.name) {
            return Err(KeyRefused::Invalid);
        }

        if let Some(known) = self.keys.named(&key.name) {
            return if **known == *key {
                Ok(false)
            } else {
                Err(KeyRefused::NameTaken)
            };
        }
        if self.keys.get(&key.hash).is_some() {
            return Err(KeyRefused::TextTaken);
        }
        if !self.has_room(
            self.keys.count_in_app_of(&key.name),
            self.keys.len(),
            KEYS_MAX,
        ) {
            return Err(KeyRefused::TooMany);
        }

        self.keys.put(Arc::new(key.clone()));
        Ok(true)
    }

    /// Stores the key that lets an operator in. Returns whether this changed anything.
    ///
    /// Every leader proposes the first key that its operator has set. So the state remembers them:
    /// a first key that was revoked or replaced stays so, also while some nodes still have the old
    /// setting. A new one gets in, even if the maximum number of keys exists.
    pub(super) fn put_first_key(&mut self, key: &ApiKey) -> Result<bool, KeyRefused> {
        if !key.is_within_limits() || scope::app_of(&key.name).is_some() {
            return Err(KeyRefused::Invalid);
        }
        if self.was_first_key(&key.hash) {
            return Ok(false);
        }

        let replaces = self.keys.named(&key.name).is_some() || self.keys.get(&key.hash).is_some();
        if !replaces
            && (self.keys.count_in_app_of(&key.name) > KEYS_MAX
                || self.keys.len() > self.limit_of_all_apps(KEYS_MAX))
        {
            return Err(KeyRefused::TooMany);
        }

        let forgotten = (self.first_keys.len() + 1).saturating_sub(FIRST_KEYS_MAX);
        self.first_keys = self
            .first_keys
            .iter()
            .skip(forgotten)
            .copied()
            .chain([key.hash])
            .collect();
        self.keys.put(Arc::new(key.clone()));
        Ok(true)
    }

    /// Whether any first key was stored.
    pub fn had_first_key(&self) -> bool {
        !self.first_keys.is_empty()
    }

    /// Whether this was stored as a first key, also if it was revoked or replaced since.
    pub fn was_first_key(&self, hash: &KeyHash) -> bool {
        self.first_keys.contains(hash)
    }

    /// Checks that all keys could have been stored.
    pub(super) fn check_keys(&self) -> Result<(), String> {
        self.keys.check()?;

        let keys = self.keys.len();
        let first_keys = self.first_keys.len();
        // One place is reserved for the first key.
        if keys > self.limit_of_all_apps(KEYS_MAX) + 1 || first_keys > FIRST_KEYS_MAX {
            return Err(format!("there are {keys} keys and {first_keys} first keys"));
        }
        Ok(())
    }

    /// All keys, ordered by name.
    pub fn keys(&self) -> impl Iterator<Item = &Arc<ApiKey>> {
        self.keys.iter()
    }

    /// Key with this hash.
    pub fn key(&self, hash: &KeyHash) -> Option<&Arc<ApiKey>> {
        self.keys.get(hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, Entry, Outcome};

    fn key(name: &str, text: &str) -> ApiKey {
        ApiKey {
            name: name.into(),
            hash: KeyHash::of(text),
            roles: vec![Role::Read, Role::Push],
            users: vec!["shop-*".into()],
            topics: Vec::new(),
            rate_per_s: 0,
            until_ms: None,
            created_ms: 5,
        }
    }

    fn apply(directory: &mut Directory, command: Command) -> Outcome {
        let applied = directory.apply(
            directory.revision() + 1,
            &Entry {
                at_ms: 0,
                commands: vec![command],
            },
        );
        directory.check_invariants().unwrap();
        applied.outcomes[0].clone()
    }

    fn put(directory: &mut Directory, key: ApiKey) -> Result<bool, KeyRefused> {
        match apply(directory, Command::PutKey(key)) {
            Outcome::KeyPut(put) => put,
            other => panic!("{other:?}"),
        }
    }

    fn put_first(directory: &mut Directory, text: &str) -> Result<bool, KeyRefused> {
        match apply(directory, Command::FirstKey(key("first", text))) {
            Outcome::KeyPut(put) => put,
            other => panic!("{other:?}"),
        }
    }

    fn names(directory: &Directory) -> Vec<&str> {
        directory.keys().map(|key| &*key.name).collect()
    }

    #[test]
    fn a_role_survives_its_name_and_only_admin_includes_others() {
        for role in Role::ALL {
            assert_eq!(role.to_string().parse(), Ok(role));
            let included: Vec<_> = Role::ALL
                .into_iter()
                .filter(|other| role.includes(*other))
                .collect();
            assert_eq!(
                included,
                if role == Role::Admin {
                    Role::ALL.to_vec()
                } else {
                    vec![role]
                }
            );
        }
        assert_eq!("Admin".parse::<Role>(), Err(NotARole));
    }

    #[test]
    fn a_key_is_found_by_the_hash_of_its_text_until_it_is_removed() {
        let mut directory = Directory::new();
        assert_eq!(put(&mut directory, key("shop", "a")), Ok(true));
        assert_eq!(
            put(&mut directory, key("shop", "a")),
            Ok(false),
            "a copy of the request changes nothing"
        );
        assert_eq!(
            put(&mut directory, key("shop", "b")),
            Err(KeyRefused::NameTaken)
        );
        assert_eq!(
            put(&mut directory, key("chat", "a")),
            Err(KeyRefused::TextTaken)
        );
        assert_eq!(put(&mut directory, key("chat", "b")), Ok(true));
        assert_eq!(names(&directory), ["chat", "shop"]);
        assert_eq!(
            directory.key(&KeyHash::of("a")).map(|key| &*key.name),
            Some("shop")
        );
        for existed in [true, false] {
            let removed = apply(
                &mut directory,
                Command::RemoveKey {
                    name: "shop".into(),
                },
            );
            assert_eq!(removed, Outcome::KeyRemoved(existed));
        }
        assert_eq!(
            (directory.key(&KeyHash::of("a")), names(&directory)),
            (None, vec!["chat"])
        );
    }

    #[test]
    fn a_removed_first_key_stays_removed_and_another_one_gets_in() {
        let mut directory = Directory::new();
        assert_eq!(put_first(&mut directory, "one"), Ok(true));
        assert_eq!(put_first(&mut directory, "one"), Ok(false));
        apply(
            &mut directory,
            Command::RemoveKey {
                name: "first".into(),
            },
        );
        assert_eq!(
            put_first(&mut directory, "one"),
            Ok(false),
            "another leader proposes it again"
        );
        assert_eq!(names(&directory), [""; 0]);

        // The next one replaces the key with its name, and one with its text.
        put(&mut directory, key("first", "stolen")).unwrap();
        put(&mut directory, key("shop", "two")).unwrap();
        assert_eq!(put_first(&mut directory, "two"), Ok(true));
        assert_eq!(names(&directory), ["first"]);
        assert!(directory.key(&KeyHash::of("stolen")).is_none());
        assert_eq!(
            put_first(&mut directory, "one"),
            Ok(false),
            "a node still has the old setting"
        );
        assert!(directory.key(&KeyHash::of("two")).is_some());
        for nth in 0..FIRST_KEYS_MAX {
            assert_eq!(put_first(&mut directory, &format!("later {nth}")), Ok(true));
        }
        assert_eq!(
            (
                directory.first_keys.len(),
                directory.was_first_key(&KeyHash::of("two"))
            ),
            (FIRST_KEYS_MAX, false)
        );
    }

    #[test]
    fn the_first_key_has_a_place_when_there_are_too_many() {
        let mut directory = Directory::new();
        let commands = (0..KEYS_MAX)
            .map(|n| Command::PutKey(key(&n.to_string(), &n.to_string())))
            .collect();
        directory.apply(1, &Entry { at_ms: 0, commands });
        assert_eq!(
            put(&mut directory, key("more", "more")),
            Err(KeyRefused::TooMany)
        );
        assert_eq!(put_first(&mut directory, "one"), Ok(true));
        assert_eq!(put_first(&mut directory, "two"), Ok(true));
        assert_eq!(directory.keys().count(), KEYS_MAX + 1);
        let other = Command::FirstKey(key("other", "three"));
        assert_eq!(
            apply(&mut directory, other),
            Outcome::KeyPut(Err(KeyRefused::TooMany))
        );
    }

    #[test]
    fn keys_outside_their_limits_are_refused() {
        let patterns =
            |count: usize, bytes: usize| vec![Arc::<str>::from("p".repeat(bytes)); count];
        let valid = key("shop", "a");
        let most = ApiKey {
            users: patterns(32, 255),
            topics: patterns(32, 255),
            ..valid.clone()
        };
        assert!(valid.is_within_limits() && most.is_within_limits());
        let invalid = [
            ApiKey {
                name: "".into(),
                ..valid.clone()
            },
            ApiKey {
                name: "a\nb".into(),
                ..valid.clone()
            },
            ApiKey {
                roles: Vec::new(),
                ..valid.clone()
            },
            ApiKey {
                roles: vec![Role::Push, Role::Read],
                ..valid.clone()
            },
            ApiKey {
                roles: vec![Role::Read, Role::Read],
                ..valid.clone()
            },
            ApiKey {
                users: patterns(33, 1),
                ..valid.clone()
            },
            ApiKey {
                users: vec!["a\u{7}".into()],
                ..valid.clone()
            },
            ApiKey {
                topics: patterns(1, 256),
                ..valid
            },
        ];
        for key in invalid {
            assert_eq!(
                put(&mut Directory::new(), key.clone()),
                Err(KeyRefused::Invalid),
                "{key:?}"
            );
        }
    }

    #[test]
    fn no_text_shows_a_hash() {
        let text = format!("{:?} {:?}", key("shop", "a"), KeyHash::of("a"));
        assert!(
            text.contains("hash: KeyHash,") && text.ends_with(" KeyHash"),
            "{text}"
        );
    }
}
