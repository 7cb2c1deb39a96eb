//! Memberships of rules, packed and indexed by topic and by session.
//!
//! Unlike a [`TopicMap`](crate::TopicMap), the index of a session has the user first, so the topics
//! of a user need no third index. Each app has its own sets, so no record repeats its id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use imbl::OrdMap;

use super::MemberEvent;
use super::absences::{Absence, Absences};
use super::key::{MemberKey, SEPARATOR, split};
use crate::ids::Epoch;
use crate::name_set::abbreviated::{AbbreviatedSet, OwnedPair};
use crate::name_set::{NameUse, Neighbours, Pair};
use crate::scope;

/// Number of an absent member in the index by topic. No session has this epoch.
pub(super) const ABSENT: Epoch = 0;

/// Number of a member in the order of all arrivals, from 1. It is 0 for a member from before format
/// 17. A member keeps its rank in further sessions and through its absences.
pub(super) type Rank = u64;

/// Members with their sessions, live or ended. The default app has the empty id. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct MemberTable {
    by_topic: OrdMap<Arc<str>, AppMembers>,
    /// Names with the user first, by session and app, each with its rank.
    by_session: OrdMap<Epoch, OrdMap<Arc<str>, AbbreviatedSet>>,
    pub(super) absences: Absences,
    /// Number of members in all apps.
    count: u64,
    pub(super) latest_rank: Rank,
}

/// Members of an app that has some.
#[derive(Debug, Clone, Default)]
struct AppMembers {
    /// Names with the topic first, each with its sessions or else with [`ABSENT`].
    pairs: AbbreviatedSet,
    /// Number of distinct names.
    count: u64,
}

/// Closest relation between an added or removed pair and the other pairs of its app.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Overlap {
    Member,
    Topic,
    Nothing,
}

/// Uses of a member and of its topic, as far as one leaf shows them.
#[derive(Clone, Copy)]
struct LeafUses {
    member: NameUse,
    topic: NameUse,
}

impl LeafUses {
    fn of(key: &MemberKey, neighbours: Neighbours<'_>) -> Self {
        Self {
            member: neighbours.use_of(|name| name == key.topic_first().as_bytes()),
            topic: neighbours.use_of(|name| name.starts_with(key.topic_prefix().as_bytes())),
        }
    }
}

impl AppMembers {
    /// Adds a pair. Returns `None` if the app had it.
    fn insert(&mut self, key: &MemberKey, epoch: Epoch) -> Option<Overlap> {
        let pair = Pair::new(key.topic_first(), epoch);
        let uses = self
            .pairs
            .insert_with(pair, |near| LeafUses::of(key, near))?;
        Some(self.overlap(key, pair, uses))
    }

    /// Removes a pair. Returns `None` if the app lacked it.
    fn remove(&mut self, key: &MemberKey, epoch: Epoch) -> Option<Overlap> {
        let pair = Pair::new(key.topic_first(), epoch);
        let uses = self
            .pairs
            .remove_with(pair, |near| LeafUses::of(key, near))?;
        Some(self.overlap(key, pair, uses))
    }

    /// Overlap of a pair. Only a pair at the edge of its leaf needs another search.
    fn overlap(&self, key: &MemberKey, pair: Pair<'_>, uses: LeafUses) -> Overlap {
        let prefix = key.topic_prefix();
        let first_other = |name: &str| {
            let mut later = self.pairs.from(Pair::new(name, 0));
            later.find(|other| other.as_pair() != pair)
        };
        let has_member = || first_other(key.topic_first()).is_some_and(|it| it.name == pair.name());
        let has_topic = || first_other(prefix).is_some_and(|it| it.name.starts_with(prefix));

        if uses.member.is_shared(has_member) {
            Overlap::Member
        } else if uses.topic.is_shared(has_topic) {
            Overlap::Topic
        } else {
            Overlap::Nothing
        }
    }
}

