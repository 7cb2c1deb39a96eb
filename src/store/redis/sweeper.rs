//! Task of the leader that walks over all keys. It removes the streams of removed apps and the
//! messages beyond their limits, and measures the apps for their shares.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use metrics::counter;
use redis::cmd;
use switchboard_deadline::Deadline;
use switchboard_directory::MessageRules;
use switchboard_push::view::{LINEARIZE_MAX, View};
use switchboard_runtime::net::LogThrottle;
use switchboard_wire::stored::StoreError;
use switchboard_wire::survey::app_part;
use tokio::time::Instant;

use super::claims::{Claims, Verdict};
use super::client::Client;
use super::info::Memory;
use super::master::Master;
use super::script::StreamStats;
use super::shares::{FACTOR, is_shared, size_line};
use super::walk::{self, FoundKey, UNLIMITED};
use super::{CALL_TIMEOUT, RedisAddress, keys, ledger};

/// Interval between two looks at the leadership and the rules.
const TICK: Duration = Duration::from_millis(100);

/// Shortest pause between two walks while the rules stay the same.
const PAUSE_MIN: Duration = Duration::from_secs(2);

/// Pause after a failure.
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// Pause as a multiple of the time of a walk: usually, and while memory is short.
const PAUSE_FACTOR: u32 = 20;
const TIGHT_PAUSE_FACTOR: u32 = 3;

/// Shortest pause at a server that evicts. A walk makes idle streams look recently used.
const EVICTING_PAUSE: Duration = Duration::from_secs(600);

/// Interval between two log lines about the same trouble.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

/// Apps of each master whose sizes the other processes learn.
const LARGEST_APPS: usize = 64;

/// Divisor of `maxmemory`: an app without room keeps at most that part in idle streams.
const IDLE_PART: u64 = 8;

/// Rules as a directory node has them.
pub(super) trait RuleSource: Send + Sync {
    fn rules(&self) -> Arc<MessageRules>;

    /// Waits until the rules have every change that was committed before. `false` if that fails.
    fn confirm(&self) -> BoxFuture<'_, bool>;
}

impl RuleSource for Arc<dyn View> {
    fn rules(&self) -> Arc<MessageRules> {
        self.message_rules()
    }

    fn confirm(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            matches!(
                Deadline::after(LINEARIZE_MAX).limit(self.linearize()).await,
                Ok(Ok(()))
            )
        })
    }
}

/// Room of an app at one master, in bytes.
#[derive(Debug, Default, Clone, Copy)]
struct AppRoom {
    bytes: u64,
    /// Part of it in streams that have only a position.
    idle_bytes: u64,
}

/// App at the master with this name.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct AppAtMaster {
    master: String,
    app: String,
}

/// Work for one key of a walk.
#[derive(Clone, Copy)]
struct KeyPlan<'a> {
    key: &'a FoundKey,
    verdict: Verdict,
    /// Whether the stream is dropped if it is idle.
    drops_idle: bool,
}

/// Findings of one walk.
#[derive(Default)]
struct Findings {
    /// Lines with the sizes of the largest apps.
    sizes: String,
    /// Generations whose keys were removed.
    removed: BTreeSet<u64>,
    /// Bytes of idle streams that the next walk drops.
    idle_excess: BTreeMap<AppAtMaster, u64>,
    /// First failure of a call for one stream. The walk goes on after it.
    failure: Option<StoreError>,
}

/// Last walk.
struct LastWalk {
    rules: Arc<MessageRules>,
    ended: Instant,
    took: Duration,
    /// Whether the walk has left work.
    is_unfinished: bool,
}

/// State of one leadership. It has connections of its own, so a walk delays no push of the node.
pub(super) struct Sweeper<S> {
    client: Client,
    cluster: u64,
    source: S,
    process: Arc<str>,
    claims: Claims,
    idle_excess: BTreeMap<AppAtMaster, u64>,
    last: Option<LastWalk>,
    failure_warnings: LogThrottle,
    dispute_warnings: LogThrottle,
    idle_warnings: LogThrottle,
}

/// Sweeps the store at an address, until the task is dropped. `led_cluster` returns the id of the
/// cluster while this node leads.
pub async fn sweep(
    address: Arc<RedisAddress>,
    view: Arc<dyn View>,
    led_cluster: impl Fn() -> Option<u64>,
    process: Arc<str>,
) {
    let mut sweeper = None;
    loop {
        Deadline::after(TICK).passed().await;
        match led_cluster().filter(|_| view.store_choice().is_some_and(|store| store.is_external)) {
            Some(cluster) => {
                let start =
                    || Sweeper::start(&address, cluster, Arc::clone(&view), Arc::clone(&process));
                sweeper.get_or_insert_with(start).do_what_is_due().await;
            }
            None => sweeper = None,
        }
    }
}

fn unconfirmed() -> StoreError {
    StoreError::Unavailable(String::from("no majority confirms the message rules"))
}

