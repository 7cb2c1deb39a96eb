//! Sweeps of the leader, surveys, and the shares of apps.

use std::fmt::Display;
use std::sync::Arc;

use futures_util::future::{BoxFuture, ready};
use switchboard_directory::{
    AppRules, MessageRule, MessageRules, Retention, RuleChange, StoreChoice, Stream, StreamKind,
    scope,
};
use switchboard_push::storage::store::MessageStore;
use switchboard_runtime::lock::Lock;
use switchboard_wire::stored::{ReadFrom, StoreError};
use switchboard_wire::survey::{Survey, SurveyQuery};

use super::access::documented_rights;
use super::server::{Network, Server, store_at};
use crate::redis::sweeper::{RuleSource, Sweeper};
use crate::redis::{RedisStore, shares};
use crate::suite::{
    WIDE, append, bodies, keyed, message, read_all, request, stream, try_append, wait_until,
    wait_until_up,
};

const APPS: &str = "switchboard:messages:1:apps.2";

/// Rules of a cluster, and those of a node, which learns them by a confirmation.
#[derive(Default)]
struct Node {
    committed: Arc<MessageRules>,
    known: Arc<MessageRules>,
    is_cut_off: bool,
}

#[derive(Clone, Default)]
struct Rules(Arc<Lock<Node>>);

impl RuleSource for Rules {
    fn rules(&self) -> Arc<MessageRules> {
        Arc::clone(&self.0.lock().known)
    }

    fn confirm(&self) -> BoxFuture<'_, bool> {
        let mut node = self.0.lock();
        if !node.is_cut_off {
            node.known = Arc::clone(&node.committed);
        }
        Box::pin(ready(!node.is_cut_off))
    }
}

impl Rules {
    /// Rules for all users of these apps. The generation of an app is its number.
    fn of(apps: &[u64]) -> Self {
        let rules = Self::default();
        rules.change(RuleChange::Store(StoreChoice::new(1, true)));
        for app in apps {
            rules.limit(*app, WIDE);
        }
        rules
    }

    fn change(&self, change: RuleChange) {
        let mut node = self.0.lock();
        let mut rules = MessageRules::clone(&node.committed);
        rules.change(change);
        node.committed = Arc::new(rules);
    }

    fn limit(&self, app: u64, retention: Retention) {
        let name = scope::scoped(&app.to_string(), "all");
        let users = vec!["*".into()];
        let rules = vec![Arc::new(MessageRule {
            name,
            topics: Vec::new(),
            users,
            retention,
            is_preset: false,
            unconfirmed_after_s: None,
        })];
        self.change(RuleChange::Put(Arc::new(AppRules {
            app: app.to_string().into(),
            generation: app,
            rules,
        })));
    }

    fn remove(&self, app: u64) {
        self.change(RuleChange::Removed(app.to_string().into()));
    }

    fn inbox(&self, app: u64, user: impl Display) -> Stream {
        self.0
            .lock()
            .committed
            .stream(
                StreamKind::Inbox,
                &scope::scoped(&app.to_string(), &user.to_string()),
            )
            .unwrap()
    }
}

/// One server, or a Cluster with `SWITCHBOARD_TEST_REDIS_CLUSTER`, and the user of the manual.
struct Site {
    servers: Vec<Server>,
    url: String,
    _network: Network,
}

impl Site {
    async fn start(is_cluster: bool) -> Option<Self> {
        let mut network = Network::reserve()?;
        let is_cluster = is_cluster && std::env::var_os("SWITCHBOARD_TEST_REDIS_CLUSTER").is_some();
        let (scheme, servers) = if is_cluster {
            ("redis+cluster", network.cluster().await)
        } else {
            ("redis", vec![network.server("").await])
        };
        let site = Self {
            url: format!("{scheme}://ann:hush@{}", servers[0].address()),
            servers,
            _network: network,
        };
        site.run(&format!("ACL SETUSER ann on >hush {}", documented_rights()))
            .await;
        Some(site)
    }

    /// Starts a server with room for this many bytes.
    async fn with_room(bytes: u64) -> Option<Self> {
        let site = Self::start(false).await?;
        site.run(&format!(
            "CONFIG SET maxmemory {}",
            site.servers[0].figure("used_memory").await + bytes
        ))
        .await;
        Some(site)
    }

