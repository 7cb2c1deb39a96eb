//! Full and partial replicas that change between nodes.

use std::collections::VecDeque;

use switchboard_directory::{Members, Revision, scope};
use switchboard_gateway::LoneReplica;
use switchboard_node::LoneFilter;
use switchboard_peer::WatchItem;
use switchboard_push::view::{NameChanges, Need};
use switchboard_wire::frames::WatcherFrame;
use switchboard_wire::peer::{WatchFrame, WatchFrom};

use super::log::{APP, CHANNELS, RandomLog, USERS};
use super::{Coverage, LaggingNode};

/// Replica with its watch.
pub(super) struct ReplicaRun {
    replica: LoneReplica,
    users_max: Option<usize>,
    watch: Option<Watch>,
    /// Pinned topic, and whether the replica has held it.
    pin: Option<(NameChanges, bool)>,
}

/// Watch at one of the nodes.
struct Watch {
    node: usize,
    /// Number of snapshots that the node had installed at the start of the watch.
    installed: usize,
    filter: LoneFilter,
    /// Revision up to which everything was sent.
    cursor: Revision,
    sent: VecDeque<WatchItem>,
}

impl Watch {
    /// Sends further changes. Returns `false` if they are no longer retained.
    fn send_changes(&mut self, node: &LaggingNode, limit: usize, seen: &mut Coverage) -> bool {
        let frames = node.node.frames(&self.filter, self.cursor, limit);
        let is_retained = frames.is_ok();
        seen.compacted += usize::from(!is_retained);
        self.send(frames.unwrap_or_else(|oldest| vec![WatchFrame::Compacted { oldest }]));
        is_retained
    }

    fn send(&mut self, frames: Vec<WatchFrame>) {
        for frame in frames {
            if let WatchFrame::Events { revision, .. }
            | WatchFrame::Progress { revision, .. }
            | WatchFrame::SnapshotEnd { revision } = &frame
            {
                self.cursor = *revision;
            }
            self.sent.push_back(WatchItem::Frame(frame));
        }
    }
}

impl ReplicaRun {
    pub(super) fn new(users_max: Option<usize>) -> Self {
        Self {
            replica: LoneReplica::new(users_max),
            users_max,
            watch: None,
            pin: None,
        }
    }

    /// Follows the watch for a while, interrupts it or starts another one. Also looks users up, and
    /// delays requests and answers.
    pub(super) fn step(
        &mut self,
        log: &mut RandomLog,
        nodes: &[LaggingNode; 2],
        seen: &mut Coverage,
    ) {
        if log.rng.u8(0..10) == 0 {
            self.watch = None;
        }
        for _ in 0..log.rng.usize(0..16) {
            self.follow(log, nodes, seen);
            if log.rng.u8(0..3) == 0 {
                self.ask(log, seen);
                self.ask_topic(log);
            }
            while log.rng.u8(0..4) > 0 && self.request(log, nodes, seen) {}
            self.check(log, seen);
        }
    }

    /// Follows until the replica shows the end of the log.
    pub(super) fn catch_up(
        &mut self,
        log: &mut RandomLog,
        nodes: &[LaggingNode; 2],
        seen: &mut Coverage,
    ) {
        let end = log.state().revision();
        for turn in 0.. {
            assert!(
                turn < 10_000,
                "a replica does not get to {end}: {:?}",
                self.replica.revision()
            );
            let has_all = self.users_max.is_some()
                || (self.replica.holds_all() && self.replica.holds_all_topics());
            let has_pin = self.pin.as_ref().is_none_or(|(_, was_held)| *was_held);
            if self.replica.revision() == Some(end) && has_all && has_pin {
                return;
            }
            self.step(log, nodes, seen);
        }
    }

    fn follow(&mut self, log: &mut RandomLog, nodes: &[LaggingNode; 2], seen: &mut Coverage) {
        let Some(watch) = &mut self.watch else {
            self.watch = Some(self.begin(log, nodes));
            return;
        };
        let node = &nodes[watch.node];
        if node.installed != watch.installed {
            self.watch = None;
            return;
        }
        if watch.sent.is_empty() {
            watch.send_changes(node, log.rng.usize(1..5), seen);
        }
        if watch
            .sent
            .pop_front()
            .is_some_and(|item| !self.replica.take(item))
        {
            self.watch = None;
        }
    }

    /// Passes the next request to the node, which answers after its changes. Returns whether there
    /// was one.
    fn request(
        &mut self,
        log: &mut RandomLog,
        nodes: &[LaggingNode; 2],
        seen: &mut Coverage,
    ) -> bool {
        let Some(watch) = self.watch.as_mut() else {
            return false;
        };
        let (node, applied) = (
            &nodes[watch.node],
            nodes[watch.node].node.directory.revision(),
        );
        if node.installed != watch.installed || applied < watch.cursor {
            return false;
        }
        let Some(request) = self.replica.next_request() else {
            return false;
        };
        let items: Vec<_> = match request {
            WatcherFrame::Request(request) => {
                let answers = node.node.take(&mut watch.filter, request);
                answers.into_iter().map(WatchItem::Answer).collect()
            }
            WatcherFrame::LastSeen(_) => unreachable!("the replica takes no stamp"),
            WatcherFrame::Page(request) => {
                let pages = node
                    .node
                    .pages(&mut watch.filter, request, log.rng.usize(1..40));
                pages.into_iter().map(WatchItem::Page).collect()
            }
        };
        for item in items {
            while watch.cursor < applied && watch.send_changes(node, 4, seen) {}
            watch.sent.push_back(item);
        }
        true
    }

