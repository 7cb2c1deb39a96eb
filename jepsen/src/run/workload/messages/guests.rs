//! Clients that leave before they have a position, and return once.
//!
//! One comes every few hundred milliseconds, so some connect while the store is away. Others follow
//! streams that get their rule only after the welcome.

use std::iter::once;
use std::time::Duration;

use fastrand::Rng;
use serde_json::json;
use switchboard_test_kit::http::Method;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::follower::{Follower, Habit, Profile};
use super::{ANSWER_WITHIN, ATTEMPTS_MAX, attempt, busy_topics};
use crate::history::Outcome;
use crate::run::client::{Service, pause};
use crate::run::context::Context;

/// Delay between two guests, and between two late rules.
const EVERY: Duration = Duration::from_millis(400);

/// Absence of a guest, in ms. The senders store several messages meanwhile.
const AWAY_MS: std::ops::Range<u64> = 300..1_500;

/// Maximum time for a guest to connect, and to get its positions after its return.
const PATIENCE: Duration = Duration::from_secs(6);

/// Number of the first guest among the clients. Guests of late rules have odd numbers.
const FIRST: usize = 100;

/// Guest of the next kind: with a stock event stream or not, and with topics from a service or not.
fn guest(
    context: &Context,
    nth: usize,
    user: String,
    topics: impl Iterator<Item = String>,
) -> Follower {
    let habit = if nth & 2 == 0 {
        Habit::EventSource
    } else {
        Habit::Roaming
    };
    Follower::new(
        context,
        nth,
        Profile {
            user,
            device: "web",
            habit,
            is_served: nth & 4 != 0,
        },
        topics,
    )
}

/// Returns to a gateway, in half of the cases with a resume that fails, and ends.
async fn come_back(mut guest: Follower, rng: &mut Rng) {
    if rng.bool() {
        guest.lose_a_welcome().await;
    }
    guest.leave_with_positions(Instant::now() + PATIENCE).await;
}

/// Sends guests to the busy topics, until the end of the run.
pub(super) async fn come_and_go(context: Context) {
    let (mut guests, mut rng) = (JoinSet::new(), Rng::with_seed(context.seed ^ 1 << 48));
    for nth in (FIRST..).step_by(2) {
        let (mut guest, mut rng) = (
            guest(&context, nth, format!("guest-{nth}"), busy_topics()),
            rng.fork(),
        );
        let stop = context.stop.clone();
        guests.spawn(async move {
            guest.arrive(Instant::now() + PATIENCE).await;
            guest.disconnect();
            pause(Duration::from_millis(rng.u64(AWAY_MS)), &stop).await;
            come_back(guest, &mut rng).await;
        });
        if !pause(EVERY, &context.stop).await {
            break;
        }
    }
    guests.join_all().await;
}

/// Makes a rule and messages for the streams of one guest after the other, which is connected or
/// away meanwhile.
pub(super) async fn meet_late_rules(context: Context) {
    let (service, mut client) = (Service::new(&context), context.recorder.client());
    let mut rng = Rng::with_seed(context.seed ^ 2 << 48);
    for nth in (FIRST + 1..).step_by(2) {
        let name = format!("late-{nth}");
        let (topic, inbox) = (format!("topics/{name}"), format!("users/{name}"));
        let mut guest = guest(&context, nth, name.clone(), once(topic.clone()));
        guest.arrive(Instant::now() + PATIENCE).await;
        if rng.u8(..3) > 0 {
            guest.disconnect();
        }
        // A request may take effect late, so each guest has a rule of its own.
        let url = format!("{}/v1/message-rules/{name}", service.any(&mut rng));
        let rule = json!({ "topics": [name], "users": [name] });
        let has_rule = service
            .send(Method::PUT, &url, &[], Some(&rule), ANSWER_WITHIN)
            .await
            .is_ok();
        for stream in [topic, inbox].iter().filter(|_| has_rule) {
            for _ in 0..ATTEMPTS_MAX {
                let api = service.any(&mut rng);
                if matches!(
                    attempt(&service, &mut client, &api, (stream, &name, None)).await,
                    Outcome::Ok(_)
                ) {
                    break;
                }
            }
        }
        guest.disconnect();
        if has_rule {
            come_back(guest, &mut rng).await;
        } else {
            guest.leave_with_positions(Instant::now()).await;
        }
        // At the limit of rules, later guests only get none.
        let _ = service
            .send(Method::DELETE, &url, &[], None, ANSWER_WITHIN)
            .await;
        if !pause(EVERY, &context.stop).await {
            return;
        }
    }
}