    async fn run(&self, command: &str) {
        for server in &self.servers {
            server.run(command).await;
        }
    }

    async fn store(&self, rules: &Rules) -> RedisStore {
        let rules = rules.clone();
        let store = store_at(&self.url).with_rules(move || Arc::clone(&rules.0.lock().committed));
        wait_until_up(&store).await;
        store
    }

    fn sweeper(&self, cluster: u64, rules: &Rules) -> Sweeper<Rules> {
        Sweeper::start(
            &self.url.parse().unwrap(),
            cluster,
            rules.clone(),
            "test".into(),
        )
    }

    async fn count(&self, app: u64, kind: &str) -> usize {
        let mut count = 0;
        for server in &self.servers {
            count += server
                .ask::<Vec<String>>(&format!("KEYS *{app:016x}:*}}:{kind}"))
                .await
                .len();
        }
        count
    }
}

/// Gives each of many inboxes messages with idempotency keys, and the first one pages of keys.
async fn fill(store: &RedisStore, rules: &Rules, app: u64, users: u32) {
    let inboxes = (0..users).map(|user| {
        (
            rules.inbox(app, format!("{{%{user}}}")),
            if user == 0 { 40 } else { 3 },
        )
    });
    let messages =
        |(inbox, count)| (0..count).map(move |nth: u32| keyed(&inbox, "text", &nth.to_string(), 1));
    assert!(
        store
            .append(inboxes.flat_map(messages).collect())
            .await
            .iter()
            .all(Result::is_ok)
    );
}

async fn survey(store: &RedisStore, prefix: &str) -> Result<Survey, StoreError> {
    let mut survey = Survey::default();
    loop {
        let query = SurveyQuery {
            prefix: prefix.to_owned(),
            count_max: 2,
            cursor: survey.next.take(),
        };
        survey.merge(store.survey(query).await?, 2);
        if survey.next.is_none() {
            return Ok(survey);
        }
    }
}

#[tokio::test]
async fn all_keys_of_a_removed_app_leave_with_the_next_leader_and_no_others() {
    let Some(site) = Site::start(true).await else {
        return;
    };
    let own = Rules::of(&[1, 2]);
    let other = Rules::of(&[3]);
    let unrecorded = Rules::of(&[4]);
    let store = site.store(&own).await;
    for (rules, app) in [(&own, 1), (&own, 2), (&other, 3), (&unrecorded, 4)] {
        fill(&store, rules, app, 100).await;
    }
    let all = site.count(1, "*").await;
    let late = own.inbox(1, "late");
    site.sweeper(20, &other).walk().await.unwrap();
    site.sweeper(10, &own).walk().await.unwrap();
    own.remove(1);
    let mut next = site.sweeper(10, &own);
    next.walk().await.unwrap();
    for (app, count) in [(1, 0), (2, all), (3, all), (4, all)] {
        assert_eq!(site.count(app, "*").await, count, "app {app}");
    }
    append(&store, &late, "late").await;
    next.walk().await.unwrap();
    assert_eq!(site.count(1, "*").await, 0);

    let former = own.inbox(2, "ann");
    own.change(RuleChange::Store(StoreChoice {
        generation: 2,
        ..StoreChoice::new(1, true)
    }));
    append(
        &store,
        &Stream {
            key: format!("g2/{}", former.key).into(),
            ..former
        },
        "current",
    )
    .await;
    next.walk().await.unwrap();
    assert_eq!(
        site.count(2, "*").await,
        3,
        "only the head, list and confirmations of the current choice of the store are left"
    );
}

#[tokio::test]
async fn a_leader_with_old_rules_removes_nothing() {
    let Some(site) = Site::start(true).await else {
        return;
    };
    let former = Rules::of(&[1]);
    let current = Rules::of(&[1, 2]);
    former.limit(1, Retention { count: 1, ..WIDE });
    let mut deposed = site.sweeper(10, &former);
    let store = site.store(&current).await;
    deposed.walk().await.unwrap();
    former.0.lock().is_cut_off = true;
    let inboxes = [current.inbox(1, "ann"), current.inbox(2, "ann")];
    for inbox in &inboxes {
        append(&store, inbox, "a b").await;
    }
    site.sweeper(10, &current).walk().await.unwrap();
    assert!(deposed.walk().await.is_err() && site.sweeper(10, &former).walk().await.is_err());

    let committed = current.rules();
    former.0.lock().committed = committed;
    former.0.lock().is_cut_off = false;
    deposed.walk().await.unwrap();
    for inbox in &inboxes {
        assert_eq!(bodies(&read_all(&store, inbox).await), ["a", "b"]);
    }
}

