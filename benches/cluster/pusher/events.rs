//! Events that a service triggers at one node for clients of the other one.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use switchboard_test_kit::http::Client;
use switchboard_test_kit::{PusherSocket, SocketEvent};
use tokio::time::{Instant, sleep_until, timeout};

use super::{APP, Server, subscriber};
use crate::crowd::PATIENCE;
use crate::table::Times;

/// Number of channels, and the maximum of events in flight.
const LANES: usize = 64;

/// Duration of the measurements of the highest rate and of latencies.
const FULL_LOAD: Duration = Duration::from_secs(5);
const HALF_LOAD: Duration = Duration::from_secs(10);

/// Channel with one service and one subscriber.
struct Lane {
    channel: String,
    api: String,
    http: Client,
    socket: PusherSocket,
}

impl Lane {
    async fn open(server: &Server, n: usize) -> Self {
        let channel = format!("lane-{n}");
        let socket = subscriber(&server.clients[1], n, APP, &channel, None)
            .await
            .0;
        let mut lane = Self {
            channel,
            api: server.api.clone(),
            http: Client::default(),
            socket,
        };
        lane.trigger().await;
        lane
    }

    /// Triggers an event of 128 bytes, and returns the time of its arrival at the client.
    async fn trigger(&mut self) -> Instant {
        let body = json!({ "name": "tick", "channel": self.channel, "data": "x".repeat(128) });
        let post = async {
            let answer = APP
                .post(&self.http, &self.api, "events", &body, PATIENCE)
                .await
                .expect("an answer");
            assert_eq!(answer.status, 200, "{}", answer.body);
        };
        let arrival = async {
            let event = timeout(PATIENCE, self.socket.event())
                .await
                .expect("the event arrives");
            assert!(
                matches!(&event, SocketEvent::Frame(frame) if frame["event"] == "tick"),
                "{event:?}"
            );
            Instant::now()
        };
        tokio::join!(post, arrival).1
    }

    /// Triggers an event at each interval until `end`. An event that is overdue because of the one
    /// before it counts from the time at which it was due.
    async fn run(mut self, mut due: Instant, interval: Duration, end: Instant) -> Times {
        let mut times = Times::default();
        while Instant::now() < end {
            let mut start = due;
            if Instant::now() < due {
                sleep_until(due).await;
                start = Instant::now();
            }
            times.push(self.trigger().await - start);
            due += interval;
        }
        times
    }
}

async fn drive(server: &Server, gap: Duration, time: Duration) -> Times {
    let lanes = join_all((0..LANES).map(|n| Lane::open(server, n))).await;
    let (start, interval, mut times) =
        (Instant::now(), gap.mul_f64(LANES as f64), Times::default());
    let tasks = (0..)
        .zip(lanes)
        .map(|(n, lane)| tokio::spawn(lane.run(start + gap * n, interval, start + time)));
    for lane in join_all(tasks).await {
        times.extend(lane.expect("no lane panics"));
    }
    times
}

/// Highest rate of delivered events, per second.
pub(super) async fn highest_rate(server: &Server) -> f64 {
    drive(server, Duration::ZERO, FULL_LOAD).await.len() as f64 / FULL_LOAD.as_secs_f64()
}

/// Median and 99th percentile from trigger to client at this rate, in ms.
pub(super) async fn latencies(server: &Server, rate: f64) -> [f64; 2] {
    let mut times = drive(server, Duration::from_secs_f64(1.0 / rate), HALF_LOAD).await;
    [0.5, 0.99].map(|share| times.percentile_ms(share))
}
