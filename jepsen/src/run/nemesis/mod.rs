//! Nemesis: injection and healing of faults.
//!
//! A fault is a pair of functions on the cluster. The nemesis draws randomly from the requested
//! faults, each once before it repeats one. It keeps one or two faults active for a while, heals
//! them, and lets the cluster rest. The history records each step. Only faults that are named for
//! it, such as `kill-all`, and held loads affect a majority of the nodes. The others never do, not
//! even in combination.

mod choice;
mod clock;
mod damage;
mod disk;
mod load;
mod members;
mod network;
mod old_copy;
mod packets;
mod pairs;
mod power;
mod process;
mod sender;
mod snapshot;
mod stalls;
mod store;
mod upgrade;

use std::time::Duration;

use fastrand::Rng;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use switchboard_test_kit::poll;
use tokio::time::Instant;

use super::cluster::{Cluster, Disks, Engine, HarnessError, Network, Plan, READY_WITHIN};
use crate::check::age::POSITION;
use crate::history::{Kind, Recorder};
pub use old_copy::NAME as OLD_COPY;
pub(crate) use process::restart_in_order;

/// Reason why a fault was not injected.
#[derive(Debug)]
pub enum FaultError {
    /// The fault is impossible in the current state. The history records the reason, and the run
    /// continues.
    Skipped(String),
    /// The harness failed.
    Failed(HarnessError),
}

impl From<std::io::Error> for FaultError {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl From<HarnessError> for FaultError {
    fn from(error: HarnessError) -> Self {
        Self::Failed(error)
    }
}

/// Injects a fault, and returns its details for the history.
pub type Start =
    for<'a> fn(&'a mut Cluster, &'a mut Rng) -> BoxFuture<'a, Result<Value, FaultError>>;

/// Heals everything that the fault broke, which may be nothing.
pub type Stop = for<'a> fn(&'a mut Cluster) -> BoxFuture<'a, Result<(), HarnessError>>;

/// Requirement of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// A network with separate namespaces.
    Namespaces,
    /// A file system for each node.
    Images,
    /// The preloaded library.
    Shim,
    /// Hosts for nodes that join later.
    Spares,
    /// Another version of the program.
    Previous,
    /// Gateways with a short drain time.
    ShortDrain,
    /// Snapshots and compactions every few seconds.
    ShortLog,
    /// A workload with a message store.
    Store,
    /// A workload whose store is Redis.
    Redis,
    /// A workload whose store is the embedded one.
    Embedded,
    /// A cluster that grows from one node, with copies of the data from every membership.
    OldCopies,
}

/// One kind of fault.
#[derive(Debug, Clone, Copy)]
pub struct Fault {
    /// Name on the command line.
    pub name: &'static str,
    /// Description for the verb `list`.
    pub about: &'static str,
    /// Colour of the fault in charts.
    pub colour: &'static str,
    /// Family of the fault. Only one fault of a family is active at a time.
    pub family: &'static str,
    /// Requirements of the fault.
    pub needs: &'static [Need],
    /// Function that injects the fault.
    pub start: Start,
    /// Function that heals the fault.
    pub stop: Stop,
}

impl Fault {
    /// Whether the fault works if nodes and gateways share processes. The harness can't choose the
    /// id of such a node, so no node may join.
    pub fn fits_serve(&self) -> bool {
        let joins = [
            members::GROW,
            members::SHRINK,
            members::REPLACE,
            damage::CORRUPT,
        ];
        let has_other_start = [Need::OldCopies, Need::Previous];
        joins.iter().all(|fault| fault.name != self.name)
            && !self.needs.iter().any(|need| has_other_start.contains(need))
    }
}