impl<S: RuleSource> Sweeper<S> {
    pub(super) fn start(
        address: &RedisAddress,
        cluster: u64,
        source: S,
        process: Arc<str>,
    ) -> Self {
        Self {
            client: Client::start(&address.dialer),
            cluster,
            source,
            process,
            claims: Claims::default(),
            idle_excess: BTreeMap::new(),
            last: None,
            failure_warnings: LogThrottle::every(WARNING_INTERVAL),
            dispute_warnings: LogThrottle::every(WARNING_INTERVAL),
            idle_warnings: LogThrottle::every(WARNING_INTERVAL),
        }
    }

    async fn do_what_is_due(&mut self) {
        let Err(why) = self.turn().await else { return };

        self.count("failed");
        if self.failure_warnings.is_due() {
            tracing::warn!(
                %why,
                "the leader can't remove messages beyond their limits, or of removed apps"
            );
        }
        Deadline::after(FAILURE_PAUSE).passed().await;
    }

    fn count(&self, result: &'static str) {
        counter!(
            "switchboard_store_sweeps_total",
            "process" => Arc::clone(&self.process),
            "result" => result
        )
        .increment(1);
    }

    async fn turn(&mut self) -> Result<(), StoreError> {
        let rules = self.source.rules();
        self.keep_claims().await?;

        let masters = self.client.masters(Deadline::after(CALL_TIMEOUT)).await?;
        if self.is_due(&rules, &masters) {
            self.walk().await
        } else {
            Ok(())
        }
    }

    fn is_due(&self, rules: &Arc<MessageRules>, masters: &[Arc<Master>]) -> bool {
        let Some(last) = self
            .last
            .as_ref()
            .filter(|last| Arc::ptr_eq(&last.rules, rules))
        else {
            return true;
        };

        let sessions = || masters.iter().filter_map(|master| master.current());
        let is_tight = sessions()
            .filter_map(|session| session.shares.memory())
            .any(|it| it.free() < it.max / 3);
        let pause = if last.is_unfinished || is_tight {
            last.took * TIGHT_PAUSE_FACTOR
        } else if sessions().any(|session| session.may_evict()) {
            EVICTING_PAUSE.max(last.took * PAUSE_FACTOR)
        } else {
            last.took * PAUSE_FACTOR
        };
        last.ended.elapsed() >= pause.max(PAUSE_MIN)
    }

    /// Renews the claims if that is due. The record comes first, and the confirmation after it.
    async fn keep_claims(&mut self) -> Result<(), StoreError> {
        if self.claims.are_of(&self.source.rules()) {
            return Ok(());
        }

        let records = ledger::read(&self.client, &keys::cluster_apps()).await?;
        if !self.source.confirm().await {
            return Err(unconfirmed());
        }

        let disputes = self.claims.disputes();
        self.claims
            .update(self.cluster, &records, self.source.rules());
        match self.claims.disputes() {
            apps if apps < disputes => self.last = None,
            apps if apps > 0 && self.dispute_warnings.is_due() => tracing::warn!(
                apps,
                "a cluster with the same origin has used this message store in the last 5 minutes, as after a \
                 restore; the leader removes no messages of the apps that both have"
            ),
            _ => {}
        }

        self.write_claims().await
    }

    async fn write_claims(&self) -> Result<(), StoreError> {
        ledger::write(
            &self.client,
            &keys::cluster_apps(),
            self.cluster,
            &self.claims.text(),
        )
        .await
    }

    /// Walks once over all masters.
    pub(super) async fn walk(&mut self) -> Result<(), StoreError> {
        self.keep_claims().await?;

        let rules = self.source.rules();
        let began = Instant::now();
        let mut findings = Findings::default();
        for master in self.client.masters(Deadline::after(CALL_TIMEOUT)).await? {
            match self.sweep_master(&master, &mut findings).await {
                Ok(apps) => self.conclude(&master, apps, &mut findings),
                Err(error) => {
                    findings.failure.get_or_insert(error);
                }
            }
        }

        let Findings {
            sizes,
            removed,
            idle_excess,
            failure,
        } = findings;
        let is_unfinished = failure.is_some() || !removed.is_empty() || !idle_excess.is_empty();
        self.idle_excess = idle_excess;
        self.last = Some(LastWalk {
            rules,
            ended: Instant::now(),
            took: began.elapsed(),
            is_unfinished,
        });

        if !sizes.is_empty() {
            ledger::write(&self.client, &keys::app_sizes(), self.cluster, &sizes).await?;
        }
        if let Some(error) = failure {
            return Err(error);
        }
        if self.claims.forget(&removed, began) {
            self.write_claims().await?;
        }

        self.count(if self.claims.disputes() == 0 {
            "ok"
        } else {
            "partial"
        });
        Ok(())
    }

    async fn sweep_master(
        &mut self,
        master: &Master,
        findings: &mut Findings,
    ) -> Result<BTreeMap<String, AppRoom>, StoreError> {
        let mut apps = BTreeMap::<String, AppRoom>::new();
        let mut cursor = 0;
        loop {
            let (found, next) =
                walk::page(master, "", cursor, Deadline::after(CALL_TIMEOUT)).await?;

            // A process that stands still must not act on a confirmation from before.
            let deadline = Deadline::after(CALL_TIMEOUT);
            if !found.is_empty() && !self.source.confirm().await {
                return Err(unconfirmed());
            }
            self.keep_claims().await?;
            if deadline.has_passed() {
                return Err(unconfirmed());
            }

            self.sweep_page(master, &found, deadline, &mut apps, findings)
                .await;
            if next == 0 {
                return Ok(apps);
            }
            cursor = next;
        }
    }