impl MemberTable {
    /// Adds a membership to a session. Returns whether the session lacked it.
    pub(super) fn join(
        &mut self,
        app: &str,
        key: &MemberKey,
        epoch: Epoch,
        is_ranked: bool,
        events: &mut Vec<MemberEvent>,
    ) -> bool {
        let members = value_mut(&mut self.by_topic, app);
        let Some(overlap) = members.insert(key, epoch) else {
            return false;
        };

        let rank = if overlap != Overlap::Member {
            members.count += 1;
            self.count += 1;
            self.latest_rank += u64::from(is_ranked);
            events.push(event(app, key, overlap, true));
            self.latest_rank
        } else if let Some(rank) = self.absences.end(app, key.user_first()) {
            members.pairs.remove(Pair::new(key.topic_first(), ABSENT));
            rank
        } else {
            let pairs = members.pairs.from(Pair::new(key.topic_first(), 0));
            let other = pairs.map(|pair| pair.number).find(|other| *other != epoch);
            self.rank(app, key, other.expect("another session has the member"))
        };

        self.add_to_session(app, key, epoch, rank);
        true
    }

    /// Removes a membership from a session. Returns whether the session had it. After its last
    /// session the member begins this absence, or leaves at once if that has no grace.
    pub(super) fn leave(
        &mut self,
        app: &str,
        key: &MemberKey,
        epoch: Epoch,
        absence: Absence,
        events: &mut Vec<MemberEvent>,
    ) -> bool {
        let Some(members) = self.by_topic.get_mut(app) else {
            return false;
        };
        let Some(overlap) = members.remove(key, epoch) else {
            return false;
        };

        let rank = self.rank(app, key, epoch);
        let was_last_session = overlap != Overlap::Member;
        if was_last_session && absence.grace_ms > 0 {
            let pairs = &mut self.by_topic[app].pairs;
            pairs.insert(Pair::new(key.topic_first(), ABSENT));
            self.absences.begin(app, key.user_first(), absence, rank);
        } else if was_last_session {
            self.uncount(app);
            events.push(event(app, key, overlap, false));
        }

        self.remove_from_session(app, key, epoch, rank);
        true
    }

    /// Removes an absent member.
    pub(super) fn expire(&mut self, app: &str, key: &MemberKey, events: &mut Vec<MemberEvent>) {
        let overlap = self.by_topic[app]
            .remove(key, ABSENT)
            .expect("an absent member is in the index of its topic");

        self.absences.end(app, key.user_first());
        self.uncount(app);
        events.push(event(app, key, overlap, false));
    }

    /// Adds a pair with the topic first, of a member that is not absent.
    pub(super) fn add_present(&mut self, app: &str, pair: Pair<'_>, rank: Rank) {
        let (topic, user) = split(pair.name());
        let key = MemberKey::new(topic, user);

        let members = value_mut(&mut self.by_topic, app);
        if members.insert(&key, pair.number) != Some(Overlap::Member) {
            members.count += 1;
            self.count += 1;
        }
        self.add_to_session(app, &key, pair.number, rank);
    }

    /// Adds an absent member that the table lacks.
    pub(super) fn add_absent(&mut self, app: &str, key: &MemberKey, absence: Absence, rank: Rank) {
        let members = value_mut(&mut self.by_topic, app);
        members.pairs.insert(Pair::new(key.topic_first(), ABSENT));
        members.count += 1;

        self.count += 1;
        self.absences.begin(app, key.user_first(), absence, rank);
    }

    fn uncount(&mut self, app: &str) {
        self.count -= 1;
        self.by_topic[app].count -= 1;
        if self.by_topic[app].count == 0 {
            self.by_topic.remove(app);
        }
    }

    fn add_to_session(&mut self, app: &str, key: &MemberKey, epoch: Epoch, rank: Rank) {
        let apps = self.by_session.entry(epoch).or_default();
        value_mut(apps, app).insert(Pair::new(key.user_first(), rank));
    }

    fn remove_from_session(&mut self, app: &str, key: &MemberKey, epoch: Epoch, rank: Rank) {
        let apps = &mut self.by_session[&epoch];
        let names = &mut apps[app];
        names.remove(Pair::new(key.user_first(), rank));

        if names.len() == 0 {
            apps.remove(app);
        }
        if apps.is_empty() {
            self.by_session.remove(&epoch);
        }
    }

