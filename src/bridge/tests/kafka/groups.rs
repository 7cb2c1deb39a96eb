//! Bridges with different rules in one consumer group.

use super::*;

const CONFLICT: &str = "with other rules";

/// Rules that make a push to a topic without subscribers of each order.
fn other_rules() -> Rules {
    Rules {
        topics: vec!["key".parse().unwrap()],
        ..Rules::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bridge_with_other_rules_gets_no_record_of_a_topic_that_is_read() {
    let Some(world) = World::start().await else {
        return;
    };
    let users = ["ann", "bob", "cat", "dan", "eve", "fay"];
    let mut clients = futures_util::future::join_all(users.map(|user| world.connect(user))).await;
    let (_stop, _running, first) = world.observed_bridge(world.reading());
    ready(&first).await;

    let reading = |topic: &str| KafkaSettings {
        topics: vec![topic.into()],
        ..world.settings()
    };
    let (_, by_name, named) = world.bridge_with(reading(TOPIC), other_rules());
    let (_, by_pattern, matching) = world.bridge_with(reading("^or.*"), other_rules());
    let (_stop, _running, apart) = world.bridge_with(reading("presence"), other_rules());
    let (_stop, _running, twin) = world.observed_bridge(world.reading());
    unready(&named, CONFLICT).await;
    unready(&matching, CONFLICT).await;
    ready(&apart).await;
    ready(&twin).await;

    world.produce(&users, 0..10).await;
    for client in &mut clients {
        expect_orders(client, 0..10).await;
    }
    for running in [by_name, by_pattern] {
        let ended = tokio::time::timeout(PATIENCE, running).await.unwrap();
        let error = ended.unwrap().unwrap_err();
        assert!(error.is_about_settings(), "{error}");
    }
    ready(&first).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rules_take_over_when_the_former_bridge_stops() {
    let Some(world) = World::start().await else {
        return;
    };
    let mut ann = world.connect("ann").await;

    for (n, protocol) in (0..).zip(["classic", "consumer"]) {
        let settings = KafkaSettings {
            group: protocol.into(),
            from_start: false,
            properties: vec![(String::from("group.protocol"), protocol.into())],
            ..world.reading()
        };
        let (stop, running, former) = world.bridge_with(settings.clone(), other_rules());
        ready(&former).await;
        let (stop_new, new_running, new) = world.observed_bridge(settings);
        unready(&new, CONFLICT).await;

        stop.cancel();
        running.await.unwrap().unwrap();
        world.round_trip(&mut ann, n).await;
        ready(&new).await;
        stop_new.cancel();
        new_running.await.unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_bridges_that_start_together_with_other_rules_one_stays() {
    let Some(world) = World::start().await else {
        return;
    };
    let (_stop, mut first_running, first) = world.observed_bridge(world.reading());
    let (_stop, mut second_running, second) = world.bridge_with(world.reading(), other_rules());

    let one_ends = async {
        tokio::select! {
            ended = &mut first_running => (ended, second),
            ended = &mut second_running => (ended, first),
        }
    };
    let (ended, other) = tokio::time::timeout(PATIENCE, one_ends).await.unwrap();
    assert!(ended.unwrap().unwrap_err().to_string().contains(CONFLICT));
    ready(&other).await;
}
