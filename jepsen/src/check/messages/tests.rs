//! Invented histories: good ones, and one for each anomaly.

use serde_json::{Value, json};

use super::*;
use crate::check::made_up::SequentialHistory;
use crate::verdict::Verdict;

const NEWS: &str = "topics/news";

fn position(offset: u64) -> String {
    format!("{offset:x}-0000000a")
}

/// History of one stream, in which the phone of `ann` has started at offset 10.
struct Story(SequentialHistory);

impl Story {
    fn new() -> Self {
        let mut story = Self(SequentialHistory::default());
        story.connect("ann").synced("ann", 10, false);
        story
    }

    fn see(&mut self, client: &str, observation: &Observation) -> &mut Self {
        self.0.ok(FOLLOW, client, Value::Null, json!(observation));
        self
    }

    fn connect(&mut self, client: &str) -> &mut Self {
        let began = self
            .0
            .history()
            .events
            .last()
            .map_or(0, |event| event.time + 1);
        self.see(
            client,
            &Observation::Connect {
                device: "phone".into(),
                streams: vec![NEWS.into()],
                began,
                via: "gw-1".into(),
            },
        )
    }

    fn confirmed(&mut self, client: &str, by_service: bool) -> &mut Self {
        self.see(
            client,
            &Observation::Confirmed {
                streams: vec![NEWS.into()],
                by_service,
            },
        )
    }

    fn frame(&mut self, client: &str, kind: &str, offset: u64, more: Frame) -> &mut Self {
        let frame = Frame {
            kind: kind.into(),
            stream: NEWS.into(),
            position: Some(position(offset)),
            ..more
        };
        self.see(client, &Observation::Frame(frame))
    }

    fn synced(&mut self, client: &str, offset: u64, recovered: bool) -> &mut Self {
        self.frame(
            client,
            "synced",
            offset,
            Frame {
                recovered: Some(recovered),
                ..Frame::default()
            },
        )
    }

    fn push(&mut self, client: &str, message: &str, offset: u64) -> &mut Self {
        self.frame(
            client,
            "push",
            offset,
            Frame {
                message: Some(message.into()),
                ..Frame::default()
            },
        )
    }

    fn gap(&mut self, offset: u64) -> &mut Self {
        self.frame("ann", "gap", offset, Frame::default())
    }

    fn store(&mut self, message: &str, offset: u64) -> &mut Self {
        self.store_for(message, offset, &[])
    }

    fn store_for(&mut self, message: &str, offset: u64, devices: &[&str]) -> &mut Self {
        self.0.ok(
            STORE,
            NEWS,
            json!({ "message": message, "devices": devices }),
            json!({ "position": position(offset) }),
        );
        self
    }

    fn attempt(&mut self, message: &str, outcome: Kind) -> &mut Self {
        let process = self.0.begin(STORE, NEWS, json!({ "message": message }));
        self.0
            .end(process, outcome, Value::Null, Some("the store is down"));
        self
    }

    fn fault(&mut self, name: &str) -> &mut Self {
        self.0.fault(name, Value::Null);
        self.0.fault(&format!("{name}-end"), Value::Null);
        self
    }

    fn orphan(&mut self, offset: u64) -> &mut Self {
        let orphan = json!({ "stream": NEWS, "message": "orphan-1", "position": position(offset) });
        self.0.fault(KILL_SENDER, json!({ "orphans": [orphan] }));
        self
    }

    fn end(&mut self, client: &str) -> &mut Self {
        self.see(client, &Observation::End)
    }

    #[track_caller]
    fn has(&self, expected: &[&str]) {
        let anomalies = redis(&self.0.history()).anomalies;
        assert_eq!(
            anomalies
                .iter()
                .map(|anomaly| anomaly.name.as_str())
                .collect::<Vec<_>>(),
            expected,
            "{anomalies:?}"
        );
    }
}