    /// Rank of a member that this session has, or that is [`ABSENT`].
    pub(super) fn rank(&self, app: &str, key: &MemberKey, epoch: Epoch) -> Rank {
        if self.latest_rank == 0 {
            return 0;
        }

        let rank = if epoch == ABSENT {
            self.absences.rank(app, key.user_first())
        } else {
            let mut pairs = self.by_session[&epoch][app].from(Pair::new(key.user_first(), 0));
            pairs.next().map(|pair| pair.number)
        };
        rank.expect("the indexes have the same members")
    }

    /// Whether the user is a member of the topic, present or absent.
    pub(super) fn contains(&self, app: &str, key: &MemberKey) -> bool {
        let first = Pair::new(key.topic_first(), 0);
        self.by_topic
            .get(app)
            .and_then(|members| members.pairs.from(first).next())
            .is_some_and(|pair| pair.name == first.name())
    }

    /// Members of a topic in order, starting after the user `after`.
    pub(super) fn users<'a>(
        &'a self,
        app: &str,
        topic: &str,
        after: &str,
    ) -> impl Iterator<Item = String> + use<'a> {
        self.holders(app, topic, after).map(|(user, _)| user)
    }

    /// Members of a topic by name, each after its rank.
    pub(super) fn ranked(&self, app: &str, topic: &str) -> impl Iterator<Item = (Rank, String)> {
        self.holders(app, topic, "").map(|(user, epoch)| {
            let rank = self.rank(app, &MemberKey::new(topic, &user), epoch);
            (rank, user)
        })
    }

    /// Like [`Self::users`], with one session of each member or with [`ABSENT`].
    fn holders<'a>(
        &'a self,
        app: &str,
        topic: &str,
        after: &str,
    ) -> impl Iterator<Item = (String, Epoch)> + use<'a> {
        let key = MemberKey::new(topic, after);
        let first = Pair::new(key.topic_first(), Epoch::MAX);
        let pairs = self.by_topic.get(app).map(|of| of.pairs.from(first));

        let mut last = None;
        pairs
            .into_iter()
            .flatten()
            .map_while(move |pair| {
                let user = pair.name.strip_prefix(key.topic_prefix())?;
                Some((user.to_owned(), pair.number))
            })
            .filter(move |(user, _)| last.replace(user.clone()).as_ref() != Some(user))
    }

    /// First topic with members that does not sort before `from`.
    pub(super) fn first_topic(&self, app: &str, from: &str) -> Option<String> {
        let pair = self
            .by_topic
            .get(app)?
            .pairs
            .from(Pair::new(from, 0))
            .next()?;
        Some(split(&pair.name).0.to_owned())
    }

    /// Topics of a member. Takes one search for each session with members in the app.
    pub(super) fn topics(&self, app: &str, user: &str) -> BTreeSet<String> {
        let prefix = [user, SEPARATOR].concat();
        let topic_of = |name: &str| name.strip_prefix(&prefix).map(str::to_owned);
        let absent = self.absences.names(app, &prefix);
        let mut topics = BTreeSet::from_iter(absent.map_while(topic_of));

        for names in self.by_session.values().filter_map(|apps| apps.get(app)) {
            let pairs = names.from(Pair::new(&prefix, 0));
            topics.extend(pairs.map_while(|pair| topic_of(&pair.name)));
        }
        topics
    }

    /// Memberships of a session, ordered by app, user and topic.
    pub(super) fn of_session(&self, epoch: Epoch) -> impl Iterator<Item = (Arc<str>, MemberKey)> {
        let apps = self.by_session.get(&epoch).into_iter().flatten();
        apps.flat_map(|(app, names)| {
            let pairs = names.from(Pair::FIRST);
            pairs.map(move |pair| (Arc::clone(app), MemberKey::from_user_first(&pair.name)))
        })
    }

    /// Pairs of the index by topic with their apps, in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, OwnedPair)> {
        self.by_topic.iter().flat_map(|(app, members)| {
            let pairs = members.pairs.from(Pair::FIRST);
            pairs.map(move |pair| (&**app, pair))
        })
    }

    /// Last item of [`Self::iter`].
    pub(super) fn last(&self) -> Option<(&str, OwnedPair)> {
        let (app, members) = self.by_topic.get_max()?;
        Some((&**app, members.pairs.last()?))
    }

    /// Sessions with memberships, in order.
    pub(super) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        self.by_session.keys().copied()
    }

    /// Number of members in all apps.
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Number of members in an app.
    pub(super) fn count_of(&self, app: &str) -> u64 {
        self.by_topic.get(app).map_or(0, |members| members.count)
    }

    /// Number of memberships of a session.
    pub(super) fn count_in(&self, epoch: Epoch) -> usize {
        let apps = self.by_session.get(&epoch);
        apps.map_or(0, |apps| apps.values().map(AbbreviatedSet::len).sum())
    }

    fn sets(&self) -> impl Iterator<Item = &AbbreviatedSet> {
        let of_sessions = self.by_session.values().flat_map(|apps| apps.values());
        of_sessions.chain(self.by_topic.values().map(|members| &members.pairs))
    }

    /// Estimated memory, in bytes.
    pub(crate) fn state_bytes(&self) -> u64 {
        let packed: usize = self.sets().map(AbbreviatedSet::state_bytes).sum();
        (packed + self.absences.state_bytes()) as u64
    }

    /// Checks that the indexes, the absences and the counts agree.
    pub(super) fn check(&self) -> Result<(), String> {
        for names in self.sets() {
            names.check()?;
        }
        self.absences.check()?;
        self.check_counts()?;

        let mut keys: Vec<(Arc<str>, MemberKey, Epoch)> = Vec::new();
        for epoch in self.epochs() {
            keys.extend(self.of_session(epoch).map(|(app, key)| (app, key, epoch)));
        }
        for (app, name, ..) in self.absences.iter() {
            keys.push((app.into(), MemberKey::from_user_first(name), ABSENT));
        }

        let mirrored: BTreeSet<_> = keys
            .iter()
            .map(|(app, key, epoch)| (&**app, Pair::new(key.topic_first(), *epoch)))
            .collect();
        let by_topic = Vec::from_iter(self.iter());
        let by_topic = by_topic.iter().map(|(app, pair)| (*app, pair.as_pair()));
        if !by_topic.eq(mirrored) {
            return Err(String::from("the members of topics and of sessions differ"));
        }
        self.check_ranks(&keys)
    }

    /// Checks that a member has one rank in all its sessions, and that no other member has it.
    fn check_ranks(&self, keys: &[(Arc<str>, MemberKey, Epoch)]) -> Result<(), String> {
        let mut ranks = BTreeMap::new();
        let mut taken = BTreeSet::new();
        for (app, key, epoch) in keys {
            let rank = self.rank(app, key, *epoch);
            let is_valid = match ranks.insert((app, key.topic_first()), rank) {
                Some(other) => other == rank,
                None => rank == 0 || (rank <= self.latest_rank && taken.insert(rank)),
            };
            if !is_valid {
                return Err(format!("{:?} has the rank {rank}", key.topic_first()));
            }
        }
        Ok(())
    }

    fn check_counts(&self) -> Result<(), String> {
        let mut total = 0;
        for (app, members) in &self.by_topic {
            let pairs = Vec::from_iter(members.pairs.from(Pair::FIRST));
            let mut count = 0;
            for of_member in pairs.chunk_by(|one, next| one.name == next.name) {
                if of_member.len() > 1 && of_member[0].number == ABSENT {
                    return Err(format!("{:?} is present and absent", of_member[0].name));
                }
                count += 1;
            }

            if count == 0 || count != members.count {
                return Err(format!(
                    "{count} members of app {app:?} count as {}",
                    members.count
                ));
            }
            total += count;
        }

        if total != self.count {
            return Err(format!("{total} members count as {}", self.count));
        }
        Ok(())
    }
}

/// Value of an app, which begins empty. Unlike `entry`, this allocates a key only for a new app.
fn value_mut<'a, T: Clone + Default>(by_app: &'a mut OrdMap<Arc<str>, T>, app: &str) -> &'a mut T {
    if !by_app.contains_key(app) {
        by_app.insert(app.into(), T::default());
    }
    by_app.get_mut(app).expect("the app has a value by now")
}

fn event(app: &str, key: &MemberKey, overlap: Overlap, is_join: bool) -> MemberEvent {
    MemberEvent {
        topic: scope::stored(scope::app_with_id(app), key.topic()),
        user: key.user().into(),
        is_join,
        is_alone: overlap == Overlap::Nothing,
    }
}
