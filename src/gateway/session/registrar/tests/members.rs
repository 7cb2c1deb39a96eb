//! Members in the directory, as the registrar reports them.

use std::collections::BTreeSet;

use switchboard_directory::{MemberCommand, MemberRule};

use super::*;
use crate::recovery::detached::ResumeWindow;

impl Bench {
    fn change_rules(&self, command: MemberCommand) {
        self.world.apply(Command::Member(command));
        let rules = self
            .world
            .read(|directory| Arc::clone(directory.member_rules()));
        self.rules.send_replace(rules);
    }

    fn put_rule(&self, pattern: &str, memberships_max: u64) {
        let rule = Arc::new(MemberRule {
            name: "rooms".into(),
            topics: vec![pattern.into()],
            grace_ms: 0,
            since: 0,
        });
        self.change_rules(MemberCommand::PutRule {
            rule,
            memberships_max,
        });
    }

    async fn admit(&self, user: &str) -> Arc<Handle> {
        let handle = self.register(user).await;
        self.idle().await;
        handle.set_present(true);
        handle
    }

    async fn enter(&self, handle: &Arc<Handle>, topic: &str) -> Result<(), SubscriptionError> {
        let outcome = self.subscribe(handle, topic).await.unwrap();
        outcome.await.unwrap().map(drop)
    }

    fn users(&self, topic: &str) -> Vec<String> {
        self.world
            .read(|directory| directory.users_of_topic(topic, None).collect())
    }

    fn is_complete(&self) -> bool {
        self.world
            .read(|directory| directory.unreported_for_app(None).is_empty())
    }
}

#[tokio::test(start_paused = true)]
async fn members_agree_with_subscriptions_although_rules_change_and_answers_get_lost() {
    const TOPICS: [&str; 3] = ["room:1", "room:2", "news"];

    for seed in 0..20 {
        let mut bench = Bench::start(seed, 1000);
        let mut rng = fastrand::Rng::with_seed(seed);
        bench.open_session();
        let mut clients = Vec::new();
        for user in ["a", "a", "b", "b", "c"] {
            clients.push(bench.admit(user).await);
        }

        let subscriptions = bench.table.subscriptions();
        bench.world.set_trouble(20);
        for _ in 0..200 {
            let client = &clients[rng.usize(..clients.len())];
            let topic = TOPICS[rng.usize(..TOPICS.len())];
            match rng.u8(..10) {
                0 => bench.put_rule(topic, rng.u64(1..4)),
                1..5 => subscriptions.unsubscribe(client.serial(), &[topic.into()]),
                _ => drop(bench.subscribe(client, topic).await),
            }
            tokio::time::sleep(Duration::from_millis(rng.u64(..20))).await;
        }

        bench.world.set_trouble(0);
        bench.put_rule("room:*", 100);
        tokio::time::sleep(Duration::from_secs(10)).await;
        for topic in TOPICS {
            let expected: BTreeSet<_> = clients
                .iter()
                .filter(|client| {
                    topic != "news" && subscriptions.has(client.serial(), &topic.into())
                })
                .map(|client| client.client.user.to_string())
                .collect();
            assert_eq!(
                bench.users(topic),
                Vec::from_iter(expected),
                "seed {seed}, {topic}"
            );
        }
        assert!(bench.is_complete(), "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_before_the_admission_waits_for_it() {
    let mut bench = Bench::start(1, 1000);
    bench.open_session();
    bench.put_rule("room:*", 100);
    let client = bench.register("a").await;
    bench.idle().await;

    let mut early = bench.subscribe(&client, "room:1").await.unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert!(early.try_recv().is_err());
    assert!(bench.users("room:1").is_empty());

    client.set_present(true);
    bench.enter(&client, "room:2").await.unwrap();
    assert!(early.try_recv().unwrap().is_ok());
    assert_eq!(bench.users("room:1"), ["a"]);
}

#[tokio::test(start_paused = true)]
async fn a_detached_client_that_left_on_purpose_keeps_its_topic_and_is_no_member() {
    let mut bench = Bench::start(1, 1000);
    bench.open_session();
    bench.put_rule("room:*", 100);

    for user in ["left", "lost"] {
        let client = bench.admit(user).await;
        bench.enter(&client, "room:1").await.unwrap();
        client.set_present(user == "lost");
        let window = ResumeWindow {
            until_ms: u64::MAX,
            expected_until_ms: u64::MAX,
        };
        bench.table.detached().enter(&client, window, 10);
        bench.unregister(client).await;
    }
    bench.idle().await;
    assert_eq!(bench.users("room:1"), ["lost"]);

    bench.put_rule("room:1", 100);
    bench.idle().await;
    assert_eq!(bench.users("room:1"), ["lost"], "after a scan");
    assert_eq!(bench.table.subscriptions().serials().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_late_rule_beyond_the_limit_costs_few_batches_until_there_is_room() {
    let mut bench = Bench::start(1, 1000);
    bench.open_session();
    for user in 0..100 {
        let client = bench.admit(&user.to_string()).await;
        bench.enter(&client, "room:1").await.unwrap();
    }

    bench.put_rule("room:*", 10);
    bench.idle().await;
    let before = bench.world.batches();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(bench.world.batches() - before <= 7);
    assert_eq!(bench.users("room:1").len(), 10);
    assert!(!bench.is_complete());

    let newcomer = bench.admit("new").await;
    let refusal = SubscriptionError::too_many_memberships();
    assert_eq!(bench.enter(&newcomer, "room:1").await, Err(refusal));
    assert_eq!(bench.table.subscriptions().count("room:1"), 100);

    bench.change_rules(MemberCommand::SetLimit(100));
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(bench.users("room:1").len(), 100);
    assert!(bench.is_complete());
}
