//! CPU time of two carriers for a push from one process to a user of another.

use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::LEASE;
use super::process::{OwnProcess, new_names, push, result};
use crate::processes::Process;

const USERS: usize = 1000;

const TURN: Duration = Duration::from_secs(1);

/// Keeps a number of pushes open for one turn. Returns the CPU time of each in microseconds.
pub(crate) async fn cpu_us(carriers: [&Process; 2], open_max: usize) -> f64 {
    let users = new_names(USERS);
    let mut sender = OwnProcess::attach(&carriers[0].api, LEASE).await;
    let mut receiver = OwnProcess::attach(&carriers[1].api, LEASE).await;
    receiver.register(&users, &[]).await;

    let cpu = || carriers.map(Process::cpu).iter().sum::<f64>();
    let before = cpu();
    let pushes = tokio::select! {
        pushes = send(&mut sender, &users, open_max) => pushes,
        never = write_all(&mut receiver) => match never {},
    };
    (cpu() - before) * 1e6 / pushes as f64
}

/// Returns the number of pushes.
async fn send(sender: &mut OwnProcess, users: &[String], open_max: usize) -> usize {
    let end = Instant::now() + TURN;
    let mut sent = 0;
    let mut answered = 0;

    loop {
        if Instant::now() < end {
            let numbers = sent..answered + open_max;
            let pushes: Vec<_> = numbers
                .map(|n| push(n, "user", &users[n % USERS]))
                .collect();
            sent += pushes.len();
            sender.send(&pushes).await;
        } else if answered == sent {
            return sent;
        }

        let frames = sender.frames().await;
        for response in frames.iter().filter(|frame| frame["type"] == "response") {
            assert_eq!(response["body"]["delivered"], 1, "{response}");
            answered += 1;
        }
    }
}

async fn write_all(receiver: &mut OwnProcess) -> std::convert::Infallible {
    let written = json!("written");
    loop {
        let frames = receiver.frames().await;
        let deliveries = frames.iter().filter(|frame| frame["type"] == "deliver");
        let results: Vec<_> = deliveries.map(|frame| result(frame, &written)).collect();
        receiver.send(&results).await;
    }
}
