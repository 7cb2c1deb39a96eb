//! Bytes of a topic, changes that reach a partial replica, and work for unchanged presence.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use allocation_counter::measure;
use switchboard_directory::{Batch, Command, Entry, Op};
use switchboard_gateway::LoneReplica;
use switchboard_node::LoneNode;
use switchboard_push::view::Need;
use switchboard_wire::watch::WatchRequest;

use super::{
    BATCH, answer_all, begin_watch, check, connect, events_through, kept_bytes, start_gateway,
    while_serving,
};

const TOPICS: u64 = 100_000;

/// Name of 21 bytes.
fn topic(n: u64) -> Arc<str> {
    format!("room:{:016x}", n.wrapping_mul(0x9E37_79B9_7F4A_7C15)).into()
}

/// Entries that open the session of `gw-1`, and join topics in it.
fn entries(topics: u64) -> Vec<Entry> {
    let join = |n| {
        vec![Op::Join {
            topics: (n * BATCH..(n + 1) * BATCH).map(topic).collect(),
        }]
    };
    let batches = (0..topics / BATCH).map(|n| {
        Command::Batch(Batch {
            epoch: 1,
            seq: Some(n + 1),
            ops: join(n),
        })
    });
    super::entries()
        .into_iter()
        .take(1)
        .chain(batches.map(|batch| Entry {
            at_ms: 0,
            commands: vec![batch],
        }))
        .collect()
}

fn fill(node: &mut LoneNode, entries: &[Entry]) {
    (1..)
        .zip(entries)
        .for_each(|(revision, entry)| node.publish_entry(revision, entry));
}

#[tokio::test]
async fn a_topic_takes_few_bytes_in_a_node_and_in_a_full_replica() {
    let (entries, mut node, mut replica) =
        (entries(TOPICS), LoneNode::new(1), LoneReplica::new(None));
    check(
        "bytes of a topic in the state",
        kept_bytes(measure(|| fill(&mut node, &entries))),
        TOPICS,
        38.0,
    );
    let mut filter = begin_watch(&node, &mut replica);
    let loaded = measure(|| answer_all(&node, &mut filter, &mut replica));
    assert!(
        replica.holds_all_topics() && replica.subscribed(&topic(TOPICS - 1)).unwrap().value == [1]
    );
    check(
        "bytes of a topic in a full replica",
        kept_bytes(loaded),
        TOPICS,
        38.0,
    );
}

#[tokio::test]
async fn a_partial_replica_serves_after_the_same_work_at_any_size_and_holds_only_what_it_uses() {
    let [small, large] = [TOPICS / 10, TOPICS].map(|topics| {
        let (mut node, mut replica) = (LoneNode::new(1), LoneReplica::new(Some(10)));
        fill(&mut node, &entries(topics));
        let mut filter = None;
        let started = measure(|| filter = Some(begin_watch(&node, &mut replica)));
        assert_eq!(replica.revision(), Some(node.directory.revision()));
        for n in 0..300 {
            replica.ask_topic(&topic(n), Need::Recurring);
            answer_all(&node, filter.as_mut().unwrap(), &mut replica);
            assert_eq!(replica.subscribed(&topic(n)).unwrap().value, [1]);
        }
        assert_eq!(
            (0..topics)
                .filter(|n| replica.subscribed(&topic(*n)).is_some())
                .count(),
            10
        );
        started.bytes_total
    });
    assert!(large <= small, "{large} bytes after {small}");
}

#[tokio::test]
async fn a_subscription_reaches_only_the_filters_that_it_concerns() {
    let (mut node, topics) = (LoneNode::new(TOPICS as usize), TOPICS / 10);
    let mut filters = ["gw-1", "gw-2", "gw-3"].map(|gateway| {
        let mut filter = node.filter();
        node.take(&mut filter, WatchRequest::Filter(Some(gateway.into())));
        filter
    });
    node.take(
        &mut filters[1],
        WatchRequest::FindTopics {
            topics: vec![topic(7)],
            keep: true,
        },
    );
    node.take(
        &mut filters[2],
        WatchRequest::FindTopics {
            topics: vec![topic(7)],
            keep: false,
        },
    );
    fill(&mut node, &entries(topics));
    assert_eq!(
        filters
            .each_ref()
            .map(|filter| events_through(&node, filter)),
        [topics, 1, 0]
    );
}

/// Connects a client that sees the presence of its own topics.
fn viewer(clients: SocketAddr, user: u64) -> TcpStream {
    let mut stream = connect(clients, user..user + 1).remove(0);
    let topics: Vec<_> = (user * BATCH..(user + 1) * BATCH).map(topic).collect();
    let frame =
        serde_json::json!({ "type": "subscribe", "topics": topics, "presence": true }).to_string();
    let length = u16::try_from(frame.len()).unwrap().to_be_bytes();
    stream
        .write_all(&[&[0x81, 0x80 | 126], &length[..], &[0; 4], frame.as_bytes()].concat())
        .unwrap();
    let (mut frames, mut piece) = (String::new(), [0; 4096]);
    while frames.matches("\"state\"").count() < topics.len() {
        let read = stream.read(&mut piece).unwrap();
        assert_ne!(read, 0, "{frames}");
        frames += &String::from_utf8_lossy(&piece[..read]);
    }
    stream
}

#[test]
fn unchanged_presence_allocates_nothing() {
    let (runtime, gateway, _node) = start_gateway();
    let viewers = || {
        (0..4)
            .map(|user| viewer(gateway.clients, user))
            .collect::<Vec<_>>()
    };
    let (_, viewers) = while_serving(&runtime, viewers);
    // Nothing arrives, so a read lasts for its timeout.
    let quiet_second = || {
        viewers[0]
            .set_read_timeout(Some(Duration::from_secs(1)))
            .unwrap();
        let _ = (&viewers[0]).read(&mut [0; 4096]);
    };
    let settled = (0..5)
        .map(|_| while_serving(&runtime, quiet_second).0.count_total)
        .last()
        .unwrap();
    check(
        "allocations of a topic with presence in a second",
        settled,
        4 * BATCH,
        0.5,
    );
}