/// All faults.
pub const FAULTS: &[Fault] = &[
    process::KILL,
    process::KILL_ALL,
    process::KILL_LEADER,
    process::KILL_FOLLOWER,
    process::KILL_GATEWAY,
    process::PAUSE,
    process::PAUSE_LEASE,
    process::PAUSE_LEADER,
    process::PAUSE_FOLLOWED,
    process::ROLLING,
    network::PARTITION,
    network::HALF,
    network::RING,
    network::ONE_WAY,
    network::BRIDGE,
    network::LEADER,
    network::GATEWAY_DIRECTORY,
    network::GATEWAYS,
    network::INBOUND,
    network::LINK,
    pairs::GATEWAY,
    pairs::TO_GATEWAY,
    pairs::FROM_GATEWAY,
    pairs::FOLLOWER,
    pairs::TO_FOLLOWER,
    pairs::FROM_FOLLOWER,
    packets::PACKETS,
    packets::LOSS,
    packets::DELAY,
    packets::REORDER,
    packets::DUPLICATE,
    packets::DELAY_MEMBERS,
    clock::JUMP,
    clock::STROBE,
    clock::DRIFT,
    disk::FULL,
    disk::FULL_AT_ONCE,
    disk::SLOW,
    disk::SLOW_ALL,
    disk::ERROR,
    disk::FREEZE,
    stalls::DISK,
    stalls::THREADS,
    stalls::LOG,
    power::ONE,
    power::ALL,
    power::TWICE,
    power::SNAPSHOT,
    damage::TORN_WRITE,
    damage::TORN_TAIL,
    damage::CORRUPT,
    members::GROW,
    members::SHRINK,
    members::REPLACE,
    members::TRANSFER,
    old_copy::OLD_COPY,
    snapshot::SNAPSHOT,
    snapshot::COMPACT,
    load::KILL,
    load::KILL_LEADER,
    load::FROM_LEADER,
    load::ALL,
    store::KILL,
    store::PAUSE,
    store::ROLLBACK,
    store::FLUSH,
    store::FAILOVER,
    store::COMPACT,
    damage::STORE,
    sender::KILL,
    upgrade::UPGRADE,
];

/// Faults that `all` selects. It omits the faults that stand for a choice of others, old copies,
/// which change how the cluster begins, and upgrades without another version of the program. With a
/// message store, it has the faults of the store in place of those of clocks: after a loss, only a
/// steady clock makes offsets grow, and the checker places gaps by their offsets.
pub fn all(other_version: bool, store: Option<Engine>) -> impl Iterator<Item = Fault> {
    let alone = |fault: &Fault| {
        ![network::PARTITION.name, packets::PACKETS.name, OLD_COPY].contains(&fault.name)
    };
    let fits = move |fault: &Fault| match store {
        _ if fault.needs.contains(&Need::Redis) => store == Some(Engine::Redis),
        _ if fault.needs.contains(&Need::Embedded) => store == Some(Engine::Embedded),
        Some(_) => ![clock::JUMP.name, clock::STROBE.name, clock::DRIFT.name].contains(&fault.name),
        None => !fault.needs.contains(&Need::Store),
    };
    FAULTS
        .iter()
        .copied()
        .filter(alone)
        .filter(fits)
        .filter(move |fault| other_version || fault.name != upgrade::UPGRADE.name)
}

/// Short description of the faults of a run.
pub fn told(names: &[String]) -> String {
    let has = |fault: Fault| names.iter().any(|name| name == fault.name);
    let has_all = |other_version| {
        [None, Some(Engine::Embedded), Some(Engine::Redis)]
            .into_iter()
            .any(|store| all(other_version, store).all(has))
    };
    match names {
        [] => "none".to_owned(),
        _ if has_all(true) => "all, upgrade among them".to_owned(),
        _ if has_all(false) => "all".to_owned(),
        _ => names.join(", "),
    }
}

/// Whether a fault of this name may stop a leader until that one notices it.
pub fn is_stall(name: &str) -> bool {
    [stalls::DISK.name, stalls::THREADS.name].contains(&name)
}

/// Number of hosts for nodes that join later.
const SPARES: u64 = 2;

/// Duration of a fault, in ms.
const FAULT_MS: std::ops::Range<u64> = 300..5_000;
/// The same in a run with lasting faults: longer than clients may fail without a finding.
const LASTING_FAULT_MS: std::ops::Range<u64> = 22_000..25_000;
/// Rest between faults, in ms.
const REST_MS: std::ops::Range<u64> = 500..3_000;