/// Two clients, one of which gets its messages after a return, and guests that return without a
/// position.
fn busy() -> Story {
    let mut story = Story::new();
    story.connect("bob").synced("bob", 10, false);
    let guests = ["guest-1", "guest-2", "guest-3"];
    for guest in guests {
        story.connect(guest).confirmed(guest, false);
    }
    for offset in 11..=110 {
        story
            .store(&offset.to_string(), offset)
            .push("ann", &offset.to_string(), offset);
    }
    for guest in guests {
        story
            .connect(guest)
            .frame(guest, "gap", 110, Frame::default())
            .see(guest, &Observation::Leave);
    }
    story.connect("bob").confirmed("bob", true);
    for offset in 11..=110 {
        story.push("bob", &offset.to_string(), offset);
    }
    story.synced("bob", 110, true);
    story
}

#[test]
fn a_run_is_valid_only_if_enough_happened() {
    let verdict = |story: &mut Story| redis(&story.0.history()).verdict;
    assert_eq!(verdict(busy().end("ann").end("bob")), Verdict::Valid);
    assert_eq!(verdict(Story::new().end("ann")), Verdict::Unknown);
    assert_eq!(
        verdict(busy().end("ann")),
        Verdict::Unknown,
        "bob may lack the last messages"
    );
    assert_eq!(
        verdict(busy().fault("store-flush").end("ann").end("bob")),
        Verdict::Unknown,
        "nobody met the loss"
    );
    let mut story = busy();
    story
        .orphan(111)
        .connect("ann")
        .push("ann", "orphan-1", 111)
        .connect("bob")
        .push("bob", "orphan-1", 111);
    assert_eq!(
        verdict(story.end("ann").end("bob")),
        Verdict::Unknown,
        "no gateway had to find the orphan"
    );
    let mut story = busy();
    story
        .orphan(111)
        .push("ann", "orphan-1", 111)
        .push("bob", "orphan-1", 111);
    assert_eq!(verdict(story.end("ann").end("bob")), Verdict::Valid);
}

#[test]
fn a_message_comes_once() {
    Story::new()
        .store("a", 11)
        .push("ann", "a", 11)
        .connect("ann")
        .push("ann", "a", 11)
        .has(&["repeat", "out of order"]);
    Story::new()
        .store("a", 11)
        .store("a", 11)
        .push("ann", "a", 11)
        .has(&[]);
    Story::new()
        .store("a", 11)
        .store("a", 12)
        .has(&["two positions"]);
}

#[test]
fn a_message_that_the_store_lost_may_come_again_after_a_gap() {
    let stored_twice = || {
        let mut story = Story::new();
        story
            .attempt("a", Kind::Info)
            .push("ann", "a", 11)
            .fault("store-rollback")
            .store("a", 51);
        story
    };
    stored_twice().gap(50).push("ann", "a", 51).has(&[]);
    stored_twice().push("ann", "a", 51).has(&["repeat"]);
}

#[test]
fn all_clients_have_the_order_of_the_senders() {
    let unknown = || {
        let mut story = Story::new();
        story
            .connect("bob")
            .synced("bob", 10, false)
            .attempt("a", Kind::Info)
            .attempt("b", Kind::Info);
        story
    };
    unknown().push("ann", "b", 11).push("ann", "a", 12).has(&[]);
    unknown()
        .push("ann", "a", 11)
        .push("bob", "b", 11)
        .has(&["two orders"]);
    unknown()
        .push("ann", "b", 12)
        .push("ann", "a", 11)
        .has(&["silent gap", "out of order"]);
    Story::new()
        .store("a", 12)
        .store("b", 11)
        .has(&["order of senders"]);
}

#[test]
fn no_frame_passes_a_message_in_silence() {
    Story::new()
        .store("a", 11)
        .store("b", 12)
        .push("ann", "b", 12)
        .has(&["silent gap"]);
    Story::new()
        .store("a", 11)
        .connect("ann")
        .synced("ann", 11, true)
        .has(&["silent gap"]);
    Story::new()
        .store("a", 11)
        .frame("ann", "position", 11, Frame::default())
        .has(&["silent gap"]);
    Story::new()
        .store("a", 11)
        .fault("store-rollback")
        .store("b", 51)
        .push("ann", "b", 51)
        .has(&["silent gap"]);
    Story::new()
        .store("before its start", 9)
        .end("ann")
        .has(&[]);
}

