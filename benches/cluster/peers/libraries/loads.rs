//! Calls that the services make.

use std::time::Duration;

use super::setup::{META_BYTES, SEVERAL, SUBSCRIBERS, Setup, topic, users_with_several};
use crate::peers::CLIENTS;
use crate::peers::clients::{MARK, numbered_users};
use crate::push::CALLERS;

/// Size of a payload, unless the payload is what varies.
const PAYLOAD_BYTES: usize = 100;

/// Calls of one method.
#[derive(Debug, Clone)]
pub(super) struct Load {
    /// Name of the method in Node.
    pub(super) method: &'static str,
    /// Description of the size, such as `10 users`.
    pub(super) size: String,
    pub(super) callers: usize,
    /// Connections that each call finds or reaches.
    count: usize,
    payload_bytes: usize,
    /// Arguments of the calls. Commas separate the names of a list.
    names: Vec<String>,
}

impl Load {
    fn new(method: &'static str, size: String, count: usize, names: Vec<String>) -> Self {
        Self {
            method,
            size,
            callers: CALLERS,
            count,
            payload_bytes: PAYLOAD_BYTES,
            names,
        }
    }

    /// Calls about one user with one connection.
    pub(super) fn of_one_user(method: &'static str) -> Self {
        Self::new(method, String::from("1 connection"), 1, numbered_users())
    }

    pub(super) fn by(self, callers: usize) -> Self {
        Self { callers, ..self }
    }

    /// Each method at two sizes that are ten times apart.
    pub(super) fn in_two_sizes(setup: &Setup) -> Vec<[Self; 2]> {
        vec![
            by_connections("user"),
            by_users("users"),
            by_metadata(setup),
            by_subscribers("topic"),
            by_payload("pushToUser"),
            by_connections("pushToUser"),
            by_subscribers("pushToTopic"),
            by_users("pushToUsers"),
            by_users("pushBatch"),
        ]
    }

    /// Messages that each call causes at the clients.
    pub(super) fn messages(&self) -> u64 {
        if self.method.starts_with("push") {
            self.count as u64
        } else {
            0
        }
    }

    /// Line that asks a service for a turn.
    pub(super) fn line(&self, time: Duration) -> String {
        format!(
            "{} {} {} {} {}{} {}\n",
            self.method,
            self.callers,
            time.as_millis(),
            self.count,
            char::from(MARK),
            "x".repeat(self.payload_bytes - 1),
            self.names.join(" ")
        )
    }
}

fn by_connections(method: &'static str) -> [Load; 2] {
    let size = format!("{SEVERAL} connections");
    [
        Load::of_one_user(method),
        Load::new(method, size, SEVERAL, users_with_several()),
    ]
}

fn by_users(method: &'static str) -> [Load; 2] {
    let users = numbered_users();
    [10, 100].map(|count| {
        let lists = users.chunks(count).map(|list| list.join(",")).collect();
        Load::new(method, format!("{count} users"), count, lists)
    })
}

fn by_metadata(setup: &Setup) -> [Load; 2] {
    [0, 1].map(|n| {
        let size = format!("{} bytes of metadata", META_BYTES[n]);
        Load::new("connection", size, 1, setup.with_metadata[n].clone())
    })
}

fn by_subscribers(method: &'static str) -> [Load; 2] {
    SUBSCRIBERS.map(|count| {
        let topics = (0..CLIENTS).step_by(count).map(|user| topic(count, user));
        Load::new(
            method,
            format!("{count} subscribers"),
            count,
            topics.collect(),
        )
    })
}

fn by_payload(method: &'static str) -> [Load; 2] {
    [PAYLOAD_BYTES, 10 * PAYLOAD_BYTES].map(|payload_bytes| Load {
        size: format!("{payload_bytes} bytes"),
        payload_bytes,
        ..Load::of_one_user(method)
    })
}
