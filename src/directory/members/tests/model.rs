//! Comparison of the directory with a plain model, under random commands.

use fastrand::Rng;

use super::*;

/// Topics with the grace that their rules give them.
const TOPICS: [(&str, u32); 4] = [("a", 100), ("a/\"😀", 200), ("a b", 100), ("b", 0)];

/// Bare user and stored topic.
type Member = (Arc<str>, Arc<str>);

#[derive(Default)]
struct Model {
    sessions: BTreeMap<Member, BTreeSet<Epoch>>,
    absent_since: BTreeMap<Member, Revision>,
    events: Vec<MemberEvent>,
    /// Members that have come since the order began, the oldest first.
    arrivals: Option<Vec<Member>>,
}

fn grace_of(topic: &str) -> u32 {
    let known = TOPICS.iter().find(|(name, _)| *name == scope::bare(topic));
    known.unwrap().1
}

impl Model {
    fn users(&self, topic: &str) -> Vec<&str> {
        let members = self.sessions.keys().filter(|member| &*member.1 == topic);
        members.map(|member| &*member.0).collect()
    }

    fn note(&mut self, (user, topic): &Member, is_join: bool) {
        let is_alone = self.users(topic).is_empty();
        self.events.push(MemberEvent {
            topic: Arc::clone(topic),
            user: Arc::clone(user),
            is_join,
            is_alone,
        });
    }

    fn join(&mut self, member: &Member, epoch: Epoch) {
        if !self.sessions.contains_key(member) {
            self.note(member, true);
            if let Some(arrivals) = &mut self.arrivals {
                arrivals.push(member.clone());
            }
        }
        self.absent_since.remove(member);
        self.sessions
            .entry(member.clone())
            .or_default()
            .insert(epoch);
    }

    fn leave(&mut self, member: &Member, epoch: Epoch, revision: Revision) {
        let Some(sessions) = self.sessions.get_mut(member) else {
            return;
        };
        if !sessions.remove(&epoch) || !sessions.is_empty() {
            return;
        }

        if grace_of(&member.1) == 0 {
            self.remove(member);
        } else {
            self.absent_since.insert(member.clone(), revision);
        }
    }

    fn remove(&mut self, member: &Member) {
        self.sessions.remove(member);
        self.absent_since.remove(member);
        self.note(member, false);
        if let Some(arrivals) = &mut self.arrivals {
            arrivals.retain(|other| other != member);
        }
    }

    fn release(&mut self, epoch: Epoch, limit: u32, revision: Revision) {
        let held = self.sessions.iter().filter(|(_, of)| of.contains(&epoch));
        let mut members = Vec::from_iter(held.map(|(member, _)| member.clone()));
        members.sort_by_key(|member| scope::app_of(&member.1).is_some());

        for member in members.iter().take(limit as usize) {
            self.leave(member, epoch, revision);
        }
    }

    /// Expires absences in the queue of a topic.
    fn expire(&mut self, topic: &str, up_to: Revision, limit: u32) {
        let mut due = BTreeSet::new();
        for (member, since) in &self.absent_since {
            let is_of_app = scope::app_of(&member.1) == scope::app_of(topic);
            if is_of_app && grace_of(&member.1) == grace_of(topic) && *since <= up_to {
                due.insert((*since, member.clone()));
            }
        }

        for (_, member) in due.iter().take(limit as usize) {
            self.remove(member);
        }
    }