/// Adds the requirements of these faults to a plan.
///
/// # Errors
/// When a requirement can't be met; the error names the fault and the requirement.
pub fn prepare(plan: &mut Plan, faults: &[Fault]) -> Result<(), HarnessError> {
    for fault in faults {
        let refuse = |why: &str| Err(HarnessError(format!("--nemesis {}: {why}", fault.name)));
        if plan.serve && !fault.fits_serve() {
            return refuse("it does not work with --serve");
        }

        for need in fault.needs {
            match need {
                Need::Namespaces if plan.network != Network::Namespaces => {
                    return refuse(
                        "it needs --network namespaces, that is root and the commands ip, iptables and nsenter",
                    );
                }
                Need::Previous if plan.previous.is_none() => {
                    return refuse("it needs --previous PATH, the program in another version");
                }
                Need::Store if plan.store.is_none() => {
                    return refuse("it needs the workload messages or messages-redis");
                }
                Need::Redis if plan.store != Some(Engine::Redis) => {
                    return refuse("it needs the workload messages-redis");
                }
                Need::Embedded if plan.store != Some(Engine::Embedded) => {
                    return refuse("it needs the workload messages");
                }
                Need::Namespaces | Need::Previous | Need::Store | Need::Redis | Need::Embedded => {}
                Need::Images => plan.disks = Disks::Images,
                Need::OldCopies => plan.old_copies = true,
                Need::Shim => plan.shim = true,
                Need::Spares => plan.spares = SPARES,
                Need::ShortDrain => flag(&mut plan.gateway_flags, "--drain", "1s"),
                Need::ShortLog => {
                    flag(&mut plan.node_flags, "--snapshot-every", "300");
                    flag(&mut plan.node_flags, "--retain-events", "1000");
                }
            }
        }
    }

    // A node whose disk fails ends only after the drain of its gateway.
    if plan.serve {
        flag(&mut plan.gateway_flags, "--drain", "1s");
    }
    Ok(())
}

/// Adds a flag, unless the plan sets it already.
fn flag(flags: &mut Vec<String>, name: &str, value: &str) {
    if !flags.iter().any(|flag| flag == name) {
        flags.extend([name.to_owned(), value.to_owned()]);
    }
}

/// Maximum number of draws of a skipped fault before all faults are shuffled again.
const TRIES: usize = 4;

/// Requested faults, as a deck of cards: each is drawn once before any is repeated.
struct Deck<'a> {
    faults: &'a [Fault],
    left: Vec<Fault>,
    put_back: Vec<&'static str>,
}

impl<'a> Deck<'a> {
    fn new(faults: &'a [Fault]) -> Self {
        Self {
            faults,
            left: Vec::new(),
            put_back: Vec::new(),
        }
    }

    /// Draws the next fault that belongs to none of the families `up`.
    fn draw(&mut self, rng: &mut Rng, up: &[&str]) -> Option<Fault> {
        if self.left.is_empty() {
            self.left = self.faults.to_vec();
            self.put_back.clear();
            rng.shuffle(&mut self.left);
        }
        let nth = self
            .left
            .iter()
            .position(|fault| !up.contains(&fault.family))?;
        Some(self.left.remove(nth))
    }

    /// Returns a skipped fault, which is drawn again after the others.
    fn put_back(&mut self, fault: Fault) {
        self.put_back.push(fault.name);
        if self
            .put_back
            .iter()
            .filter(|name| **name == fault.name)
            .count()
            < TRIES
        {
            self.left.push(fault);
        }
    }
}

/// Injects and heals random faults until `until`. All faults are healed at the end.
///
/// # Errors
/// When the harness fails; the caller must then heal the faults.
pub async fn haunt(
    cluster: &mut Cluster,
    faults: &[Fault],
    rng: &mut Rng,
    recorder: &Recorder,
    until: Instant,
) -> Result<(), HarnessError> {
    let mut deck = Deck::new(faults);
    while Instant::now() < until
        && let Some(first) = deck.draw(rng, &[])
    {
        let mut up = vec![(first, inject(cluster, first, rng, recorder).await?)];
        // Sometimes a second fault starts while the first is active.
        if rng.bool()
            && let Some(second) = deck.draw(rng, &[first.family])
        {
            let before = Duration::from_millis(rng.u64(0..FAULT_MS.start));
            tokio::time::sleep_until((Instant::now() + before).min(until)).await;
            up.push((second, inject(cluster, second, rng, recorder).await?));
        }
        up.sort_by_key(|(_, end)| *end);
        for (fault, end) in up {
            match end {
                Some(end) => tokio::time::sleep_until(end.min(until)).await,
                None => deck.put_back(fault),
            }
            note_violations(cluster, recorder);
            heal(cluster, &[fault], recorder).await?;
        }
        tokio::time::sleep_until(
            (Instant::now() + Duration::from_millis(rng.u64(REST_MS))).min(until),
        )
        .await;
    }
    Ok(())
}

