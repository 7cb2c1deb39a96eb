//! Latency of pushes to a healthy user, beside a room whose member takes no data.

use std::collections::VecDeque;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::LEASE;
use super::process::{OwnProcess, new_names, number_in, push, result};
use crate::table::Times;

/// Time after which a library gives up a write, and reports it as failed.
const WRITE_WITHIN: Duration = Duration::from_millis(1900);

/// Member of the room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Member {
    Reading,
    Stalled,
}

/// Pushes at a rate, by turns to a room and to a user of the same process. Returns the times from
/// the sender to that process, of the pushes to the user.
pub(super) async fn latencies(apis: [&str; 2], member: Member, rate: f64, time: Duration) -> Times {
    let names = new_names(1);
    let mut sender = OwnProcess::attach(apis[0], LEASE).await;
    let mut receiver = OwnProcess::attach(apis[1], LEASE).await;
    receiver.register(&names, &names).await;

    let count = (rate * time.as_secs_f64()) as usize;
    let (sent, arrivals) = tokio::join!(
        send(&mut sender, &names[0], rate, count),
        receive(&mut receiver, member, count),
    );

    let mut times = Times::default();
    for (number, arrived) in arrivals {
        times.push(arrived - sent[number]);
    }
    times
}

/// Returns the time of each push, when all have their responses.
async fn send(sender: &mut OwnProcess, name: &str, rate: f64, count: usize) -> Vec<Instant> {
    let began = Instant::now();
    let due = |number: usize| began + Duration::from_secs_f64(number as f64 / rate);
    let mut sent = Vec::new();
    let mut answered = 0;

    while answered < count {
        tokio::select! {
            () = sleep_until(due(sent.len())), if sent.len() < count => {
                let now = Instant::now();
                let mut pushes = Vec::new();
                while sent.len() < count && due(sent.len()) <= now {
                    let field = ["topic", "user"][sent.len() % 2];
                    pushes.push(push(sent.len(), field, name));
                    sent.push(now);
                }
                sender.send(&pushes).await;
            }
            frames = sender.frames() => {
                for response in frames.iter().filter(|frame| frame["type"] == "response") {
                    assert_eq!(response["status"], 200, "{response}");
                    answered += 1;
                }
            }
        }
    }
    sent
}

/// Answers as a library does. Returns the number and the arrival of each push to the user.
async fn receive(receiver: &mut OwnProcess, member: Member, count: usize) -> Vec<(usize, Instant)> {
    let mut arrivals = Vec::new();
    let mut blocked: VecDeque<(Instant, Value)> = VecDeque::new();
    let mut read = 0;

    while read < count || !blocked.is_empty() {
        let next_failure = blocked.front().map(|(due, _)| *due);
        let frames = tokio::select! {
            frames = receiver.frames() => frames,
            () = sleep_until(next_failure.unwrap_or_else(Instant::now)), if next_failure.is_some() => Vec::new(),
        };

        let now = Instant::now();
        let mut answers = Vec::new();
        for delivery in frames.iter().filter(|frame| frame["type"] == "deliver") {
            let Some(number) = number_in(delivery) else {
                answers.push(result(delivery, &json!({})));
                continue;
            };

            read += 1;
            if number % 2 == 1 {
                arrivals.push((number, now));
                answers.push(result(delivery, &json!("written")));
            } else if member == Member::Reading {
                answers.push(result(delivery, &json!({ "delivered": 1 })));
            } else {
                let failure = result(delivery, &json!({ "delivered": 0, "failed": 1 }));
                blocked.push_back((now + WRITE_WITHIN, failure));
                answers.push(json!({ "type": "ack", "seq": delivery["seq"] }));
            }
        }

        while let Some((_, failure)) = blocked.pop_front_if(|(due, _)| *due <= now) {
            answers.push(failure);
        }
        receiver.send(&answers).await;
    }
    arrivals
}
