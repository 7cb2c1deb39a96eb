//! Client of the Sentinels of a master.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::{FromRedisValue, RedisResult, Value, pipe};
use switchboard_deadline::Deadline;

use crate::{Connection, Dialer, Host, Sentinels};

/// Longest wait for the answer of a Sentinel.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Wait for further answers after the first one. The nearest Sentinel may be cut off from the
/// others, together with a former master.
const OTHERS_WAIT: Duration = Duration::from_millis(250);

/// Client that keeps its connections between questions.
pub struct SentinelClient<'a> {
    dialer: &'a Dialer,
    sentinels: &'a Sentinels,
    /// One for each Sentinel.
    connections: Vec<Option<Connection>>,
}

/// Master in the view of one Sentinel.
struct MasterView {
    host: Host,
    /// Number that each failover raises.
    epoch: u64,
}

impl<'a> SentinelClient<'a> {
    /// Creates a client without connections.
    pub fn new(dialer: &'a Dialer, sentinels: &'a Sentinels) -> Self {
        Self {
            dialer,
            sentinels,
            connections: sentinels.hosts.iter().map(|_| None).collect(),
        }
    }

    /// Master after the latest failover that a Sentinel knows.
    ///
    /// # Errors
    /// When no Sentinel names a master.
    pub async fn master(&mut self) -> RedisResult<Host> {
        let mut answers = FuturesUnordered::new();
        for (host, open) in self.sentinels.hosts.iter().zip(&mut self.connections) {
            answers.push(ask(self.dialer, self.sentinels, host, open));
        }

        let mut latest = loop {
            let answer = answers.next().await.expect("an address has a Sentinel");
            if answer.is_ok() || answers.is_empty() {
                break answer?;
            }
        };

        let deadline = Deadline::after(OTHERS_WAIT);
        while let Ok(Some(answer)) = deadline.limit(answers.next()).await {
            if let Ok(view) = answer
                && view.epoch > latest.epoch
            {
                latest = view;
            }
        }
        Ok(latest.host)
    }
}

async fn ask(
    dialer: &Dialer,
    all: &Sentinels,
    host: &Host,
    open: &mut Option<Connection>,
) -> RedisResult<MasterView> {
    let connection = match open.take().filter(|connection| !connection.is_closed()) {
        Some(connection) => connection,
        None => {
            Connection::over(
                dialer.dial(host).await?,
                &all.settings,
                Some(ANSWER_TIMEOUT),
            )
            .await?
        }
    };

    // Only the second answer has the new address while the replicas are still being reconfigured.
    let mut questions = pipe();
    questions.cmd("SENTINEL").arg("MASTER").arg(&all.master);
    questions
        .cmd("SENTINEL")
        .arg("GET-MASTER-ADDR-BY-NAME")
        .arg(&all.master);
    let mut answers = connection.send_together(&questions).await?.into_iter();
    *open = Some(connection);

    let epoch = answers.next().and_then(epoch_of).unwrap_or(0);
    let address = Option::<(String, u16)>::from_redis_value(
        answers.next().unwrap_or(Value::Nil).extract_error()?,
    )?;
    let unknown = || std::io::Error::other(format!("Sentinel knows no master {:?}", all.master));
    let (name, port) = address.ok_or_else(unknown)?;
    Ok(MasterView {
        host: Host { name, port },
        epoch,
    })
}

/// Epoch in the description of a master. A user may lack the right to ask for one.
fn epoch_of(description: Value) -> Option<u64> {
    HashMap::<String, String>::from_redis_value(description)
        .ok()?
        .get("config-epoch")?
        .parse()
        .ok()
}
