//! Commands to the servers of a fleet. Each is a `POST` with a JSON body, and returns a number.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::CLIENTS;
use crate::crowd::PATIENCE;
use crate::floors::connect;
use crate::push::post;

/// Pushes that each server has in flight under saturation.
const CALLERS_PER_SERVER: usize = 32;

/// Sends a command to a server, and returns its result.
pub(super) async fn command(address: &str, name: &str, body: &Value) -> u64 {
    command_on(&mut connect(address).await, address, name, body).await
}

/// Like [`command`], on an open connection.
pub(super) async fn command_on(
    stream: &mut TcpStream,
    address: &str,
    name: &str,
    body: &Value,
) -> u64 {
    let (path, body) = (format!("/{name}"), body.to_string());
    let response = timeout(PATIENCE, post(stream, address, &path, &body))
        .await
        .expect("the command ends");
    let result = response
        .split_once("\r\n\r\n")
        .and_then(|(_, body)| body.parse().ok());
    result.unwrap_or_else(|| panic!("{name} at {address}: {response}"))
}

/// Sends a command to several servers at once, and returns the sum of their results.
pub(super) async fn command_all(addresses: &[String], name: &str, body: &Value) -> u64 {
    join_all(addresses.iter().map(|address| command(address, name, body)))
        .await
        .into_iter()
        .sum()
}

/// Names of the users at the selected ones of `count` servers. Neighbours in the list are at
/// different servers.
pub(super) fn users_at(count: usize, is_selected: impl Fn(usize) -> bool) -> Vec<String> {
    (0..CLIENTS)
        .filter(|n| is_selected(n % count))
        .map(|n| format!("u{n}"))
        .collect()
}

/// All users, in the order in which one of `count` servers pushes to them. Each server begins with
/// another user, of another server.
pub(super) fn receivers_of(server: usize, count: usize) -> Vec<String> {
    let mut users = users_at(count, |_| true);
    users.rotate_left((server * CLIENTS / count + server) % CLIENTS);
    users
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
        Self::of_all(
            addresses,
            "saturate",
            &json!({ "callers": CALLERS_PER_SERVER }),
        )
    }

    /// All servers push to all users, with `rate` pushes per second together.
    pub(super) fn paced(addresses: &[String], rate: f64) -> Self {
        Self::of_all(
            addresses,
            "pace",
            &json!({ "rate": rate / addresses.len() as f64 }),
        )
    }

    /// One server pushes to these users, `rate` times per second.
    pub(super) fn of_one(address: &str, users: &[String], rate: f64) -> Self {
        Self {
            command: "pace",
            senders: vec![(address.to_owned(), json!({ "rate": rate, "users": users }))],
        }
    }

    fn of_all(addresses: &[String], command: &'static str, fields: &Value) -> Self {
        let sender = |(n, address): (usize, &String)| {
            let mut body = fields.clone();
            body["users"] = json!(receivers_of(n, addresses.len()));
            (address.clone(), body)
        };
        Self {
            command,
            senders: addresses.iter().enumerate().map(sender).collect(),
        }
    }

    /// Pushes for some time, and returns the number of pushes.
    pub(crate) async fn run(&self, time: Duration) -> u64 {
        let send = async |(address, body): &(String, Value)| {
            let mut body = body.clone();
            (body["ms"], body["sender"]) = (json!(time.as_millis()), json!(address));
            command(address, self.command, &body).await
        };
        join_all(self.senders.iter().map(send))
            .await
            .into_iter()
            .sum()
    }
}