#[tokio::test]
async fn a_restored_cluster_spares_the_apps_of_its_origin_while_that_runs() {
    let Some(site) = Site::start(false).await else {
        return;
    };
    let origin = Rules::of(&[1, 2]);
    let restored = Rules::of(&[1, 2]);
    let server = &site.servers[0];
    let store = site.store(&origin).await;
    fill(&store, &origin, 1, 2).await;
    append(&store, &origin.inbox(2, "ann"), "a b").await;
    let all = site.count(1, "*").await;
    site.sweeper(10, &origin).walk().await.unwrap();
    site.sweeper(11, &restored).walk().await.unwrap();
    restored.remove(1);
    restored.limit(2, Retention { count: 1, ..WIDE });
    site.sweeper(11, &restored).walk().await.unwrap();
    assert_eq!(site.count(1, "*").await, all);
    assert_eq!(
        bodies(&read_all(&store, &origin.inbox(2, "ann")).await),
        ["a", "b"]
    );

    // The records of format 2, but for their times.
    let records: Vec<String> = server.ask(&format!("LRANGE {APPS} 0 -1")).await;
    let timeless = |record: &String| [&record[..16], &record[30..]].concat();
    let golden = [
        "000000000000000b 0000000000000002 -0000000000000001",
        "000000000000000a 0000000000000001 0000000000000002",
    ];
    assert_eq!(records.iter().map(timeless).collect::<Vec<_>>(), golden);
    let old = format!(
        "000000000000000a {}{}",
        records[1][17..30].parse::<u64>().unwrap() - 301_000,
        &records[1][30..]
    );
    server
        .send::<()>(&[b"LSET", APPS.as_bytes(), b"1", old.as_bytes()])
        .await;
    site.sweeper(11, &restored).walk().await.unwrap();
    assert_eq!(site.count(1, "*").await, 0);
    assert_eq!(
        bodies(&read_all(&store, &origin.inbox(2, "ann")).await),
        ["b"]
    );
}

#[tokio::test]
async fn lowered_limits_reach_untouched_streams_and_move_no_head() {
    let Some(site) = Site::start(true).await else {
        return;
    };
    let rules = Rules::of(&[1]);
    let store = site.store(&rules).await;
    let inbox = rules.inbox(1, "ann");
    let mut sweeper = site.sweeper(10, &rules);
    fill(&store, &rules, 1, 300).await;
    let head = append(&store, &inbox, "a b c").await[2].position;
    for (limits, left) in [
        (Retention { count: 2, ..WIDE }, &["b", "c"][..]),
        (Retention { bytes: 1, ..WIDE }, &["c"]),
    ] {
        rules.limit(1, limits);
        sweeper.walk().await.unwrap();
        let page = read_all(&store, &inbox).await;
        assert_eq!((page.head, &bodies(&page)[..]), (head, left));
    }
    assert_eq!(site.count(1, "list").await, 1);
    rules.limit(1, Retention { age_s: 2, ..WIDE });
    sweeper.walk().await.unwrap();
    wait_until("the last message has expired", async || {
        site.count(1, "list").await == 0
    })
    .await;
    assert_eq!(
        (
            read_all(&store, &inbox).await.head,
            site.count(1, "head").await
        ),
        (head, 301)
    );
}