#[test]
fn a_client_that_returns_without_a_position_does_not_begin_anew() {
    let returned = || {
        let mut story = Story::new();
        story
            .store("before", 11)
            .connect("bob")
            .confirmed("bob", false)
            .store("a", 12)
            .store("b", 13);
        story.connect("bob").confirmed("bob", false);
        story
    };
    returned().synced("bob", 13, false).has(&["silent start"]);
    returned().push("bob", "b", 13).has(&["silent start"]);
    returned()
        .frame("bob", "gap", 13, Frame::default())
        .synced("bob", 13, false)
        .has(&[]);
    returned()
        .frame("bob", "gap", 13, Frame::default())
        .synced("bob", 13, true)
        .has(&["wrong recovered"]);
    returned()
        .push("bob", "a", 12)
        .push("bob", "b", 13)
        .synced("bob", 13, true)
        .has(&[]);
    Story::new()
        .connect("bob")
        .store("a", 11)
        .confirmed("bob", true)
        .synced("bob", 11, false)
        .has(&[]);
}

#[test]
fn a_gap_covers_only_the_messages_at_its_place() {
    let lost = || {
        let mut story = Story::new();
        story
            .store("a", 11)
            .fault("store-flush")
            .store("b", 51)
            .store("c", 52)
            .gap(50);
        story
    };
    lost()
        .push("ann", "b", 51)
        .push("ann", "c", 52)
        .end("ann")
        .has(&[]);
    lost().push("ann", "c", 52).has(&["silent gap"]);
}

#[test]
fn the_last_message_arrives_also_if_its_sender_died() {
    Story::new()
        .store("a", 11)
        .end("ann")
        .has(&["never arrived"]);
    Story::new().orphan(11).end("ann").has(&["never arrived"]);
    Story::new().attempt("a", Kind::Info).end("ann").has(&[]);
    Story::new()
        .connect("bob")
        .end("bob")
        .has(&["never synced"]);
}

#[test]
fn a_device_gets_only_its_messages() {
    Story::new()
        .store_for("a", 11, &["web"])
        .store("b", 12)
        .push("ann", "b", 12)
        .end("ann")
        .has(&[]);
    Story::new()
        .store_for("a", 11, &["web"])
        .push("ann", "a", 11)
        .has(&["stray message"]);
    Story::new()
        .store_for("a", 11, &["phone"])
        .end("ann")
        .has(&["never arrived"]);
    Story::new()
        .push("ann", "never sent", 11)
        .has(&["stray message"]);
}

#[test]
fn a_refused_message_never_arrives() {
    Story::new()
        .attempt("a", Kind::Fail)
        .push("ann", "a", 11)
        .has(&["refused message"]);
    Story::new()
        .attempt("a", Kind::Info)
        .attempt("a", Kind::Fail)
        .push("ann", "a", 11)
        .has(&[]);
}

#[test]
fn an_answer_without_a_position_is_an_anomaly() {
    let mut story = Story::new();
    story.0.ok(
        STORE,
        NEWS,
        json!({ "message": "a" }),
        json!({ "position": null }),
    );
    story.has(&["no position"]);
}

#[test]
fn a_gap_needs_a_loss_since_the_last_position() {
    Story::new()
        .fault("kill-gateway")
        .gap(50)
        .has(&["gap without a cause"]);
    Story::new()
        .gap(50)
        .fault("store-flush")
        .has(&["gap without a cause"]);
    let mut story = Story::new();
    story
        .fault("store-flush")
        .gap(50)
        .store("a", 51)
        .push("ann", "a", 51)
        .gap(90)
        .has(&["gap without a cause"]);
}

#[test]
fn a_shrunken_retention_excuses_a_gap_only_for_a_client_that_is_further_behind() {
    for (retained, anomalies) in [(1, &[][..]), (2, &["gap without a cause"])] {
        let mut story = Story::new();
        story.0.fault_noted(RETAINED, json!(retained));
        story.store("a", 11).store("b", 12).gap(11).has(anomalies);
    }
}

