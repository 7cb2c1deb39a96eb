//! Tests of cursors against a store that loses messages, and senders that race or die.

use std::collections::VecDeque;

use switchboard_runtime::random;

use switchboard_wire::delivery::{Message, Payload};

use super::*;

/// Input of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Seen {
    Message(Link),
    Notice(NoticeKind, Option<Position>),
}

/// One stream with its store, and the outbox of its client.
struct Bench {
    head: Position,
    retained: VecDeque<Link>,
    cursors: Cursors,
    queue: VecDeque<Push>,
    seen: Vec<Seen>,
}

fn tail(link: Link) -> Arc<PushTail> {
    Arc::new(PushTail::of(&Message {
        id: link.message_id("m-1").into(),
        data: Payload::Json("1".into()),
        topic: Some("t".into()),
        link: Some(link),
        ..Message::default()
    }))
}

impl Bench {
    fn new() -> Self {
        let head = Position {
            offset: 100,
            tag: 0,
        };
        let mut cursors = Cursors::default();
        cursors.open(
            StreamOpening {
                name: "t".into(),
                start: Start::Since(head),
                place: CursorPlace::At(head),
            },
            Request::CONNECT,
        );
        cursors.confirm(Request::CONNECT);
        cursors.join_confirmed();
        Self {
            head,
            retained: VecDeque::new(),
            cursors,
            queue: VecDeque::new(),
            seen: Vec::new(),
        }
    }

    fn append(&mut self) -> Link {
        let position = Position {
            offset: self.head.offset + 1,
            tag: random::number() as u32,
        };
        let link = Link {
            position,
            previous_tag: std::mem::replace(&mut self.head, position).tag,
        };
        self.retained.push_back(link);
        link
    }

    fn route(&mut self, link: Link) {
        self.queue.push_back(Push {
            origin: Origin::Live,
            ..Push::stored(tail(link), true)
        });
    }

    fn write(&mut self) {
        while let Some(push) = self.queue.pop_front() {
            let CursorStep { due, successor } = self.cursors.pass(push, false);
            self.seen
                .extend(due.and_then(|push| Some(Seen::Message(push.tail.stored()?.1))));
            if let Some(next) = successor {
                self.queue.push_front(next);
            }
        }
    }

    /// Answers as the store would, in pages of three.
    fn answer(&self, check: &Check) -> CheckResult {
        let (CursorPlace::At(mut at), Need::Routine | Need::Fresh | Need::NextPage) =
            (check.place, check.need)
        else {
            return CheckResult::Skipped;
        };
        let rest: Vec<_> = self
            .retained
            .iter()
            .filter(|link| link.position.offset > at.offset)
            .take(3)
            .collect();
        match rest.first().map_or(self.head, |link| link.previous()) {
            next if next != at => CheckResult::Gap(next),
            _ if rest.is_empty() => CheckResult::Current,
            _ => {
                let chain = rest.iter().take_while(|link| {
                    link.previous() == std::mem::replace(&mut at, link.position)
                });
                CheckResult::Messages(
                    chain.map(|link| (tail(**link), true)).collect(),
                    self.head.offset,
                )
            }
        }
    }

    fn apply(&mut self, check: &Check, finding: CheckResult) {
        let (notices, pushes) = self.cursors.apply(check, finding);
        self.seen.extend(
            notices
                .iter()
                .map(|notice| Seen::Notice(notice.kind, notice.position)),
        );
        for push in pushes.into_iter().rev() {
            self.queue.push_front(push);
        }
    }

    /// Works until nothing is due, and returns the number of questions to the store.
    fn settle(&mut self) -> usize {
        let mut reads = 0;
        for _ in 0..10_000 {
            self.write();
            let Some(check) = self.cursors.next_check() else {
                return reads;
            };
            let finding = self.answer(&check);
            reads += usize::from(!matches!(finding, CheckResult::Skipped));
            self.apply(&check, finding);
        }
        panic!("the cursor never comes to rest");
    }
}

#[test]
fn racing_messages_are_sorted_without_a_read() {
    let mut bench = Bench::new();
    bench.settle();
    assert_eq!(
        std::mem::take(&mut bench.seen),
        [Seen::Notice(
            NoticeKind::Synced { recovered: true },
            Some(bench.head)
        )]
    );
    let links = [bench.append(), bench.append(), bench.append()];
    for at in [2, 1, 0] {
        bench.route(links[at]);
    }
    assert_eq!(
        (bench.settle(), bench.seen),
        (0, links.map(Seen::Message).to_vec())
    );
}

