//! Member events in feeds: numbers, filters and retention.

use switchboard_directory::MemberEvent;
use switchboard_directory::pattern::Pattern;
use switchboard_wire::peer::WatchFrame;

use super::*;
use crate::changes::closed_connections::RetainedSessionEnd;
use crate::changes::owners::Owners;

const TYPES: &str = "member.joined,member.left,topic.occupied,topic.vacated";

/// Join of the first member.
fn occupation(topic: &str, user: &str) -> MemberEvent {
    MemberEvent {
        topic: topic.into(),
        user: user.into(),
        is_join: true,
        is_alone: true,
    }
}

/// Joins of the first members of many rooms.
fn occupations(count: usize) -> Vec<MemberEvent> {
    (0..count)
        .map(|n| occupation(&format!("room:{n}"), &format!("user-{n}")))
        .collect()
}

/// Applies commands, and publishes them with these member events.
fn publish(node: &mut LoneNode, commands: Vec<Command>, members: Vec<MemberEvent>) {
    let revision = node.directory.revision() + 1;
    let at_ms = wall_ms();
    let applied = node.directory.apply(revision, &Entry { at_ms, commands });

    let ends = RetainedSessionEnd::all(applied.ends, &[]);
    let feeds = node.feeds();
    feeds.hub.publish(
        revision,
        at_ms,
        applied.events,
        ends,
        members,
        Owners::default(),
    );
}

/// Node at which ann enters a room, others follow, and her gateway dies.
fn story() -> LoneNode {
    let mut node = LoneNode::new(1000);
    let epoch = apply(&mut node, open("gw-1"));
    let topics = vec!["room:7".into()];
    let arrival = batch(epoch, vec![register(1, "ann"), Op::Join { topics }]);
    publish(&mut node, vec![arrival], vec![occupation("room:7", "ann")]);

    let others = vec![
        occupation(&scope::scoped("shop", "room:7"), "ann"),
        occupation("hall", "bob"),
        MemberEvent {
            is_alone: false,
            ..occupation("hall", "bea")
        },
    ];
    publish(&mut node, Vec::new(), others);

    let end = Command::EndSession {
        epoch,
        reason: Reason::Died,
        fenced: true,
    };
    let departure = MemberEvent {
        is_join: false,
        ..occupation("room:7", "ann")
    };
    publish(&mut node, vec![end], vec![departure]);
    node
}

fn of_types(types: &str) -> FeedRequest {
    FeedRequest {
        types: types.split(',').map(str::to_owned).collect(),
        ..from(0, None)
    }
}

/// Lines before the first progress line, such as `2.4 member.joined room:7 ann`.
async fn shown(node: &LoneNode, request: FeedRequest) -> Vec<String> {
    node.settle().await;
    node.confirm();
    let mut feed = node.feed(request).unwrap();

    let mut lines = Vec::new();
    while let Some(line) = next(&mut feed).await
        && line["type"] != "progress"
    {
        let words: Vec<_> = ["type", "topic", "user"]
            .into_iter()
            .filter_map(|field| line[field].as_str())
            .collect();
        lines.push(format!(
            "{}.{} {}",
            line["revision"],
            line["n"],
            words.join(" ")
        ));
    }
    lines
}

#[tokio::test(start_paused = true)]
async fn member_lines_follow_all_others_and_resume_from_every_mark() {
    let node = story();
    let all = [
        "2.3 topic.occupied room:7",
        "2.4 member.joined room:7 ann",
        "3.2 topic.occupied hall",
        "3.3 member.joined hall bob",
        "3.4 member.joined hall bea",
        "4.4 member.left room:7 ann",
        "4.5 topic.vacated room:7",
    ];
    assert_eq!(shown(&node, of_types(TYPES)).await, all);

    for offline_after in [Duration::ZERO, Duration::from_secs(300)] {
        for (index, line) in all.iter().enumerate() {
            let request = FeedRequest {
                from: Some(marks::read(&line[..3]).unwrap().0),
                offline_after,
                ..of_types(TYPES)
            };
            assert_eq!(shown(&node, request).await, all[index + 1..], "{line}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn member_lines_reach_no_reader_without_types_no_history_and_no_replica() {
    let node = story();
    assert_eq!(
        shown(&node, from(2, Some(1))).await,
        [
            "2.2 topic.joined room:7",
            "4.0 gateway.down",
            "4.1 connection.closed ann",
            "4.2 user.offline ann",
            "4.3 topic.left room:7",
        ]
    );
    assert_eq!(node.history("ann").await.lines.len(), 4);

    let frames = node.frames(&node.filter(), 2, 64).unwrap();
    assert!(
        matches!(frames[..], [WatchFrame::Events { revision: 4, .. }]),
        "{frames:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn member_lines_are_filtered_by_topic_user_and_app() {
    let node = story();
    let of_rooms = FeedRequest {
        topic: Some(Pattern::new("room:*")),
        ..of_types("gateway.up,user.online,topic.joined,topic.occupied")
    };
    assert_eq!(
        shown(&node, of_rooms).await,
        ["2.2 topic.joined room:7", "2.3 topic.occupied room:7"]
    );

    let of_bob = FeedRequest {
        user: Some("bob".into()),
        ..of_types(TYPES)
    };
    assert_eq!(shown(&node, of_bob).await, ["3.3 member.joined hall bob"]);

    let with_prefix = |app: Option<&str>, prefix: &str| FeedRequest {
        prefix: Some(scope::stored(app, prefix).to_string()),
        ..of_types(TYPES)
    };
    let of_shop = ["3.0 topic.occupied room:7", "3.1 member.joined room:7 ann"];
    assert_eq!(
        shown(&node, with_prefix(None, "be")).await,
        ["3.4 member.joined hall bea"]
    );
    assert_eq!(shown(&node, with_prefix(Some("shop"), "")).await, of_shop);
    assert_eq!(
        shown(&node, with_prefix(Some("shop"), "a")).await,
        of_shop[1..]
    );

    // Another app takes the id.
    node.feeds().hub.start_app(&"shop".into(), 4);
    assert!(shown(&node, with_prefix(Some("shop"), "")).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn member_events_take_few_bytes_and_count_towards_the_retention() {
    let mut node = LoneNode::new(1500);
    publish(&mut node, Vec::new(), occupations(1000));
    let retained = node.retained();
    assert_eq!(retained.events, 1000);
    assert!((2000..20_000).contains(&retained.bytes), "{retained:?}");

    let lines = shown(&node, of_types(TYPES)).await;
    assert_eq!(lines.len(), 2000);
    assert_eq!(lines[1999], "1.1999 member.joined room:999 user-999");

    publish(&mut node, Vec::new(), occupations(1000));
    assert_eq!(node.retained().bytes, retained.bytes);
    assert!(matches!(
        node.feed(of_types(TYPES)),
        Err(FeedError::Compacted { oldest: 1 })
    ));
}