#[test]
fn no_fault_excuses_a_gap_in_the_embedded_store() {
    for fault in [
        "store-kill",
        "store-damage",
        "replace",
        "corrupt",
        "shrink",
        "power-all",
    ] {
        let mut story = Story::new();
        let history = story.fault(fault).gap(50).0.history();
        assert_eq!(embedded(&history).anomalies[0].name, "gap without a cause");
        assert_eq!(redis(&history).anomalies.is_empty(), fault == "store-kill");
    }
}

/// Anomalies of a failover in which the new master begins at 50, and the former one stores `late`.
fn failover(during: impl Fn(&mut Story), after: impl Fn(&mut Story)) -> Vec<String> {
    let mut story = Story::new();
    story.0.fault("store-failover", Value::Null);
    story
        .gap(50)
        .store("early", 51)
        .push("ann", "early", 51)
        .store("late", 11);
    during(&mut story);
    story.0.fault("store-failover-end", Value::Null);
    after(&mut story);
    redis(&story.0.history())
        .anomalies
        .into_iter()
        .map(|anomaly| anomaly.name)
        .collect()
}

#[test]
fn a_message_at_a_former_master_needs_a_gap_after_it_was_sent() {
    let next = |offset| {
        move |story: &mut Story| _ = story.store("next", offset).push("ann", "next", offset)
    };
    assert_eq!(failover(|_| {}, next(52)), ["gap before the loss"]);
    assert_eq!(
        failover(next(52), |_| {}),
        [""; 0],
        "the gap is not due yet"
    );
    assert_eq!(failover(|story| _ = story.gap(90), next(91)), [""; 0]);
    let detour = |story: &mut Story| _ = story.gap(10).push("ann", "late", 11).gap(51);
    assert_eq!(failover(detour, next(52)), [""; 0]);
    let back = |story: &mut Story| _ = story.store("next", 91).push("ann", "next", 91).gap(11);
    assert_eq!(
        failover(|story| _ = story.gap(90), back),
        ["out of order", "gap without a cause"]
    );
}

#[test]
fn failovers_count_only_if_a_missing_second_gap_would_show() {
    let judged = |has_late_message: bool, has_next_message: bool| {
        let mut story = busy();
        for start in [200, 300] {
            story.0.fault(FAILOVER, Value::Null);
            story.gap(start);
            if has_late_message {
                story.store(&format!("late-{start}"), start - 1);
            }
            story.gap(start + 50);
            story.0.fault("store-failover-end", Value::Null);
            if has_next_message {
                let next = format!("next-{start}");
                story
                    .store(&next, start + 51)
                    .push("ann", &next, start + 51);
            }
        }

        story.frame("bob", "gap", 351, Frame::default());
        let result = redis(&story.end("ann").end("bob").0.history());
        (result.verdict, result.lacks_fault)
    };

    let starved = (Verdict::Unknown, Some(FAILOVER.to_owned()));
    assert_eq!(judged(true, true), (Verdict::Valid, None));
    assert_eq!(judged(false, true), starved);
    assert_eq!(judged(true, false), starved);
}

#[test]
fn a_simultaneous_fault_prolongs_a_loss_in_redis() {
    let mut story = Story::new();
    story.0.fault("pause", Value::Null);
    story
        .fault("store-kill")
        .gap(50)
        .store("a", 51)
        .push("ann", "a", 51);
    story.0.fault("pause-end", Value::Null);
    assert_eq!(redis(&story.gap(90).0.history()).anomalies, []);
}

#[test]
fn synced_follows_all_that_was_acknowledged_before_the_connection() {
    Story::new()
        .store("a", 11)
        .connect("ann")
        .synced("ann", 10, true)
        .has(&["early synced"]);
    Story::new()
        .connect("ann")
        .store("a", 11)
        .synced("ann", 10, true)
        .has(&[]);
}

#[test]
fn recovered_says_whether_a_gap_came_before() {
    Story::new()
        .fault("store-flush")
        .connect("ann")
        .gap(50)
        .synced("ann", 50, false)
        .has(&[]);
    Story::new()
        .fault("store-flush")
        .connect("ann")
        .gap(50)
        .synced("ann", 50, true)
        .has(&["wrong recovered"]);
    Story::new()
        .connect("ann")
        .synced("ann", 10, false)
        .has(&["wrong recovered"]);
}