    fn begin(&mut self, log: &mut RandomLog, nodes: &[LaggingNode; 2]) -> Watch {
        let node = log.rng.usize(0..2);
        let of = &nodes[node];
        let (cursor, frames) = match self.replica.begin() {
            WatchFrom::After(revision) => (revision, Vec::new()),
            WatchFrom::Sessions => (0, of.node.snapshot()),
        };

        let mut watch = Watch {
            node,
            installed: of.installed,
            filter: of.node.filter(),
            cursor,
            sent: VecDeque::new(),
        };
        watch.send(frames);
        self.replica.open("gw-0");
        watch
    }

    /// Looks up a random user like a push does, and asks a node if the user is not held.
    fn ask(&mut self, log: &mut RandomLog, seen: &mut Coverage) {
        let user = log.user();
        match self.replica.look(user) {
            Some(found) if found.value.is_empty() => seen.offline += 1,
            Some(_) => seen.online += 1,
            None => {
                seen.not_held += 1;
                self.replica.ask(user);
            }
        }
    }

    /// Asks for a random topic or channel, pins it, or ends the pin.
    fn ask_topic(&mut self, log: &mut RandomLog) {
        let channel = scope::scoped(APP, CHANNELS[log.rng.usize(0..CHANNELS.len())]);
        let topic = if log.rng.bool() {
            &*channel
        } else {
            log.user()
        };
        match log.rng.u8(0..12) {
            0 => self.pin = Some((self.replica.pin_topic(topic), false)),
            1 => self.pin = None,
            2 => self.replica.ask_topic(topic, Need::Once),
            _ => self.replica.ask_topic(topic, Need::Recurring),
        }
    }

    /// Checks the sessions and members of all topics that the replica holds. A partial replica has
    /// nothing of the others, and keeps a pinned one.
    fn check_topics(&mut self, log: &RandomLog, revision: Revision, seen: &mut Coverage) {
        let lacks_some = usize::from(!self.replica.holds_all_topics());
        let mut held = 0;
        for topic in USERS {
            let Some(shown) = self.replica.subscribed(topic) else {
                seen.topics_not_held += 1;
                continue;
            };
            assert_eq!(
                shown.value,
                log.subscribed(topic, shown.revision),
                "topic {topic} at {revision}"
            );
            (held, seen.topics) = (
                held + lacks_some,
                seen.topics + lacks_some * usize::from(!shown.value.is_empty()),
            );
        }
        for channel in CHANNELS {
            let list =
                |members: &Members| members.topics_of_channel(APP, channel).collect::<Vec<_>>();
            let shown = list(&self.replica.members());
            if self
                .replica
                .subscribed(&scope::scoped(APP, channel))
                .is_some()
            {
                assert_eq!(
                    shown,
                    list(log.members(revision)),
                    "channel {channel} at {revision}"
                );
                (held, seen.channels) = (
                    held + lacks_some,
                    seen.channels + lacks_some * usize::from(!shown.is_empty()),
                );
            } else {
                assert!(
                    self.users_max.is_none() || shown.is_empty(),
                    "channel {channel} is not held: {shown:?}"
                );
            }
        }
        assert!(
            self.users_max.is_none_or(|max| held <= max + 1),
            "{held} topics"
        );
        if let Some((pin, was_held)) = &mut self.pin {
            let is_held = self.replica.subscribed(&pin.name).is_some();
            assert!(
                is_held >= std::mem::replace(was_held, is_held),
                "the pinned topic {} has vanished",
                pin.name
            );
        }
    }

    /// Checks that the replica shows the state at its revision, and that a partial one holds only
    /// the allowed number of users.
    fn check(&mut self, log: &RandomLog, seen: &mut Coverage) {
        let Some(revision) = self.replica.revision() else {
            return;
        };
        assert_eq!(
            *self.replica.drains(),
            log.drains(revision),
            "at {revision}"
        );
        let mut held = 0;
        self.check_topics(log, revision, seen);
        for user in USERS {
            // A lookup counts as use and keeps a user in the replica, so each check skips some
            // users.
            if self.users_max.is_some() && user.len() + revision as usize % 4 == 5 {
                continue;
            }
            let Some(shown) = self.replica.look(user) else {
                continue;
            };
            held += 1;
            assert_eq!(
                shown.value,
                log.connections(user, shown.revision),
                "{user} at {revision}"
            );
        }
        match self.users_max {
            None if self.replica.holds_all() => {
                assert_eq!(held, USERS.len(), "a full replica holds everybody")
            }
            None => {
                assert_eq!(held, 0, "a replica that loads knows no user for certain");
                seen.loading += 1;
            }
            Some(max) => {
                let (users, connections) = self.replica.held();
                assert!(
                    users <= max as u64 && connections <= 5 * max,
                    "{users} users, {connections} connections"
                );
            }
        }
    }
}
