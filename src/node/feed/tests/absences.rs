//! Feeds with a grace for `user.offline`, resumed at any mark.

use std::collections::BTreeMap;

use fastrand::Rng;
use futures_util::FutureExt;
use switchboard_api::marks;

use super::*;

const GRACE: Duration = Duration::from_secs(30);

/// Polls without a line after which a feed counts as idle. A feed yields to other tasks between two
/// changes.
const IDLE_LOOKS: usize = 300;

/// Unit of the pauses between changes. No sum of them is close to the grace, so chance never
/// decides whether a user is back in time.
const PAUSE: Duration = Duration::from_millis(700);

/// Wall clock, moved as far as the paused clock.
pub(in crate::feed) fn wall_ms() -> u64 {
    let paused = Instant::now().into_std();
    let running = std::time::Instant::now();
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap();
    clock::wall_ms() + ms(paused.saturating_duration_since(running))
        - ms(running.saturating_duration_since(paused))
}

fn request(types: &[&str]) -> FeedRequest {
    let types = types.iter().map(|name| (*name).to_owned()).collect();
    FeedRequest {
        types,
        offline_after: GRACE,
        ..FeedRequest::default()
    }
}

fn apply_now(node: &mut LoneNode, command: Command) -> Revision {
    let revision = node.directory.revision() + 1;
    node.apply(
        revision,
        &Entry {
            at_ms: wall_ms(),
            commands: vec![command],
        },
    );
    node.confirm();
    revision
}

fn leave(serial: u64) -> Op {
    Op::Unregister {
        serial,
        reason: Reason::Closed,
    }
}

/// Test reader that collects the lines of its feed.
struct TestReader {
    request: FeedRequest,
    feed: Option<Feed>,
    lines: Vec<Value>,
}

impl TestReader {
    fn open(node: &LoneNode, request: FeedRequest) -> Self {
        Self {
            feed: Some(node.feed(request.clone()).unwrap()),
            request,
            lines: Vec::new(),
        }
    }

    /// Reads all lines that are there, and keeps the mark of the last one.
    fn read(&mut self) {
        self.read_at_most(usize::MAX);
    }

    fn read_at_most(&mut self, mut left: usize) {
        let mut idle = 0;
        while let Some(feed) = self.feed.as_mut().filter(|_| idle < IDLE_LOOKS && left > 0) {
            let Some(item) = feed.next().now_or_never() else {
                idle += 1;
                continue;
            };
            idle = 0;
            left -= 1;
            let item = item.expect("the node goes on");
            let mut line: Value = serde_json::from_slice(&item.json).unwrap();
            let resume = item.resume.unwrap();
            assert_eq!(line["mark"], *resume);
            let (from, settled) = marks::read(&resume).unwrap();
            assert!(
                self.request
                    .from
                    .is_none_or(|last| FeedPlace::after(from) >= FeedPlace::after(last)),
                "no mark leads back: {resume} after {:?}",
                self.request.from
            );
            self.request.from = Some(from);
            self.request.settled = settled;
            line.as_object_mut().unwrap().remove("mark");
            if line["type"] != "progress" {
                self.lines.push(line);
            }
        }
    }

    /// Resumes after the last mark, if the feed was cut off.
    fn resume(&mut self, node: &LoneNode) {
        self.feed
            .get_or_insert_with(|| node.feed(self.request.clone()).unwrap());
    }

    fn told(&self) -> Vec<String> {
        let text = |line: &Value| {
            format!(
                "{} {} {}",
                line["revision"],
                line["type"].as_str().unwrap(),
                line["user"].as_str().unwrap()
            )
        };
        self.lines.iter().map(text).collect()
    }

    fn by_user(&self) -> BTreeMap<String, Vec<Value>> {
        let mut users = BTreeMap::<_, Vec<_>>::new();
        for line in &self.lines {
            users
                .entry(line["user"].as_str().unwrap_or_default().to_owned())
                .or_default()
                .push(line.clone());
        }
        users
    }
}