#[tokio::test]
async fn a_survey_finds_the_largest_streams_and_changes_nothing() {
    let Some(site) = Site::start(true).await else {
        return;
    };
    let rules = Rules::of(&[1, 2]);
    let store = site.store(&rules).await;
    let large = rules.inbox(1, "{a%7D}*");
    let larger = rules.inbox(2, "b");
    fill(&store, &rules, 1, 300).await;
    store
        .append(vec![
            message(&large, [0; 50_000]),
            message(&larger, [0; 40_000]),
            message(&larger, [0; 40_000]),
        ])
        .await;
    let changes = site.servers[0].figure("rdb_changes_since_last_save").await;
    let all = survey(&store, "").await.unwrap();
    let largest: Vec<_> = all
        .largest
        .iter()
        .map(|it| (&*it.key, it.messages, it.bytes / 1000))
        .collect();
    assert_eq!(largest, [(&*larger.key, 2, 80), (&*large.key, 1, 50)]);
    let of_one = survey(&store, "0000000000000001:").await.unwrap();
    let sums: Vec<_> = of_one
        .apps
        .values()
        .map(|size| (size.streams, size.messages))
        .collect();
    assert_eq!(sums, [(301, 938)]);
    assert_eq!(
        site.servers[0].figure("rdb_changes_since_last_save").await,
        changes
    );
}

#[tokio::test]
async fn without_scan_the_errors_name_the_right_and_a_removal_waits_for_it() {
    let Some(site) = Site::start(true).await else {
        return;
    };
    site.run("ACL SETUSER ann -scan").await;
    let rules = Rules::of(&[1]);
    let store = site.store(&rules).await;
    let mut sweeper = site.sweeper(10, &rules);
    fill(&store, &rules, 1, 2).await;
    for refused in [survey(&store, "").await.map(drop), sweeper.walk().await] {
        assert!(
            matches!(&refused, Err(StoreError::Unavailable(why)) if why.contains("+scan")),
            "{refused:?}"
        );
    }
    rules.remove(1);
    site.run("ACL SETUSER ann +scan").await;
    site.sweeper(10, &rules).walk().await.unwrap();
    assert_eq!(site.count(1, "*").await, 0);
}

/// Stores messages of 50 kB in new inboxes of an app, 20 at once and at one process after the
/// other, until all processes refuse. Returns their number and the last refusal.
async fn exhaust(stores: &[RedisStore], rules: &Rules, app: u64) -> (usize, String) {
    let mut stored = 0;
    let mut refusals = Vec::new();
    for (round, store) in stores.iter().cycle().enumerate().take(400) {
        let batch = (0..20).map(|nth| message(&rules.inbox(app, round * 20 + nth), [0; 50_000]));
        let results = store.append(batch.collect()).await;
        stored += results.iter().flatten().count();
        match results
            .iter()
            .find(|result| result.is_ok())
            .unwrap_or(&results[0])
        {
            Ok(_) => refusals.clear(),
            Err(StoreError::Full(why)) => refusals.push(why.clone()),
            Err(other) => panic!("{other:?}"),
        }
        if refusals.len() == stores.len() {
            return (stored, refusals.remove(0));
        }
    }
    panic!("the store is never full");
}

#[tokio::test]
async fn each_app_leaves_room_for_the_next_and_gets_room_back_by_lower_limits() {
    let Some(site) = Site::with_room(32 << 20).await else {
        return;
    };
    let rules = Rules::of(&[1, 2, 3]);
    let stores = [site.store(&rules).await, site.store(&rules).await];
    let mut sweeper = site.sweeper(10, &rules);
    for (app, count_min) in [(1, 400), (2, 10)] {
        let (count, why) = exhaust(&stores, &rules, app).await;
        assert!(
            count >= count_min && why.contains("its share"),
            "app {app}: {count}, {why}"
        );
    }
    append(&stores[0], &rules.inbox(3, "ann"), "a").await;

    // A process that has stored nothing learns the sizes from the leader.
    let third = site.store(&rules).await;
    let inbox = rules.inbox(1, "new");
    sweeper.walk().await.unwrap();
    shares::fetch(third.client(), 0).await.unwrap();
    assert!(matches!(
        try_append(&third, message(&inbox, "a")).await,
        Err(StoreError::Full(_))
    ));
    assert!(matches!(
        third.read(request(&inbox, ReadFrom::Last(0))).await,
        Err(StoreError::Full(_))
    ));
    assert_eq!(read_all(&third, &rules.inbox(1, 0)).await.entries.len(), 1);
    let short = Stream {
        retention: Retention { count: 1, ..WIDE },
        ..rules.inbox(1, 0)
    };
    try_append(&third, message(&short, [1; 50_000]))
        .await
        .unwrap();

    rules.limit(1, Retention { bytes: 10, ..WIDE });
    sweeper.walk().await.unwrap();
    for store in [&stores[0], &third] {
        wait_until("the app has room", async || {
            try_append(store, message(&inbox, "a")).await.is_ok()
        })
        .await;
    }
}