#[test]
fn a_rollback_that_has_reached_the_same_offset_is_a_gap() {
    let mut bench = Bench::new();
    let before = bench.head;
    let lost = bench.append();
    bench.route(lost);
    bench.settle();
    bench.head = before;
    bench.retained = VecDeque::new();
    bench.seen = Vec::new();
    let other = bench.append();
    let next = bench.append();
    bench.route(next);
    bench.settle();
    assert_eq!(
        bench.seen,
        [
            Seen::Notice(NoticeKind::Gap(GapReason::Lost), Some(other.position)),
            Seen::Message(next)
        ]
    );
}

#[test]
fn a_new_start_rests_until_the_answer_to_its_own_request() {
    let mut bench = Bench::new();
    let opening = StreamOpening {
        name: "t".into(),
        start: Start::Since(bench.head),
        place: CursorPlace::At(bench.head),
    };
    let requests = [(); 2].map(|()| bench.cursors.open_all(vec![opening.clone()]));
    let link = bench.append();
    bench.route(link);
    for (request, seen) in requests.into_iter().zip([0, 2]) {
        bench.cursors.confirm(request);
        bench.cursors.join_confirmed();
        bench.settle();
        assert_eq!(bench.seen.len(), seen);
    }
    assert_eq!(bench.seen[0], Seen::Message(link));
}

#[test]
fn a_rejected_message_does_not_come_back_from_the_store() {
    let mut bench = Bench::new();
    let rejected = bench.append();
    let next = bench.append();
    let notice = Arc::new(tail(rejected).dropped(1009).unwrap());
    bench.queue.push_back(Push {
        origin: Origin::Live,
        ..Push::stored(notice, true)
    });
    bench.settle();
    assert_eq!(
        bench.seen,
        [
            Seen::Message(next),
            Seen::Notice(NoticeKind::Synced { recovered: true }, Some(bench.head))
        ]
    );
}

#[test]
fn a_client_sees_an_unbroken_chain_up_to_the_head_whatever_happens() {
    for seed in 0..300 {
        random::seed(seed);
        let mut bench = Bench::new();
        let mut in_flight = Vec::new();
        let mut asked = None;
        let mut position = bench.head;
        let loses = seed % 2 == 1;
        for _ in 0..400 {
            match random::below(12) {
                0..=2 => in_flight.push(bench.append()),
                // A sender routes its message, perhaps not for the last time, or dies.
                3..=5 if !in_flight.is_empty() => {
                    let at = random::below(in_flight.len() as u64) as usize;
                    bench.route(in_flight[at]);
                    in_flight.retain(|_| random::below(3) > 0);
                }
                6 | 7 => bench.write(),
                8 if asked.is_none() => {
                    asked = bench
                        .cursors
                        .next_check()
                        .map(|check| (bench.answer(&check), check))
                }
                9 if !bench.cursors.is_feeding() => match asked.take() {
                    Some((_, check)) if random::below(5) == 0 => {
                        bench.apply(&check, CheckResult::Failed)
                    }
                    Some((finding, check)) => bench.apply(&check, finding),
                    None => {}
                },
                10 if loses => drop(bench.retained.pop_front()),
                11 if loses && random::below(9) == 0 => {
                    bench.retained.pop_back();
                    bench.head = Position {
                        offset: bench.head.offset + 50,
                        tag: 1,
                    };
                }
                _ => {}
            }
        }
        bench.write();
        if let Some((finding, check)) = asked {
            bench.apply(&check, finding);
        }
        bench.settle();
        bench.cursors.check_all(Need::Routine);
        bench.settle();
        for seen in &bench.seen {
            match *seen {
                Seen::Message(link) => assert_eq!(
                    link.previous(),
                    std::mem::replace(&mut position, link.position)
                ),
                Seen::Notice(NoticeKind::Gap(_), Some(next)) => {
                    assert!(loses && next.offset > position.offset, "seed {seed}");
                    position = next;
                }
                Seen::Notice(_, at) => assert_eq!(at, Some(position), "seed {seed}"),
            }
        }
        let synced = bench
            .seen
            .iter()
            .filter(|seen| matches!(seen, Seen::Notice(NoticeKind::Synced { .. }, _)));
        assert_eq!(
            (position, synced.count(), bench.cursors.early_bytes),
            (bench.head, 1, 0),
            "seed {seed}"
        );
    }
}