#[tokio::test(start_paused = true)]
async fn who_is_back_within_the_grace_is_not_told_of_and_who_is_not_is_told_once() {
    let mut node = LoneNode::new(1000);
    let epoch = apply_now(&mut node, open("gw-1"));
    let mut reading = TestReader::open(&node, request(&["user.online", "user.offline"]));
    let mut all = TestReader::open(&node, request(&["connection.closed", "connection.opened"]));
    let came = apply_now(&mut node, batch(epoch, vec![register(1, "ann")]));
    apply_now(&mut node, batch(epoch, vec![leave(1)]));
    advance(GRACE / 2).await;
    apply_now(&mut node, batch(epoch, vec![register(2, "ann")]));
    advance(GRACE * 2).await;
    node.confirm();
    reading.read();
    all.read();
    assert_eq!(reading.told(), [format!("{came} user.online ann")]);
    assert_eq!(all.lines.len(), 3, "connections are told of at once");

    let left = apply_now(&mut node, batch(epoch, vec![leave(2)]));
    advance(GRACE - Duration::from_secs(1)).await;
    node.confirm();
    reading.read();
    assert_eq!(reading.lines.len(), 1);
    advance(PAUSE * 2).await;
    node.confirm();
    reading.read();
    assert_eq!(reading.told()[1..], [format!("{left} user.offline ann")]);
    let back = apply_now(&mut node, batch(epoch, vec![register(3, "ann")]));
    advance(GRACE * 2).await;
    node.confirm();
    reading.read();
    assert_eq!(reading.told()[2..], [format!("{back} user.online ann")]);
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_only_knows_a_revision_is_told_of_everybody_who_left_shortly_before() {
    let mut node = LoneNode::new(1000);
    let epoch = apply_now(&mut node, open("gw-1"));
    apply_now(
        &mut node,
        batch(
            epoch,
            vec![register(1, "ann"), register(2, "bob"), register(3, "cat")],
        ),
    );
    apply_now(&mut node, batch(epoch, vec![leave(3)]));
    advance(GRACE * 2).await;
    let left = apply_now(&mut node, batch(epoch, vec![leave(1), leave(2)]));
    let mut reading = TestReader::open(
        &node,
        FeedRequest {
            from: Some((left, None)),
            ..request(&[])
        },
    );
    let back = apply_now(&mut node, batch(epoch, vec![register(4, "bob")]));
    advance(GRACE + PAUSE).await;
    node.confirm();
    reading.read();
    let told = [
        format!("{back} connection.opened bob"),
        format!("{back} user.online bob"),
        format!("{left} user.offline ann"),
    ];
    assert_eq!(reading.told(), told, "bob may be believed to be away");
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_is_cut_off_among_the_departures_of_one_revision_hears_each_once() {
    for lines_between_cuts in 1..8 {
        let mut node = LoneNode::new(1000);
        let epoch = apply_now(&mut node, open("gw-1"));
        let arrivals = vec![register(1, "ann"), register(2, "bob"), register(3, "cat")];
        let came = Some((apply_now(&mut node, batch(epoch, arrivals)), None));
        let after_arrivals = FeedRequest {
            from: came,
            settled: came,
            ..request(&["user.online", "user.offline"])
        };
        let mut reader = TestReader::open(&node, after_arrivals);

        let left = apply_now(&mut node, batch(epoch, vec![leave(1), leave(2), leave(3)]));
        advance(GRACE * 2).await;
        let back = apply_now(&mut node, batch(epoch, vec![register(4, "ann")]));
        for _ in 0..10 {
            reader.resume(&node);
            reader.read_at_most(lines_between_cuts);
            reader.feed = None;
        }

        let expected = [
            format!("{left} user.offline ann"),
            format!("{left} user.offline bob"),
            format!("{left} user.offline cat"),
            format!("{back} user.online ann"),
        ];
        assert_eq!(reader.told(), expected, "{lines_between_cuts}");
    }
}

/// Compares two readers of the same changes, one of which is cut off again and again. Returns the
/// number of `user.offline` lines.
async fn compare(seed: u64) -> usize {
    let mut rng = Rng::with_seed(seed);
    let mut node = LoneNode::new(100_000);
    let epoch = apply_now(&mut node, open("gw-1"));
    let from = Some((epoch, None));
    let from_the_beginning = FeedRequest {
        from,
        settled: from,
        ..request(&[])
    };
    let mut steady = TestReader::open(&node, from_the_beginning.clone());
    let mut cut = TestReader::open(&node, from_the_beginning);
    let mut connected = BTreeMap::<u64, u64>::new();
    let mut serial = 0;
    for step in 0..400 {
        let user = rng.u64(0..12);
        let op = match connected.remove(&user) {
            Some(serial) => leave(serial),
            None => {
                serial += 1;
                connected.insert(user, serial);
                register(serial, &format!("u-{user}"))
            }
        };
        apply_now(&mut node, batch(epoch, vec![op]));
        steady.read();
        if rng.u8(0..3) == 0 {
            cut.feed = None;
        } else {
            cut.resume(&node);
            cut.read();
        }
        let pause = if step % 50 == 0 {
            GRACE * 2
        } else {
            PAUSE * rng.u32(0..12)
        };
        advance(pause).await;
        node.confirm();
        steady.read();
    }
    advance(GRACE * 2).await;
    node.confirm();
    cut.resume(&node);
    steady.read();
    cut.read();
    assert_eq!(cut.by_user(), steady.by_user(), "seed {seed}");
    steady
        .lines
        .iter()
        .filter(|line| line["type"] == "user.offline")
        .count()
}

#[tokio::test(start_paused = true)]
async fn a_reader_who_resumes_during_a_grace_loses_nothing_and_hears_nothing_twice() {
    let fresh = Rng::new().u64(..);
    let mut absences = 0;
    for seed in (0..5).chain([fresh]) {
        absences += compare(seed).await;
    }
    assert!(absences > 100, "too little happened: {absences}");
}