#[tokio::test]
async fn an_app_that_has_filled_its_share_is_named_until_it_has_room() {
    let Some(site) = Site::with_room(16 << 20).await else {
        return;
    };
    let rules = Rules::of(&[1, 2]);
    let stores = [site.store(&rules).await];
    let mut sweeper = site.sweeper(10, &rules);
    let full_apps = async |store: &RedisStore| store.usage().await.unwrap().unwrap().full_apps;
    append(&stores[0], &rules.inbox(2, "ann"), "a").await;
    assert_eq!(full_apps(&stores[0]).await, [""; 0]);
    exhaust(&stores, &rules, 1).await;
    // The buffers of the pushes counted as used memory, and Redis frees them at any time.
    let max = site.servers[0].figure("maxmemory").await;
    site.run(&format!("CONFIG SET maxmemory {}", max - (2 << 20)))
        .await;
    let usage = stores[0].usage().await.unwrap().unwrap();
    assert_eq!(
        (usage.refusal, usage.full_apps),
        (None, vec![String::from("1")])
    );

    let idle = site.store(&rules).await;
    sweeper.walk().await.unwrap();
    shares::fetch(idle.client(), 0).await.unwrap();
    assert_eq!(full_apps(&idle).await, ["1"]);

    rules.limit(1, Retention { bytes: 10, ..WIDE });
    sweeper.walk().await.unwrap();
    for store in [&stores[0], &idle] {
        wait_until("no app is full", async || full_apps(store).await.is_empty()).await;
    }
}

#[tokio::test]
async fn a_single_app_gets_all_room_and_then_replaces_its_messages() {
    let Some(site) = Site::with_room(8 << 20).await else {
        return;
    };
    let rules = Rules::of(&[1]);
    let stores = [site.store(&rules).await];
    let server = &site.servers[0];
    let (count, why) = exhaust(&stores, &rules, 1).await;
    assert!(
        count >= 125 && why.contains("reached its maxmemory"),
        "{count}, {why}"
    );
    let store = &stores[0];
    let short = Stream {
        retention: Retention { count: 1, ..WIDE },
        ..rules.inbox(1, 0)
    };
    server
        .run(&format!(
            "CONFIG SET maxmemory {}",
            server.figure("used_memory").await - 200_000
        ))
        .await;
    assert!(matches!(
        try_append(store, message(&stream("other"), "a")).await,
        Err(StoreError::Full(_))
    ));
    let larger = try_append(store, keyed(&short, &"x".repeat(50_010), "k", 1))
        .await
        .unwrap();

    // Far beyond the limit, only a replacement that takes no more room is left.
    server.run("CONFIG SET maxmemory 1mb").await;
    let store = site.store(&rules).await;
    assert!(matches!(
        try_append(&store, message(&short, [0; 50_020])).await,
        Err(StoreError::Full(_))
    ));
    assert_eq!(
        try_append(&store, message(&short, "small"))
            .await
            .unwrap()
            .previous(),
        larger.position
    );
    assert_eq!(
        bodies(&read_all(&store, &rules.inbox(1, 0)).await),
        ["small"]
    );
}

#[tokio::test]
async fn idle_streams_that_fill_the_server_give_way_to_messages() {
    let Some(site) = Site::with_room(1 << 20).await else {
        return;
    };
    let rules = Rules::of(&[1]);
    let store = site.store(&rules).await;
    let inbox = rules.inbox(1, "ann");
    let long = "x".repeat(200);
    let head = append(&store, &inbox, "kept").await[0].position;
    for user in 0..4000 {
        read_all(&store, &rules.inbox(1, format!("{long}{user}"))).await;
    }
    assert!(matches!(
        try_append(&store, message(&inbox, "refused")).await,
        Err(StoreError::Full(_))
    ));
    let mut sweeper = site.sweeper(10, &rules);
    for _ in 0..2 {
        sweeper.walk().await.unwrap();
    }
    assert_eq!(append(&store, &inbox, "next").await[0].previous(), head);
    assert!((1..1000).contains(&site.count(1, "head").await));
}
