//! Commands to the servers, as `ws-server/commands.js` takes them.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::crowd::PATIENCE;
use crate::floors::connect;
use crate::peers::CLIENTS;
use crate::push::{RATE, post};

/// Pushes that each server has in flight under saturation.
const CALLERS_PER_SERVER: usize = 32;

/// Sends a command to a server, and returns its result.
pub(super) async fn command(address: &str, name: &str, body: &Value) -> u64 {
    let (mut stream, path, body) = (connect(address).await, format!("/{name}"), body.to_string());
    let response = timeout(PATIENCE, post(&mut stream, address, &path, &body)).await.expect("the command ends");
    let result = response.split_once("\r\n\r\n").and_then(|(_, body)| body.parse().ok());
    result.unwrap_or_else(|| panic!("{name} at {address}: {response}"))
}

/// Names of the users at the selected ones of `count` servers. Neighbours in the list are at
/// different servers.
pub(super) fn users_at(count: usize, is_selected: impl Fn(usize) -> bool) -> Vec<String> {
    (0..CLIENTS).filter(|n| is_selected(n % count)).map(|n| format!("u{n}")).collect()
}

/// Pushes that the servers themselves make.
pub(crate) struct Load {
    command: &'static str,
    /// Address of each sender, and its command without the duration.
    senders: Vec<(String, Value)>,
}

impl Load {
    /// All servers push to all users without pauses.
    pub(super) fn saturating(addresses: &[String]) -> Self {
        Self::of_all(addresses, "saturate", &json!({ "callers": CALLERS_PER_SERVER }))
    }

    /// All servers push to all users, at [`RATE`] together.
    pub(super) fn paced(addresses: &[String]) -> Self {
        Self::of_all(addresses, "pace", &json!({ "rate": RATE / addresses.len() as f64 }))
    }

    /// One server pushes to these users at [`RATE`].
    pub(super) fn of_one(address: &str, users: &[String]) -> Self {
        Self { command: "pace", senders: vec![(address.to_owned(), json!({ "rate": RATE, "users": users }))] }
    }

    fn of_all(addresses: &[String], command: &'static str, fields: &Value) -> Self {
        let sender = |(n, address): (usize, &String)| {
            let (mut body, mut users) = (fields.clone(), users_at(addresses.len(), |_| true));
            // Each server begins with another user, of another server.
            users.rotate_left(n * CLIENTS / addresses.len() + n);
            body["users"] = json!(users);
            (address.clone(), body)
        };
        Self { command, senders: addresses.iter().enumerate().map(sender).collect() }
    }

    /// Pushes for some time, and returns the number of pushes.
    pub(crate) async fn run(&self, time: Duration) -> u64 {
        let send = async |(address, body): &(String, Value)| {
            let mut body = body.clone();
            (body["ms"], body["sender"]) = (json!(time.as_millis()), json!(address));
            command(address, self.command, &body).await
        };
        join_all(self.senders.iter().map(send)).await.into_iter().sum()
    }
}
