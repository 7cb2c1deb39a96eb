//! Receivers with a grace for offline users: the lines that they get, and the progress that is
//! recorded meanwhile.

use std::time::Duration;

use switchboard_directory::{Batch, Command, Entry, FeedPlace, Op, Reason, Secret, Webhook};
use switchboard_runtime::clock;
use tokio::time::advance;

use super::posts::{open, register};
use crate::LoneNode;
use crate::webhooks::source::{Source, SourceItem};

const GRACE: Duration = Duration::from_secs(30);

/// Returns the next change, with its type.
async fn line(source: &mut Source) -> (FeedPlace, String) {
    loop {
        if let SourceItem::Line(place, shown) = source.next().await {
            let line: serde_json::Value = serde_json::from_slice(&shown.item.json).unwrap();
            assert_eq!(line.get("mark"), None, "another leader sends the same");
            return (place, line["type"].as_str().unwrap().to_owned());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_recorded_never_passes_an_absence_that_waits() {
    let mut node = LoneNode::new(1000);
    let apply = |node: &mut LoneNode, command| {
        let revision = node.directory.revision() + 1;
        node.apply(
            revision,
            &Entry {
                at_ms: clock::wall_ms(),
                commands: vec![command],
            },
        );
        node.confirm();
        revision
    };
    let epoch = apply(&mut node, open("gw-1"));
    let batch = |ops| {
        Command::Batch(Batch {
            epoch,
            seq: None,
            ops,
        })
    };
    apply(&mut node, batch(vec![register(1, "ann")]));
    let left = apply(
        &mut node,
        batch(vec![Op::Unregister {
            serial: 1,
            reason: Reason::Closed,
        }]),
    );
    let other = apply(&mut node, batch(vec![register(2, "bob")]));
    let webhook = Webhook {
        key: 1,
        url: "http://a/".into(),
        secret: Secret::new("s"),
        types: vec!["user.online".into(), "user.offline".into()],
        user: None,
        prefix: None,
    };
    let mut source = Source::new(
        node.feeds(),
        epoch,
        &webhook,
        GRACE,
        FeedPlace {
            revision: left,
            n: 0,
        },
    );
    assert_eq!(
        line(&mut source).await,
        (
            FeedPlace {
                revision: other,
                n: 1
            },
            "user.online".into()
        )
    );
    let absence = FeedPlace {
        revision: left,
        n: 1,
    };
    assert_eq!(source.settled(), absence, "another leader begins there");
    source.rest();
    advance(GRACE + Duration::from_secs(1)).await;
    node.confirm();
    assert!(
        matches!(source.next().await, SourceItem::NeedsTick),
        "the clock of a leader ends no grace"
    );
    let tick = Entry {
        at_ms: clock::wall_ms() + clock::millis(GRACE),
        commands: vec![Command::tick()],
    };
    node.apply(other + 1, &tick);
    assert_eq!(line(&mut source).await, (absence, "user.offline".into()));
    assert!(
        source.settled()
            > FeedPlace {
                revision: other,
                n: 1
            }
    );
}