    async fn sweep_page(
        &mut self,
        master: &Master,
        found: &[FoundKey],
        deadline: Deadline,
        apps: &mut BTreeMap<String, AppRoom>,
        findings: &mut Findings,
    ) {
        let place = |key: &FoundKey| AppAtMaster {
            master: master.shown.clone(),
            app: app_part(&key.stream).to_owned(),
        };

        let mut plans = Vec::new();
        let mut calls = Vec::new();
        for key in found {
            let verdict = self.claims.verdict(&key.stream);
            if verdict != Verdict::Foreign {
                let drops_idle =
                    !self.idle_excess.is_empty() && self.idle_excess.contains_key(&place(key));
                let plan = KeyPlan {
                    key,
                    verdict,
                    drops_idle,
                };
                plans.push(plan);
                calls.push(apply(&self.client, master, self.cluster, plan, deadline));
            }
        }

        let results = join_all(calls).await;
        for (plan, result) in plans.into_iter().zip(results) {
            let key = plan.key;
            let measure = match result {
                Ok(measure) => measure,
                Err(error) => {
                    findings.failure.get_or_insert(error);
                    None
                }
            };

            match (plan.verdict, measure) {
                (Verdict::Remove(generation), _) => {
                    findings.removed.insert(generation);
                }
                (Verdict::Limit(_), Some(measure)) if measure.is_idle && plan.drops_idle => {
                    self.note_dropped(&place(key), measure.bytes);
                }
                _ => {
                    let room = apps.entry(app_part(&key.stream).to_owned()).or_default();
                    room.bytes += key.own_bytes() + measure.map_or(0, |measure| measure.bytes);
                    room.idle_bytes += measure
                        .filter(|measure| measure.is_idle)
                        .map_or(0, |measure| measure.bytes);
                }
            }
        }
    }

    fn note_dropped(&mut self, place: &AppAtMaster, bytes: u64) {
        let process = Arc::clone(&self.process);
        counter!("switchboard_store_idle_streams_dropped_total", "process" => process).increment(1);
        if self.idle_warnings.is_due() {
            tracing::warn!(
                "streams without messages take the room of messages in the store, so some lose their positions and \
                 show a gap; raise maxmemory, or limit the topics of clients"
            );
        }

        match self.idle_excess.get_mut(place) {
            Some(excess) if *excess > bytes => *excess -= bytes,
            _ => {
                self.idle_excess.remove(place);
            }
        }
    }

    /// Draws the conclusions from the sizes of the apps at a master with a limit.
    fn conclude(&self, master: &Master, apps: BTreeMap<String, AppRoom>, findings: &mut Findings) {
        let Some(session) = master.current() else {
            return;
        };
        let Some(memory) = session.shares.memory() else {
            return;
        };

        let mut apps = Vec::from_iter(apps);
        let is_shared = is_shared(&self.source.rules());
        apps.sort_by_key(|(_, room)| Reverse(room.bytes));
        if is_shared {
            // A master without apps has a line, too, so that its former sizes are replaced.
            findings.sizes += &size_line(session.run_id(), "-", 0);
            for (app, room) in apps.iter().take(LARGEST_APPS) {
                findings.sizes += &size_line(session.run_id(), app, room.bytes);
            }
        }

        for (app, room) in apps {
            if let Some(excess) = idle_excess(room, memory, is_shared) {
                let master = master.shown.clone();
                findings
                    .idle_excess
                    .insert(AppAtMaster { master, app }, excess);
            }
        }
    }
}

/// Carries out the verdict on a key.
async fn apply(
    client: &Client,
    master: &Master,
    cluster: u64,
    plan: KeyPlan<'_>,
    deadline: Deadline,
) -> Result<Option<StreamStats>, StoreError> {
    let key = plan.key;
    match plan.verdict {
        Verdict::Limit(limits) => {
            key.sweep(client, limits, plan.drops_idle, Some(cluster), deadline)
                .await
        }
        Verdict::Remove(_) => {
            master
                .ask::<()>(cmd("UNLINK").arg(&key.key), deadline)
                .await?;
            Ok(None)
        }
        Verdict::Disputed | Verdict::Foreign => {
            key.sweep(client, UNLIMITED, false, None, deadline).await
        }
    }
}

/// Bytes of idle streams that an app has to give up. Any client can create such streams.
fn idle_excess(room: AppRoom, memory: Memory, is_shared: bool) -> Option<u64> {
    let idle_max = memory.max / IDLE_PART;
    let lacks_room = memory.free() < idle_max / 2
        || (is_shared && room.bytes > memory.free().saturating_mul(FACTOR));
    (lacks_room && room.idle_bytes > idle_max).then(|| room.idle_bytes - idle_max / 2)
}
