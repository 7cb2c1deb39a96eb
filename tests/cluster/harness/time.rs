//! Wait for time itself.

use std::time::Duration;

/// Lets real time pass, for a test whose subject is that time. Other tests wait for a condition.
pub async fn let_pass(time: Duration, reason: &str) {
    println!("waiting for {time:?}: {reason}");
    tokio::time::sleep(time).await;
}
