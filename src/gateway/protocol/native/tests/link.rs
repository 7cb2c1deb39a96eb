//! Deliveries that arrive on the link of another process.

use switchboard_directory::ConnectionId;
use switchboard_runtime::net::framed::{FrameReader, encode};
use switchboard_runtime::net::{self, ReadHalf, WriteHalf};
use switchboard_wire::delivery::{BatchResults, DeliveryBatch};
use switchboard_wire::frames::STOP_NOTICE;
use switchboard_wire::peer::{Ack, FRAME_BYTES_MAX};
use tokio::io::AsyncWriteExt;
use tokio_util::sync::CancellationToken;

use super::deliver::delivery;
use super::*;
use crate::peers::link;
use crate::peers::routes::Routes;

const HOUR_MS: u32 = 3_600_000;

/// End of a link at the sender.
struct Sender {
    reader: FrameReader<ReadHalf>,
    writer: WriteHalf,
    /// Signal that the gateway stops.
    stop: CancellationToken,
}

impl Sender {
    /// Sends frames in one write. Their ids count from 1.
    async fn send(&mut self, frames: &[&[Delivery]]) {
        let frame = |(id, deliveries): (u64, &&[Delivery])| {
            encode(&DeliveryBatch {
                id,
                deliveries: deliveries.iter().cloned().collect(),
                ..DeliveryBatch::default()
            })
        };
        let bytes: Vec<u8> = (1..)
            .zip(frames)
            .flat_map(|numbered| frame(numbered).to_vec())
            .collect();
        self.writer.write_all(&bytes).await.unwrap();
    }

    async fn answered(&mut self) -> u64 {
        self.reader.expect::<BatchResults>().await.unwrap().id
    }
}

/// Runs `talk` on a link to the gateway.
async fn over_link(bench: &Bench, talk: impl AsyncFnOnce(Sender)) {
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let (reader, writer) = net::connect(&listener.address().to_string())
        .await
        .unwrap()
        .into_split();
    let (from, to) = listener.accept().await.0.into_split();
    let routes = Routes::default();
    let stop = CancellationToken::new();
    let served = link::serve(
        FrameReader::new(from, FRAME_BYTES_MAX),
        to,
        "a test",
        &bench.deliveries,
        routes.claim(),
        &stop,
    );
    let talked = talk(Sender {
        reader: FrameReader::new(reader, FRAME_BYTES_MAX),
        writer,
        stop: stop.clone(),
    });
    tokio::select! {
        biased;
        talked = tokio::time::timeout(patience(), talked) => talked.expect("an answer is held up"),
        ended = served => panic!("{ended:?}"),
    }
}

fn to_topic(topic: &str, id: &str) -> Delivery {
    let message = Message {
        id: id.into(),
        topic: Some(topic.into()),
        ack: Ack::None,
        ..Message::default()
    };
    Delivery {
        message: Arc::new(message),
        to: Recipients::Broadcast(Arc::default()),
        resolved: 0,
        granted: 0,
    }
}

async fn subscriber(bench: &Bench, user: usize, topic: &str) -> RawClient {
    let mut client =
        RawClient::open(bench.address, &format!("/ws?user=u{user}&topics={topic}")).await;
    client.expect("welcome").await;
    client
}

#[tokio::test]
async fn no_push_waits_for_a_broadcast_to_another_topic() {
    let bench = Bench::start(|_| {}).await;
    let (_alice, serial) = bench.welcomed("alice").await;
    let mut crowd =
        futures_util::future::join_all((0..200).map(|user| subscriber(&bench, user, "large")))
            .await;
    let [first, second] = ["a", "b"];
    let named = delivery(&bench, "m-1", "1", Ack::None, serial);
    let small = to_topic("small", "c");
    over_link(&bench, async |mut link| {
        link.send(&[
            &[to_topic("large", first)],
            &[to_topic("large", second)],
            &[named],
            &[small],
        ])
        .await;
        let mut answers = Vec::new();
        for _ in 0..4 {
            answers.push(link.answered().await);
        }
        assert_eq!(answers, [3, 4, 1, 2]);
    })
    .await;
    for client in &mut crowd {
        assert_eq!(
            [
                &client.expect("push").await["id"],
                &client.expect("push").await["id"]
            ],
            [first, second]
        );
    }
}

