//! Machines with listed nodes in simulated time (`start_paused = true`), with a writer, and
//! invariants that are checked at every step.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use crate::simulation::{self, Disk};
use crate::tests::links::{Dialer, Links};
use crate::{
    Addresses, FatalReason, FrozenState, LogEngine, MemberRole, NodeId, Raft, Settings,
    StateMachine, Status,
};

/// Number of a machine, which is also its address.
pub(super) type Place = u64;

const STEP: Duration = Duration::from_millis(25);
const STEPS_PER_WRITE: u64 = 8;

/// All applied entries, each of eight bytes, one after the other.
#[derive(Default)]
pub(crate) struct Journal(Mutex<Vec<u8>>);

impl Journal {
    fn numbers(&self) -> BTreeSet<u64> {
        self.0
            .lock()
            .unwrap()
            .chunks(8)
            .map(|entry| u64::from_le_bytes(entry.try_into().unwrap()))
            .collect()
    }
}

impl StateMachine for Journal {
    fn apply(&self, _: u64, data: &[u8], _: Option<&mut Vec<u8>>) -> io::Result<()> {
        self.0.lock().unwrap().write_all(data)
    }

    fn applied(&self, _: u64) {}

    fn freeze(&self) -> Box<dyn FrozenState> {
        Box::new(Journal(Mutex::new(self.0.lock().unwrap().clone())))
    }

    fn restore(&self, _: u64, from: &mut dyn Read) -> io::Result<()> {
        let mut entries = self.0.lock().unwrap();
        entries.clear();
        from.read_to_end(&mut entries).map(drop)
    }
}

impl FrozenState for Journal {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        to.write_all(&self.0.lock().unwrap())
    }
}

pub(super) struct World {
    dir: TempDir,
    pub(super) links: Arc<Links>,
    /// List that nodes get at their next start.
    pub(super) list: BTreeSet<Place>,
    pub(super) autopilot: bool,
    pub(super) running: BTreeMap<Place, (Raft, Arc<Journal>)>,
    /// Volume of each machine. A machine without one gets an empty one.
    pub(super) volumes: BTreeMap<Place, PathBuf>,
    /// Reasons of the nodes that ended by themselves.
    pub(super) ended: Vec<FatalReason>,
    /// Whether the test causes no fault while the voters change, so that no change may lower the
    /// number of failures that the group survives.
    pub(super) is_calm: bool,
    last_number: u64,
    acknowledged: Arc<Mutex<BTreeSet<u64>>>,
    cluster_id: Option<u64>,
    /// Terms that had a leader.
    terms: BTreeSet<u64>,
    voters: BTreeSet<NodeId>,
}

impl World {
    /// Creates machines `1..=count`, and starts nothing.
    pub(super) fn new(count: Place) -> World {
        simulation::enter();
        World {
            dir: tempfile::tempdir_in("/dev/shm")
                .or_else(|_| tempfile::tempdir())
                .unwrap(),
            links: Links::new(Duration::from_millis(2)),
            list: (1..=count).collect(),
            autopilot: true,
            running: BTreeMap::new(),
            volumes: BTreeMap::new(),
            ended: Vec::new(),
            is_calm: true,
            last_number: 0,
            acknowledged: Arc::default(),
            cluster_id: None,
            terms: BTreeSet::new(),
            voters: BTreeSet::new(),
        }
    }

    /// A founded cluster that has acknowledged some writes.
    pub(super) async fn founded(count: Place) -> World {
        let mut world = World::new(count);
        world.start_all().await;
        world.settle(count).await;
        world
    }

    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    fn volume(&mut self, place: Place) -> PathBuf {
        let fresh = format!("volume-{}", self.next_number());
        self.volumes
            .entry(place)
            .or_insert(self.dir.path().join(fresh))
            .clone()
    }

    pub(super) async fn start(&mut self, place: Place) {
        let volume = self.volume(place);
        let number = 1000 + self.next_number();
        let id = crate::stored_id(&volume, self.autopilot).unwrap_or(number);
        let mut settings = Settings::new(id, "test", &volume, number);
        Disk::of(&volume).set_pace(|| Duration::from_millis(3));
        settings.nodes = self.list.iter().map(Place::to_string).collect();
        settings.advertise = Addresses {
            peer: place.to_string(),
            api: format!("api-{place}"),
        };
        settings.autopilot = self.autopilot;
        settings.engine = LogEngine::Memory;
        settings.limits.disk_reserve_bytes = 0;
        (
            settings.limits.snapshot_every_entries,
            settings.limits.entries_kept_after_snapshot,
        ) = (50, 10);
        let journal = Arc::new(Journal::default());
        let dialer = Dialer {
            links: self.links.clone(),
            from: place,
        };
        let raft = Raft::start(settings, journal.clone(), Arc::new(dialer))
            .await
            .unwrap();
        self.links.nodes.lock().unwrap().insert(place, raft.clone());
        self.running.insert(place, (raft, journal));
    }

