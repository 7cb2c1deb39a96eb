//! Lists in Redis with one record for each cluster that uses the server.

use std::time::Duration;

use redis::cmd;
use switchboard_deadline::Deadline;
use switchboard_wire::stored::StoreError;

use super::CALL_TIMEOUT;
use super::client::Client;
use super::keys::slot_of;

/// Text that the leader of a cluster has written.
pub(super) struct Record {
    pub(super) cluster: u64,
    /// Time of the write on the server's clock, in ms since 1970.
    pub(super) at_ms: u64,
    pub(super) age: Duration,
    pub(super) text: String,
}

pub(super) async fn read(client: &Client, key: &str) -> Result<Vec<Record>, StoreError> {
    let (now_ms, records) = call(client, key, &[]).await?;

    let parse = |record: &String| {
        let (cluster, rest) = record.split_once(' ')?;
        let (at_ms, text) = rest.split_once(' ')?;
        let cluster = u64::from_str_radix(cluster, 16).ok()?;
        let at_ms = at_ms.parse().ok()?;
        Some(Record {
            cluster,
            at_ms,
            age: Duration::from_millis(now_ms.saturating_sub(at_ms)),
            text: text.to_owned(),
        })
    };
    Ok(records.iter().filter_map(parse).collect())
}

/// Replaces the record of a cluster.
pub(super) async fn write(
    client: &Client,
    key: &str,
    cluster: u64,
    text: &str,
) -> Result<(), StoreError> {
    call(client, key, &[&format!("{cluster:016x}"), text])
        .await
        .map(drop)
}

/// Runs `ledger.lua`, which returns the server's time in ms and the records.
async fn call(
    client: &Client,
    key: &str,
    arguments: &[&str],
) -> Result<(u64, Vec<String>), StoreError> {
    let deadline = Deadline::after(CALL_TIMEOUT);
    let master = client.master(slot_of(key), deadline).await?;

    let mut command = cmd("EVAL");
    command
        .arg(include_str!("ledger.lua"))
        .arg(1)
        .arg(key)
        .arg(arguments);
    Ok(master.ask(&command, deadline).await?)
}