#[tokio::test]
async fn no_push_waits_for_the_replica_of_another_one() {
    let bench =
        Bench::start(|settings| settings.peers.reach = Duration::from_millis(HOUR_MS.into())).await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let message = Arc::new(Message {
        timeout_ms: HOUR_MS,
        ..Message::default()
    });
    let to = Recipients::Connections(
        [ConnectionId {
            epoch: bench.epoch,
            serial: serial + 1,
        }]
        .into(),
    );
    let early = Delivery {
        message,
        to,
        resolved: u64::MAX,
        granted: 0,
    };
    let [same_frame, next_frame] =
        ["m-1", "m-2"].map(|id| delivery(&bench, id, "1", Ack::Written, serial));
    over_link(&bench, async |mut link| {
        link.send(&[&[early, same_frame], &[next_frame]]).await;
        assert_eq!(link.answered().await, 2);
        assert_eq!(
            [
                &alice.expect("push").await["id"],
                &alice.expect("push").await["id"]
            ],
            ["m-1", "m-2"]
        );
    })
    .await;
}

#[tokio::test]
async fn each_message_of_a_batch_has_its_own_timeout() {
    let bench = Bench::start(|_| {}).await;
    let (_silent, serial) = bench.welcomed("alice").await;
    let within = |ack, timeout_ms| {
        let named = delivery(&bench, "m-1", "1", ack, serial);
        Delivery {
            message: Arc::new(Message {
                timeout_ms,
                ..Message::clone(&named.message)
            }),
            ..named
        }
    };
    let batch = [within(Ack::Written, HOUR_MS), within(Ack::Client, 10)];
    let results =
        tokio::time::timeout(patience(), bench.deliveries.deliver(&batch, || (), None)).await;
    let statuses: Vec<_> = results
        .unwrap()
        .iter()
        .map(|result| result.receipts[0].status)
        .collect();
    assert_eq!(statuses, [TargetStatus::Written, TargetStatus::Timeout]);
}

#[tokio::test]
async fn many_frames_at_once_do_not_make_a_client_slow_that_reads() {
    let bench = Bench::start(|settings| settings.clients.outbox_messages_max = 16).await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let one = [delivery(&bench, "m-1", "1", Ack::None, serial)];
    over_link(&bench, async |mut link| {
        link.send(&[&one[..]; 600]).await;
        for _ in 0..600 {
            alice.expect("push").await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_gateway_that_stops_answers_its_open_frames_and_carries_out_no_later_one() {
    let bench = Bench::start(|_| {}).await;
    let (mut alice, serial) = bench.welcomed("alice").await;
    let [open, late, next] = [("m-1", Ack::Client), ("m-2", Ack::None), ("m-3", Ack::None)]
        .map(|(id, ack)| [delivery(&bench, id, "1", ack, serial)]);

    over_link(&bench, async |mut link| {
        link.send(&[&open]).await;
        assert_eq!(alice.expect("push").await["id"], "m-1");

        link.stop.cancel();
        link.send(&[&late]).await;
        alice.say(r#"{"type":"ack","seq":1}"#).await;
        assert_eq!(link.answered().await, 1);
        assert_eq!(link.answered().await, STOP_NOTICE);
    })
    .await;

    bench.deliveries.deliver(&next, || (), None).await;
    assert_eq!(alice.expect("push").await["id"], "m-3");
}

#[tokio::test]
async fn the_end_of_a_link_cuts_no_broadcast_short() {
    let bench = Bench::start(|_| {}).await;
    let mut crowd =
        futures_util::future::join_all((0..200).map(|user| subscriber(&bench, user, "large")))
            .await;
    let listener = Listener::bind("127.0.0.1:0").await.unwrap();
    let (reader, writer) = net::connect(&listener.address().to_string())
        .await
        .unwrap()
        .into_split();
    let (from, to) = listener.accept().await.0.into_split();
    let mut sender = Sender {
        reader: FrameReader::new(reader, FRAME_BYTES_MAX),
        writer,
        stop: CancellationToken::new(),
    };
    sender
        .send(&[&[to_topic("large", "m-1")], &[to_topic("large", "m-2")]])
        .await;
    drop(sender);
    let _ = link::serve(
        FrameReader::new(from, FRAME_BYTES_MAX),
        to,
        "a test",
        &bench.deliveries,
        Routes::default().claim(),
        &CancellationToken::new(),
    )
    .await;
    for client in &mut crowd {
        assert_eq!(
            [
                &client.expect("push").await["id"],
                &client.expect("push").await["id"]
            ],
            ["m-1", "m-2"]
        );
    }
}