    /// Starts every listed machine that does not run.
    pub(super) async fn start_all(&mut self) {
        for place in self.list.clone() {
            if !self.running.contains_key(&place) {
                self.start(place).await;
            }
        }
    }

    pub(super) async fn stop(&mut self, place: Place) {
        self.links.nodes.lock().unwrap().remove(&place);
        if let Some((raft, _)) = self.running.remove(&place) {
            raft.shutdown().await;
        }
    }

    pub(super) async fn lose_volume(&mut self, place: Place) {
        self.stop(place).await;
        self.volumes.remove(&place);
    }

    /// Stops a machine, and gives its volume to another one.
    pub(super) async fn move_volume(&mut self, from: Place, to: Place) {
        self.stop(from).await;
        let volume = self.volumes.remove(&from).unwrap();
        self.volumes.insert(to, volume);
        self.list.remove(&from);
        self.list.insert(to);
    }

    /// Stops a machine, copies its volume, and starts it again. Returns the copy.
    pub(super) async fn copy_volume(&mut self, place: Place) -> PathBuf {
        self.stop(place).await;
        let name = format!("copy-{}", self.next_number());
        let volume = self.volume(place);
        let copy = self.dir.path().join(name);
        copy_folder(&volume, &copy);
        Disk::of(&volume).copy_to(&Disk::of(&copy));
        self.start(place).await;
        copy
    }

    /// Puts a restored state on a new volume of a stopped machine. A new cluster may then begin.
    pub(super) fn restore(&mut self, place: Place, backup: &dyn FrozenState) {
        self.volumes.remove(&place);
        let volume = self.volume(place);
        let cluster_id = 1 << 40 | self.next_number();
        crate::write_seed(&volume, &[], "test", cluster_id, 1 << 30, backup).unwrap();
        self.cluster_id = None;
        self.terms = BTreeSet::new();
        self.voters = BTreeSet::new();
    }

    pub(super) fn backup(&self, place: Place) -> Box<dyn FrozenState> {
        self.running[&place].1.freeze()
    }

    pub(super) fn raft(&self, place: Place) -> &Raft {
        &self.running[&place].0
    }

    pub(super) fn id(&self, place: Place) -> NodeId {
        self.raft(place).status().id
    }

    pub(super) fn obstacle(&self, place: Place) -> String {
        self.raft(place).obstacle().unwrap_or_default()
    }

    /// Leader of the latest term.
    pub(super) fn leader(&self) -> Option<Raft> {
        let leaders = self
            .running
            .values()
            .map(|(raft, _)| raft)
            .filter(|raft| raft.leadership().borrow().is_some());
        leaders.max_by_key(|raft| raft.status().term).cloned()
    }

    pub(super) fn voters(&self) -> BTreeSet<NodeId> {
        self.leader()
            .map(|leader| voters(&leader.status()))
            .unwrap_or_default()
    }

    /// Removes the member at a machine, as an operator does.
    pub(super) async fn remove(&mut self, id: NodeId) {
        let was_calm = std::mem::replace(&mut self.is_calm, false);
        let began = Instant::now();
        while !matches!(
            async { Some(self.leader()?.remove(id).await) }.await,
            Some(Ok(_))
        ) {
            assert!(began.elapsed().as_secs() < 30, "node {id} can be removed");
            self.pass(Duration::from_millis(100)).await;
        }
        self.pass(STEP).await;
        self.is_calm = was_calm;
    }

    pub(super) async fn pass(&mut self, time: Duration) {
        let until = Instant::now() + time;
        while Instant::now() < until {
            sleep(STEP).await;
            self.check();
            self.supervise().await;
            let number = self.next_number();
            if let Some(leader) = self
                .leader()
                .filter(|_| number.is_multiple_of(STEPS_PER_WRITE))
            {
                let acknowledged = self.acknowledged.clone();
                tokio::spawn(async move {
                    if leader
                        .propose(Bytes::copy_from_slice(&number.to_le_bytes()))
                        .await
                        .is_ok()
                    {
                        acknowledged.lock().unwrap().insert(number);
                    }
                });
            }
        }
    }