/// Injects one fault, heals it after `time`, and returns whether the injection was possible.
///
/// # Errors
/// When the harness fails; the caller must then heal the fault.
pub async fn hold(
    cluster: &mut Cluster,
    fault: Fault,
    rng: &mut Rng,
    recorder: &Recorder,
    time: Duration,
) -> Result<bool, HarnessError> {
    let injected = inject(cluster, fault, rng, recorder).await?.is_some();
    if injected {
        tokio::time::sleep(time).await;
    }
    heal(cluster, &[fault], recorder).await?;
    Ok(injected)
}

/// Injects a fault and returns the time of its end; `None` if the fault was skipped.
async fn inject(
    cluster: &mut Cluster,
    fault: Fault,
    rng: &mut Rng,
    recorder: &Recorder,
) -> Result<Option<Instant>, HarnessError> {
    recorder.fault(Kind::Invoke, fault.name, Value::Null);
    let started = (fault.start)(cluster, rng).await;
    let end = match started {
        Ok(what) => {
            println!("  {} {what}", fault.name);
            recorder.fault(Kind::Ok, fault.name, what);
            let ms = if cluster.plan().lasting_faults {
                LASTING_FAULT_MS
            } else {
                FAULT_MS
            };
            Ok(Some(Instant::now() + Duration::from_millis(rng.u64(ms))))
        }
        Err(FaultError::Skipped(why)) => {
            println!("  {} skipped: {why}", fault.name);
            recorder.fault(Kind::Fail, fault.name, json!(why));
            Ok(None)
        }
        Err(FaultError::Failed(error)) => {
            recorder.fault(Kind::Info, fault.name, json!(error.to_string()));
            Err(error)
        }
    };
    note_reach(cluster, recorder);
    end
}

/// Heals these faults.
///
/// # Errors
/// When a fault can't be healed.
pub async fn heal(
    cluster: &mut Cluster,
    faults: &[Fault],
    recorder: &Recorder,
) -> Result<(), HarnessError> {
    for fault in faults {
        let name = format!("{}-end", fault.name);
        recorder.fault(Kind::Invoke, &name, Value::Null);
        let healed = (fault.stop)(cluster).await;
        recorder.fault(
            if healed.is_ok() { Kind::Ok } else { Kind::Info },
            &name,
            Value::Null,
        );
        note_reach(cluster, recorder);
        healed?;
        note_violations(cluster, recorder);
    }
    Ok(())
}

/// Heals everything at the end of a run, and returns whether all processes are ready again, as they
/// must be.
///
/// # Errors
/// When a fault can't be healed.
pub async fn heal_all(
    cluster: &mut Cluster,
    faults: &[Fault],
    recorder: &Recorder,
) -> Result<bool, HarnessError> {
    heal(cluster, faults, recorder).await?;
    members::regroup_at_last(cluster).await;
    let ready = cluster.wait_ready(READY_WITHIN).await;
    if let Err(late) = &ready {
        cluster.violation(format!("after everything was healed: {late}"));
    }
    note_violations(cluster, recorder);
    Ok(ready.is_ok())
}

/// Name of the history events that list the processes with a majority.
pub const REACH: &str = "reach";

/// Records the processes that reach a majority from now on, and those harmed since the last record,
/// which may have been down for a part of that time.
pub fn note_reach(cluster: &mut Cluster, recorder: &Recorder) {
    let (served, harmed) = (cluster.served(), cluster.claims.harmed_lately());
    recorder.fault(
        Kind::Info,
        REACH,
        json!({ "served": served, "harmed": harmed }),
    );
}

/// Records the term and the revision of the cluster, if a leader is known in time.
pub async fn note_position(cluster: &Cluster, recorder: &Recorder) {
    if let Some(position) = poll(POSITION_WITHIN, async || cluster.position().await).await {
        recorder.note(POSITION, &position);
    }
}

/// Maximum wait for a leader, when its term is recorded.
const POSITION_WITHIN: Duration = Duration::from_secs(10);

/// Name of the history events that report a violation.
pub const VIOLATION: &str = "violation";