    fn compare(&self, state: &Directory, (user, topic): &Member) {
        assert_eq!(state.membership_total(), self.sessions.len() as u64);

        let mut by_arrival = self.users(topic);
        by_arrival.sort_by_key(|user| {
            let mut arrivals = self.arrivals.iter().flatten();
            arrivals.position(|member| *member.0 == **user && member.1 == *topic)
        });
        let count = by_arrival.len();
        assert_eq!(state.users_by_arrival(topic, count).unwrap(), by_arrival);
        if let Some(fewer) = count.checked_sub(1) {
            assert_eq!(state.users_by_arrival(topic, fewer), None);
        }

        let mut users = self.users(topic);
        assert_eq!(Vec::from_iter(state.users_of_topic(topic, None)), users);
        users.retain(|other| **other > **user);
        assert_eq!(
            Vec::from_iter(state.users_of_topic(topic, Some(user))),
            users
        );

        let app = scope::app_of(topic);
        let members = self.sessions.keys();
        let own = members.filter(|member| member.0 == *user && scope::app_of(&member.1) == app);
        let topics = Vec::from_iter(own.map(|member| Arc::clone(&member.1)));
        assert_eq!(state.topics_of_member(&scope::stored(app, user)), topics);
    }
}

/// Random member. Long user ids put many pairs at the edges of leaves.
fn random_member(rng: &mut Rng, users: usize) -> Member {
    let user = "u".repeat(255 - 12 * rng.usize(..users));
    let (topic, _) = TOPICS[rng.usize(..TOPICS.len())];
    (
        user.into(),
        scope::stored(rng.bool().then_some("shop"), topic),
    )
}

/// Applies a command, and returns its member events.
fn events_of(state: &mut Directory, command: Command) -> Vec<MemberEvent> {
    state
        .apply(state.revision() + 1, &entry(command))
        .member_events
}

fn run(seed: u64, users: usize) {
    let mut rng = Rng::with_seed(seed);
    let mut model = Model::default();
    let mut state = Directory::new();
    put_app(&mut state, "shop");
    for app in [None, Some("shop")] {
        put(&mut state, &scope::stored(app, "short"), "a*", 100).unwrap();
        put(&mut state, &scope::stored(app, "long"), "a/*", 200).unwrap();
    }
    let mut epochs = ["x", "y", "z"].map(|name| open(&mut state, name));

    for step in 0..1500 {
        if step == 300 {
            apply(&mut state, Command::Member(MemberCommand::BeginOrder));
            model.arrivals = Some(Vec::new());
        }

        let member = random_member(&mut rng, users);
        let (user, topic) = &member;
        let place = rng.usize(..epochs.len());
        let epoch = epochs[place];
        let limit = rng.u32(..8);

        let events = match rng.u8(..100) {
            0..35 => {
                let events = events_of(
                    &mut state,
                    Command::Batch(batch(epoch, vec![join(topic, user)])),
                );
                model.join(&member, epoch);
                events
            }
            35..75 => {
                let events = events_of(
                    &mut state,
                    Command::Batch(batch(epoch, vec![leave(topic, user)])),
                );
                model.leave(&member, epoch, state.revision());
                events
            }
            75..88 => {
                let up_to = state.revision().saturating_sub(rng.u64(..40));
                let app = scope::app_of(topic).unwrap_or_default().into();
                let expire = MemberCommand::Expire {
                    app,
                    grace_ms: grace_of(topic),
                    up_to,
                    limit,
                };
                model.expire(topic, up_to, limit);
                events_of(&mut state, Command::Member(expire))
            }
            88..97 => {
                let oldest = model.sessions.values().flatten().copied().min();
                let epoch = oldest.unwrap_or(epoch);
                let release = MemberCommand::Release { epoch, limit };
                let events = events_of(&mut state, Command::Member(release));
                if !epochs.contains(&epoch) {
                    model.release(epoch, limit, state.revision());
                }
                events
            }
            97..99 => {
                let events = events_of(
                    &mut state,
                    Command::EndSession {
                        epoch,
                        reason: Reason::Died,
                        fenced: false,
                    },
                );
                epochs[place] = open(&mut state, &format!("gw-{step}"));
                events
            }
            _ => {
                state = reread(&state);
                Vec::new()
            }
        };

        assert_eq!(events, std::mem::take(&mut model.events));
        model.compare(&state, &member);
    }
    reread(&state);
}

#[test]
fn members_and_their_events_agree_with_the_model() {
    for (seed, users) in [(1, 1), (2, 2), (3, 5), (4, 20)] {
        run(seed, users);
    }
}