    /// Starts nodes again that ended because of their removal, or because of an old copy.
    async fn supervise(&mut self) {
        for place in self.running.keys().copied().collect::<Vec<_>>() {
            if let Some(reason) = self.raft(place).stopped().now_or_never() {
                let is_expected = matches!(
                    reason,
                    FatalReason::RemovedWhileAway | FatalReason::OldCopy(_)
                );
                assert!(is_expected, "machine {place}: {reason}");
                self.ended.push(reason);
                self.stop(place).await;
                self.start(place).await;
            }
        }
    }

    fn check(&mut self) {
        for (raft, _) in self
            .running
            .values()
            .filter(|(raft, _)| raft.leadership().borrow().is_some())
        {
            let status = raft.status();
            let Some(cluster_id) = status
                .cluster_id
                .filter(|_| status.leader == Some(status.id))
            else {
                continue;
            };
            assert_eq!(
                *self.cluster_id.get_or_insert(cluster_id),
                cluster_id,
                "there is one cluster"
            );
            self.terms.insert(status.term);
        }
        let now = self.voters();
        if !now.is_empty() && now != self.voters {
            let alive: BTreeSet<NodeId> =
                self.running.keys().map(|place| self.id(*place)).collect();
            let spare = |voters: &BTreeSet<NodeId>| {
                (voters & &alive).len().checked_sub(voters.len() / 2 + 1)
            };
            assert!(
                !self.is_calm || spare(&now) >= spare(&self.voters),
                "{:?} became {now:?}",
                self.voters
            );
            self.voters = now;
        }
    }

    /// Waits until exactly the running nodes are members, this many of them vote, and all have
    /// every acknowledged write.
    pub(super) async fn settle(&mut self, votes: u64) {
        let began = Instant::now();
        while !self.is_settled(votes) {
            let obstacles: Vec<_> = self
                .running
                .keys()
                .map(|place| (place, self.obstacle(*place)))
                .collect();
            assert!(
                began.elapsed().as_secs() < 60,
                "{obstacles:?} {:#?}",
                self.leader().map(|leader| leader.status())
            );
            self.pass(STEP).await;
        }
        self.pass(Duration::from_secs(1)).await;
        let acknowledged = self.acknowledged.lock().unwrap().clone();
        assert!(!acknowledged.is_empty());
        for (place, (raft, journal)) in &self.running {
            raft.read_index().await.unwrap();
            assert!(
                journal.numbers().is_superset(&acknowledged),
                "machine {place} lacks an acknowledged write"
            );
        }
    }

    fn is_settled(&self, votes: u64) -> bool {
        let Some(status) = self.leader().map(|leader| leader.status()) else {
            return false;
        };
        let members = status
            .members
            .iter()
            .map(|member| (member.addresses.peer.parse().unwrap(), member.id));
        let running = self.running.keys().map(|place| (*place, self.id(*place)));
        members.collect::<BTreeSet<(Place, NodeId)>>() == running.collect()
            && (voters(&status).len() as u64, status.joint) == (votes, false)
            && self
                .running
                .values()
                .all(|(raft, _)| raft.obstacle().is_none())
    }

    /// Asserts that nobody leads or acknowledges a write for a long time.
    pub(super) async fn stands_still(&mut self) {
        self.pass(Duration::from_secs(1)).await;
        let terms = self.terms.len();
        let writes = self.acknowledged.lock().unwrap().len();
        self.pass(Duration::from_secs(15)).await;
        assert_eq!(
            (self.terms.len(), self.acknowledged.lock().unwrap().len()),
            (terms, writes)
        );
    }

    /// Forgets the writes that a backup lacks.
    pub(super) fn accept_loss(&mut self, place: Place) {
        let kept = self.running[&place].1.numbers();
        self.acknowledged
            .lock()
            .unwrap()
            .retain(|number| kept.contains(number));
    }
}

/// Copies without a child process, which would inherit the locks of other tests for a moment.
fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let path = entry.path();
        let copy = to.join(entry.file_name());
        if path.is_dir() {
            copy_folder(&path, &copy)
        } else {
            std::fs::copy(path, copy).map(drop).unwrap()
        }
    }
}

fn voters(status: &Status) -> BTreeSet<NodeId> {
    status
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Voter)
        .map(|member| member.id)
        .collect()
}