/// Records the violations since the last call.
pub fn note_violations(cluster: &mut Cluster, recorder: &Recorder) {
    for what in cluster.violations() {
        println!("  {VIOLATION}: {what}");
        recorder.fault(Kind::Info, VIOLATION, json!(what));
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::PathBuf;

    use super::*;

    fn named(name: &str) -> Fault {
        *FAULTS.iter().find(|fault| fault.name == name).unwrap()
    }

    #[test]
    fn every_fault_has_a_name_of_its_own_and_says_what_it_does() {
        let names: BTreeSet<&str> = FAULTS.iter().map(|fault| fault.name).collect();
        assert_eq!(names.len(), FAULTS.len());
        assert!(
            FAULTS
                .iter()
                .all(|fault| !fault.about.is_empty() && fault.colour.starts_with('#'))
        );
    }

    #[test]
    fn all_faults_are_told_in_a_word() {
        let names = |faults: &[Fault]| {
            faults
                .iter()
                .map(|fault| fault.name.to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(
            (told(&[]), told(&names(&[named("kill"), named("grow")]))),
            ("none".into(), "kill, grow".into())
        );
        let (without, with): (Vec<_>, Vec<_>) = (
            all(false, None).collect(),
            all(true, Some(Engine::Redis)).collect(),
        );
        assert_eq!(
            (told(&names(&without)), told(&names(&with))),
            ("all".into(), "all, upgrade among them".into())
        );
        assert_ne!(told(&names(&without[1..])), "all");
    }

    #[test]
    fn a_plan_provides_what_faults_need_and_nothing_else() {
        let mut plan = Plan {
            network: Network::Namespaces,
            ..Plan::of(PathBuf::from("switchboard"))
        };
        prepare(&mut plan, &[named("kill"), named("partition-half")]).unwrap();
        assert_eq!(
            (plan.disks, plan.shim, plan.spares),
            (Disks::Folder, false, 0)
        );
        plan.node_flags = vec!["--snapshot-every".to_owned(), "50".to_owned()];
        prepare(
            &mut plan,
            &[
                named("power-all"),
                named("clock-jump"),
                named("grow"),
                named("compact"),
            ],
        )
        .unwrap();
        assert_eq!(
            (plan.disks, plan.shim, plan.spares),
            (Disks::Images, true, SPARES)
        );
        assert_eq!(
            plan.node_flags,
            ["--snapshot-every", "50", "--retain-events", "1000"],
            "what is set is left"
        );
    }

    #[test]
    fn what_can_not_be_done_is_refused_before_anything_starts() {
        let mut plan = Plan {
            network: Network::Loopback,
            ..Plan::of(PathBuf::from("switchboard"))
        };
        for fault in FAULTS
            .iter()
            .filter(|fault| fault.needs.contains(&Need::Namespaces))
        {
            let refused = prepare(&mut plan, &[*fault]).unwrap_err().to_string();
            assert!(
                refused.contains(fault.name) && refused.contains("--network namespaces"),
                "{refused}"
            );
        }
        let refused = prepare(&mut plan, &[named("upgrade")])
            .unwrap_err()
            .to_string();
        assert!(refused.contains("--previous"), "{refused}");
        let refused = prepare(&mut plan, &[named("store-kill")])
            .unwrap_err()
            .to_string();
        assert!(refused.contains("workload messages"), "{refused}");
    }

    #[test]
    fn every_fault_comes_once_before_any_comes_again() {
        let mut rng = Rng::with_seed(7);
        let mut deck = Deck::new(FAULTS);
        let mut drawn = BTreeSet::new();
        for _ in FAULTS {
            drawn.insert(deck.draw(&mut rng, &[]).unwrap().name);
        }
        assert_eq!(drawn.len(), FAULTS.len());
        let two = [named("kill"), named("kill-all")];
        let mut kills = Deck::new(&two);
        assert!(
            kills.draw(&mut rng, &["kill"]).is_none(),
            "one of a kind at a time"
        );
    }

    #[test]
    fn a_fault_that_can_not_be_had_comes_again_soon_but_not_for_ever() {
        let (mut rng, three) = (
            Rng::with_seed(7),
            [named("kill"), named("grow"), named("pause")],
        );
        let mut deck = Deck::new(&three);
        let mut tried = 0;
        for _ in 0..2 + TRIES {
            let fault = deck.draw(&mut rng, &[]).unwrap();
            if fault.name == "grow" {
                tried += 1;
                deck.put_back(fault);
            }
        }
        assert_eq!((tried, deck.left.len()), (TRIES, 0));
    }
}
